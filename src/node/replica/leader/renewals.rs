//! The leader renews keys in memory. `renewal/mod.rs` has the protocol, and why it is safe.

use crate::common::limits::memory::Share;
use crate::node::kv::attribution::client_of;
use crate::node::kv::command::{Command, Renewal, Write};
use crate::node::kv::leases::RenewalPlan;
use crate::node::kv::outcome::Applied;
use crate::node::kv::payload::Payload;
use crate::node::kv::store::Store;
use crate::node::raft::message::ReadContext;
use crate::node::raft::raft::Raft;
use crate::node::raft::storage::NodeStorage;
use crate::node::raft::types::{Index, NodeId, Term};
use crate::node::replica::leader::renewal_inbox::AskedRenewal;
use crate::node::replica::leader::{Leader, Leadership};
use crate::node::replica::look_ahead::LookAhead;
use crate::node::replica::reads::Reads;

impl<S: NodeStorage> Leader<'_, S> {
    /// Queues a renewal that `from` has sent in `term`.
    pub(in crate::node::replica) fn accept_renewal(&mut self, from: NodeId, term: Term, payload: &[u8]) {
        let decoded = Payload::decode(payload).map(|Payload { id, write, .. }| (id.seq, write));
        let Ok((seq, Write { command: Command::Renew(renewal), attribution, .. })) = decoded else {
            return log::warn!("dropping an invalid renewal from {from}");
        };

        self.raft.handle_forwarded_request(self.now, from);
        let client = client_of(attribution.as_ref());
        if !self.leadership.renewals.has_room_for(client, self.shares.bytes(Share::Writes)) {
            // Its node sends it again.
            return;
        }
        let read_index = self.raft.read_index_with(from, term);
        let keys = self.store.keys_scanned_by(&renewal.target);
        let asked =
            AskedRenewal { from, seq, client, arrived_at: self.time(), renewal, keys, bytes: payload.len() };
        self.leadership.renewals.add(asked, read_index);
    }

    /// Decides a renewal without the log, and returns its outcome. Returns `None` if it needs a log entry.
    pub(in crate::node::replica) fn renew_in_memory(&mut self, renewal: &Renewal) -> Option<Applied> {
        let (keys, outcome) = match self.store.plan_renewal(renewal) {
            RenewalPlan::Renew(keys, outcome) => (keys, outcome),
            RenewalPlan::Nothing(outcome) => return Some(outcome),
            RenewalPlan::Write => return None,
        };
        if !self.leadership.has_applied_time {
            return None;
        }

        let time = self.time();
        let is_extended = self.leadership.deadlines.extend(self.store, &keys, renewal.ttl_ms?, time);
        if is_extended { Some(outcome) } else { None }
    }
}

impl Leadership {
    /// Starts one read barrier for the renewals that have none.
    pub(in crate::node::replica) fn ask_barrier_for_renewals(
        &mut self,
        raft: &mut Raft<impl NodeStorage>,
        reads: &mut Reads,
    ) {
        if !self.renewals.needs_barrier() {
            return;
        }
        let context = reads.next_context();
        let is_asked = raft.read_index(context);
        if is_asked {
            self.renewals.on_asked(context);
        }
    }

    pub(in crate::node::replica) fn on_barrier_passed(&mut self, context: ReadContext, index: Index) {
        self.renewals.confirm(context, index);
    }

    /// Updates the deadlines for the leases that the last step of the state machine has set or ended.
    pub(in crate::node::replica) fn follow_leases(&mut self, store: &Store) {
        self.deadlines.on_applied(store);
    }

    pub(in crate::node::replica) fn on_command_of_term_applied(&mut self) {
        self.has_applied_time = true;
    }

    /// Takes the renewals whose read barrier has passed, each with the revision at which it is to be decided. A new
    /// leader returns none until it has loaded the deadlines of all leases. One call loads at most `keys_max` leases,
    /// and takes renewals for about `keys_max` keys.
    pub(in crate::node::replica) fn take_ready_renewals(
        &mut self,
        store: &Store,
        look_ahead: Option<&LookAhead>,
        keys_max: usize,
    ) -> Vec<(AskedRenewal, Index)> {
        let mut ready = Vec::new();
        self.deadlines.load(store, keys_max);
        if !self.deadlines.is_loaded() {
            return ready;
        }

        let applied = store.applied_index();
        let mut keys_left = keys_max;
        while keys_left > 0 && store.is_settled() {
            let Some(asked) = self.renewals.take_ready(applied) else { break };
            keys_left = keys_left.saturating_sub(asked.keys);
            ready.push((asked, applied));
        }

        let Some(ahead) = look_ahead else { return ready };
        let unaffected = self.renewals.take_ahead(ahead.index, |asked| {
            if keys_left == 0 || !ahead.is_unchanged(asked.renewal.keys()) {
                return false;
            }
            keys_left = keys_left.saturating_sub(asked.keys);
            true
        });
        ready.extend(unaffected.into_iter().map(|asked| (asked, ahead.index)));
        ready
    }

    /// Whether [`Leadership::take_ready_renewals`] has something to do, even without input.
    pub(in crate::node::replica) fn has_renewal_work(&self, applied: Index) -> bool {
        !self.deadlines.is_loaded() || self.renewals.has_ready(applied)
    }
}
