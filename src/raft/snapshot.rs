//! InstallSnapshot, on both sides (paper, section 7): for a peer that lacks entries which the leader's log has no more.
//!
//! The follower writes the parts into a draft beside its log and changes nothing else until the draft is whole, read
//! back and found right. Then the snapshot becomes durable in one step, and only after that the leader hears of it.

use crate::raft::message::{Message, SnapshotOutcome};
use crate::raft::out_of_space::OutOfSpace;
use crate::raft::raft::Raft;
use crate::raft::role::Role;
use crate::raft::storage::{SnapshotMeta, SnapshotProgress, Storage, StorageError};
use crate::raft::types::{Index, NodeId};
use crate::util::time::Millis;

impl<S: Storage> Raft<S> {
    // ---- follower -------------------------------------------------------------------------------

    /// Takes a part of the leader's snapshot. Without a part it only says how far it is, and whether there is space.
    pub(super) fn handle_install_snapshot(
        &mut self,
        from: NodeId,
        snapshot: SnapshotMeta,
        offset: u64,
        chunk: &[u8],
    ) -> Result<(), StorageError> {
        let end = offset.checked_add(chunk.len() as u64);
        let is_possible = snapshot.last.index > Index(0)
            && snapshot.last.term <= self.term()
            && snapshot.bytes > 0
            && end.is_some_and(|end| end <= snapshot.bytes);
        if !is_possible {
            log::warn!("{from} sent an impossible part of a snapshot up to {}: ignored", snapshot.last);
            return Ok(());
        }
        let outcome = match self.match_without_snapshot(snapshot) {
            Some(match_index) => Some(SnapshotOutcome::Installed { match_index }),
            None => self.take_chunk(from, snapshot, offset, chunk)?,
        };
        self.drop_overtaken_installation()?;
        self.answer_installation(from, snapshot, outcome);
        Ok(())
    }

    /// Without an outcome, the disk is still at it: the sender hears of it later.
    fn answer_installation(
        &mut self,
        from: NodeId,
        snapshot: SnapshotMeta,
        outcome: Option<SnapshotOutcome>,
    ) {
        self.owes_snapshot_answer = outcome.is_none().then_some(from);
        if let Some(outcome) = outcome {
            self.send(from, Message::InstallSnapshotResponse { snapshot, outcome });
        }
    }

    /// Goes on with the leader's snapshot when the disk has done its part.
    pub(super) fn advance_installation(&mut self) -> Result<(), StorageError> {
        let Some(from) = self.owes_snapshot_answer.take() else { return Ok(()) };
        let Some(snapshot) = self.receiving() else { return Ok(()) };
        let outcome = self.advance_receive(from, snapshot)?;
        self.answer_installation(from, snapshot, outcome);
        Ok(())
    }

    /// How far this log is known to equal the leader's, when that makes the snapshot unnecessary: what is committed
    /// never goes back, and a log that has the snapshot's last entry has everything before it (figure 13, rule 6).
    fn match_without_snapshot(&mut self, snapshot: SnapshotMeta) -> Option<Index> {
        let last = snapshot.last;
        if last.index <= self.commit_index {
            return Some(self.commit_index);
        }
        if self.storage.term(last.index) != Some(last.term) {
            return None;
        }
        // A snapshot covers only what is committed.
        self.commit_index = last.index;
        self.verified_index = self.verified_index.max(last.index);
        Some(last.index)
    }

    fn take_chunk(
        &mut self,
        from: NodeId,
        snapshot: SnapshotMeta,
        offset: u64,
        chunk: &[u8],
    ) -> Result<Option<SnapshotOutcome>, StorageError> {
        if self.receiving() != Some(snapshot) {
            // Only the question or a first part begins anything: others are late, or what came before them was lost.
            if offset > 0 {
                return Ok(Some(SnapshotOutcome::Receiving { next_offset: 0 }));
            }
            // This node's own one makes space, and is not given up for one that has found none.
            if self.lack == Some(OutOfSpace::Snapshot) && self.storage.snapshot_draft().is_some() {
                return Ok(Some(SnapshotOutcome::Refused));
            }
            // Where there is no space, that is said before any content travels.
            let has_space = self.storage.begin_snapshot(snapshot.last, snapshot.bytes)?;
            self.note_out_of_space((!has_space).then_some(OutOfSpace::Snapshot));
            if !has_space {
                return Ok(Some(SnapshotOutcome::Refused));
            }
            self.installing = Some(snapshot);
        }
        if offset == self.draft_written() && !chunk.is_empty() {
            if offset == 0 {
                let SnapshotMeta { last, bytes, .. } = snapshot;
                log::info!("{from} sends its snapshot up to entry {}, {bytes} bytes", last.index);
            }
            self.storage.append_snapshot(chunk)?;
        }
        self.advance_receive(from, snapshot)
    }

    /// What to say about the draft of the leader's snapshot. `None` while the disk is at it: so the leader sends no more
    /// than the disk can take.
    fn advance_receive(
        &mut self,
        from: NodeId,
        snapshot: SnapshotMeta,
    ) -> Result<Option<SnapshotOutcome>, StorageError> {
        let written = self.draft_written();
        if self.storage.is_writing_snapshot()? {
            return Ok(None);
        }
        if written < snapshot.bytes {
            return Ok(Some(SnapshotOutcome::Receiving { next_offset: written }));
        }
        self.install(from, snapshot)
    }

    /// The leader's snapshot, if it is what the storage's draft is of.
    fn receiving(&self) -> Option<SnapshotMeta> {
        let draft = self.storage.snapshot_draft()?;
        self.installing.filter(|snapshot| (draft.last, draft.bytes) == (snapshot.last, snapshot.bytes))
    }

    fn draft_written(&self) -> u64 {
        self.storage.snapshot_draft().expect("a draft that was begun").written
    }

    fn install(
        &mut self,
        from: NodeId,
        snapshot: SnapshotMeta,
    ) -> Result<Option<SnapshotOutcome>, StorageError> {
        // The log will begin in a new file, and the last one may have been taken since the draft was begun. Without the
        // draft this node can take a snapshot of its own, which makes space.
        if !self.has_room(0)? {
            self.drop_installation()?;
            return Ok(Some(SnapshotOutcome::Refused));
        }
        let progress = self.storage.finish_snapshot(Some(snapshot))?;
        if progress == SnapshotProgress::More {
            return Ok(None);
        }
        self.installing = None;
        let SnapshotProgress::Done(installed) = progress else {
            log::error!(
                "the snapshot up to entry {} from {from} is not what was sent: it is asked for again",
                snapshot.last.index
            );
            return Ok(Some(SnapshotOutcome::Refused));
        };
        let index = installed.last.index;
        self.commit_index = index;
        self.verified_index = self.verified_index.max(index);
        self.forget_synced_behind(self.storage.last_index());
        self.synced_index = self.synced_index.max(index);
        self.restored = Some(installed);
        self.look_up_members()?;
        log::info!("the snapshot of {from} up to entry {index} is installed");
        Ok(Some(SnapshotOutcome::Installed { match_index: index }))
    }

    /// Forgets an unfinished snapshot that the log has overtaken, or that no leader will finish.
    pub(super) fn drop_installation(&mut self) -> Result<(), StorageError> {
        if self.is_receiving_snapshot() {
            self.storage.drop_snapshot_draft()?;
        }
        self.installing = None;
        Ok(())
    }

    /// To be called when the commit index may have moved.
    pub(super) fn drop_overtaken_installation(&mut self) -> Result<(), StorageError> {
        match self.installing {
            Some(snapshot) if snapshot.last.index <= self.commit_index => self.drop_installation(),
            _ => Ok(()),
        }
    }

    /// Whether the storage's draft is a snapshot that a leader has begun to send. A snapshot of this node's own would
    /// throw it away, and has to wait. It ends when it is whole, when the log has overtaken it, or when a leader sends
    /// entries instead.
    #[must_use]
    pub fn is_receiving_snapshot(&self) -> bool {
        self.receiving().is_some()
    }

    // ---- leader ---------------------------------------------------------------------------------

    /// Sends the peer the next part of the newest snapshot. Returns whether there may be more to send.
    pub(super) fn send_snapshot_part(&mut self, peer: NodeId) -> Result<bool, StorageError> {
        let newest = self.storage.snapshot().expect("a log without its beginning has a snapshot of it");
        let Some(progress) = self.role.progress_mut(peer) else { return Ok(false) };
        let Some((offset, len)) = progress.next_snapshot_part(newest) else { return Ok(false) };
        progress.on_snapshot_part_sent(len);
        let chunk = if len == 0 { Vec::new() } else { self.storage.read_snapshot(offset, len)?.to_vec() };
        self.send(peer, Message::InstallSnapshot { snapshot: newest, offset, chunk });
        Ok(len > 0)
    }

    pub(super) fn handle_install_snapshot_response(
        &mut self,
        now: Millis,
        from: NodeId,
        snapshot: SnapshotMeta,
        outcome: SnapshotOutcome,
    ) {
        let Some(progress) = self.role.progress_mut(from) else { return };
        progress.last_contact = now;
        match outcome {
            // Whichever snapshot that was: what reconnects the logs is welcome.
            SnapshotOutcome::Installed { match_index } => self.handle_match(now, from, match_index),
            SnapshotOutcome::Receiving { next_offset } => {
                progress.on_snapshot_receiving(now, snapshot, next_offset);
            }
            SnapshotOutcome::Refused => progress.on_snapshot_refused(now, snapshot),
        }
    }

    /// Whether some peer is being sent the newest snapshot, or entries that it still lacks behind one, and has taken
    /// some of it within two election timeouts. A newer snapshot would make it start over: the one that it is sent
    /// would be replaced, and the entries that follow it would be removed.
    #[must_use]
    pub fn is_sending_snapshot(&self) -> bool {
        let Role::Leader(leader) = &self.role else { return false };
        let recent = 2 * self.config.election_timeout_ms;
        // The next heartbeat is never far: near enough to the present time.
        let takes = |at: Millis| leader.heartbeat_deadline - at < recent;
        leader.progress.values().any(|progress| progress.snapshot_taken_at.is_some_and(takes))
    }
}
