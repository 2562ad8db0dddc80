//! Decides whether the holder of a lock must give way. `services/ranks.rs` has the rule.

use crate::client::call::Call;
use crate::client::error::Error;
use crate::common::services::{Candidacy, Rank, failures_count_from};
use crate::tools::failover::rules::preference::Preference;
use crate::tools::failover::rules::tenure::Tenure;
use crate::tools::reporting::rules::{Roster, reported_name};

/// Why a holder must give way.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Yielding {
    /// A fit host of this higher rank waits.
    Outranked(Rank),
    /// The holder is drained, or its last start has failed, and a ready host waits that is not drained.
    LastResort,
}

impl Yielding {
    /// Whether the reason still holds. A look can end after the holder has given up waiting for it.
    #[must_use]
    pub fn applies_to(self, tenure: &Tenure) -> bool {
        self != Yielding::LastResort || !tenure.has_begun()
    }
}

/// The options of `keva lock` that decide which host has priority for the lock.
#[derive(Clone, Debug)]
pub struct Ranking {
    /// The key of the lock.
    pub key: String,
    pub service: Option<String>,
    pub preference: Option<Preference>,
    pub has_program: bool,
}

impl Ranking {
    /// The fields of this process's report from which other hosts decide whether to give the lock up for it.
    #[must_use]
    pub fn candidacy(&self) -> Candidacy {
        Candidacy { yields: true, is_preferred: self.is_preferred(), has_program: self.has_program }
    }

    fn is_preferred(&self) -> bool {
        self.preference.as_ref().is_some_and(Preference::is_this_host)
    }

    fn prefers_another_host(&self) -> bool {
        self.preference.is_some() && !self.is_preferred()
    }

    /// Returns why the holder must give way. `value` is its lock value, and `has_begun` is [`Tenure::has_begun`].
    ///
    /// It calls `on_ranks` as soon as it knows that there may be a reason.
    pub fn look(
        &self,
        call: &mut Call<'_>,
        value: &str,
        has_begun: bool,
        on_ranks: &dyn Fn(),
    ) -> Result<Option<Yielding>, Error> {
        if self.prefers_another_host() {
            on_ranks();
        }
        call.policy.keeps_cluster = true;
        let roster = match self.service.as_ref().map(|service| Roster::read(call, service)) {
            Some(Ok(roster)) => roster,
            Some(Err(error)) if !error.is_denied() => return Err(error),
            // `--prefer` must work even without the right to read the folder of the service.
            _ => Roster::default(),
        };

        // Usually the reports show no waiter of higher rank. The start of the service then need not wait for a read of
        // the queue, which only confirms them. A claim counts even without a report.
        let host = reported_name(call.host());
        let reported: Vec<String> =
            roster.processes().filter_map(|(.., report)| report.lock_value()).map(String::from).collect();
        let decide = |queue: &[String]| match self.find_higher_rank(&roster, &host, value, queue) {
            Some(rank) => Some(Yielding::Outranked(rank)),
            None if !has_begun && self.has_safer_waiter(&roster, &host, value, queue) => {
                Some(Yielding::LastResort)
            }
            None => None,
        };
        if decide(&reported).is_some() {
            on_ranks();
        } else if !self.prefers_another_host() {
            return Ok(None);
        }
        Ok(decide(&call.waiting_values(&self.key)?))
    }

    /// Whether the holder is only a last resort, and a waiter is likely to do better.
    fn has_safer_waiter(&self, roster: &Roster, host: &str, value: &str, queue: &[String]) -> bool {
        let Some(own) = roster.hosts.get(host) else { return false };
        let is_last_resort = match Rank::of(&own.record.marks, Some(value), self.is_preferred()) {
            Rank::Drained => true,
            Rank::Ordinary | Rank::Preferred => roster.counts_failed_start(&own.record),
            Rank::Chosen => false,
        };
        if !self.has_program || !is_last_resort {
            return false;
        }
        // The service is down, so a waiter that is ready need not wait out its earlier failures.
        let count_from = u64::MAX;
        queue.iter().any(|waiter| self.rank_by_report(roster, waiter, count_from) > Some(Rank::Drained))
    }

    /// The highest rank (priority) among the waiters that could take the service over, if it is above the holder's.
    /// `host` and `value` are the holder's name and lock value.
    fn find_higher_rank(&self, roster: &Roster, host: &str, value: &str, queue: &[String]) -> Option<Rank> {
        let marks = roster.marks_of(host);
        let count_from = failures_count_from(&marks);
        let own_rank = Rank::of(&marks, Some(value), self.is_preferred());
        let mut highest = None;
        for waiter in queue {
            highest = highest
                .max(self.rank_by_report(roster, waiter, count_from))
                .max(self.rank_by_claim(roster, waiter));
        }
        highest.filter(|rank| *rank > own_rank)
    }

    /// The rank (priority) of the waiter with this lock value, if its report shows that it could take the service over.
    fn rank_by_report(&self, roster: &Roster, value: &str, count_from: u64) -> Option<Rank> {
        let (_, record, report) =
            roster.processes().find(|(.., report)| report.lock_value() == Some(value))?;
        let has_claim = self.preference.as_ref().is_some_and(|preference| preference.is_claim(value));
        let rank = Rank::of(&record.marks, Some(value), has_claim);
        roster.check_fitness(report, record, rank, count_from).ok()?;
        Some(rank)
    }

    /// Ranks a waiter without its report: `Preferred` if its lock value says that it is the host of `--prefer`, and
    /// that host is not drained. This applies only to a floating IP address without a command. Its hosts queue only
    /// while their health check passes, so no report has to prove that they are healthy.
    fn rank_by_claim(&self, roster: &Roster, value: &str) -> Option<Rank> {
        let preference = self.preference.as_ref()?;
        let mut preferred = roster.hosts.iter().filter(|(name, _)| preference.names(name));
        let is_drained = preferred.any(|(_, host)| host.record.marks.drained_at.is_some());
        if preference.is_claim(value) && !self.has_program && !is_drained {
            Some(Rank::Preferred)
        } else {
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::time::Duration;

    use serde_json::{Value, json};

    use super::*;
    use crate::client::fake_host::{A, FakeHost};
    use crate::tools::reporting::rules::RosterHost;

    const NOW: u64 = 1_000_000;
    const CLAIM: &str = "web1+preferred:1:a";

    /// Builds a host for a test, with the JSON fields of `changes` set in both its record and its report.
    fn host(value: &str, has_program: bool, changes: &Value) -> RosterHost {
        let mut fields = json!({
            "kind": "lock", "has_failed_start": false, "failures": [], "state": "waiting", "since": 0,
            "yields": true, "has_program": has_program, "lock": {"name": "k", "has_slots": false, "value": value},
        });
        for (name, change) in changes.as_object().expect("an object") {
            fields[name] = change.clone();
        }
        let record = serde_json::from_value(fields.clone()).expect("a record");
        RosterHost { record, revision: 1, reports: vec![serde_json::from_value(fields).expect("a report")] }
    }

    /// The decision of the holder web10, while the preferred host web1 waits with `value`.
    fn decide(has_program: bool, holder: &Value, value: &str, waiter: &Value) -> Option<Rank> {
        let preference = Some(Preference::new("web10", "Web1", Duration::ZERO));
        let ranking = Ranking { key: String::from("k"), service: None, preference, has_program };
        let mut roster = Roster { now: NOW, ..Roster::default() };
        roster.hosts.insert(String::from("web10"), host("own", has_program, holder));
        roster.hosts.insert(String::from("web1.example.org"), host(value, has_program, waiter));
        assert_eq!(
            ranking.find_higher_rank(&roster, "web10", "own", &[]),
            None,
            "a report outlives its wait"
        );
        ranking.find_higher_rank(&roster, "web10", "own", &[value.to_owned()])
    }

    #[test]
    fn a_holder_gives_way_only_to_a_higher_rank() {
        let recovered = json!({"state": "active", "failures": [2]});
        let plain = json!({});
        let drained = json!({"drained_at": 1});
        for (holder, value, waiter, expected) in [
            (&plain, "web1", &plain, None),
            (&plain, "web10+preferred:1:a", &plain, None),
            (&plain, CLAIM, &plain, Some(Rank::Preferred)),
            (&plain, CLAIM, &drained, None),
            (&plain, "web1", &json!({"chosen": "web1"}), Some(Rank::Chosen)),
            (&plain, "web1", &json!({"chosen": "earlier"}), None),
            (&plain, "web1", &json!({"chosen": "web1", "drained_at": 1}), None),
            (&json!({"chosen": "own"}), CLAIM, &plain, None),
            (&json!({"chosen": "earlier"}), CLAIM, &plain, Some(Rank::Preferred)),
            (&drained, "web1", &plain, Some(Rank::Ordinary)),
            (&drained, "web1", &drained, None),
            (&drained, "web1", &json!({"failures": [NOW - 9, NOW]}), None),
            (&recovered, CLAIM, &json!({"has_failed_start": true, "failures": [1]}), Some(Rank::Preferred)),
        ] {
            for has_program in [false, true] {
                assert_eq!(decide(has_program, holder, value, waiter), expected, "{holder} {value} {waiter}");
            }
        }
    }

    #[test]
    fn a_look_says_before_its_last_read_whether_a_waiter_may_have_a_higher_rank() {
        let head =
            "HTTP/1.1 200 OK\r\nConnection: close\r\nKeva-Node: a\r\nDate: Thu, 01 Jan 2026 00:00:00 GMT";
        let process = format!("web1:2:{:032x}", 7);
        for (preferred, marks, expected_reads) in [
            (None, json!({}), None),
            (Some("web10"), json!({}), None),
            (Some("web1"), json!({}), Some(0)),
            (None, json!({"chosen": process}), Some(1)),
            (None, json!({"chosen": "an earlier process"}), None),
            (None, json!({"drained_at": 1}), None),
        ] {
            let RosterHost { record, reports, .. } = host(&process, true, &marks);
            let key = |name: &str, fact: Value| json!({"key": format!("_services/s/{name}"), "revision": 1, "value": fact.to_string()});
            let keys = [key("web1", json!(record)), key(&process, json!(reports[0]))];
            let body = json!({"revision": 1, "keys": keys, "waiters": []});
            let system = FakeHost::default();
            system.reply(&[A], &format!("{head}\r\n\r\n{body}"));

            let preference = preferred.map(|name| Preference::new("web10", name, Duration::ZERO));
            let service = Some(String::from("s"));
            let ranking = Ranking { key: String::from("k"), service, preference, has_program: true };
            let reads = Cell::new(None);
            let on_ranks = || reads.set(reads.get().or(Some(system.world().requests.len())));
            assert_eq!(ranking.look(&mut system.client(&[A]).call(), "own", true, &on_ranks), Ok(None));
            assert_eq!(reads.get(), expected_reads, "{preferred:?} {marks}");
        }
    }

    #[test]
    fn a_drained_holder_waits_only_for_failures_since_its_drain() {
        let holder = json!({"drained_at": NOW - 60});
        for (waiter, is_fit) in [
            (json!({"failures": [NOW - 61]}), true),
            (json!({"failures": [NOW - 602, NOW - 601, NOW - 600]}), true),
            (json!({"failures": [NOW - 60]}), false),
            (json!({"failures": [NOW - 62, NOW - 61]}), false),
            (json!({"failures": [NOW - 600], "has_failed_start": true}), false),
        ] {
            assert_eq!(decide(true, &holder, "web1", &waiter).is_some(), is_fit, "{waiter}");
        }
    }

    #[test]
    fn a_last_resort_passes_the_lock_to_a_ready_host() {
        let failed = json!({"has_failed_start": true, "failures": [NOW - 1_000]});
        let chosen = json!({"has_failed_start": true, "chosen": "own"});
        let forgiving = json!({"failures": [NOW - 1_000], "active_at": NOW - 1});
        for (has_program, holder, waiter, is_passed) in [
            (true, &failed, json!({}), true),
            (true, &failed, json!({"failures": [NOW - 1]}), true),
            (true, &failed, json!({"failures": [NOW - 1], "chosen": "other"}), true),
            (true, &json!({"drained_at": 1}), json!({"failures": [NOW - 1]}), true),
            (true, &failed, failed.clone(), false),
            (true, &failed, json!({"drained_at": 1}), false),
            (true, &failed, forgiving, false),
            (true, &chosen, json!({}), false),
            (true, &json!({}), json!({}), false),
            (false, &failed, failed.clone(), false),
        ] {
            let ranking = Ranking { key: String::from("k"), service: None, preference: None, has_program };
            let mut roster = Roster { now: NOW, ..Roster::default() };
            roster.hosts.insert(String::from("a"), host("own", has_program, holder));
            roster.hosts.insert(String::from("b"), host("other", has_program, &waiter));
            assert_eq!(
                ranking.has_safer_waiter(&roster, "a", "own", &[String::from("other")]),
                is_passed,
                "{holder} {waiter}"
            );
        }
    }

    #[test]
    fn a_program_returns_only_to_a_fit_host() {
        for (waiter, is_fit) in [
            (json!({"state": "sick", "reason": "not-started"}), false),
            (json!({"has_failed_start": true}), false),
            (json!({"has_failed_start": true, "failures": [NOW], "chosen": CLAIM}), true),
            (json!({"failures": [NOW - 899]}), false),
            (json!({"failures": [NOW - 86_400, NOW - 901, NOW - 900]}), true),
            (json!({"failures": [NOW - 86_399, NOW - 901, NOW - 900]}), false),
        ] {
            assert_eq!(decide(true, &json!({}), CLAIM, &waiter).is_some(), is_fit, "{waiter}");
            assert!(decide(false, &json!({}), CLAIM, &waiter).is_some(), "a bare address: {waiter}");
        }
    }
}
