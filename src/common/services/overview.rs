//! The answer of `GET /v1/services`. All its text is printable ASCII.

use serde::{Deserialize, Serialize};

use crate::common::services::facts::{Kind, Reason};
use crate::common::services::ranks::Rank;

/// The verdicts on all requested services.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct Overview {
    /// Whether there is at least one service, and all are `ok` or `paused`.
    pub ok: bool,
    pub services: Vec<Verdict>,
}

/// The health of one service, with the states of its hosts and the problems that were found.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct Verdict {
    pub name: String,
    pub kind: Option<Kind>,
    /// `Paused` during a pause, and otherwise the [health](Verdict::health).
    pub state: ServiceState,
    /// Whether the service works now, and would still work after the loss of any one host.
    pub survives: bool,
    pub hosts: Vec<HostVerdict>,
    pub problems: Vec<ServiceProblem>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pause: Option<ServicePause>,
}

/// The planned work during which a service causes no alert.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct ServicePause {
    /// The token that has set the pause, or else the address of its client.
    pub by: String,
    pub until: String,
}

/// The health of a service, from worst to best. If several states apply, the service has the worst.
#[derive(Serialize, Deserialize, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
#[serde(rename_all = "kebab-case")]
pub enum ServiceState {
    /// Reports are missing, invalid or contradictory, as when no host has reported the run of a job's period.
    Unknown,
    /// One host has failed twice within 15 minutes. The state ends by itself, at most 30 minutes after the
    /// last failure. A job never has this state.
    Flapping,
    /// No host is active. A job never has this state.
    Down,
    /// The last run of a job has failed, was stopped or was killed, or a host is outdated.
    Failed,
    /// A job has not succeeded within its limit.
    Late,
    /// The service works, but a host needs repair or differs from the others. A service under a lock also has
    /// this state while the cluster is degraded.
    Degraded,
    /// The service works, perhaps on only one host.
    Ok,
    /// An operator has silenced the problems. No problem has this state.
    Paused,
}

/// One reason why a service is not `ok`, with a text for the operator.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct ServiceProblem {
    pub state: ServiceState,
    pub host: Option<String>,
    pub text: String,
}

/// The state of one host in a service. A host with two daemon processes is listed twice.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct HostVerdict {
    pub name: String,
    pub state: HostState,
    pub since: Option<String>,
    pub last_end: Option<ShownEnd>,
    /// A text for the operator: how the last run ended, and remarks such as "unproved".
    pub summary: String,
    /// How long a job may go without a success, or a script without a ping, before it is late.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit_seconds: Option<u64>,
    #[serde(default, skip_serializing_if = "Rank::is_ordinary")]
    pub rank: Rank,
    /// When `keva drain` has marked the host. `None` if it is not drained.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub drained_since: Option<String>,
}

/// The end of a host's last run, as the API shows it: its reason, its time, and the length of the run.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct ShownEnd {
    #[serde(flatten)]
    pub reason: Reason,
    pub time: Option<String>,
    pub seconds: Option<u64>,
}

/// What one host of a service is doing now.
#[derive(Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
#[serde(rename_all = "kebab-case")]
pub enum HostState {
    Active,
    Ready,
    /// The host invokes `keva once` on schedule, but is not running the job now.
    Idle,
    /// The service runs, but without the newest values of its keys.
    Outdated,
    /// The program has not passed its check yet, or the host waits until another one has released a disk.
    Starting,
    Stopping,
    /// The check fails, the program is missing, or the last start has failed. A standby of a group is also
    /// sick while it runs a member, lacks a unit, or misses the reservation of the active host.
    Sick,
    /// The process has stopped reporting, or the host has not called its job within the job's limit.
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
            pause: None,
        }
    }

    /// The state of the most severe problem, even during a pause. `Ok` if there is none.
    pub(crate) fn health(&self) -> ServiceState {
        self.problems.iter().map(|problem| problem.state).min().unwrap_or(ServiceState::Ok)
    }

    /// The text of the last problem of this host. That is the most specific one, such as the cause of its flapping.
    pub(crate) fn complaint_about(&self, host: &str) -> Option<&str> {
        let problem = self.problems.iter().rfind(|problem| problem.host.as_deref() == Some(host))?;
        Some(&problem.text)
    }

    pub(super) fn add_problem(&mut self, state: ServiceState, host: Option<&str>, text: impl Into<String>) {
        self.state = self.state.min(state);
        self.problems.push(ServiceProblem { state, host: host.map(String::from), text: text.into() });
    }
}

impl ServiceState {
    pub const ALL: [ServiceState; 8] = [
        ServiceState::Unknown,
        ServiceState::Flapping,
        ServiceState::Down,
        ServiceState::Failed,
        ServiceState::Late,
        ServiceState::Degraded,
        ServiceState::Ok,
        ServiceState::Paused,
    ];
}
