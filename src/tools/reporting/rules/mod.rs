//! How a wrapper reports its service.
//!
//! | file | what it holds |
//! |---|---|
//! | `own_status` | what the process knows of itself |
//! | `recording` | how that changes the record of its host |
//! | `reporter` | when record and report are written and renewed |
//! | `installed_job` | the record of a job that has not run yet |
//! | `roster` | the records and reports of all hosts, and the operator's marks in them |

mod installed_job;
mod own_status;
mod recording;
mod reporter;
mod roster;

pub use self::own_status::OwnStatus;
pub(crate) use self::own_status::START_TIME;
pub(crate) use self::reporter::reported_name;
pub use self::reporter::{REPORT_INTERVAL, Reporter, Round};
pub(crate) use self::roster::{Roster, RosterHost, put_fact};
