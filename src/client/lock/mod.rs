//! Keys that a client keeps alive. A lock is owned by its value, and a held key by its revision.
//!
//! | file | what it decides |
//! |---|---|
//! | `lock_key`, `waiting`, `renewal` | how a lock is taken, kept and released |
//! | `margin` | whether its time to live outlasts an election on slow disks |
//! | `held_key` | how the key of `keva hold` is written and kept |
//! | `addresses`, `subnet` | when floating addresses come and go, and on which interface |
//! | `standby`, `preference` | when a host waits in line for them, and when it gives way to the preferred one |
//! | `stop` | when the stop command runs, and which run allows the release |

mod addresses;
mod held_key;
mod lock_key;
mod margin;
mod preference;
mod renewal;
mod standby;
mod stop;
mod subnet;
mod waiting;

pub use self::addresses::{ADDRESS_TTL_MIN, AddressEvent, FloatingAddresses, Obstacle};
pub use self::held_key::HeldKey;
pub use self::lock_key::{Deadlines, Holder, LockKey, RELEASE_TIMEOUT};
pub(crate) use self::lock_key::{is_holder_name, own_name};
pub use self::margin::ElectionMargin;
pub use self::preference::{CLAIM_LOOK_INTERVAL, Preference};
pub use self::standby::{Candidate, Standby, StandbyEvent, Turn};
pub use self::stop::{StopSchedule, StopStep};
pub use self::waiting::{Position, WaitPhase};
pub use crate::os::interfaces::{AssignedAddress, Interface, Network, full_length};
