//! How a wrapper reports its service, and how a client asks for the verdicts.
//!
//! | file | what it holds |
//! |---|---|
//! | `own_status` | what the process knows of itself |
//! | `recording` | how that changes the record of its host |
//! | `reporter` | when record and report are written and renewed |
//! | `query` | `GET /v1/services` |

mod own_status;
mod query;
mod recording;
mod reporter;

pub use self::own_status::OwnStatus;
pub(crate) use self::reporter::reported_name;
pub use self::reporter::{REPORT_INTERVAL, Reporter, Round};
