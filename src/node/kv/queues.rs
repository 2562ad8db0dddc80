//! The writes that wait in a queue for a lock or a semaphore slot, with their indexes. `apply/waiting.rs` has
//! the rules.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Bound;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::common::limits::{
    IDEMPOTENCY_KEY_BYTES_MAX, QUEUE_WAITERS_MAX, QUEUES_BYTES_MAX, RECENT_GRANTS_MAX,
};
use crate::common::util::fair_queue::ClientId;
use crate::common::util::pack::{element_len, pack_elements, unpack_elements};
use crate::common::util::time::LogicalTime;
use crate::node::kv::attribution::{Attribution, client_of};
use crate::node::kv::command::{Acquisition, Command, Operation, check_acquisition, check_key, slot_prefix};
use crate::node::kv::idempotency::RetryId;
use crate::node::kv::item::memory_bytes;
use crate::node::kv::outcome::Refusal;
use crate::node::kv::page::LISTED_OVERHEAD_BYTES;
use crate::node::kv::range::KeyRange;
use crate::node::kv::session::WriteId;
use crate::node::raft::types::{Incarnation, Index, NodeId};

/// Bytes of memory that a waiter needs in addition to its future item: its queue, and its indexes.
const WAITER_OVERHEAD_BYTES: usize = 608;

/// The approximate memory of a waiter, in bytes. It covers the item that the waiter becomes, so a grant needs
/// no more memory.
pub(crate) fn waiter_memory_bytes(acquisition: &Acquisition) -> u64 {
    let Acquisition { key, value, content_type, ttl_ms, .. } = acquisition;
    memory_bytes(key, value.len(), content_type.as_deref(), ttl_ms.is_some()) + WAITER_OVERHEAD_BYTES as u64
}

/// What the waiters of a queue wait for.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum QueueName {
    /// The lock with this key.
    Lock(String),
    /// One of the slots below this prefix.
    Slots(String),
}

impl QueueName {
    pub(super) fn of(acquisition: &Acquisition) -> QueueName {
        if acquisition.slots.is_none() {
            return QueueName::Lock(acquisition.key.clone());
        }
        let prefix = slot_prefix(&acquisition.key).expect("the command was checked");
        QueueName::Slots(prefix.to_owned())
    }

    fn as_str(&self) -> &str {
        let (QueueName::Lock(name) | QueueName::Slots(name)) = self;
        name
    }
}

/// A write that waits in the queue for a lock or a slot.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(super) struct Waiter {
    /// The index of the entry with which the waiter joined the queue, which decides its place.
    pub(super) joined: Index,
    /// The ID of the write's latest attempt. The client is connected to the node of that attempt.
    pub(super) owner: WriteId,
    pub(super) retry_id: Option<RetryId>,
    pub(super) acquisition: Acquisition,
    /// The writer and time of the waiting write, for the key that it will get. The log entry that later frees the lock
    /// may have no attribution of its own.
    pub(super) attribution: Option<Attribution>,
    pub(super) joined_time: LogicalTime,
}

/// The record of a lock or slot that was given to a waiter, whose client may not have learned of it.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(super) struct Grant {
    pub(super) owner: WriteId,
    pub(super) key: String,
    pub(super) revision: Index,
    pub(super) idempotency_key: Option<String>,
}

/// A waiter as a client sees it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ListedWaiter {
    /// Its position in its queue, from 1.
    pub place: usize,
    /// The index of the entry with which the waiter joined the queue.
    pub joined: Index,
    /// The ID of the waiting write's latest attempt.
    pub owner: WriteId,
    /// The key that it will write.
    pub key: String,
    /// The value that it will write.
    pub value: Arc<[u8]>,
    /// Which client joined the queue, and when.
    pub attribution: Option<Attribution>,
}

/// One page of the lock and slot queues below a prefix.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct QueuesPage {
    /// The key of each lock or the prefix of its slots, in order, with the waiters.
    pub queues: Vec<(String, Vec<ListedWaiter>)>,
    /// The approximate size in bytes.
    pub bytes: usize,
    /// Whether more queues follow.
    pub has_more: bool,
}

/// All queues for locks and slots, and the latest grants.
#[derive(Clone, PartialEq, Default, Debug)]
pub struct Queues {
    /// All waiters, by the entry with which they joined. The other maps refer to this one.
    waiters: BTreeMap<Index, Waiter>,
    /// The waiters of each queue. No queue is empty.
    by_queue: BTreeMap<QueueName, BTreeSet<Index>>,
    by_owner: BTreeMap<WriteId, Index>,
    by_idempotency_key: BTreeMap<String, Index>,
    memory_bytes: u64,
    /// The memory of each client that has waiters.
    by_client: BTreeMap<ClientId, u64>,
    /// The length of [`Queues::encode_waiters`].
    waiters_len: usize,
    /// The latest grants of locks and slots to queued writes, oldest first. At most [`RECENT_GRANTS_MAX`].
    grants: VecDeque<Grant>,
    /// The length of [`Queues::encode_grants`].
    grants_len: usize,
}

impl Queues {
    /// The number of queues.
    #[must_use]
    pub fn count(&self) -> usize {
        self.by_queue.len()
    }

    /// The number of waiters in all queues.
    #[must_use]
    pub fn waiter_count(&self) -> usize {
        self.waiters.len()
    }

    /// The approximate memory of the waiters, in bytes.
    pub(crate) fn memory_bytes(&self) -> u64 {
        self.memory_bytes
    }

    /// The lowest queued write ID of each node incarnation (run) whose clients wait for a lock or a slot.
    pub fn processes(&self) -> impl Iterator<Item = WriteId> {
        let first = self.by_owner.keys().next().copied();
        std::iter::successors(first, |owner| {
            let end_of_process = WriteId { seq: u64::MAX, ..*owner };
            let mut later = self.by_owner.range((Bound::Excluded(end_of_process), Bound::Unbounded));
            later.next().map(|(owner, _)| *owner)
        })
    }

    /// The IDs of all queued writes that came through one incarnation (run) of a node.
    pub(crate) fn owners_in(
        &self,
        origin: NodeId,
        incarnation: Incarnation,
    ) -> impl Iterator<Item = WriteId> {
        let first = WriteId { origin, incarnation, seq: 0 };
        let last = WriteId { origin, incarnation, seq: u64::MAX };
        self.by_owner.range(first..=last).map(|(owner, _)| *owner)
    }

    /// The index at which the waiter with this write ID joined its queue.
    #[must_use]
    pub(crate) fn joined_at(&self, owner: WriteId) -> Option<Index> {
        self.by_owner.get(&owner).copied()
    }

    /// The revision at which this queued write got its lock or slot, if that was recent.
    #[must_use]
    pub fn granted_at(&self, owner: WriteId) -> Option<Index> {
        self.grant_to(owner).map(|grant| grant.revision)
    }

    pub(super) fn grant_to(&self, owner: WriteId) -> Option<&Grant> {
        self.grants.iter().rfind(|grant| grant.owner == owner)
    }

    pub(super) fn acquisitions(&self) -> impl Iterator<Item = &Acquisition> {
        self.waiters.values().map(|waiter| &waiter.acquisition)
    }

    /// The part of [`Queues::memory_bytes`] that the waiters of one client have.
    pub(crate) fn memory_bytes_of(&self, client: ClientId) -> u64 {
        self.by_client.get(&client).copied().unwrap_or(0)
    }

    pub(super) fn with_idempotency_key(&self, key: &str) -> Option<&Waiter> {
        self.by_idempotency_key.get(key).map(|joined| &self.waiters[joined])
    }

    /// The first waiter of a queue that joined after the entry `after`.
    pub(super) fn next_in(&self, name: &QueueName, after: Index) -> Option<&Waiter> {
        let joined = self.by_queue.get(name)?.range(after.next()..).next()?;
        Some(&self.waiters[joined])
    }

    pub(super) fn first_in(&self, name: &QueueName) -> Option<&Waiter> {
        self.next_in(name, Index(0))
    }

    pub(super) fn names(&self) -> impl Iterator<Item = &QueueName> {
        self.by_queue.keys()
    }

    /// The waiters that may get a lock or a slot if this command frees it, each with the TTL that it asked for.
    pub(crate) fn next_after(&self, command: &Command) -> Vec<(WriteId, Option<u64>)> {
        let mut next = Vec::new();
        for name in self.freed_by(command) {
            let Some(first) = self.first_in(&name) else { continue };
            let places = first.acquisition.slots.unwrap_or(1) as usize;
            for joined in self.by_queue[&name].iter().take(places) {
                let waiter = &self.waiters[joined];
                next.push((waiter.owner, waiter.acquisition.ttl_ms));
            }
        }
        next
    }

    /// The queues whose key or slot the command may delete.
    fn freed_by(&self, command: &Command) -> BTreeSet<QueueName> {
        let mut names = BTreeSet::new();
        match command {
            Command::Delete { key, .. } | Command::Forget { key, .. } => self.find_affected(key, &mut names),
            Command::DeletePrefix { prefix } | Command::ForgetPrefix { prefix } => {
                self.find_affected_by_prefix(prefix, &mut names);
            }
            Command::Expire { keys, .. } | Command::ExpireLeases { keys } => {
                for (key, _) in keys {
                    self.find_affected(key, &mut names);
                }
            }
            Command::Transaction(transaction) => {
                for operation in transaction.operations() {
                    match operation {
                        Operation::Delete { key } => self.find_affected(key, &mut names),
                        Operation::DeletePrefix { prefix } => {
                            self.find_affected_by_prefix(prefix, &mut names);
                        }
                        Operation::Put { .. } | Operation::Add { .. } | Operation::Get { .. } => {}
                    }
                }
            }
            _ => {}
        }
        names
    }

    /// Like [`Queues::find_affected`], for all keys with a prefix.
    fn find_affected_by_prefix(&self, prefix: &str, names: &mut BTreeSet<QueueName>) {
        self.find_affected(prefix, names);
        names.extend(self.names().filter(|name| name.as_str().starts_with(prefix)).cloned());
    }

    /// Adds to `names` the queues in which a waiter may get its lock or slot after a change of `key`.
    pub(super) fn find_affected(&self, key: &str, names: &mut BTreeSet<QueueName>) {
        if self.by_queue.is_empty() {
            return;
        }

        let prefixes = key.match_indices('/').map(|(slash, _)| QueueName::Slots(key[..=slash].to_owned()));
        for name in prefixes.chain([QueueName::Lock(key.to_owned())]) {
            if self.by_queue.contains_key(&name) {
                names.insert(name);
            }
        }
    }

    /// The waiters for a key, in the order of joining. If the key ends with a slash, these include the
    /// waiters for the slots below it.
    pub(super) fn list(&self, key: &str) -> Vec<ListedWaiter> {
        let mut names = vec![QueueName::Lock(key.to_owned())];
        if let Some(prefix) = slot_prefix(key) {
            names.push(QueueName::Slots(prefix.to_owned()));
        }

        self.list_in(&names, |acquisition| acquisition.key == key || key.ends_with('/'))
    }

    /// The values that the waiters will write, for one lock or for the slots below one prefix.
    pub(crate) fn values(&self, name: &str, has_slots: bool) -> BTreeSet<&[u8]> {
        let name =
            if has_slots { QueueName::Slots(name.to_owned()) } else { QueueName::Lock(name.to_owned()) };
        let line = self.by_queue.get(&name).into_iter().flatten();
        line.map(|joined| self.waiters[joined].acquisition.value.as_slice()).collect()
    }

    /// The waiters of these queues that pass `is_wanted`, in the order of joining.
    fn list_in(&self, names: &[QueueName], is_wanted: impl Fn(&Acquisition) -> bool) -> Vec<ListedWaiter> {
        let mut listed = Vec::new();
        for line in names.iter().filter_map(|name| self.by_queue.get(name)) {
            for (place, joined) in (1..).zip(line) {
                let Waiter { joined, owner, ref acquisition, ref attribution, .. } = self.waiters[joined];
                if is_wanted(acquisition) {
                    listed.push(ListedWaiter {
                        place,
                        joined,
                        owner,
                        key: acquisition.key.clone(),
                        value: acquisition.value.as_slice().into(),
                        attribution: attribution.clone(),
                    });
                }
            }
        }
        listed.sort_by_key(|waiter| waiter.joined);
        listed
    }

    /// The first queues of a range: at most `limit`, and none after the one that reaches `bytes_max`. A lock
    /// and slots with the same name count as one queue, as in [`Queues::list`].
    pub(super) fn page(&self, range: &KeyRange, limit: usize, bytes_max: usize) -> QueuesPage {
        let mut names = BTreeSet::new();
        for kind in [QueueName::Lock, QueueName::Slots] {
            let later = self.by_queue.range(kind(range.prefix.clone())..).map(|(name, _)| name.as_str());
            let below = later.take_while(|name| name.starts_with(&range.prefix));
            names.extend(below.filter(|name| range.contains(name)));
        }

        let mut page = QueuesPage::default();
        for name in names {
            if page.queues.len() >= limit || page.bytes >= bytes_max {
                page.has_more = true;
                break;
            }

            let both = [QueueName::Lock(name.to_owned()), QueueName::Slots(name.to_owned())];
            let waiters = self.list_in(&both, |_| true);
            for waiter in &waiters {
                page.bytes += LISTED_OVERHEAD_BYTES + waiter.key.len() + waiter.value.len();
            }
            page.queues.push((name.to_owned(), waiters));
        }
        page
    }

    /// Checks that the write asks for the same number of slots as the writes that already wait in its queue.
    pub(super) fn check_slots(&self, acquisition: &Acquisition) -> Result<(), Refusal> {
        let first = self.first_in(&QueueName::of(acquisition));
        match first.and_then(|waiter| waiter.acquisition.slots) {
            Some(slots) if Some(slots) != acquisition.slots => Err(Refusal::OtherSlots { slots }),
            _ => Ok(()),
        }
    }

    /// Checks that there is room for another waiter.
    pub(super) fn check_room(&self, acquisition: &Acquisition) -> Result<(), Refusal> {
        let length = self.by_queue.get(&QueueName::of(acquisition)).map_or(0, BTreeSet::len);
        let bytes = self.memory_bytes + waiter_memory_bytes(acquisition);
        if length >= QUEUE_WAITERS_MAX || bytes > QUEUES_BYTES_MAX {
            return Err(Refusal::QueueFull);
        }
        Ok(())
    }

    pub(super) fn insert(&mut self, waiter: Waiter) {
        let joined = waiter.joined;
        self.by_queue.entry(QueueName::of(&waiter.acquisition)).or_default().insert(joined);
        self.by_owner.insert(waiter.owner, joined);
        if let Some(retry_id) = &waiter.retry_id {
            self.by_idempotency_key.insert(retry_id.key.clone(), joined);
        }
        let bytes = waiter_memory_bytes(&waiter.acquisition);
        self.memory_bytes += bytes;
        *self.by_client.entry(client_of(waiter.attribution.as_ref())).or_default() += bytes;
        self.waiters_len += element_len(&waiter);
        self.waiters.insert(joined, waiter);
    }

    pub(super) fn remove(&mut self, joined: Index) -> Waiter {
        let waiter = self.waiters.remove(&joined).expect("only a waiter leaves");
        let name = QueueName::of(&waiter.acquisition);
        let line = self.by_queue.get_mut(&name).expect("every waiter is in its line");
        line.remove(&joined);
        if line.is_empty() {
            self.by_queue.remove(&name);
        }

        self.by_owner.remove(&waiter.owner);
        if let Some(retry_id) = &waiter.retry_id {
            self.by_idempotency_key.remove(&retry_id.key);
        }
        let bytes = waiter_memory_bytes(&waiter.acquisition);
        self.memory_bytes -= bytes;
        let client = client_of(waiter.attribution.as_ref());
        match self.memory_bytes_of(client) - bytes {
            0 => self.by_client.remove(&client),
            left => self.by_client.insert(client, left),
        };
        self.waiters_len -= element_len(&waiter);
        waiter
    }

    /// Records a grant, and forgets the oldest if there are too many.
    pub(super) fn push_grant(&mut self, grant: Grant) {
        if self.grants.len() == RECENT_GRANTS_MAX {
            self.remove_grant(0);
        }
        self.grants_len += element_len(&grant);
        self.grants.push_back(grant);
    }

    /// Removes and returns the latest grant that passes `is_wanted`.
    pub(super) fn take_grant(&mut self, is_wanted: impl Fn(&Grant) -> bool) -> Option<Grant> {
        let position = self.grants.iter().rposition(is_wanted)?;
        Some(self.remove_grant(position))
    }

    fn remove_grant(&mut self, position: usize) -> Grant {
        let grant = self.grants.remove(position).expect("the position is in the queue");
        self.grants_len -= element_len(&grant);
        grant
    }

    // ---- snapshots ------------------------------------------------------------------------------

    pub(super) fn waiters_len(&self) -> usize {
        self.waiters_len
    }

    pub(super) fn grants_len(&self) -> usize {
        self.grants_len
    }

    pub(super) fn encode_waiters(&self) -> Vec<u8> {
        pack_elements(self.waiters.values())
    }

    pub(super) fn encode_grants(&self) -> Vec<u8> {
        pack_elements(&self.grants)
    }

    /// Adds the waiters of a snapshot up to `applied`. Returns whether they are valid.
    pub(super) fn load_waiters(&mut self, bytes: &[u8], applied: Index) -> bool {
        let Some(waiters) = unpack_elements::<Waiter>(bytes) else { return false };
        for waiter in waiters {
            if waiter.joined > applied || !self.may_follow(&waiter) {
                return false;
            }
            self.insert(waiter);
        }
        true
    }

    /// Whether a waiter from a snapshot is valid, is no duplicate, and joined after all waiters loaded so far.
    fn may_follow(&self, waiter: &Waiter) -> bool {
        let Waiter { joined, owner, retry_id, acquisition, attribution, .. } = waiter;
        if let Some(RetryId { key, .. }) = retry_id
            && (!is_idempotency_key(key) || self.by_idempotency_key.contains_key(key))
        {
            return false;
        }

        let last = self.waiters.last_key_value().map_or(Index(0), |(last, _)| *last);
        *joined > last
            && !self.by_owner.contains_key(owner)
            && attribution.as_ref().is_none_or(Attribution::is_valid)
            && check_acquisition(acquisition).is_ok()
            && self.check_slots(acquisition).is_ok()
            && self.check_room(acquisition).is_ok()
    }

    /// Adds the grants of a snapshot up to `applied`. Returns whether they are valid.
    pub(super) fn load_grants(&mut self, bytes: &[u8], applied: Index) -> bool {
        let Some(grants) = unpack_elements::<Grant>(bytes) else { return false };
        let is_valid = |grant: &Grant| {
            let has_valid_id = grant.idempotency_key.as_deref().is_none_or(is_idempotency_key);
            grant.revision <= applied && check_key(&grant.key).is_ok() && has_valid_id
        };
        if grants.len() > RECENT_GRANTS_MAX || !grants.iter().all(is_valid) {
            return false;
        }

        for grant in grants {
            self.push_grant(grant);
        }
        true
    }
}

fn is_idempotency_key(key: &str) -> bool {
    (1..=IDEMPOTENCY_KEY_BYTES_MAX).contains(&key.len())
}
