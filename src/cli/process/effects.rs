//! What this process has done so far, in any thread. An exit code must not deny it.

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, LazyLock};

use crate::client::write_count::WriteCount;

/// All clients of the process share this count.
pub(crate) static WRITES: LazyLock<Arc<WriteCount>> = LazyLock::new(Arc::default);
pub(crate) static HAS_STARTED_COMMAND: AtomicBool = AtomicBool::new(false);
