//! The first read of `env` and `pull`, if they may start during an outage.
//!
//! A linearizable read always wins, whatever its revision, because the cluster may have been created again. While no
//! majority answers, the highest revision decides between stale reads from single nodes and this host's own copy.

use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

use crate::client::observer::{Observer, WaitObserver};
use crate::client::watch::KeySet;
use crate::client::{Client, Error};
use crate::tools::deliver::layers::Layers;
use crate::tools::failure::Failure;
use crate::tools::process::boot_time::{BootTime, IDLE_WAIT};
use crate::tools::process::worker::start_thread;
use crate::tools::terminal::output::warn;

/// The default of `--fallback-after`. It is longer than a leader election, so that an election does not count as an
/// outage.
pub(super) const FALLBACK_DEFAULT: &str = "2s";
pub(super) const FALLBACK_HELP: &str = "How long to wait for a majority before older values are used";

/// The rules for the first read: how long to wait for a majority, and which older keys may be used without one.
pub(super) struct Fallback<'a> {
    pub(super) after: Duration,
    /// Whether to keep waiting after the client's timeout if there is nothing to fall back on.
    pub(super) is_endless: bool,
    /// This host has values from an earlier run.
    pub(super) has_own: bool,
    /// Decides whether the keys from a stale read of a single node can be used.
    pub(super) accepts: &'a dyn Fn(&KeySet) -> bool,
}

/// The result of the first read: the current keys, or what was found during an outage.
pub(super) enum FirstRead {
    Current(KeySet),
    /// No majority answers, or a large change does not end. `stale` has the newest usable keys from a single node. It can be `None` only if the host
    /// has its own values.
    Outage {
        stale: Option<KeySet>,
        cause: String,
    },
}

/// What the reading threads have found.
#[derive(Default, Debug)]
struct Findings {
    current: Option<Result<KeySet, Error>>,
    /// The current keys are arriving. A long listing on a slow link is no outage.
    is_receiving: bool,
    last_error: Option<String>,
    /// Says that the current keys are in the middle of a large change, if they were.
    unfinished: Option<String>,
    /// The results of the stale reads, at most one for each node.
    stale: Vec<KeySet>,
    denial: Option<Error>,
    is_decided: bool,
}

#[derive(Clone, Default, Debug)]
struct SharedFindings {
    findings: Arc<Mutex<Findings>>,
    changed: Arc<Condvar>,
}

impl Fallback<'_> {
    pub(super) fn read(&self, client: &Client, layers: Layers<'_>) -> Result<FirstRead, Failure> {
        let shared = SharedFindings::default();
        let after = self.after.min(client.timeout());
        let mut whole = client.another();
        whole.report_to(shared.clone());
        self.start_reader(whole, layers, &shared, None)?;
        for node in client.for_each_node() {
            // A healthy cluster has answered by then, and is spared these reads.
            self.start_reader(node, layers, &shared, Some(after / 4))?;
        }

        let mut result = self.wait(&shared, after, client.timeout());
        shared.update(|findings| findings.is_decided = true);
        if let Ok(FirstRead::Outage { cause, .. }) = &mut result
            && client.has_met_successor()
        {
            *cause += "; another cluster answers: if it was restored, --fallback-after 10s leaves the time to switch to it";
        }
        result
    }

    /// Starts a thread that reads the keys. With `stale_delay`, the thread waits that long, and then makes a stale read
    /// from a single node.
    fn start_reader(
        &self,
        mut client: Client,
        layers: Layers<'_>,
        shared: &SharedFindings,
        stale_delay: Option<Duration>,
    ) -> Result<(), Failure> {
        let prefixes = layers.prefixes();
        let shared = shared.clone();
        let is_endless = self.is_endless;
        let spawned = start_thread(move || {
            let is_decided = || shared.lock().is_decided;
            let mut call = client.call().unless(&is_decided);
            if is_endless {
                call = call.endless();
            }
            let Some(delay) = stale_delay else {
                let result = call.read_layers(&prefixes, false);
                return shared.update(|findings| findings.current = Some(result));
            };

            thread::sleep(delay);
            shared.wait_while_receiving();
            match call.read_layers(&prefixes, true) {
                Ok(set) => shared.update(|findings| findings.stale.push(set)),
                Err(error) if error.is_denied() => shared.update(|findings| findings.denial = Some(error)),
                Err(_) => {}
            }
        });
        spawned.map(drop)
    }

    fn wait(
        &self,
        shared: &SharedFindings,
        after: Duration,
        timeout: Duration,
    ) -> Result<FirstRead, Failure> {
        let begun = BootTime::now();
        let mut warn_at = if self.is_endless { begun + timeout } else { BootTime::NEVER };
        let mut findings = shared.lock();
        loop {
            match findings.current.take() {
                Some(Ok(set)) => return Ok(FirstRead::Current(set)),
                Some(Err(error)) if error.is_unanswered() => {
                    return self.choose(&findings)?.ok_or_else(|| error.into());
                }
                Some(Err(error)) => return Err(error.into()),
                None => {}
            }

            // Allow more time for a stale read: a node that was just cut off first tries to confirm the token.
            let extra = if findings.stale.is_empty() { after / 2 } else { Duration::ZERO };
            let mut time_left = (begun + after + extra).time_left();
            if findings.is_receiving {
                time_left = IDLE_WAIT;
            } else if time_left.is_zero() {
                if let Some(outage) = self.choose(&findings)? {
                    return Ok(outage);
                }
                if warn_at.has_passed() {
                    warn_at = BootTime::NEVER;
                    warn(&format!(
                        "there are no earlier values to start with; still trying, because {}",
                        findings.cause()
                    ));
                }
                time_left = warn_at.time_left().min(IDLE_WAIT);
            }
            findings =
                shared.changed.wait_timeout(findings, time_left).unwrap_or_else(PoisonError::into_inner).0;
        }
    }

    /// Chooses the keys to use during an outage. Returns `None` if there is nothing to fall back on.
    fn choose(&self, findings: &Findings) -> Result<Option<FirstRead>, Failure> {
        // Fail even if another node accepts the token, because that node may have missed the token's removal.
        if let Some(denial) = &findings.denial {
            return Err(denial.clone().into());
        }

        let accepted = findings.stale.iter().filter(|set| (self.accepts)(set));
        let stale = accepted.max_by_key(|set| set.revision).cloned();
        if stale.is_none() && !self.has_own {
            return Ok(None);
        }
        Ok(Some(FirstRead::Outage { stale, cause: findings.cause() }))
    }
}

impl Findings {
    fn cause(&self) -> String {
        if let Some(message) = &self.unfinished {
            return message.clone();
        }
        match &self.last_error {
            Some(error) => format!("no majority of the nodes answers ({error})"),
            None => String::from("no majority of the nodes answers"),
        }
    }
}

impl SharedFindings {
    fn lock(&self) -> MutexGuard<'_, Findings> {
        self.findings.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn update(&self, change: impl FnOnce(&mut Findings)) {
        change(&mut self.lock());
        self.changed.notify_all();
    }

    /// Waits while the current keys are arriving, because stale reads would slow that transfer down.
    fn wait_while_receiving(&self) {
        drop(self.changed.wait_while(self.lock(), |findings| findings.is_receiving && !findings.is_decided));
    }
}

impl Observer for SharedFindings {
    fn on_wait(&self, _: Duration, _: Option<Duration>) -> Box<dyn WaitObserver> {
        self.update(|findings| findings.is_receiving = false);
        Box::new(self.clone())
    }

    fn on_mark(&self, message: &str) {
        self.lock().unfinished = Some(message.to_owned());
    }
}

impl WaitObserver for SharedFindings {
    fn on_error(&self, _: &str, reason: String) {
        self.lock().last_error = Some(reason);
    }

    fn on_reply(&self) {
        self.update(|findings| findings.is_receiving = true);
    }
}
