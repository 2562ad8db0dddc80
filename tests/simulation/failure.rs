//! A failed check is a panic. This file turns it into a value, which is reported once, together with its seed.

use std::cell::RefCell;
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind, set_hook};

thread_local! {
    static LAST_FAILURE: RefCell<Failure> = RefCell::default();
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

/// From now on, panics are kept for [`catch`] and not printed.
pub(crate) fn record_panics() {
    set_hook(Box::new(|info| {
        let message = info.payload_as_str().unwrap_or("a panic without a text").to_owned();
        let location = info.location().map(ToString::to_string).unwrap_or_default();
        LAST_FAILURE.set(Failure { message, location });
    }));
}

pub(crate) fn catch<T>(work: impl FnOnce() -> T) -> Result<T, Failure> {
    catch_unwind(AssertUnwindSafe(work)).map_err(|_| LAST_FAILURE.take())
}
