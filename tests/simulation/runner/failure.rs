//! A failed check is a panic. This file turns it into a value, which is reported once, together with its seed.

use std::cell::{Cell, RefCell};
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind, set_hook};

thread_local! {
    static LAST_FAILURE: RefCell<Failure> = RefCell::default();
    static IS_CATCHING: Cell<bool> = const { Cell::new(false) };
}

/// A failed check.
#[derive(Clone, Debug, Default)]
pub(crate) struct Failure {
    pub(crate) message: String,
    /// The place of the panic in the source, which identifies the check.
    pub(crate) location: String,
}

impl Failure {
    /// Continues the panic of another thread, and keeps its location.
    pub(crate) fn resume(mut self, thread_name: &str) -> ! {
        self.message = format!("{thread_name}: {}", self.message);
        LAST_FAILURE.set(self);
        resume_unwind(Box::new(()))
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}\n  at {}", self.message, self.location)
    }
}

/// From now on, a panic inside [`catch`] is kept for it, and only the others are printed.
pub(crate) fn record_panics() {
    set_hook(Box::new(|info| {
        let message = info.payload_as_str().unwrap_or("a panic without a text").to_owned();
        let location = info.location().map(ToString::to_string).unwrap_or_default();
        let failure = Failure { message, location };
        if IS_CATCHING.get() {
            LAST_FAILURE.set(failure);
        } else {
            eprintln!("FAILED: {failure}");
        }
    }));
}

pub(crate) fn catch<T>(work: impl FnOnce() -> T) -> Result<T, Failure> {
    let was_catching = IS_CATCHING.replace(true);
    let result = catch_unwind(AssertUnwindSafe(work));
    IS_CATCHING.set(was_catching);
    result.map_err(|_| LAST_FAILURE.take())
}
