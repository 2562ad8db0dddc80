//! Random commands against a simple model. Snapshots begin at random points, and are written while the state keeps
//! changing. Replaying the changes must give the same state.

mod checks;
mod coordination;

use std::collections::BTreeMap;

use keva::kv::command::{Command, Operation, Requirement, Transaction, Write};
use keva::kv::history::{Change, History};
use keva::kv::items::Item;
use keva::kv::outcome::{Applied, WaitEnd};
use keva::kv::payload::Payload;
use keva::kv::range::KeyRange;
use keva::kv::session::WriteId;
use keva::kv::store::Store;
use keva::kv::tokens::{StoredToken, TokenChange};
use keva::limits::IDEMPOTENCY_MS_MIN;
use keva::raft::types::Index;
use keva::util::time::LogicalTime;
use proptest::prelude::*;

use self::checks::{assert_same_but_for_renewals, check_whole, largest_part, replay};
use self::coordination::{Attempt, Grant, Waiter, without_wait};
use crate::snapshots::{HEADER_BYTES, SESSION_BYTES};
use crate::strategies::{Inputs, command};
use crate::writes::id;
use support::commands::{acquire, delete, expire, expire_leases, takes_idempotency_key};

// ---- what should happen ---------------------------------------------------------------------------

#[derive(Clone, PartialEq, Debug)]
struct Key {
    value: Vec<u8>,
    content_type: Option<String>,
    revision: u64,
    end: Option<u64>,
    /// The TTL and the index of the last renewal.
    lease: Option<(u64, u64)>,
}

type Keys = BTreeMap<String, Key>;

/// The state, in its simplest form.
#[derive(Default)]
struct Model {
    keys: Keys,
    time: u64,
    tokens: BTreeMap<String, (Index, StoredToken)>,
    /// By idempotency key: the time, the command, its revision and its outcome.
    names: BTreeMap<String, (u64, Command, u64, Applied)>,
    /// The waiters of all lines, in the order of joining.
    waiters: Vec<Waiter>,
    grants: Vec<Grant>,
    /// The waits that the last entry has ended.
    ended_waits: Vec<(WriteId, WaitEnd)>,
}

impl Model {
    fn apply(&mut self, revision: u64, time: u64, id: WriteId, write: &Write) -> Applied {
        self.time = self.time.max(time);
        self.ended_waits.clear();

        let outcome = match self.retry(id, write) {
            Some(outcome) => outcome,
            None => {
                let outcome = self.execute(revision, id, write);
                if outcome != Applied::Waiting {
                    self.remember(
                        revision,
                        write.idempotency_key.as_deref(),
                        &write.command,
                        outcome.clone(),
                    );
                }
                outcome
            }
        };
        self.advance_lines(revision);
        outcome
    }

    /// `None`: the write is to be executed.
    fn retry(&mut self, id: WriteId, write: &Write) -> Option<Applied> {
        let name = write.idempotency_key.as_ref()?;
        let known = self.names.get(name).filter(|(then, ..)| self.time - then <= IDEMPOTENCY_MS_MIN);
        let Some((_, command, revision, outcome)) = known.cloned() else { return self.take_over(id, write) };
        if command != without_wait(&write.command) {
            return Some(Applied::KeyReused);
        }
        self.confirm_grant(name);
        Some(Applied::Repeated { revision: Index(revision), first: Box::new(outcome) })
    }

    fn remember(&mut self, revision: u64, name: Option<&str>, command: &Command, outcome: Applied) {
        if let Some(name) = name {
            self.names.insert(name.into(), (self.time, without_wait(command), revision, outcome));
        }
    }

    fn execute(&mut self, revision: u64, id: WriteId, write: &Write) -> Applied {
        let command = &write.command;
        let current = command.key().and_then(|key| self.keys.get(key)).map(|key| Index(key.revision));
        if command.condition().is_some_and(|condition| !condition.holds(current)) {
            return Applied::ConditionFailed { current };
        }
        let mut keys = self.keys.clone();
        let outcome = match command {
            Command::Put { key, value, content_type, ttl_ms, .. } => {
                self.set(&mut keys, revision, key, value.clone(), content_type.clone(), *ttl_ms);
                Applied::Written
            }
            Command::Delete { key, .. } => {
                keys.remove(key);
                Applied::Written
            }
            Command::Append { key, value, content_type, ttl_ms, .. } => {
                let old = keys.get(key).cloned();
                let whole = [old.as_ref().map_or(&[][..], |old| &old.value), value].concat();
                let content_type = content_type.clone().or(old.and_then(|old| old.content_type));
                self.set(&mut keys, revision, key, whole, content_type, *ttl_ms);
                Applied::Written
            }
            Command::Add { key, by, ttl_ms, .. } => {
                self.add(&mut keys, revision, key, *by, *ttl_ms).map_or_else(refused, Applied::Counted)
            }
            Command::DeletePrefix { prefix } => {
                keys.retain(|key, _| !key.starts_with(prefix));
                Applied::Deleted((self.keys.len() - keys.len()) as u64)
            }
            Command::Transaction(transaction) => self.transaction(&mut keys, revision, transaction),
            Command::Expire { keys: named } => {
                for (name, revision) in named {
                    if keys.get(name).is_some_and(|key| {
                        key.revision == revision.0 && key.end.is_some_and(|end| end <= self.time)
                    }) {
                        keys.remove(name);
                    }
                }
                Applied::Written
            }
            Command::Tick | Command::Upgrade => Applied::Written,
            Command::Renew(renewal) => self.renew(&mut keys, revision, renewal),
            Command::ExpireLeases { keys: named } => {
                keys.retain(|name, key| {
                    key.lease.is_none_or(|(_, entry)| !named.contains(&(name.clone(), Index(entry))))
                });
                Applied::Written
            }
            Command::Acquire(acquisition) => {
                let name = write.idempotency_key.clone();
                let attempt = Attempt { owner: id, name, acquisition: (**acquisition).clone() };
                return self.acquire(revision, attempt);
            }
            Command::Leave { seq, is_client_gone } => {
                self.leave(revision, WriteId { seq: *seq, ..id }, *is_client_gone);
                return Applied::Written;
            }
            Command::DropWaiters { origin, incarnation } => {
                self.drop_waiters(*origin, *incarnation);
                Applied::Written
            }
            Command::Token(change) => {
                self.change_token(Index(revision), change).map_or_else(refused, |()| Applied::Written)
            }
        };
        if !matches!(outcome, Applied::Refused(_)) {
            self.keys = keys;
        }
        outcome
    }

    /// `None`: refused.
    fn change_token(&mut self, revision: Index, change: &TokenChange) -> Option<()> {
        let (new, replace) = match change {
            TokenChange::Put { token, replace } => (token, *replace),
            TokenChange::Remove { name } => return self.tokens.remove(name).map(drop),
        };
        let is_in_the_way = |(_, old): &(Index, StoredToken)| match old.name == new.name {
            true => old.sha256 != new.sha256 && !replace,
            false => old.sha256 == new.sha256,
        };
        if self.tokens.values().any(is_in_the_way) {
            return None;
        }
        self.tokens.entry(new.name.clone()).or_insert((revision, new.clone())).1 = new.clone();
        Some(())
    }

    fn set(
        &self,
        keys: &mut Keys,
        revision: u64,
        key: &str,
        value: Vec<u8>,
        content_type: Option<String>,
        ttl: Option<u64>,
    ) {
        let end = ttl.map(|ttl| self.time + ttl);
        keys.insert(key.into(), Key { value, content_type, revision, end, lease: None });
    }

    /// `None`: refused.
    fn add(&self, keys: &mut Keys, revision: u64, key: &str, by: i64, ttl: Option<u64>) -> Option<i64> {
        let old = keys.get(key).cloned();
        let number = match &old {
            None => 0,
            Some(old) => String::from_utf8(old.value.clone()).ok()?.trim_ascii().parse::<i64>().ok()?,
        };
        let sum = number.checked_add(by)?;
        let content_type = old.and_then(|old| old.content_type);
        self.set(keys, revision, key, sum.to_string().into_bytes(), content_type, ttl);
        Some(sum)
    }

    fn holds(&self, key: &str, requirement: &Requirement) -> bool {
        match (requirement, self.keys.get(key)) {
            (Requirement::Absent, key) => key.is_none(),
            (Requirement::Exists, key) => key.is_some(),
            (Requirement::Revision(revision), key) => key.is_some_and(|key| key.revision == revision.0),
            (Requirement::Value(value), key) => key.is_some_and(|key| key.value == *value),
        }
    }

    fn transaction(&self, keys: &mut Keys, revision: u64, transaction: &Transaction) -> Applied {
        use keva::kv::outcome::{OperationResult, TransactionResult};
        let failed =
            transaction.conditions.iter().position(|(key, requirement)| !self.holds(key, requirement));
        let operations = match (failed, &transaction.otherwise) {
            (None, _) => &transaction.then,
            (Some(_), Some(otherwise)) => otherwise,
            (Some(at), None) => {
                let current = self.keys.get(&transaction.conditions[at].0).map(|key| Index(key.revision));
                return Applied::RequirementFailed { position: at as u32, current };
            }
        };
        let mut results = Vec::new();
        for operation in operations {
            let key = operation.key().to_owned();
            results.push(match operation {
                Operation::Put { value, content_type, ttl_ms, .. } => {
                    self.set(keys, revision, &key, value.clone(), content_type.clone(), *ttl_ms);
                    OperationResult::Put { key }
                }
                Operation::Add { by, ttl_ms, .. } => match self.add(keys, revision, &key, *by, *ttl_ms) {
                    Some(value) => OperationResult::Added { key, value },
                    None => return refused(),
                },
                Operation::Delete { .. } => {
                    let existed = keys.remove(&key).is_some();
                    OperationResult::Deleted { key, existed }
                }
                Operation::Get { .. } => {
                    let found = keys.get(&key);
                    let found = found.map(|found| (Index(found.revision), found.value.clone().into()));
                    OperationResult::Got { key, found }
                }
            });
        }
        Applied::Transaction(TransactionResult { succeeded: failed.is_none(), results })
    }
}

/// The model does not distinguish reasons for a refusal. Other tests check them.
fn refused() -> Applied {
    Applied::Refused(keva::kv::outcome::Refusal::ResultTooLong)
}

fn without_reason(outcome: Applied) -> Applied {
    match outcome {
        Applied::Refused(_) => refused(),
        Applied::Repeated { revision, first } => {
            Applied::Repeated { revision, first: Box::new(without_reason(*first)) }
        }
        other => other,
    }
}

fn keys_of(items: impl IntoIterator<Item = (String, Item)>) -> Keys {
    let key = |item: Item| Key {
        value: item.value.to_vec(),
        content_type: item.content_type.map(|name| name.to_string()),
        revision: item.revision.0,
        end: item.expires_at.map(|end| end.0),
        lease: item.lease.map(|lease| (lease.ttl_ms, lease.entry.0)),
    };
    items.into_iter().map(|(name, item)| (name, key(item))).collect()
}

// ---- what is done ---------------------------------------------------------------------------------

#[derive(Clone, Debug)]
enum Step {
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
    Pass,
    Begin,
    Write(usize),
    Abandon,
}

fn step() -> impl Strategy<Value = Step> {
    let elapsed = prop_oneof![20 => 0..9u64, 1 => Just(IDEMPOTENCY_MS_MIN / 2)];
    prop_oneof![
        16 => (command(Inputs::Colliding), elapsed, prop::option::weighted(0.4, 0..12u8))
            .prop_map(|(command, elapsed, name)| Step::Run(command, elapsed, name)),
        2 => (0..30u64).prop_map(Step::Expire),
        3 => (0..9usize).prop_map(Step::Release),
        1 => (0..9usize, any::<bool>()).prop_map(|(pick, is_current)| Step::ExpireLease(pick, is_current)),
        2 => (0..3usize, any::<bool>()).prop_map(|(pick, waits)| Step::Retry(pick, waits)),
        2 => (0..3usize, any::<bool>()).prop_map(|(pick, is_gone)| Step::Leave(pick, is_gone)),
        1 => Just(Step::Pass),
        2 => Just(Step::Begin),
        6 => (1..200usize).prop_map(Step::Write),
        1 => prop::bool::weighted(0.1).prop_map(|abandon| if abandon { Step::Abandon } else { Step::Pass }),
    ]
}

/// A state machine next to its model.
struct Run {
    store: Store,
    model: Model,
    time: u64,
    longest_value: usize,
    /// The most waiters and recent grants that the state has had.
    most_line_records: usize,
    /// Every acquisition so far, the latest first.
    attempts: Vec<Attempt>,
    /// The keys as a watcher knows them from the changes alone.
    watched: Keys,
    history: History,
    /// The snapshot in progress: the state when it began, and the bytes so far.
    draft: Option<(Store, Vec<u8>)>,
    /// The latest whole one, and every change since.
    newest: (Store, Vec<Change>),
}

impl Run {
    fn new() -> Run {
        Run {
            store: Store::default(),
            model: Model::default(),
            time: 0,
            longest_value: 0,
            most_line_records: 0,
            attempts: Vec::new(),
            watched: Keys::new(),
            history: History::new(Index(0), usize::MAX),
            draft: None,
            newest: (Store::default(), Vec::new()),
        }
    }

    fn step(&mut self, step: Step, n: u64) {
        let index = self.store.applied_index().next();
        match step {
            Step::Run(command, elapsed, name) => {
                self.time += elapsed;
                let name = if takes_idempotency_key(&command) { name } else { None };
                self.apply(n, Write { command, idempotency_key: name.map(|name| format!("name {name}")) });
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
                    let keys: Vec<_> =
                        keys.iter().map(|(key, revision)| (key.as_str(), revision.0)).collect();
                    self.apply(n, expire(&keys).into());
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

    fn apply_from(&mut self, origin: u64, n: u64, write: Write) {
        let index = self.store.applied_index().next();
        let seq = if write.command.is_internal() { 0 } else { n };
        // A leader's clock may be behind the log by a little.
        let time = self.time.saturating_sub(n % 3);
        let id = id(origin, 1 + n / 50, seq);
        if let Command::Acquire(acquisition) = &write.command {
            let name = write.idempotency_key.clone();
            self.attempts.insert(0, Attempt { owner: id, name, acquisition: (**acquisition).clone() });
        }

        let expected = self.model.apply(index.0, time, id, &write);
        let outcome = self.store.apply(index, Payload { id, time: LogicalTime(time), write });
        assert_eq!(without_reason(outcome), expected, "entry {index}");
        self.check_state();
        self.model.check_lines(&self.store);
        self.check_changes(index);

        self.most_line_records =
            self.most_line_records.max(self.model.waiters.len() + self.model.grants.len());
        let longest = self.model.keys.values().map(|key| key.value.len()).max();
        self.longest_value = self.longest_value.max(longest.unwrap_or(0));
    }

    fn check_state(&self) {
        let range = KeyRange::default();
        let items = self.store.range(&range).map(|(key, item)| (key.to_owned(), item.clone()));
        assert_eq!(keys_of(items), self.model.keys);
        assert!(self.store.tokens().iter().eq(self.model.tokens.values()));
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
        // A slice exceeds its budget by one piece at most: an item, a record, the header with the sessions and
        // sections, or the trailer.
        let header = HEADER_BYTES + 3 * (SESSION_BYTES + 64 + 16) + 128 * self.most_line_records;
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

fn run(steps: Vec<Step>) {
    let mut run = Run::new();
    let end = [Step::Begin, Step::Write(usize::MAX), Step::Begin, Step::Write(usize::MAX)];
    for (step, n) in steps.into_iter().chain(end).zip(1..) {
        run.step(step, n);
    }
    assert!(run.draft.is_none(), "every run ends with a whole snapshot");
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(400) })]

    #[test]
    fn the_state_machine_is_what_its_model_says(steps in prop::collection::vec(step(), 1..200)) {
        run(steps);
    }
}
