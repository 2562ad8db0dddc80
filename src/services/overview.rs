//! The answer of `GET /v1/services`. All its text is printable ASCII.

use serde::{Deserialize, Serialize};

use crate::services::facts::{Kind, Reason};
use crate::services::ranks::Rank;

#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct Overview {
    /// There are services, and all are `ok`.
    pub ok: bool,
    pub services: Vec<Verdict>,
}

#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct Verdict {
    pub name: String,
    pub kind: Option<Kind>,
    /// That of its first problem.
    pub state: ServiceState,
    /// It works now, and would after the loss of any one host.
    pub survives: bool,
    pub hosts: Vec<HostVerdict>,
    pub problems: Vec<ServiceProblem>,
}

/// The first one that applies wins.
#[derive(Serialize, Deserialize, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
#[serde(rename_all = "kebab-case")]
pub enum ServiceState {
    Unknown,
    Flapping,
    Down,
    Failed,
    Late,
    Degraded,
    Ok,
}

#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct ServiceProblem {
    pub state: ServiceState,
    pub host: Option<String>,
    pub text: String,
}

/// A host with two processes has two of these.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct HostVerdict {
    pub name: String,
    pub state: HostState,
    pub since: Option<String>,
    pub last_end: Option<ShownEnd>,
    /// The last end, and whether the host was ever active, for people.
    pub summary: String,
    /// For a job or a ping: the time after which it is late.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit_seconds: Option<u64>,
    #[serde(default, skip_serializing_if = "Rank::is_ordinary")]
    pub rank: Rank,
}

#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct ShownEnd {
    #[serde(flatten)]
    pub reason: Reason,
    pub time: Option<String>,
    pub seconds: Option<u64>,
}

#[derive(Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
#[serde(rename_all = "kebab-case")]
pub enum HostState {
    Active,
    Ready,
    /// It calls a job in time, and does not run it now.
    Idle,
    /// It serves, but without the newest keys.
    Outdated,
    Starting,
    Stopping,
    Sick,
    Gone,
}

impl Verdict {
    pub(super) fn new(name: String, kind: Option<Kind>) -> Verdict {
        Verdict {
            name,
            kind,
            state: ServiceState::Ok,
            survives: false,
            hosts: Vec::new(),
            problems: Vec::new(),
        }
    }

    pub(super) fn add_problem(&mut self, state: ServiceState, host: Option<&str>, text: impl Into<String>) {
        self.state = self.state.min(state);
        self.problems.push(ServiceProblem { state, host: host.map(String::from), text: text.into() });
    }
}

impl ServiceState {
    pub const ALL: [ServiceState; 7] = [
        ServiceState::Unknown,
        ServiceState::Flapping,
        ServiceState::Down,
        ServiceState::Failed,
        ServiceState::Late,
        ServiceState::Degraded,
        ServiceState::Ok,
    ];
}
