//! How a wrapper reports its service, and how a client asks for the verdicts.
//!
//! | file | what it holds |
//! |---|---|
//! | `own_status` | what the process knows of itself |
//! | `recording` | how that changes the record of its host |
//! | `reporter` | when record and report are written and renewed |
//! | `roster` | the records and reports of all hosts, and the operator's marks in them |
//! | `ranking` | whether a holder must give way |
//! | `installation` | what an installation changes in its host's record |
//! | `placement`, `reading` | the operator's commands: move, drain and undrain |
//! | `query` | `GET /v1/services` |

mod holder_status;
mod installation;
mod own_status;
mod placement;
mod query;
mod ranking;
mod reading;
mod recording;
mod reporter;
mod roster;

pub use self::own_status::OwnStatus;
pub(crate) use self::placement::Withdrawal;
pub use self::placement::{Goal, Placement, Progress};
pub use self::ranking::{Ranking, Yielding};
pub(crate) use self::reporter::reported_name;
pub use self::reporter::{REPORT_INTERVAL, Reporter, Round};
