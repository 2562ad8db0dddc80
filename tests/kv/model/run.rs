//! Random steps, applied to the state machine and to its model.

use keva::common::limits::IDEMPOTENCY_MS_MIN;
use keva::common::util::time::LogicalTime;
use keva::node::kv::attribution::Attribution;
use keva::node::kv::command::{Command, Write};
use keva::node::kv::outcome::Applied;
use keva::node::kv::payload::Payload;
use keva::node::kv::range::KeyRange;
use keva::node::kv::recent_changes::{Change, RecentChanges};
use keva::node::kv::store::Store;
use keva::node::kv::version::VersionLimits;
use keva::node::raft::types::Index;
use proptest::prelude::*;

use super::checks::{assert_same_but_for_renewals, check_whole, largest_part, replay};
use super::coordination::{Attempt, without_wait};
use super::{Keys, Model, keys_of, without_reason};
use crate::snapshots::{HEADER_BYTES, SESSION_BYTES};
use crate::strategies::{Inputs, command};
use crate::writes::id;
use support::commands::{acquire, delete, expire_leases, put, slot, takes_idempotency_key};

#[derive(Clone, Debug)]
pub(super) enum Step {
    /// A command, the time since the last one, and an idempotency key.
    Run(Command, u64, Option<u8>),
    /// Expires the keys that are due after this time, as the leader does.
    Expire(u64),
    /// Deletes the holder of a key or slot that one of the waiters wants.
    Release(usize),
    /// Expires one of the leases, or names an earlier renewal of it.
    ExpireLease(usize, bool),
    /// Sends one of the last acquisitions again, with or without its wait.
    Retry(usize, bool),
    /// One of the last acquisitions leaves, with or without its client.
    Leave(usize, bool),
    Writer(Option<String>),
    RemovalsMax(usize),
    /// The cluster reaches format level 4, then 5, and then 6.
    Upgrade,
    Pass,
    Begin,
    Write(usize),
    Abandon,
}

pub(super) fn step() -> impl Strategy<Value = Step> {
    let elapsed = prop_oneof![20 => 0..9u64, 1 => Just(IDEMPOTENCY_MS_MIN / 2)];
    prop_oneof![
        16 => (command(Inputs::Colliding), elapsed, prop::option::weighted(0.4, 0..12u8))
            .prop_map(|(command, elapsed, name)| Step::Run(command, elapsed, name)),
        2 => (0..30u64).prop_map(Step::Expire),
        3 => (0..9usize).prop_map(Step::Release),
        1 => (0..9usize, any::<bool>()).prop_map(|(pick, is_current)| Step::ExpireLease(pick, is_current)),
        2 => (0..3usize, any::<bool>()).prop_map(|(pick, waits)| Step::Retry(pick, waits)),
        2 => (0..3usize, any::<bool>()).prop_map(|(pick, is_gone)| Step::Leave(pick, is_gone)),
        2 => prop::option::weighted(0.75, "[a-c]{1,2}|10\\.0\\.0\\.[12]|::1").prop_map(Step::Writer),
        1 => (1..9usize).prop_map(Step::RemovalsMax),
        2 => Just(Step::Upgrade),
        1 => Just(Step::Pass),
        2 => Just(Step::Begin),
        6 => (1..200usize).prop_map(Step::Write),
        1 => prop::bool::weighted(0.1).prop_map(|abandon| if abandon { Step::Abandon } else { Step::Pass }),
    ]
}

/// A state machine next to its model.
pub(super) struct Run {
    pub(super) store: Store,
    pub(super) model: Model,
    /// The writer of the next writes. `None`: they have no attribution.
    writer: Option<String>,
    /// The most keys and versions that one step of an entry removes.
    removals_max: usize,
    time: u64,
    longest_value: usize,
    /// The most waiters and recent grants that the state has had.
    most_line_records: usize,
    most_versions: usize,
    /// Every acquisition so far, the latest first.
    attempts: Vec<Attempt>,
    /// The keys as a watcher knows them from the changes alone.
    watched: Keys,
    history: RecentChanges,
    /// The snapshot in progress: the state when it began, and the bytes so far.
    draft: Option<(Store, Vec<u8>)>,
    /// The latest whole one, and every change since.
    newest: (Store, Vec<Change>),
}

impl Run {
    pub(super) fn new() -> Run {
        Run {
            store: Store::default(),
            model: Model::default(),
            writer: Some("first".into()),
            removals_max: usize::MAX,
            time: 0,
            longest_value: 0,
            most_line_records: 0,
            most_versions: 0,
            attempts: Vec::new(),
            watched: Keys::new(),
            history: RecentChanges::new(Index(0), usize::MAX),
            draft: None,
            newest: (Store::default(), Vec::new()),
        }
    }

    pub(super) fn step(&mut self, step: Step, n: u64) {
        let index = self.store.applied_index().next();
        match step {
            Step::Run(command, elapsed, name) => {
                self.time += elapsed;
                let name = if takes_idempotency_key(&command) { name } else { None };
                self.apply(n, Write::new(command, name.map(|name| format!("name {name}"))));
            }
            Step::Expire(elapsed) => {
                // The leader's time may be ahead of the log's. Some keys get a wrong revision.
                let seen = LogicalTime(self.time + elapsed);
                let mut keys = self.store.expired(seen, 5);
                self.time += elapsed * (n % 2);
                if let Some((_, revision)) = keys.first_mut().filter(|_| n.is_multiple_of(5)) {
                    revision.0 -= 1;
                }
                if !keys.is_empty() {
                    let due_by =
                        if n.is_multiple_of(3) { None } else { Some(LogicalTime(seen.0 - elapsed / 2)) };
                    self.apply(n, Command::Expire { keys, due_by }.into());
                }
            }
            Step::Release(pick) => {
                if let Some(holder) = self.model.holder(pick) {
                    self.apply(n, delete(&holder).into());
                }
            }
            Step::ExpireLease(pick, is_current) => {
                let leases = self.model.keys.iter().filter_map(|(name, key)| Some((name, key.lease?.1)));
                let Some((name, entry)) = leases.cycle().nth(pick) else { return };
                let command = expire_leases(&[(name.as_str(), if is_current { entry } else { entry - 1 })]);
                self.apply(n, command.into());
            }
            Step::Retry(pick, waits) => {
                let Some(Attempt { name, acquisition, .. }) = self.attempts.get(pick).cloned() else {
                    return;
                };
                let command = acquire(acquisition);
                let command = if waits { command } else { without_wait(&command) };
                self.apply(n, Write::new(command, name));
            }
            Step::Leave(pick, is_client_gone) => {
                let Some(owner) = self.attempts.get(pick).map(|attempt| attempt.owner) else { return };
                self.apply_from(owner.origin.0, n, Command::Leave { seq: owner.seq, is_client_gone }.into());
            }
            Step::Writer(writer) => self.writer = writer,
            Step::RemovalsMax(count) => self.removals_max = count,
            Step::Upgrade => {
                self.model.versions.upgrade(self.store.applied_index().0);
                self.store.set_level(self.model.versions.level);
            }
            Step::Pass => self.store.apply_empty(index),
            Step::Begin if self.draft.is_none() => {
                self.draft = Some((self.store.clone(), Vec::new()));
                assert_eq!(self.store.begin_snapshot(), self.store.snapshot_bytes());
            }
            Step::Begin => {}
            Step::Write(budget) => self.write_snapshot(budget),
            Step::Abandon => {
                self.store.abandon_snapshot();
                self.draft = None;
            }
        }
    }

    fn apply(&mut self, n: u64, write: Write) {
        self.apply_from(1 + n % 3, n, write);
    }

    fn apply_from(&mut self, origin: u64, n: u64, mut write: Write) {
        let index = self.store.applied_index().next();
        let seq = if write.command.is_internal() { 0 } else { n };
        if !write.command.is_internal() {
            // Several writes of a writer may have the same time.
            write.attribution =
                self.writer.clone().map(|writer| Attribution { writer: writer.into(), time_s: n / 3 });
            write.is_recorded = self.model.versions.level >= 6 && n % 4 < 2;
        }
        // A leader's clock may be behind the log by a little.
        let time = self.time.saturating_sub(n % 3);
        let id = id(origin, 1 + n / 50, seq);
        if let Command::Acquire(acquisition) = &write.command {
            let name = write.idempotency_key.clone();
            self.attempts.insert(0, Attempt { owner: id, name, acquisition: (**acquisition).clone() });
        }

        let expected = self.model.apply(index.0, time, id, &write);
        let outcome = self.apply_in_steps(index, &Payload { id, time: LogicalTime(time), write });
        assert_eq!(without_reason(outcome), expected, "entry {index}");
        self.check_state();
        self.model.check_lines(&self.store);
        self.model.check_versions(&self.store);
        self.check_changes(index);

        self.most_line_records =
            self.most_line_records.max(self.model.waiters.len() + self.model.grants.len());
        self.most_versions = self.most_versions.max(self.model.versions.records.len());
        let longest = self.model.keys.values().map(|key| key.value.len()).max();
        self.longest_value = self.longest_value.max(longest.unwrap_or(0));
    }

    /// A snapshot in progress goes on between the steps.
    fn apply_in_steps(&mut self, index: Index, payload: &Payload) -> Applied {
        loop {
            if let Some(outcome) = self.store.apply_some(index, payload.clone(), self.removals_max) {
                return outcome;
            }
            self.write_snapshot(20 * self.removals_max);
        }
    }

    fn check_state(&self) {
        let range = KeyRange::default();
        let items = self.store.range(&range).map(|(key, item)| (key.to_owned(), item.clone()));
        assert_eq!(keys_of(items), self.model.keys);
        assert!(self.store.tokens().iter().eq(self.model.tokens.values()));
        for (name, rights) in &self.model.write_rights {
            let since: Vec<Index> = rights.iter().map(|(_, since)| *since).collect();
            assert_eq!(self.store.tokens().write_since(name), since, "the rights of {name}");
        }
        assert_eq!(self.store.logical_time().0, self.model.time);
        let (leased, others): (Vec<_>, Vec<_>) =
            self.model.keys.iter().partition(|(_, item)| item.lease.is_some());
        assert_eq!(self.store.lease_count(), leased.len() as u64);
        let mut ends: Vec<_> = others.into_iter().filter_map(|(key, item)| Some((item.end?, key))).collect();
        ends.sort();
        assert_eq!(self.store.next_expiry().map(|end| end.0), ends.first().map(|(end, _)| *end));
        let expired = self.store.expired(LogicalTime(u64::MAX), usize::MAX);
        let expected = ends.iter().map(|(_, key)| ((*key).clone(), Index(self.model.keys[*key].revision)));
        assert_eq!(expired, expected.collect::<Vec<_>>());
    }

    /// The changes are those between the states, in order, the last one marked, and nothing else.
    fn check_changes(&mut self, index: Index) {
        let changes = self.store.take_changes().map(Vec::from_iter).expect("without a bound");
        assert!(changes.is_sorted_by(|one, next| one.key < next.key), "{changes:?}");
        for (at, change) in changes.iter().enumerate() {
            assert_eq!((change.revision, change.is_last), (index, at + 1 == changes.len()));
        }
        self.newest.1.extend(changes.iter().cloned());
        let first = self.history.next_number();
        assert_eq!(self.history.number_after(Index(index.0 - 1)), Some(first));
        self.history.push(changes);
        for number in first..self.history.next_number() {
            let change = self.history.get(number).expect("it was pushed");
            replay(&mut self.watched, change);
        }
        assert_same_but_for_renewals(self.watched.clone(), &self.model.keys);
    }

    fn write_snapshot(&mut self, budget: usize) {
        let Some((_, bytes)) = &mut self.draft else { return };
        let before = bytes.len();
        let is_whole = self.store.write_snapshot(bytes, budget);
        // A slice exceeds its budget by one piece at most: an item, a record, a version, the header with the
        // sessions and sections, or the trailer.
        let lines = 152 * self.most_line_records;
        let losses = 40 + 24 * self.model.versions.lost.len();
        let history = 40 + 16 * self.most_versions + losses;
        let header = HEADER_BYTES + 3 * (SESSION_BYTES + 64 + 32) + lines + history;
        let piece = header.max(largest_part(self.longest_value));
        assert!(bytes.len() - before < budget.saturating_add(piece + 8), "{budget}: {piece}");
        if !is_whole {
            return;
        }
        let (frozen, bytes) = self.draft.take().expect("it was just written");
        check_whole(&frozen, &bytes);
        // Another node, whose state is the snapshot before and the changes since.
        let range = KeyRange::default();
        let all =
            |store: &Store| keys_of(store.range(&range).map(|(key, item)| (key.to_owned(), item.clone())));
        let mut keys = all(&self.newest.0);
        let (until, later): (Vec<_>, Vec<_>) =
            self.newest.1.drain(..).partition(|change| change.revision <= frozen.applied_index());
        until.iter().for_each(|change| replay(&mut keys, change));
        assert_same_but_for_renewals(keys, &all(&frozen));
        self.newest = (frozen, later);
    }
}

/// Completes the snapshot in progress, and takes one of the last state.
pub(super) const END: [Step; 4] =
    [Step::Begin, Step::Write(usize::MAX), Step::Begin, Step::Write(usize::MAX)];

fn run(steps: Vec<Step>) {
    let mut run = Run::new();
    for (step, n) in steps.into_iter().chain(END).zip(1..) {
        run.step(step, n);
    }
    assert!(run.draft.is_none(), "every run ends with a whole snapshot");
}

/// The grant frees the waiter's memory, but too late for the versions.
#[test]
fn a_new_limit_drops_versions_before_the_same_entry_grants_a_slot() {
    let mut run = Run::new();
    run.apply(1, put("slots/holder", "v").into());
    run.apply(2, acquire(slot("slots/waiter", "v", 1)).into());
    // The waiter may overwrite its own key, from the next entry on.
    run.apply(3, put("slots/waiter", "v").into());
    assert_eq!(run.store.queues().waiter_count(), 1);

    let limits = VersionLimits { memory_bytes: Some(run.store.memory_bytes()), disk_bytes: None };
    run.apply(4, Command::LimitVersions(limits).into());
    assert_eq!(run.store.queues().waiter_count(), 0);
    let kept: Vec<Index> = run.store.versions().iter().map(|version| version.position.revision).collect();
    assert_eq!(kept, [Index(4)]);
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(400) })]

    #[test]
    fn the_state_machine_is_what_its_model_says(steps in prop::collection::vec(step(), 1..200)) {
        run(steps);
    }
}
