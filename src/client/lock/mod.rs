//! Keys that a client keeps alive. A lock is owned by its value, and a held key by its revision.

mod held_key;
mod lock_key;
mod renewal;
mod waiting;

pub use self::held_key::HeldKey;
pub(crate) use self::lock_key::is_holder_name;
pub use self::lock_key::{Deadlines, Holder, LockKey, RELEASE_TIMEOUT};
pub use self::waiting::{Position, WaitPhase};
