//! Keys that a client keeps alive. A client recognizes its lock by a unique value, and the key of `keva hold` by its
//! revision.
//!
//! | file | what it decides |
//! |---|---|
//! | `lock_key`, `waiting`, `renewal` | how a lock is taken, kept and released |
//! | `other_form` | whether it is held both with and without slots |
//! | `mount_key` | when an unfenced mount is free for the next holder |
//! | `margin` | whether its time to live outlasts an election on slow disks |
//! | `held_key` | how the key of `keva hold` is written and kept |

mod held_key;
mod lock_key;
mod margin;
mod mount_key;
mod other_form;
mod renewal;
mod waiting;

pub use self::held_key::HeldKey;
pub use self::lock_key::{Deadlines, Holder, LockKey, RELEASE_TIMEOUT};
pub(crate) use self::lock_key::{own_name, send_lock_write, unique_value};
pub(crate) use self::margin::ElectionMargin;
pub use self::mount_key::{Admission, MountKey};
pub(crate) use self::waiting::withdraw;
pub use self::waiting::{Position, WaitPhase};
