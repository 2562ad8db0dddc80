//! The option `--prefer`, and the thread with which a holder looks for a waiter of higher rank.

use std::net::IpAddr;
use std::time::Duration;

use clap::Args;

use crate::client::Client;
use crate::client::lock::LockKey;
use crate::common::services::Rank;
use crate::tools::duration::duration;
use crate::tools::failover::rules::{Preference, RANK_POLL_INTERVAL, Ranking, Tenure, Yielding};
use crate::tools::process::signals::Signals;
use crate::tools::process::worker::{IdleWorker, Shared, Worker};
use crate::tools::terminal::output::warn;

/// How long the `Lookout` thread sleeps while it has no work. `Lookout::ask` wakes it.
const IDLE_PAUSE: Duration = Duration::from_secs(60);

#[derive(Args, Clone, PartialEq, Eq, Debug)]
pub(super) struct PreferOptions {
    /// Move back to the host with this name; give it on all hosts. With a command, it needs --service
    #[arg(long, value_name = "HOST", value_parser = host_name, conflicts_with = "slots")]
    prefer: Option<String>,

    /// How long the preferred host must be well before the lock moves back
    #[arg(long, value_name = "TIME", default_value = "1m", value_parser = duration, requires = "prefer")]
    prefer_after: Duration,
}

impl PreferOptions {
    pub(super) fn is_given(&self) -> bool {
        self.prefer.is_some()
    }

    pub(super) fn host(&self) -> Option<&str> {
        self.prefer.as_deref()
    }

    /// The preference of this host. Also logs it, so that the user notices a mistyped name.
    pub(super) fn preference(&self, client: &Client) -> Option<Preference> {
        let preferred = self.prefer.as_deref()?;
        let own_name = client.host().name();
        let preference = Preference::new(&own_name, preferred, self.prefer_after);
        if preference.is_this_host() {
            warn(&format!("this host, {own_name}, is the preferred one"));
        } else {
            warn(&format!("this host, {own_name}, gives way to the host named {preferred}"));
        }
        Some(preference)
    }
}

fn host_name(text: &str) -> Result<String, String> {
    if text.is_empty() || text.contains([',', ' ']) || text.parse::<IpAddr>().is_ok() {
        return Err(String::from("write the name that the command hostname prints on one host"));
    }
    Ok(text.to_owned())
}

/// A thread that checks, while the lock is held, whether a host of higher rank waits for it. A slow node must not delay
/// the supervision of the command.
pub(super) struct Lookout {
    worker: Worker<Findings>,
}

/// What the `Lookout` thread shares with the main thread.
struct Findings {
    look: Look,
    /// Whether a lookup has found that a waiter may have a higher rank.
    may_be_outranked: bool,
}

/// The stage of the current lookup of a waiter of higher rank.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Look {
    Idle,
    Asked {
        has_begun: bool,
    },
    /// The lookup has ended, with the reason to give way, if there is one.
    Answered(Option<Yielding>),
}

impl Lookout {
    /// Starts the thread for the holder of this lock. If no thread can be started, it warns and returns `None`,
    /// and the holder keeps serving.
    pub(super) fn start(
        ranking: &Ranking,
        lock: &LockKey,
        client: Client,
        signals: &Signals,
    ) -> Option<Lookout> {
        let ranking = ranking.clone();
        let value = lock.value.clone();
        let timeout = RANK_POLL_INTERVAL.max(lock.ttl / 2);
        let worker = match IdleWorker::start(signals.waker()) {
            Ok(worker) => worker,
            Err(failure) => {
                warn(&format!("this host cannot give way to another: {failure}"));
                return None;
            }
        };
        let findings = Findings { look: Look::Idle, may_be_outranked: false };
        let worker =
            worker.run(findings, move |shared| answer_looks(&ranking, &value, timeout, client, shared));
        Some(Lookout { worker })
    }

    pub(super) fn ask(&self, tenure: &Tenure) {
        self.worker
            .shared
            .tell_worker(|findings| findings.look = Look::Asked { has_begun: tenure.has_begun() });
    }

    pub(super) fn may_be_outranked(&self) -> bool {
        self.worker.shared.lock().may_be_outranked
    }

    /// Takes the result of a finished lookup: whether the holder must give up the lock. If so, logs the reason.
    pub(super) fn take_answer(&self, tenure: &Tenure) -> Option<bool> {
        let mut findings = self.worker.shared.lock();
        let Look::Answered(answer) = findings.look else { return None };
        findings.look = Look::Idle;
        drop(findings);

        let reason = match answer.filter(|reason| reason.applies_to(tenure)) {
            None => return Some(false),
            Some(Yielding::Outranked(Rank::Chosen)) => "keva service move has chosen another host",
            Some(Yielding::Outranked(Rank::Preferred)) => "the preferred host waits for it",
            Some(Yielding::Outranked(Rank::Ordinary | Rank::Drained)) => "this host is drained",
            Some(Yielding::LastResort) => {
                "another host is ready, and this one is drained or failed at its last start"
            }
        };
        warn(&format!("the lock must move: {reason}"));
        Some(true)
    }
}

fn answer_looks(
    ranking: &Ranking,
    value: &str,
    timeout: Duration,
    mut client: Client,
    shared: &Shared<Findings>,
) {
    let is_dismissed = || shared.is_dismissed();
    let on_ranks = || shared.lock().may_be_outranked = true;
    while !is_dismissed() {
        let look = shared.lock().look;
        if let Look::Asked { has_begun } = look {
            let mut call = client.call().within(timeout).unless(&is_dismissed);
            // Without an answer, it is better to serve than to give way.
            let answer = ranking.look(&mut call, value, has_begun, &on_ranks).unwrap_or_default();
            shared.tell_main(|findings| findings.look = Look::Answered(answer));
        }
        shared.pause(IDLE_PAUSE);
    }
}
