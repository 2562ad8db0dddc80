//! Changes of configuration that reach one host at a time. With `Rollout`, the first real client of a run is the author,
//! and all others follow the prefix with the real `Participant`.
//!
//! | file | what it does |
//! |---|---|
//! | `author` | pushes good and bad changes, undoes them, and deletes `stop` as the operator |
//! | `service` | the files of a host, and the steps that change them |
//! | `checks`, `spread` | compare the reports and the trials of all hosts with the log |
//!
//! Locks, reads and writes go to the nodes. A host's watch is a copy from the model, and its reports go to the checks.
//! The nodes get only its first report, which it renews between its turns.

mod author;
mod checks;
mod service;
mod spread;

use keva::client::watch::Values;
use keva::tools::deliver::rules::Rollout;

pub(super) use self::checks::{RolloutChecks, RolloutEvent};
pub(super) use self::service::Server;
use crate::checks::model::Model;

const PREFIX: &str = "client/app/";
const CONFIG_KEY: &str = "client/app/config";
/// No value of these is bad.
const OTHER_KEYS: [&str; 3] = ["client/app/a", "client/app/ab", "client/app/c"];
/// It has a TTL, so it changes the files of the hosts, but not the hash.
const HELD_KEY: &str = "client/app/holder";

/// What a bad change does to the host that tries it. The check passes with the last three, which are firewall rules.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Flaw {
    FailsValidation,
    FailsCheck,
    /// The old files do not start it again.
    EndsService,
    KillsHost,
    DropsAll,
    DropsReplies,
    DropsNewConnections,
}

impl Flaw {
    const ALL: [Flaw; 7] = [
        Flaw::FailsValidation,
        Flaw::EndsService,
        Flaw::FailsCheck,
        Flaw::KillsHost,
        Flaw::DropsAll,
        Flaw::DropsReplies,
        Flaw::DropsNewConnections,
    ];

    /// The value of a bad change ends with the name of its flaw.
    fn of(values: &Values) -> Option<Flaw> {
        let config = values.get(CONFIG_KEY)?;
        Flaw::ALL.into_iter().find(|flaw| config.ends_with(format!("{flaw:?}").as_bytes()))
    }
}

pub(crate) fn rollout() -> Rollout {
    Rollout::new(PREFIX).expect("the prefix is valid")
}

/// The committed keys below a prefix.
fn newest_values(model: &Model, prefix: &str) -> Values {
    model.range(prefix, u64::MAX).map(|(key, content)| (key.to_string(), (*content.value).into())).collect()
}
