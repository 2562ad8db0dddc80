//! Moves a service to a host, drains a host, or ends a drain.
//!
//! Each operation only sets marks in the hosts' records, which change their ranks, and then watches. The wrappers move
//! the lock themselves, so an operation that is interrupted cannot leave a service without a holder.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::client::call::Call;
use crate::client::error::{Error, ErrorKind};
use crate::client::host::BootTime;
use crate::common::services::{End, HostState, Kind, Marks, Record, Report, describe};
use crate::common::util::holder_name::is_same_host;
use crate::tools::failover::rules::reading::Reading;
use crate::tools::reporting::rules::{REPORT_INTERVAL, RosterHost, START_TIME};

/// The most attempts to withdraw a failed move from the record of its target host. An attempt fails if a host of the
/// service updates its record at the same time.
const CLEARING_ATTEMPTS_MAX: usize = 10;
/// How long a host in a crash loop may take to notice an action of the operator, and to write its report.
const LATE_REPORT_TIME: Duration = REPORT_INTERVAL.saturating_mul(2);
/// The pause between two readings during that time.
const LATE_REPORT_PAUSE: Duration = Duration::from_millis(500);

/// What the operator wants for a host.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Goal {
    /// Run the service on this host.
    Move,
    /// Move the service off this host, and keep it away.
    Drain,
    /// Let this host take the service again.
    Undrain,
}

/// How far a [`Placement`] has come. Each text is for the operator.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Progress {
    Waiting(String),
    Done(String),
    Failed(String),
}

/// The result of [`Placement::abandon`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Withdrawal {
    Done,
    /// The target has the lock. Without its rank, `--prefer` would stop its start.
    TooLate,
    /// The records kept changing.
    Failed,
}

/// A move, drain or undrain of one service. The caller repeats [`Placement::advance`] while that says to wait.
#[derive(Debug)]
pub struct Placement {
    goal: Goal,
    service: String,
    host: String,
    /// The host that ran the service when the move, drain or undrain began.
    origin: Option<String>,
    /// The hosts that had a record when the operation began.
    known_hosts: BTreeSet<String>,
    /// Whether another host could take the service over at that time. If not, the operator may add one during a drain.
    had_successor: bool,
    /// How the last run on `host` had ended when the operation began. It distinguishes new failures from old ones.
    known_end: Option<End>,
    /// The operator's settings for `host` (drained, or the target of a move), as this operation last wrote them.
    marks: Option<Marks>,
    /// The marks of the last write whose reply was lost, so that the record may have them instead.
    unconfirmed_marks: Option<Marks>,
    active: Option<ActiveRun>,
    /// Whether the node could not judge the service at the last reading. It may then run on a host without a report.
    is_unknown: bool,
    may_be_drained: bool,
}

/// The run of the service that was in progress when its state was last read.
#[derive(Debug)]
struct ActiveRun {
    host: String,
    lock_value: Option<String>,
    /// When the run has lasted long enough to count as a successful start.
    proven_at: BootTime,
}

impl Placement {
    /// Checks that the operation is possible, and changes no rank. The inner error is the reason for a refusal.
    ///
    /// A host in a crash loop reports rarely. So before a move refuses such a target, it asks for a new report, and
    /// waits for that, but not for longer than `wait`.
    pub fn prepare(
        call: &mut Call<'_>,
        goal: Goal,
        service: &str,
        host: &str,
        wait: Duration,
    ) -> Result<Result<Placement, String>, Error> {
        let deadline = call.now() + wait.min(LATE_REPORT_TIME);
        loop {
            let reading = Reading::take(call, service)?;
            let placement = Placement::new(goal, service, host, &reading, call.now());
            if let Err(reason) = placement.check(&reading) {
                return Ok(Err(reason));
            }
            if goal != Goal::Move || reading.lock_value_of(host).is_some() {
                return Ok(Ok(placement));
            }
            if !reading.is_in_crash_loop(host) || deadline <= call.now() {
                return Ok(Err(reading.why_not_ready(host)));
            }
            reading.roster.ask_for_reports(call)?;
            call.pause_until(deadline.min(call.now() + LATE_REPORT_PAUSE));
        }
    }

    fn new(goal: Goal, service: &str, host: &str, reading: &Reading, now: BootTime) -> Placement {
        let mut placement = Placement {
            goal,
            service: service.to_owned(),
            host: host.to_owned(),
            origin: None,
            known_hosts: reading.roster.hosts.keys().cloned().collect(),
            had_successor: reading.why_no_successor(host).is_none(),
            known_end: reading.roster.hosts.get(host).and_then(|host| host.record.last_end.clone()),
            marks: None,
            unconfirmed_marks: None,
            active: None,
            is_unknown: false,
            may_be_drained: false,
        };
        if let Some((name, report)) = reading.active_process() {
            let age = Duration::from_secs(reading.roster.now.saturating_sub(report.since));
            placement.origin = Some(name.to_owned());
            placement.active = Some(ActiveRun::new(name, report, age, now));
        }
        placement
    }

    /// Checks all that does not depend on whether the target of a move is ready.
    fn check(&self, reading: &Reading) -> Result<(), String> {
        if self.goal != Goal::Move {
            return Ok(());
        }

        let host = &self.host;
        if !reading.has_one_holder() {
            return Err(String::from("only a service of keva lock without --slots can move"));
        }
        if let Some(reason) = reading.why_unknown() {
            return Err(reason);
        }
        if reading.roster.hosts.get(host).is_some_and(|host| host.record.marks.drained_at.is_some()) {
            return Err(format!("{host} is drained; first run keva undrain {host}"));
        }
        Ok(())
    }

    #[must_use]
    pub fn service(&self) -> &str {
        &self.service
    }

    /// Whether the host is drained, or may be, as far as the last reading and the last write show.
    pub(crate) fn may_be_drained(&self) -> bool {
        self.may_be_drained
    }

    /// Where the service ran at the last reading, for the operator.
    #[must_use]
    pub(crate) fn whereabouts(&self) -> String {
        match (&self.origin, &self.active) {
            (_, None) if self.is_unknown => String::from("the active host is unknown"),
            (_, None) => String::from("active on no host"),
            (Some(origin), Some(run)) if *origin != run.host => {
                format!("moved from {origin} to {}", run.host)
            }
            (_, Some(run)) => format!("active on {}", run.host),
        }
    }

    /// Reads the state of the service, and writes the move, drain or undrain into the hosts' records if that is due.
    pub fn advance(&mut self, call: &mut Call<'_>) -> Result<Progress, Error> {
        let reading = Reading::take(call, &self.service)?;
        self.follow_active_run(&reading, call.now());
        self.is_unknown = reading.why_unknown().is_some();
        self.may_be_drained = reading.roster.marks_of(&self.host).drained_at.is_some();
        if !reading.has_one_holder() {
            return Ok(self.judge_immovable(&reading));
        }
        let Some(own) = reading.roster.hosts.get(&self.host) else {
            return Ok(self.judge_unlisted(&reading));
        };
        if let Some(reason) = self.find_failure(own) {
            return Ok(Progress::Failed(reason));
        }
        if !self.set_marks(call, &reading, own)? {
            return Ok(Progress::Waiting(String::from("the records of its hosts keep changing; try again")));
        }

        let obstacle = match self.goal {
            Goal::Move => self.obstacle_to_move(&reading, call.now()),
            Goal::Drain => {
                self.why_maybe_renamed(&reading).or_else(|| self.obstacle_to_drain(&reading, call.now()))
            }
            Goal::Undrain => self.obstacle_to_undrain(&reading),
        };
        Ok(obstacle.map_or_else(|| Progress::Done(self.whereabouts()), Progress::Waiting))
    }

    /// Withdraws a failed move, so that the service does not move later, when the operator no longer watches. A failed
    /// drain is not withdrawn.
    pub fn abandon(&self, call: &mut Call<'_>) -> Result<Withdrawal, Error> {
        if self.goal != Goal::Move {
            return Ok(Withdrawal::Done);
        }
        for _ in 0..CLEARING_ATTEMPTS_MAX {
            let reading = Reading::take(call, &self.service)?;
            if reading.has_chosen_holder(&self.host) {
                return Ok(Withdrawal::TooLate);
            }
            let clear = |name: &str, record: &mut Record| {
                if name == self.host {
                    record.marks.chosen = None;
                }
            };
            if reading.roster.edit_records(call, clear)? {
                return Ok(Withdrawal::Done);
            }
        }
        Ok(Withdrawal::Failed)
    }

    fn follow_active_run(&mut self, reading: &Reading, now: BootTime) {
        let previous = self.active.take();
        let Some((name, report)) = reading.active_process() else { return };
        let same_run = previous.filter(|run| run.lock_value.as_deref() == report.lock_value());
        self.active = Some(same_run.unwrap_or_else(|| ActiveRun::new(name, report, Duration::ZERO, now)));
    }

    /// Returns the progress for a service that cannot move: a job, or one that runs on several hosts at once.
    fn judge_immovable(&self, reading: &Reading) -> Progress {
        let host = &self.host;
        if self.goal == Goal::Move {
            Progress::Failed(String::from("the service was removed or replaced; see keva services"))
        } else if self.goal == Goal::Undrain || reading.verdict.kind != Some(Kind::Once) {
            Progress::Done(String::from("not affected"))
        } else if reading.has_state(host, HostState::Active) {
            Progress::Waiting(format!("the job still runs on {host}"))
        } else if let Some(name) = self.find_other_name(reading) {
            Progress::Waiting(format!("the job still runs on {name}, which may be another name of {host}"))
        } else {
            Progress::Done(format!("the job does not run on {host} now"))
        }
    }

    /// Returns the operation's progress if the host has no record in the service. Such a host may still hold the
    /// service's lock without reporting it.
    fn judge_unlisted(&self, reading: &Reading) -> Progress {
        if self.goal == Goal::Move {
            return Progress::Failed(format!(
                "{} has no record in this service; see keva services",
                self.host
            ));
        }
        if let Some(reason) = self.why_maybe_renamed(reading) {
            return Progress::Waiting(reason);
        }
        match reading.why_unknown() {
            Some(reason) if self.active.is_none() => Progress::Waiting(reason),
            _ => Progress::Done(self.whereabouts()),
        }
    }

    /// Finds a host that runs a wrapper, is not drained, and may be the drained host under another name.
    ///
    /// A wrapper keeps its name until it restarts, as it does after each move. So only a report of the drained host
    /// shows that it still has its name. Without one, a name counts if it differs only in its domain or case, or if it
    /// has appeared during a drain that needed no new host.
    fn find_other_name<'a>(&self, reading: &'a Reading) -> Option<&'a str> {
        if self.goal != Goal::Drain || reading.roster.processes().any(|(name, ..)| name == self.host) {
            return None;
        }
        let (name, ..) = reading.roster.processes().find(|(name, record, _)| {
            let is_unexpected = self.had_successor && !self.known_hosts.contains(*name);
            let may_be_same = is_same_host(name, &self.host) || is_unexpected;
            may_be_same && record.marks.drained_at.is_none()
        })?;
        Some(name)
    }

    fn why_maybe_renamed(&self, reading: &Reading) -> Option<String> {
        let name = self.find_other_name(reading)?;
        Some(format!(
            "{} does not report, but {name} does, and is not drained; if that is the same host, run keva drain {name}",
            self.host
        ))
    }

    /// Returns why the operation has failed, if it has: another move, drain or undrain has overridden it, or the
    /// service has failed on the target of the move.
    fn find_failure(&self, own: &RosterHost) -> Option<String> {
        let host = &self.host;
        let stored = Some(&own.record.marks);
        if self.marks.is_some() && stored != self.marks.as_ref() && stored != self.unconfirmed_marks.as_ref()
        {
            return Some(format!("another move, drain or undrain has changed the rank of {host}"));
        }
        let end = own.record.last_end.as_ref()?;
        if self.goal == Goal::Move && end.reason.is_failure() && Some(end) != self.known_end.as_ref() {
            return Some(format!("it has failed on {host}: {}; see the log there", describe(end.reason)));
        }
        None
    }

    /// Writes the move, drain or undrain into the hosts' records. Returns `false`, and writes nothing, if a record has
    /// changed since it was read.
    fn set_marks(&mut self, call: &mut Call<'_>, reading: &Reading, own: &RosterHost) -> Result<bool, Error> {
        let mut wanted = own.record.marks.clone();
        match self.goal {
            // The value changes when a preferred host begins to claim the lock, or when its unit restarts.
            Goal::Move if let Some(value) = reading.lock_value_of(&self.host) => {
                wanted.chosen = Some(value.to_owned());
            }
            Goal::Move => {}
            Goal::Drain => {
                wanted = Marks { chosen: None, drained_at: wanted.drained_at.or(Some(reading.roster.now)) }
            }
            Goal::Undrain => wanted.drained_at = None,
        }

        let is_first_write = self.marks.is_none();
        let result = reading.roster.edit_records(call, |name, record| {
            if name == self.host {
                record.marks = wanted.clone();
            } else if self.goal == Goal::Move {
                record.marks.chosen = None;
            }
            if is_first_write {
                record.on_operator_action(reading.roster.now);
            }
        });
        match &result {
            Ok(true) => self.marks = Some(wanted),
            Err(error) if error.kind == ErrorKind::Unknown => self.unconfirmed_marks = Some(wanted),
            _ => return result,
        }
        self.may_be_drained = self.goal == Goal::Drain;
        result
    }

    fn obstacle_to_move(&self, reading: &Reading, now: BootTime) -> Option<String> {
        match &self.active {
            Some(run) if run.host == self.host => run.why_unproven(now),
            _ if reading.lock_value_of(&self.host).is_none() => Some(reading.why_not_ready(&self.host)),
            Some(run) => Some(format!("{} has not released the lock yet", run.host)),
            None => Some(reading.why_none_is_active()),
        }
    }

    fn obstacle_to_drain(&self, reading: &Reading, now: BootTime) -> Option<String> {
        let host = &self.host;
        match &self.active {
            // After the loss of the lock, another host can be active before this one has stopped.
            _ if reading.has_state(host, HostState::Stopping) => Some(reading.why_not_ready(host)),
            Some(run) if run.host != *host => run.why_unproven(now),
            Some(_) => reading
                .why_no_successor(host)
                .or_else(|| Some(format!("{host} has not released the lock yet"))),
            // A service that is stopped on all hosts need not move.
            None if self.origin.is_none() && reading.is_stopped_everywhere() => None,
            None => Some(reading.why_none_is_active()),
        }
    }

    fn obstacle_to_undrain(&self, reading: &Reading) -> Option<String> {
        if reading.is_stopped_everywhere()
            || reading.has_state(&self.host, HostState::Ready)
            || reading.has_state(&self.host, HostState::Active)
        {
            return None;
        }
        Some(reading.why_not_ready(&self.host))
    }
}

impl ActiveRun {
    fn new(host: &str, report: &Report, age: Duration, now: BootTime) -> ActiveRun {
        let proof_time = if report.candidacy.has_program { START_TIME } else { Duration::ZERO };
        ActiveRun {
            host: host.to_owned(),
            lock_value: report.lock_value().map(String::from),
            proven_at: now + proof_time.saturating_sub(age),
        }
    }

    fn why_unproven(&self, now: BootTime) -> Option<String> {
        if self.proven_at <= now {
            return None;
        }
        Some(format!("it has not run for {} seconds on {} yet", START_TIME.as_secs(), self.host))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::client::fake_host::{A, FakeHost, ScriptedReply};
    use crate::common::services::folder_of;
    use crate::tools::reporting::rules::Roster;

    /// A reading in which web1 waits for the lock with `value`, and its record has the mark `chosen`.
    fn reading(value: &str, chosen: Option<&str>) -> Reading {
        let fields = json!({
            "kind": "lock", "has_failed_start": false, "failures": [], "chosen": chosen, "state": "waiting",
            "since": 0, "yields": true, "lock": {"name": "k", "has_slots": false, "value": value},
        });
        let host = RosterHost { record: parse(&fields), revision: 1, reports: vec![parse(&fields)] };
        let roster = Roster { folder: folder_of("s"), now: 0, hosts: [(String::from("web1"), host)].into() };
        let verdict = json!({"name": "s", "state": "ok", "survives": true, "hosts": [], "problems": []});
        Reading { roster, verdict: parse(&verdict) }
    }

    fn parse<T: serde::de::DeserializeOwned>(json: &Value) -> T {
        T::deserialize(json).expect("it is valid")
    }

    #[test]
    fn a_waiting_command_interrupts_the_pause_of_a_crash_loop_only_once() {
        let mut looping = reading("first", None);
        looping.roster.hosts.get_mut("web1").expect("it has a record").record.failures = vec![0; 3];
        let mut placement = Placement::new(Goal::Undrain, "s", "web1", &looping, BootTime::default());
        for must_write in [true, false] {
            let host = FakeHost::default();
            host.world()
                .steps
                .push_back(ScriptedReply::reply(200, r#"{"succeeded": true, "revision": 2, "results": []}"#));
            let result =
                placement.set_marks(&mut host.client(&[]).call(), &looping, &looping.roster.hosts["web1"]);
            assert_eq!(result, Ok(true));
            assert_eq!(host.world().requests.concat().contains("has_operator_acted"), must_write);
        }
    }

    #[test]
    fn a_move_is_withdrawn_only_until_its_target_has_the_lock() {
        let head =
            "HTTP/1.1 200 OK\r\nConnection: close\r\nKeva-Node: a\r\nDate: Thu, 01 Jan 2026 00:00:00 GMT";
        let before = reading("first", Some("first"));
        let record = json!(before.roster.hosts["web1"].record).to_string();
        for (state, expected) in
            [("ready", Withdrawal::Done), ("starting", Withdrawal::TooLate), ("active", Withdrawal::TooLate)]
        {
            let target = json!({"name": "web1", "state": state, "summary": "", "rank": "chosen"});
            let verdict =
                json!({"name": "s", "state": "ok", "survives": true, "hosts": [target], "problems": []});
            // One body answers the listing, the request for the verdict, and the transaction.
            let body = json!({
                "revision": 2, "keys": [{"key": "_services/s/web1", "revision": 1, "value": record}],
                "ok": true, "services": [verdict], "succeeded": true, "results": [],
            });
            let host = FakeHost::default();
            host.reply(&[A], &format!("{head}\r\n\r\n{body}"));

            let placement = Placement::new(Goal::Move, "s", "web1", &before, BootTime::default());
            assert_eq!(placement.abandon(&mut host.client(&[A]).call()), Ok(expected));
            assert_eq!(
                host.world().requests.concat().contains("POST"),
                expected == Withdrawal::Done,
                "{state}"
            );
        }
    }

    #[test]
    fn a_move_knows_its_own_mark_after_a_lost_reply() {
        let before = reading("restarted", Some("first"));
        let own = &before.roster.hosts["web1"];
        let mut placement = Placement::new(Goal::Move, "s", "web1", &before, BootTime::default());
        placement.marks = Some(own.record.marks.clone());

        let host = FakeHost::default();
        host.world().steps.push_back(ScriptedReply::reply(0, ""));
        let result = placement.set_marks(&mut host.client(&[]).call(), &before, own);
        assert_eq!(result.map_err(|error| error.kind), Err(ErrorKind::Unknown));

        for (chosen, is_overridden) in [(Some("first"), false), (Some("restarted"), false), (None, true)] {
            let after = reading("restarted", chosen);
            let failure = placement.find_failure(&after.roster.hosts["web1"]);
            assert_eq!(failure.is_some(), is_overridden, "{chosen:?}");
        }
    }

    /// Like [`reading`], for a service that can move.
    fn lock_service() -> Reading {
        let mut reading = reading("first", None);
        reading.verdict.kind = Some(Kind::Lock);
        reading
    }

    fn unjudged_service() -> Reading {
        let mut reading = lock_service();
        reading.verdict.problems.push(parse(&json!({"state": "unknown", "text": "the lock is unreadable"})));
        reading
    }

    fn place(goal: Goal, host: &str, reading: &Reading) -> Placement {
        Placement::new(goal, "s", host, reading, BootTime::default())
    }

    #[test]
    fn a_service_in_an_unknown_state_is_not_moved() {
        let unjudged = unjudged_service();
        let result = place(Goal::Move, "web1", &unjudged).check(&unjudged);
        assert_eq!(result, Err(String::from("the lock is unreadable")));
    }

    #[test]
    fn a_move_fails_if_its_service_or_its_target_disappears() {
        let service = lock_service();
        let placement = place(Goal::Move, "web2", &service);
        assert!(matches!(placement.judge_immovable(&service), Progress::Failed(_)));
        assert!(matches!(placement.judge_unlisted(&service), Progress::Failed(_)));
    }

    #[test]
    fn a_host_without_a_record_is_drained_only_if_it_cannot_be_the_holder() {
        let placement = place(Goal::Drain, "web2", &lock_service());
        assert!(matches!(placement.judge_unlisted(&lock_service()), Progress::Done(_)));
        assert!(matches!(placement.judge_unlisted(&unjudged_service()), Progress::Waiting(_)));
    }

    #[test]
    fn a_drain_waits_for_a_starting_host_beside_a_stopped_one() {
        let mut service = lock_service();
        service.verdict.problems =
            serde_json::from_value(json!([{"state": "down", "text": ""}])).expect("a problem");
        let mut stopped = lock_service().roster.hosts.remove("web1").expect("it has a record");
        stopped.reports.clear();
        service.roster.hosts.insert(String::from("web2"), stopped);
        let placement = place(Goal::Drain, "web1", &service);
        assert!(placement.obstacle_to_drain(&service, BootTime::default()).is_some());

        service.roster.hosts.remove("web1");
        assert_eq!(placement.obstacle_to_drain(&service, BootTime::default()), None);
    }

    /// A service in which web1 has stopped, and a wrapper runs under `name`.
    fn after_a_restart_as(name: &str) -> Reading {
        let mut service = lock_service();
        let restarted = lock_service().roster.hosts.remove("web1").expect("it has a record");
        service.roster.hosts.get_mut("web1").expect("it has a record").reports.clear();
        service.roster.hosts.insert(name.to_owned(), restarted);
        service
    }

    #[test]
    fn a_drain_suspects_a_new_name_unless_it_waits_for_a_new_host() {
        for (before, suspect) in [(after_a_restart_as("web2"), Some("mail")), (lock_service(), None)] {
            let placement = place(Goal::Drain, "web1", &before);
            assert_eq!(placement.find_other_name(&after_a_restart_as("mail")), suspect);
        }
    }

    #[test]
    fn among_known_names_a_drain_suspects_only_those_with_another_domain() {
        for (name, is_suspect) in [("web1.example.org", true), ("WEB1", true), ("web10", false)] {
            let service = after_a_restart_as(name);
            let placement = place(Goal::Drain, "web1", &service);
            assert_eq!(placement.find_other_name(&service).is_some(), is_suspect, "{name}");
        }
    }

    #[test]
    fn a_host_that_reports_has_no_other_name() {
        let mut service = after_a_restart_as("web1.dmz");
        service.roster.hosts.append(&mut lock_service().roster.hosts);
        assert_eq!(place(Goal::Drain, "web1", &service).find_other_name(&service), None);
    }

    #[test]
    fn an_undrain_waits_until_the_host_is_ready() {
        let mut service = lock_service();
        let placement = place(Goal::Undrain, "web1", &service);
        for (state, is_done) in [("gone", false), ("ready", true)] {
            service.verdict.hosts = vec![parse(&json!({"name": "web1", "state": state, "summary": ""}))];
            assert_eq!(placement.obstacle_to_undrain(&service).is_none(), is_done, "{state}");
        }
    }
}
