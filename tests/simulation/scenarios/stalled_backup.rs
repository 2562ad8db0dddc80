//! A final phase of some runs: a client stops reading a backup, while its node falls behind and installs a snapshot from
//! the leader. The node may abort the backup. If it ends the stream cleanly, the backup must be the state at its revision.

use keva::common::limits::{BACKUP_PIECE_BYTES, WATCH_BUFFER_BYTES_MAX};
use keva::node::raft::storage::Storage;

use crate::checks::backup;
use crate::cluster::world::World;
use crate::runner::plan::{Class, stream};
use crate::workloads::call::Call;

/// Most writes that may pass before the node needs a snapshot.
const OVERWRITES_MAX: usize = 60;

impl World {
    /// See the module documentation. The nodes of `core` are healthy and up to date.
    pub(crate) fn try_stalled_backup(&mut self, core: &[usize]) {
        let plan = &self.env.plan;
        let is_chosen = plan.classes.has(Class::LargeSnapshot) && plan.classes.has(Class::Backups);
        let has_errand_host = plan.holders + plan.auditors > 0;
        if !is_chosen || !has_errand_host || !plan.takes_snapshots() {
            return;
        }
        if !self.can_lose_one(core) || !self.is_quiet_at_level_3(core) {
            return;
        }

        // A smaller backup would be over as soon as it has begun.
        let buffer_bytes = self.env.plan.capacity + WATCH_BUFFER_BYTES_MAX + BACKUP_PIECE_BYTES;
        let keys = buffer_bytes / self.env.plan.value_bytes_max + 2;
        for key in 0..keys {
            self.put_large(key, "old");
        }
        self.await_recovery(core);

        let leader = self.leader();
        let followers: Vec<usize> = core.iter().copied().filter(|node| *node != leader).collect();
        let node = followers[stream(self.env.plan.seed, 73).usize(..followers.len())];
        let mut call = self.begin_backup(node);
        let begun_at = self.env.checks.record.ttls.now;
        // The node fills its buffers.
        self.run_for(self.env.plan.unit());
        self.leave_behind(node, keys);
        self.await_recovery(core);

        call.restart_timeout(&self.env);
        let Some(answer) = self.await_answer(call) else { return };
        match answer.head.status {
            200 => {}
            408 | 503 => return,
            _ => panic!("unexpected refusal of a backup: {answer:?}"),
        }
        assert!(backup::looks_whole(&answer.body), "a stalled backup ended cleanly but is incomplete");
        let revision = answer.head.revision.expect("a backup has a revision");
        backup::check(&self.env.checks.record, &answer.body, revision, begun_at);
    }

    /// The write may time out, which at worst makes the phase miss its aim.
    fn put_large(&mut self, key: usize, word: &str) {
        let leader = self.leader();
        let value = word.repeat(self.env.plan.value_bytes_max / word.len());
        self.confirm(leader, "PUT", &format!("/v1/storage/key/r/large/{key:02}"), &value);
    }

    /// Runs until the first bytes of the response have arrived, and does not read them.
    fn begin_backup(&mut self, node: usize) -> Call {
        let token = self.administrator_token();
        let mut call = self.begin_request_at(node, "GET", "/v1/snapshot", token, "");
        self.send_now(&mut call);
        while call.awaits_input(&self.env) {
            assert!(self.env.now < call.give_up_at, "a healthy node neither begins nor refuses a backup");
            self.do_next();
        }
        call
    }

    /// Cuts the node off until the leader's log no longer has the entries that it needs.
    fn leave_behind(&mut self, node: usize, keys: usize) {
        self.env.trace(|| format!("node{} is cut off during a backup", node + 1));
        self.env.cut_off(node, 0..self.nodes.len());

        let needed = self.replica(node).raft().last_index().next();
        // The backup has yet to send the last keys.
        for key in (0..keys).rev().cycle().take(OVERWRITES_MAX) {
            self.put_large(key, "new");
            let leader = self.leader();
            if self.replica(leader).raft().storage().log_start().index >= needed {
                break;
            }
        }

        // TCP would still deliver those entries.
        let mut network = self.env.network.borrow_mut();
        while let Some(socket) = network.random_connection(|hosts| hosts.contains(&node)) {
            network.break_connection(socket);
        }
        network.heal();
    }
}
