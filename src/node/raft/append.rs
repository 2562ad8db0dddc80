//! Log replication: both sides of AppendEntries and heartbeats (paper, section 5.3), and the commit rule
//! (section 5.4.2).

use crate::common::limits::APPEND_ENTRIES_BYTES_MAX;
use crate::common::util::time::{LogicalTime, Millis};
use crate::node::raft::entry::{Entries, EntryKind};
use crate::node::raft::members::list_crc;
use crate::node::raft::message::{AppendOutcome, Message, ReadRound};
use crate::node::raft::progress::{Progress, Rejection};
use crate::node::raft::raft::Raft;
use crate::node::raft::role::Role;
use crate::node::raft::storage::{Purpose, Result, Storage};
use crate::node::raft::types::{EntryId, Index, NodeId, Term};

/// The maximum number of messages with entries or snapshot chunks that one call of `replicate` builds for one peer. The
/// limit keeps the poll loop responsive: a full message can take 3 ms, mostly in page faults. The rest follows soon,
/// because `replicate` runs twice in each turn of the loop, and the peer's replies trigger more turns.
pub(crate) const MESSAGES_AT_ONCE_MAX: usize = 2;

/// The advice for the operator when a node's committed entries differ from the leader's.
pub(crate) const CONFLICT_ADVICE: &str = "Most likely, the working directory of the leader or of another node was \
    replaced by an older copy. This node keeps its data, and stays stopped. First save that data: `keva backup \
    --working-directory DIRECTORY FILE`. To continue with it: stop the other nodes, and run `keva backup \
    --working-directory DIRECTORY FILE` on each, because they may have newer writes. Then run `keva recover \
    --working-directory DIRECTORY --yes` here, start this node, and start the others with empty directories. \
    To continue with their data instead: empty this node's directory, and start it. See keva help recovery";

impl<S: Storage> Raft<S> {
    // ---- follower -------------------------------------------------------------------------------

    /// Appends the entries if the log contains `prev`, and then advances the commit index. In the opposite
    /// order, the commit index could cover an old entry that this message is about to replace.
    pub(super) fn handle_append_entries(
        &mut self,
        from: NodeId,
        prev: EntryId,
        entries: &Entries,
        commit_index: Index,
    ) -> Result<()> {
        let term = self.term();
        if !entries.is_empty() && !can_follow(entries, prev, term) {
            let first = entries.first();
            let last = entries.last();
            log::warn!("ignoring entries {first} to {last} from {from}: invalid after {prev} in term {term}");
            return Ok(());
        }

        // Compacted entries are committed, so they match the leader's.
        if prev.index < self.storage.log_start().index {
            self.acknowledge(from, self.commit_index);
            return Ok(());
        }
        if self.storage.term(prev.index) != Some(prev.term) {
            self.check_uncommitted(prev.index)?;
            let hint = self.last_id_not_after(prev);
            let outcome = AppendOutcome::Rejected { prev_index: prev.index, hint };
            self.send(from, Message::AppendEntriesResponse { outcome });
            return Ok(());
        }

        let verified = self.append_missing(prev.index, entries)?;
        self.verified_index = self.verified_index.max(verified);
        let committed = commit_index.min(verified);
        let advances_commit = committed > self.commit_index;
        if advances_commit {
            self.commit_index = committed;
        }
        // The logs match, so a partly received snapshot is no longer needed. It may even be from an earlier
        // leader.
        self.drop_installation()?;

        // Respond to entries and to probes. A message that only advances the commit index needs no response:
        // the entries before it have their own acknowledgement, and the leader probes if that is lost.
        let has_accepted_entries = verified > prev.index;
        let is_probe = entries.is_empty() && !advances_commit;
        if has_accepted_entries || is_probe {
            self.acknowledge(from, verified);
        }
        Ok(())
    }

    /// Tells the leader, after the next sync, that the log matches its own up to `match_index`.
    pub(super) fn acknowledge(&mut self, leader: NodeId, match_index: Index) {
        let outcome = AppendOutcome::Accepted { match_index };
        self.send(leader, Message::AppendEntriesResponse { outcome });
    }

    /// Appends the entries that the log lacks. The log is truncated only at the first conflicting entry, so a
    /// late or duplicate message removes nothing. Entries that do not fit on the disk are dropped.
    ///
    /// Returns the index up to which the log is now known to match the leader's.
    fn append_missing(&mut self, prev: Index, entries: &Entries) -> Result<Index> {
        let mut bytes_left = entries.as_bytes().len();
        let mut reserved = 0;
        let mut verified = prev;
        let mut members_changed = false;

        for entry in entries.iter() {
            let index = entry.index();
            let bytes = entry.bytes().len();
            if let Some(term) = self.storage.term(index) {
                if term == entry.term() {
                    bytes_left -= bytes;
                    verified = index;
                    continue;
                }
                let is_truncated = self.truncate_from(index)?;
                if !is_truncated {
                    return Ok(verified);
                }
                members_changed = self.members.index() >= index;
            }

            // Reserve space for all remaining entries. If they do not fit, try this entry alone.
            if reserved < bytes {
                let all_fit = self.storage.reserve(bytes_left, Purpose::Essential)?;
                reserved = if all_fit { bytes_left } else { bytes };
                let fits = self.reserve_space(reserved)?;
                if !fits {
                    break;
                }
            }

            self.storage.append(entry)?;
            if entry.kind() == EntryKind::Configuration {
                members_changed = true;
            }
            bytes_left -= bytes;
            reserved -= bytes;
            verified = index;
        }

        if members_changed {
            self.reload_members()?;
        }
        if verified == entries.last().index || entries.is_empty() {
            self.set_out_of_space(None);
        }
        Ok(verified)
    }

    /// Removes the conflicting entry at `index` and all after it. Returns `false` and removes nothing if the
    /// disk is full.
    fn truncate_from(&mut self, index: Index) -> Result<bool> {
        self.check_uncommitted(index)?;
        // Truncation starts a new segment. Reserving 0 bytes ensures that there is a file for it.
        let has_file = self.reserve_space(0)?;
        if !has_file {
            return Ok(false);
        }

        self.storage.truncate_suffix(index.prev())?;
        self.durability.on_truncated(index.prev());
        Ok(true)
    }

    /// Fails if the entry at `index`, which conflicts with the leader's, is committed. That is possible only
    /// after a disk was rolled back and no node noticed.
    fn check_uncommitted(&mut self, index: Index) -> Result<()> {
        if index > self.commit_index {
            return Ok(());
        }
        let reason = format!(
            "the leader's entry {index} differs from the one that is committed here. {CONFLICT_ADVICE}"
        );
        Err(self.storage.stop_in_conflict(reason))
    }

    /// Compares a committed configuration entry with the peer's. `config_index` is its index, and `crc` the
    /// CRC-32C of its payload on the peer. Returns `false` if the comparison must wait: the entry is not yet
    /// committed here, or the two nodes are not leader and follower.
    ///
    /// A node whose disk was rolled back unnoticed may have voted twice in one term. Two logs can then hold
    /// different entries with the same index and term, which Raft itself cannot detect. Configuration entries
    /// reveal it, because they record every start of a node.
    ///
    /// # Errors
    /// On the follower, when its committed entry differs.
    pub(crate) fn compare_configuration(
        &mut self,
        peer: NodeId,
        config_index: Index,
        crc: u32,
    ) -> Result<bool> {
        let is_pair = if self.is_leader() { self.has_peer(peer) } else { self.leader() == Some(peer) };
        if config_index > self.commit_index || !is_pair {
            return Ok(false);
        }

        // 0 means that the peer's handshake had no checksum.
        if crc == 0 {
            return Ok(true);
        }

        let Some(local_crc) = list_crc(&self.storage, config_index)? else { return Ok(true) };
        if local_crc != crc {
            if !self.is_leader() {
                self.check_uncommitted(config_index)?;
            }
            // The leader makes the follower stop, by sending term 0 for that index. No entry has term 0, so a
            // follower of any version sees a conflict with a committed entry.
            let prev = EntryId::new(Term(0), config_index);
            let entries = Entries::default();
            self.send(peer, Message::AppendEntries { prev, entries, commit_index: Index(0) });
        }
        Ok(true)
    }

    /// The last entry that could match a log containing `limit`: neither its index nor its term is greater
    /// than that of `limit`. This skips all conflicting terms in one round trip.
    fn last_id_not_after(&self, limit: EntryId) -> EntryId {
        let floor = self.storage.log_start();
        let mut index = limit.index.min(self.storage.last_index());
        while index > floor.index {
            match self.storage.term(index) {
                Some(term) if term > limit.term => index = index.prev(),
                Some(term) => return EntryId::new(term, index),
                None => break,
            }
        }
        floor
    }

    pub(super) fn handle_heartbeat(
        &mut self,
        from: NodeId,
        commit_index: Index,
        round: ReadRound,
        is_full: bool,
    ) -> Result<()> {
        if let Role::Follower(follower) = &mut self.role {
            follower.is_full = is_full;
        }

        // The leader sends a commit index only up to what this node has acknowledged in this term. If the
        // disk was rolled back since, the log may hold other entries there. So commit only what this process
        // has compared.
        let committed = commit_index.min(self.verified_index);
        self.commit_index = self.commit_index.max(committed);
        self.drop_overtaken_installation()?;
        self.check_space_again(from)?;

        self.respond_to_heartbeat(from, round);
        Ok(())
    }

    pub(super) fn respond_to_heartbeat(&mut self, leader: NodeId, round: ReadRound) {
        let is_full = self.is_full();
        if let Role::Follower(follower) = &mut self.role {
            follower.has_reported_full = is_full;
        }
        self.send(
            leader,
            Message::HeartbeatResponse { round, is_full, moved: self.moved(), state_max: None },
        );
    }

    // ---- leader ---------------------------------------------------------------------------------

    pub(super) fn handle_append_response(&mut self, now: Millis, from: NodeId, outcome: AppendOutcome) {
        match outcome {
            AppendOutcome::Accepted { match_index } => self.handle_match(now, from, match_index),
            AppendOutcome::Rejected { prev_index, hint } => {
                self.handle_rejection(now, from, prev_index, hint);
            }
        }
    }

    /// Handles the peer's report that its log lacks the entry at `prev_index`, and may match at `hint`.
    fn handle_rejection(&mut self, now: Millis, from: NodeId, prev_index: Index, hint: EntryId) {
        let floor = self.storage.log_start().index;
        let snapshot = self.storage.snapshot();
        // The peer's log may end before the first entry of this one.
        let candidate = if hint.index < floor { hint.index } else { self.last_id_not_after(hint).index };

        let Some(progress) = self.role.progress_mut(from) else { return };
        progress.last_contact = now;
        let matched = progress.match_index();
        let rejection = progress.on_rejected(prev_index, candidate);
        if rejection == Rejection::Late {
            return;
        }

        let needs_compacted = progress.next_index().prev() < floor;
        if needs_compacted && let Some(snapshot) = snapshot {
            progress.start_snapshot(snapshot);
        }
        if rejection == Rejection::Lost {
            self.handle_lost_entries(now, from, matched);
        }
    }

    /// Handles the peer's acknowledgement that its log matches up to `match_index`.
    pub(super) fn handle_match(&mut self, now: Millis, from: NodeId, match_index: Index) {
        let floor = self.storage.log_start().index;
        let last_index = self.storage.last_index();

        let Some(progress) = self.role.progress_mut(from) else { return };
        progress.last_contact = now;

        if match_index > last_index {
            log::warn!(
                "ignoring a response from {from} for entry {match_index}: the last entry is {last_index}"
            );
            return;
        }
        let has_advanced = progress.on_accepted(now, match_index, floor);
        if has_advanced {
            self.maybe_commit();
        }
    }

    pub(super) fn handle_heartbeat_response(
        &mut self,
        now: Millis,
        from: NodeId,
        round: ReadRound,
        is_full: bool,
    ) -> Result<()> {
        let Role::Leader(leader) = &mut self.role else { return Ok(()) };
        let latest_round = leader.reads.round;
        let Some(progress) = leader.progress.get_mut(&from) else { return Ok(()) };

        progress.last_contact = now;
        progress.on_heartbeat_answered(now, is_full || self.without_files.contains(&from));
        let answered_round = round.min(latest_round);
        progress.round_acked = progress.round_acked.max(answered_round);

        self.confirm_reads();
        self.maybe_snapshot_full_peer(from)
    }

    pub(crate) fn broadcast_heartbeat(&mut self) {
        let peers = self.members.peers().clone();
        for &peer in peers.iter() {
            self.send_heartbeat(peer);
        }
    }

    pub(super) fn send_heartbeat(&mut self, peer: NodeId) {
        let Role::Leader(leader) = &self.role else { return };
        let Some(progress) = leader.progress.get(&peer) else { return };

        let round = leader.reads.round;
        let commit_index = self.commit_index.min(progress.match_index());
        let is_full = self.storage.is_full();
        // `Replica::complete_heartbeats` fills in the leader's time and the unhealthy members (`troubles`).
        let time = LogicalTime::default();
        let troubles = Vec::new();
        self.send(peer, Message::Heartbeat { commit_index, round, is_full, time, troubles });
    }

    /// Sends each peer the entries that it lacks, as far as flow control allows. A peer that gets no entries
    /// gets the commit index when that is due.
    pub(super) fn replicate(&mut self, now: Millis) -> Result<()> {
        if !self.is_leader() {
            return Ok(());
        }

        let peers = self.members.peers().clone();
        for &peer in peers.iter() {
            for sent in 0..MESSAGES_AT_ONCE_MAX {
                let may_have_more = self.replicate_to(now, peer, sent > 0)?;
                if !may_have_more {
                    break;
                }
            }
        }
        Ok(())
    }

    /// Sends at most one message to the peer. Returns whether there may be more to send.
    fn replicate_to(&mut self, now: Millis, peer: NodeId, sent_already: bool) -> Result<bool> {
        let last_index = self.storage.last_index();
        let floor = self.storage.log_start().index;
        let Some(progress) = self.role.progress_mut(peer) else { return Ok(false) };
        if progress.is_sending_snapshot() {
            return self.send_snapshot_chunk(peer);
        }

        if progress.next_index().prev() < floor {
            progress.probe_at(floor.next());
        }
        let next = progress.next_index();
        if next > last_index {
            progress.snapshot_progress_at = None;
        }

        let is_probing = !progress.is_replicating();
        let is_paused = progress.is_paused() || progress.bytes_in_flight() >= self.in_flight_bytes_max;
        let needs_probe = std::mem::take(&mut progress.needs_probe);
        let has_entries = next <= last_index && !is_paused;
        let may_probe = is_probing && !is_paused;
        let is_probe_due = needs_probe || may_probe;
        let commit_due_at = progress.commit_due_at(self.commit_index, self.config.commit_delay_ms);
        let is_commit_due = !sent_already && commit_due_at.is_some_and(|due_at| due_at <= now);
        if !has_entries && !is_probe_due && !is_commit_due {
            return Ok(false);
        }

        let entries = if has_entries { self.entries_to_send(next, is_probing)? } else { Entries::default() };
        let may_have_more = !entries.is_empty() && !is_probing;
        // An empty probe must not advance the follower's commit index, or the follower would not respond.
        let is_probe = is_probing || needs_probe;
        let commit_index = if is_probe && entries.is_empty() { Index(0) } else { self.commit_index };
        self.send_entries(now, peer, next.prev(), entries, commit_index);
        Ok(may_have_more)
    }

    /// The entries from `next` for one message.
    fn entries_to_send(&self, next: Index, is_probing: bool) -> Result<Entries> {
        // A probe is often rejected, so it carries only one entry.
        if is_probing {
            return self.read_entries(next, 0);
        }

        // Peers usually need the same entries: read, verify and hold them only once.
        let is_next_batch = |entries: &Entries| {
            let is_full = entries.as_bytes().len() >= APPEND_ENTRIES_BYTES_MAX;
            entries.first().index == next && (is_full || entries.last() == self.last_id())
        };
        if let Role::Leader(leader) = &self.role
            && is_next_batch(&leader.large_entry)
        {
            return Ok(leader.large_entry.clone());
        }
        if let Some(previous) = self.outbox.last()
            && let Message::AppendEntries { entries, .. } = &previous.message
            && is_next_batch(entries)
        {
            return Ok(entries.clone());
        }
        self.read_entries(next, APPEND_ENTRIES_BYTES_MAX)
    }

    /// Sends the entries that follow `prev_index`, and records that in the peer's progress.
    fn send_entries(
        &mut self,
        now: Millis,
        peer: NodeId,
        prev_index: Index,
        entries: Entries,
        commit_index: Index,
    ) {
        let prev_term = self.storage.term(prev_index).expect("the entry before next_index is not compacted");
        let prev = EntryId::new(prev_term, prev_index);
        let last = if entries.is_empty() { prev_index } else { entries.last().index };
        let bytes = entries.as_bytes().len();
        self.send(peer, Message::AppendEntries { prev, entries, commit_index });

        let progress = self.role.progress_mut(peer).expect("the peer is still tracked");
        progress.on_sent(last, bytes);
        progress.sent_at = now;
        progress.commit_sent = progress.commit_sent.max(commit_index);
    }

    /// Reads entries starting at `from`: as many as fit in `bytes_max`, and at least one.
    fn read_entries(&self, from: Index, bytes_max: usize) -> Result<Entries> {
        let first = self.storage.entry(from)?;
        // Estimate the capacity from the size of the first entry.
        let count = self.storage.last_index().0 - from.0 + 1;
        let count = usize::try_from(count).unwrap_or(usize::MAX);
        let estimated_bytes = count.saturating_mul(first.bytes().len());
        let mut entries = Entries::with_capacity(estimated_bytes.min(bytes_max));
        entries.push(first);
        self.storage.release(first);

        let mut index = from.next();
        while index <= self.storage.last_index() && entries.as_bytes().len() < bytes_max {
            let entry = self.storage.entry(index)?;
            if entries.as_bytes().len() + entry.bytes().len() > bytes_max {
                self.storage.release(entry);
                break;
            }
            entries.push(entry);
            index = index.next();
        }
        Ok(entries.shared())
    }

    /// Advances the commit index to the last entry that is durable on a majority, if that entry is of the
    /// current term. An entry of an earlier term could still be overwritten (paper, section 5.4.2 and figure
    /// 8). The leader counts its own log only up to its last sync.
    pub(super) fn maybe_commit(&mut self) {
        let Role::Leader(leader) = &mut self.role else { return };
        if self.commit_index == self.storage.last_index() {
            return;
        }

        let reached = leader.reached(self.members.latest(), self.durability.index(), Progress::match_index);
        let is_of_current_term = self.storage.term(reached) == Some(self.hard_state.term);
        if reached > self.commit_index && is_of_current_term {
            self.commit_index = reached;
            // The first entry of the term is now committed, so reads no longer wait for it.
            leader.reads.on_first_commit(reached);
            if leader.large_entry.last().index <= reached {
                leader.large_entry = Entries::default();
            }
        }
    }

    /// Whether this node is the leader and has committed an entry of its term. Only then is its commit index
    /// known to cover everything that earlier leaders committed.
    #[must_use]
    pub fn has_committed_in_term(&self) -> bool {
        let Role::Leader(leader) = &self.role else { return false };
        self.commit_index >= leader.noop_index
    }
}

/// Whether the entries could directly follow `prev` in the log of a leader of `term`. There must be at least one.
fn can_follow(entries: &Entries, prev: EntryId, term: Term) -> bool {
    let first = entries.first();
    let is_adjacent = first.index.prev() == prev.index;
    let terms_are_ordered = prev.term <= first.term && entries.last().term <= term;
    is_adjacent && terms_are_ordered
}
