//! The side effects of this process so far, in any thread. After one, the exit code must not say that nothing was done.

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, LazyLock};

use crate::client::write_count::WriteCount;

/// The count of writes that all clients of this process share.
pub(crate) static WRITES: LazyLock<Arc<WriteCount>> = LazyLock::new(Arc::default);
pub(crate) static HAS_STARTED_COMMAND: AtomicBool = AtomicBool::new(false);
