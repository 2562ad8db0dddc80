//! The checks that need more than one host, or the log. `kernel` has those of a single host's addresses.
//!
//! A preferred host starves no other if two rules hold: a host yields only to a claim that is in the line, and a claim
//! enters the line only when its process has been there, and well, for the whole delay.

use std::collections::BTreeMap;
use std::mem::take;

use keva::node::kv::command::Command;

use super::kernel::FLOATING;
use super::{KEY, PREFERRED_NAME, Scenario, Site};
use crate::checks::record::{Decision, Record, value_number};
use crate::cluster::env::Env;
use crate::cluster::sockets::client_address;
use crate::runner::marks::Mark;
use crate::workloads::real_clients::host::micros;
use crate::workloads::real_clients::lock_checks::{LockChecks, tolerance_us};

/// What a process with floating addresses does.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::workloads::real_clients) enum FailoverReport {
    Started,
    /// It has a new tag.
    Joins {
        has_claim: bool,
    },
    /// The standby was told that its host is not well.
    Sick,
    Granted,
    ReadsLine,
    Yields,
}

/// See the module documentation.
#[derive(Debug, Default)]
pub(in crate::workloads::real_clients) struct FailoverChecks {
    /// The first tag of the preferred host since its last start, sickness or grant.
    well_since: Option<u64>,
    /// For each of its tags: `well_since` at that time.
    first_tags: BTreeMap<u64, u64>,
    /// Whether its latest tag is that of a claim, and whether a host has yielded since.
    has_claim: bool,
    has_yielded: bool,
    /// By host: the last entry when it began to read the line.
    read_from: BTreeMap<usize, u64>,
}

/// The tag of the process that has made this value, if it is a claim. It is the upper half of the random part.
fn claim_tag(value: &[u8]) -> Option<u64> {
    let (_, rest) = std::str::from_utf8(value).ok()?.split_once("+preferred:")?;
    let (_, random) = rest.split_once(':')?;
    u64::from_str_radix(random.get(..16)?, 16).ok()
}

impl FailoverChecks {
    pub(in crate::workloads::real_clients) fn on_report(
        &mut self,
        env: &mut Env,
        locks: &mut LockChecks,
        site: &Site,
        tag: u64,
        report: FailoverReport,
    ) {
        let record = &mut env.checks.record;
        match report {
            FailoverReport::ReadsLine => {
                self.read_from.insert(site.number, record.len());
            }
            FailoverReport::Yields => {
                assert!(!site.is_preferred(), "the preferred host yields");
                check_yield(record, self.read_from[&site.number]);
                self.has_yielded = true;
            }
            FailoverReport::Joins { has_claim } if site.is_preferred() => {
                self.first_tags.insert(tag, *self.well_since.get_or_insert(tag));
                self.has_claim = has_claim;
                self.has_yielded = false;
                if has_claim {
                    let host = env.plan.nodes + env.plan.first_real_client();
                    record.ttls.on_ask(PREFERRED_NAME);
                    record.writers.on_sent(PREFERRED_NAME, client_address(host).to_string());
                    locks.value_numbers.insert(tag, PREFERRED_NAME);
                }
            }
            FailoverReport::Joins { has_claim } => assert!(!has_claim, "a host that is not preferred claims"),
            _ if !site.is_preferred() => {}
            FailoverReport::Started => {
                if self.well_since.take().is_some() && site.keeps_crashing() && !self.has_claim {
                    env.mark(Mark::PreferredCrashedInLine);
                }
            }
            FailoverReport::Sick => self.well_since = None,
            FailoverReport::Granted => {
                self.well_since = None;
                if self.has_claim && self.has_yielded {
                    env.mark(Mark::FailedBack);
                }
            }
        }
    }

    /// Each claim in the log comes at least the delay after the entry that has put its process in line.
    pub(in crate::workloads::real_clients) fn check_claims(&self, record: &Record, scenario: Scenario) {
        let Some(delay) = scenario.prefer_after else { return };
        let mut joined_at = BTreeMap::new();
        for index in 1..=record.len() {
            let entry = record.get(index);
            let Some(write) = &entry.write else { continue };
            let Command::Acquire(request) = &write.command else { continue };
            if request.key != KEY || entry.decision != Decision::Waiting {
                continue;
            }

            let Some(tag) = claim_tag(&request.value) else {
                let tag = value_number(&request.value).expect("a lock's value begins with its tag");
                joined_at.entry(tag).or_insert(entry.at);
                continue;
            };
            let since = joined_at.range(self.first_tags[&tag]..tag).map(|(_, at)| *at).min();
            let waited_us = entry.at - since.unwrap_or(entry.at);
            assert!(
                micros(delay) <= waited_us,
                "entry {index} has a claim after {waited_us} us in line, and the delay is {delay:?}"
            );
        }
    }
}

fn check_yield(record: &Record, read_from: u64) {
    let has_claim = |revision| {
        let waiters = record.model.lines.at(KEY, revision);
        waiters.iter().any(|waiter| claim_tag(&waiter.request.value).is_some())
    };
    assert!((read_from..=record.len()).any(has_claim), "a host yields, and the line had no claim");
}

impl Site {
    /// After each step of this host. `is_awake`: it has a process for the lock, which has done all that was due.
    pub(in crate::workloads::real_clients) fn check_step<'a>(
        &self,
        env: &mut Env,
        is_awake: bool,
        sites: impl Iterator<Item = &'a Site> + Clone,
    ) {
        for mark in take(&mut self.daemon.lock().marks) {
            env.mark(mark);
        }
        let record = &env.checks.record;
        let now = record.ttls.now;
        if is_awake {
            self.kernel.lock().check_running_process(now);
            self.daemon.lock().check_running_process(now);
        }

        let latest_now = now + tolerance_us(record, now);
        for address in FLOATING {
            let holders = sites.clone().filter(|site| site.kernel.lock().has_at(address, latest_now));
            let numbers: Vec<usize> = holders.map(|site| site.number).collect();
            assert!(numbers.len() <= 1, "the hosts {numbers:?} have {address} at the same time");
        }
    }

    pub(in crate::workloads::real_clients) fn has_address(&self, now: u64) -> bool {
        self.kernel.lock().has_any(now)
    }

    /// A lock may expire while its service runs, but it is never released.
    pub(in crate::workloads::real_clients) fn check_releases(&self, record: &Record, locks: &LockChecks) {
        for (tag, busy_until) in &self.daemon.lock().busy_until {
            let Some(index) = locks.release_of(record, *tag) else { continue };
            assert!(
                *busy_until <= record.get(index).at,
                "entry {index} releases the lock of client {tag} while its service runs or may start"
            );
        }
    }
}
