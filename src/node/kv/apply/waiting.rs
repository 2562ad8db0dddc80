//! The rules of the queues for locks and semaphore slots: joining, leaving and granting.
//!
//! The entry that frees a key or a slot also grants it, so no other write gets in between. After each entry,
//! no waiter can take a free key or slot. So a write whose condition holds when it arrives overtakes no
//! waiter, and need not look at the queue. A key that has a slot already takes no further one, so the writes
//! of such a key have no order among themselves.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::node::kv::apply::item_builder::ItemBuilder;
use crate::node::kv::attribution::client_of;
use crate::node::kv::command::Acquisition;
use crate::node::kv::idempotency::RetryId;
use crate::node::kv::outcome::{Applied, Refusal, WaitEnd};
use crate::node::kv::queues::{Grant, ListedWaiter, QueueName, Queues, QueuesPage, Waiter};
use crate::node::kv::range::KeyRange;
use crate::node::kv::recent_changes::ChangeKind;
use crate::node::kv::session::WriteId;
use crate::node::kv::store::{PAGE_BYTES_MAX, Store};
use crate::node::raft::types::{Incarnation, Index, NodeId};

impl Store {
    /// All queues for locks and slots.
    #[must_use]
    pub fn queues(&self) -> &Queues {
        &self.queues
    }

    /// The waiters for a key, in order. For a key that ends with a slash: the waiters for the slots below it.
    #[must_use]
    pub fn waiters(&self, key: &str) -> Vec<ListedWaiter> {
        self.queues.list(key)
    }

    /// One page of the lock and slot queues whose names are in a range. No queue is split between pages.
    #[must_use]
    pub(crate) fn queues_page(&self, range: &KeyRange, limit: usize) -> QueuesPage {
        self.queues.page(range, limit, PAGE_BYTES_MAX)
    }

    /// The waits for locks and slots that the last entry has ended, each with the ID of the write that waited.
    #[must_use]
    pub fn ended_waits(&self) -> &[(WriteId, WaitEnd)] {
        &self.ended_waits
    }

    /// Whether some queue may have a waiter that can get its key, so that the next command of any kind may grant it.
    #[must_use]
    pub fn has_due_queues(&self) -> bool {
        !self.due_queues.is_empty()
    }

    /// Executes an acquisition that is not a retry. `waiter.joined` is the index of its entry.
    pub(in crate::node::kv) fn acquire(&mut self, waiter: Waiter) -> Result<Applied, Refusal> {
        let acquisition = &waiter.acquisition;
        self.queues.check_slots(acquisition)?;

        if self.passes(acquisition) {
            self.write_for(waiter.joined, waiter);
            return Ok(Applied::Written);
        }
        if acquisition.wait_ms.is_none() {
            return Ok(self.why_not_granted(acquisition));
        }

        self.queues.check_room(acquisition)?;
        self.queues.insert(waiter);
        Ok(Applied::Waiting)
    }

    /// Whether the acquisition would write its key without waiting.
    pub(crate) fn passes(&self, acquisition: &Acquisition) -> bool {
        match self.items.get(&acquisition.key) {
            Some(_) => !acquisition.if_absent,
            None => self.vacancies(acquisition) > 0,
        }
    }

    /// Lets a retry take over the place of the queued write that has the same idempotency key. Returns `None`
    /// if the retry is to be executed instead: either no waiter has that key, or the retry does not wait and
    /// so gives the place up.
    pub(in crate::node::kv) fn take_over(
        &mut self,
        owner: WriteId,
        retry_id: &RetryId,
        waits: bool,
    ) -> Option<Applied> {
        let waiter = self.queues.with_idempotency_key(&retry_id.key)?;
        if waiter.retry_id.as_ref() != Some(retry_id) {
            return Some(Applied::KeyReused);
        }

        let waiter = self.queues.remove(waiter.joined);
        self.ended_waits.push((waiter.owner, WaitEnd::Applied(Applied::Refused(Refusal::TakenOver))));
        if !waits {
            return None;
        }
        self.queues.insert(Waiter { owner, ..waiter });
        Some(Applied::Waiting)
    }

    /// Makes the grant of a lock or slot with this idempotency key final. A grant is normally undone if its client has
    /// disconnected, but this client has retried and is now told that it holds the lock.
    pub(in crate::node::kv) fn confirm_grant(&mut self, idempotency_key: &str) {
        self.queues.take_grant(|grant| grant.idempotency_key.as_deref() == Some(idempotency_key));
    }

    /// Removes a waiter whose time is up.
    pub(in crate::node::kv) fn time_out(&mut self, index: Index, owner: WriteId) {
        let Some(joined) = self.queues.joined_at(owner) else { return };
        let waiter = self.queues.remove(joined);
        let outcome = self.why_not_granted(&waiter.acquisition);
        // A delayed attempt must not get the key after its client was told that the time is up.
        self.remember(index, waiter.retry_id, client_of(waiter.attribution.as_ref()), &outcome);
        self.ended_waits.push((owner, WaitEnd::Applied(outcome)));
    }

    /// Removes a waiter whose client is gone, or undoes its grant.
    pub(in crate::node::kv) fn abandon(&mut self, index: Index, owner: WriteId) {
        if let Some(joined) = self.queues.joined_at(owner) {
            self.queues.remove(joined);
            return;
        }

        let Some(grant) = self.queues.take_grant(|grant| grant.owner == owner) else { return };
        let Some(item) = self.items.get(&grant.key) else { return };
        // A renewal shows that a client relies on the key.
        if item.revision != grant.revision || item.lease.is_some() {
            return;
        }
        self.remove(index, &grant.key, ChangeKind::Delete);
        if let Some(idempotency_key) = &grant.idempotency_key {
            self.idempotency.forget(idempotency_key, grant.revision);
        }
    }

    /// Removes from the lock and slot queues all writes that came through one incarnation (run) of a node.
    pub(in crate::node::kv) fn drop_waiters(&mut self, origin: NodeId, incarnation: Incarnation) {
        let owners: Vec<WriteId> = self.queues.owners_in(origin, incarnation).collect();
        for owner in owners {
            let joined = self.queues.joined_at(owner).expect("just listed");
            self.queues.remove(joined);
            self.ended_waits.push((owner, WaitEnd::Dropped));
        }
    }

    /// Grants the locks and slots that the entry at `index` has freed to their next waiters.
    pub(in crate::node::kv) fn advance_queues(&mut self, index: Index) {
        if self.due_queues.is_empty() {
            return;
        }

        let mut postponed = BTreeSet::new();
        // A grant is a change, too, and makes its queues due again.
        while self.has_due_queues() {
            let mut names = Vec::from_iter(std::mem::take(&mut self.due_queues));
            // Several queues may wait for the same key.
            names.sort_by_cached_key(|name| self.queues.first_in(name).map(|waiter| waiter.joined));
            for name in names {
                let is_done = self.advance_queue(index, &name);
                if !is_done {
                    postponed.insert(name);
                }
            }
        }
        self.due_queues = postponed;
    }

    /// Gives the free lock or slots of one queue to its waiters, in order. Returns `false` if this entry has already
    /// written a waiter's key. An entry writes a key only once, so that waiter must wait for the next entry.
    fn advance_queue(&mut self, index: Index, name: &QueueName) -> bool {
        let Some(first) = self.queues.first_in(name) else { return true };
        let mut vacancies = self.vacancies(&first.acquisition);
        let mut is_done = true;

        let mut joined = Index(0);
        while let Some(waiter) = self.queues.next_in(name, joined) {
            joined = waiter.joined;
            self.scanned += 1;
            match self.items.get(&waiter.acquisition.key) {
                None if vacancies > 0 => {
                    vacancies -= 1;
                    self.grant(index, joined);
                }
                None => {}
                Some(_) if matches!(name, QueueName::Lock(_)) => break,
                Some(_) if waiter.acquisition.if_absent => {}
                // The waiter's key has a slot already.
                Some(item) if item.revision < index => self.grant(index, joined),
                Some(_) => is_done = false,
            }
        }
        is_done
    }

    /// How many more keys may be created now for the lock or the slots of this acquisition.
    fn vacancies(&self, acquisition: &Acquisition) -> usize {
        let QueueName::Slots(prefix) = QueueName::of(acquisition) else {
            return if self.items.contains(&acquisition.key) { 0 } else { 1 };
        };
        let slots = acquisition.slots.expect("its line has slots") as usize;
        slots.saturating_sub(self.items.count_with_prefix(&prefix))
    }

    fn why_not_granted(&self, acquisition: &Acquisition) -> Applied {
        match self.items.get(&acquisition.key) {
            Some(item) => Applied::ConditionFailed { current: Some(item.revision) },
            None => Applied::NoFreeSlot,
        }
    }

    fn grant(&mut self, index: Index, joined: Index) {
        let waiter = self.queues.remove(joined);
        self.remember(
            index,
            waiter.retry_id.clone(),
            client_of(waiter.attribution.as_ref()),
            &Applied::Written,
        );
        self.ended_waits.push((waiter.owner, WaitEnd::Applied(Applied::Written)));
        self.write_for(index, waiter);
    }

    fn write_for(&mut self, index: Index, waiter: Waiter) {
        let Waiter { owner, retry_id, acquisition, attribution, joined_time, .. } = waiter;
        let Acquisition { key, value, content_type, ttl_ms, wait_ms, .. } = acquisition;

        // A slot that is taken again was in use before, and must stay if this client is gone.
        if wait_ms.is_some() && !self.items.contains(&key) {
            let idempotency_key = retry_id.map(|retry_id| retry_id.key);
            self.queues.push_grant(Grant { owner, key: key.clone(), revision: index, idempotency_key });
        }

        let now = self.logical_time;
        let attribution = attribution.map(|joined| joined.after(now - joined_time));
        let builder = ItemBuilder { now, attribution, ..self.item_builder(index) };
        let item = builder.item(value, content_type.map(Arc::from), ttl_ms.into(), None);
        self.put(&key, item);
    }
}
