//! The resource usage of this process, for `GET /metrics`.

use crate::common::os::records::ProcessUse;

/// Always `None`. POSIX tells only the peak of the memory, and does not count descriptors.
pub(crate) fn process_use() -> Option<ProcessUse> {
    None
}
