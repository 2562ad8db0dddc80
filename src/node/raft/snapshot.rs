//! Both sides of InstallSnapshot (paper, section 7), for a peer that needs entries that the leader has
//! compacted.
//!
//! The follower writes the chunks to a draft and changes nothing else until the draft is complete, read back
//! and verified. Then it makes the snapshot durable atomically, and only then acknowledges it.

use crate::common::util::time::Millis;
use crate::node::raft::message::{Message, SnapshotOutcome};
use crate::node::raft::out_of_space::OutOfSpace;
use crate::node::raft::raft::Raft;
use crate::node::raft::role::Role;
use crate::node::raft::storage::{Result, SnapshotMeta, SnapshotProgress, Storage};
use crate::node::raft::types::{Index, NodeId};

/// A follower's state for receiving a snapshot. The content is in the storage's draft. Only this file changes
/// the state.
#[derive(Clone, Debug, Default)]
pub(super) struct IncomingSnapshot {
    /// The leader's snapshot that this node has begun to write to the storage's draft, its one unfinished snapshot. A
    /// local snapshot may have replaced that draft since, which [`Raft::receiving`] checks.
    meta: Option<SnapshotMeta>,
    /// The sender of the last chunk, while the response to it waits for the disk.
    respond_to: Option<NodeId>,
}

impl IncomingSnapshot {
    pub(super) fn meta(&self) -> Option<SnapshotMeta> {
        self.meta
    }
}

impl<S: Storage> Raft<S> {
    // ---- follower -------------------------------------------------------------------------------

    /// Handles a chunk of the leader's snapshot. An empty chunk is a probe: the response gives the next
    /// offset, or says that there is no space.
    pub(super) fn handle_install_snapshot(
        &mut self,
        from: NodeId,
        snapshot: SnapshotMeta,
        offset: u64,
        chunk: &[u8],
    ) -> Result<()> {
        let end = offset.checked_add(chunk.len() as u64);
        let is_in_bounds = end.is_some_and(|end| end <= snapshot.bytes);
        let is_empty = snapshot.last.index == Index(0) || snapshot.bytes == 0;
        let is_of_later_term = snapshot.last.term > self.term();
        if !is_in_bounds || is_empty || is_of_later_term {
            log::warn!("ignoring an invalid chunk from {from} of the snapshot up to {}", snapshot.last);
            return Ok(());
        }

        let outcome = match self.match_without_snapshot(snapshot) {
            Some(match_index) => Some(SnapshotOutcome::Installed { match_index }),
            None => self.store_chunk(from, snapshot, offset, chunk)?,
        };
        self.drop_overtaken_installation()?;
        self.respond_to_chunk(from, snapshot, outcome);
        Ok(())
    }

    /// Sends `outcome` to the leader. `None` means that the disk is still busy, and defers the response.
    fn respond_to_chunk(&mut self, from: NodeId, snapshot: SnapshotMeta, outcome: Option<SnapshotOutcome>) {
        if let Some(outcome) = outcome {
            self.incoming.respond_to = None;
            self.send(from, Message::InstallSnapshotResponse { snapshot, outcome });
        } else {
            self.incoming.respond_to = Some(from);
        }
    }

    /// Sends the deferred response, and installs a complete snapshot, once the disk has caught up.
    pub(super) fn advance_installation(&mut self) -> Result<()> {
        let Some(from) = self.incoming.respond_to else { return Ok(()) };
        self.incoming.respond_to = None;

        let Some(snapshot) = self.receiving() else { return Ok(()) };
        let outcome = self.advance_draft(from, snapshot)?;
        self.respond_to_chunk(from, snapshot, outcome);
        Ok(())
    }

    /// If the snapshot is not needed, returns the index up to which the log is known to match the leader's.
    /// It is not needed if its last entry is already committed here, or if the log contains that entry
    /// (paper, figure 13, rule 6).
    fn match_without_snapshot(&mut self, snapshot: SnapshotMeta) -> Option<Index> {
        let last = snapshot.last;
        if last.index <= self.commit_index {
            return Some(self.commit_index);
        }
        if self.storage.term(last.index) != Some(last.term) {
            return None;
        }

        // A snapshot covers only committed entries.
        self.commit_index = last.index;
        self.verified_index = self.verified_index.max(last.index);
        Some(last.index)
    }

    fn store_chunk(
        &mut self,
        from: NodeId,
        snapshot: SnapshotMeta,
        offset: u64,
        chunk: &[u8],
    ) -> Result<Option<SnapshotOutcome>> {
        if self.receiving() != Some(snapshot) {
            // Only a probe or the first chunk starts a draft. Any other chunk is late, or its predecessors
            // were lost.
            if offset > 0 {
                return Ok(Some(SnapshotOutcome::Receiving { next_offset: 0 }));
            }
            let has_begun = self.begin_draft(snapshot)?;
            if !has_begun {
                return Ok(Some(SnapshotOutcome::Refused));
            }
        }

        if offset == self.draft_written() && !chunk.is_empty() {
            if offset == 0 {
                let SnapshotMeta { last, bytes, .. } = snapshot;
                log::info!("receiving a snapshot up to entry {} from {from}, {bytes} bytes", last.index);
            }
            self.storage.append_snapshot(chunk)?;
        }
        self.advance_draft(from, snapshot)
    }

    /// Starts a draft for the leader's snapshot. Returns `false` if there is no space for it.
    fn begin_draft(&mut self, snapshot: SnapshotMeta) -> Result<bool> {
        // This node's own snapshot will free space. Do not abandon it for one that did not fit before.
        if self.out_of_space == Some(OutOfSpace::Snapshot) && self.storage.snapshot_draft().is_some() {
            return Ok(false);
        }

        // Reserve the space now, so that a refusal comes before any content is sent.
        let fits = self.storage.begin_snapshot(snapshot.last, snapshot.bytes)?;
        if !fits {
            self.set_out_of_space(Some(OutOfSpace::Snapshot));
            self.commit_entries_before(snapshot);
            return Ok(false);
        }
        self.set_out_of_space(None);
        self.incoming.meta = Some(snapshot);
        Ok(true)
    }

    /// Commits the whole log if it ends in the term of a snapshot that it lacks. One leader has written both last entries,
    /// so the snapshot covers this log (Log Matching). After a power cut, nothing else may tell this node what is
    /// committed, and it can give only the space of applied entries to the snapshot.
    fn commit_entries_before(&mut self, snapshot: SnapshotMeta) {
        let last = self.last_id();
        if last.term == snapshot.last.term {
            self.commit_index = last.index;
            self.verified_index = self.verified_index.max(last.index);
        }
    }

    /// The response for the current state of the draft. Installs the draft if it is complete. Returns `None`
    /// while the disk is busy, which keeps the leader from sending faster than the disk can write.
    fn advance_draft(&mut self, from: NodeId, snapshot: SnapshotMeta) -> Result<Option<SnapshotOutcome>> {
        let written = self.draft_written();
        if self.storage.is_writing_snapshot()? {
            return Ok(None);
        }
        if written < snapshot.bytes {
            return Ok(Some(SnapshotOutcome::Receiving { next_offset: written }));
        }
        self.install(from, snapshot)
    }

    /// The leader's snapshot that is being received, unless a local snapshot has replaced the partly written copy.
    fn receiving(&self) -> Option<SnapshotMeta> {
        let draft = self.storage.snapshot_draft()?;
        let snapshot = self.incoming.meta?;
        if draft.last == snapshot.last && draft.bytes == snapshot.bytes { Some(snapshot) } else { None }
    }

    fn draft_written(&self) -> u64 {
        self.storage.snapshot_draft().expect("a draft was started").written
    }

    fn install(&mut self, from: NodeId, snapshot: SnapshotMeta) -> Result<Option<SnapshotOutcome>> {
        // The log will restart in a new file, and the space for it may have been used up since the draft
        // began. Dropping the draft lets this node take its own snapshot, which frees space.
        let has_file = self.reserve_space(0)?;
        if !has_file {
            self.drop_installation()?;
            return Ok(Some(SnapshotOutcome::Refused));
        }

        let progress = self.storage.finish_snapshot(Some(snapshot))?;
        if progress == SnapshotProgress::More {
            return Ok(None);
        }
        self.incoming.meta = None;
        let SnapshotProgress::Done(installed) = progress else {
            let index = snapshot.last.index;
            log::error!("the snapshot up to entry {index} from {from} is corrupt: requesting it again");
            return Ok(Some(SnapshotOutcome::Refused));
        };

        let index = installed.last.index;
        self.commit_index = index;
        self.verified_index = self.verified_index.max(index);
        self.durability.on_snapshot_installed(index, self.storage.last_index());
        self.restored = Some(installed);
        self.reload_members()?;
        log::info!("installed the snapshot up to entry {index} from {from}");
        Ok(Some(SnapshotOutcome::Installed { match_index: index }))
    }

    /// Discards a partly received snapshot that is obsolete, or that no leader will finish.
    pub(super) fn drop_installation(&mut self) -> Result<()> {
        if self.is_receiving_snapshot() {
            self.storage.drop_snapshot_draft()?;
        }
        self.incoming.meta = None;
        Ok(())
    }

    /// Discards a partly received snapshot whose last entry is now committed here. Must be called when the
    /// commit index may have advanced.
    pub(super) fn drop_overtaken_installation(&mut self) -> Result<()> {
        if let Some(snapshot) = self.incoming.meta
            && snapshot.last.index <= self.commit_index
        {
            self.drop_installation()?;
        }
        Ok(())
    }

    /// Whether this node has received a part of the leader's snapshot. A local snapshot must wait meanwhile, because
    /// starting one would discard that part. Receiving ends when the snapshot is complete, when the commit index
    /// passes it, or when a leader sends entries instead.
    #[must_use]
    pub fn is_receiving_snapshot(&self) -> bool {
        self.receiving().is_some()
    }

    // ---- leader ---------------------------------------------------------------------------------

    /// Sends the next chunk of the newest snapshot to the peer. Returns whether there may be more to send.
    pub(super) fn send_snapshot_chunk(&mut self, peer: NodeId) -> Result<bool> {
        let newest = self.storage.snapshot().expect("a compacted log has a snapshot");
        let Some(progress) = self.role.progress_mut(peer) else { return Ok(false) };
        let Some((offset, len)) = progress.next_snapshot_chunk(newest) else { return Ok(false) };
        progress.on_snapshot_chunk_sent(len);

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
            // The match index is valid regardless of which snapshot the response is for.
            SnapshotOutcome::Installed { match_index } => self.handle_match(now, from, match_index),
            SnapshotOutcome::Receiving { next_offset } => {
                progress.on_snapshot_receiving(now, snapshot, next_offset);
            }
            SnapshotOutcome::Refused => progress.on_snapshot_refused(now, snapshot),
        }
    }

    /// Whether a peer is catching up from the newest snapshot, or from the entries after it, and has made
    /// progress within two election timeouts. A new snapshot would force that peer to restart, because it
    /// replaces the old one and compacts those entries.
    #[must_use]
    pub fn is_sending_snapshot(&self) -> bool {
        let Role::Leader(leader) = &self.role else { return false };
        let recent_ms = 2 * self.config.election_timeout_ms;
        // The next heartbeat is always close, so its deadline serves as the current time.
        let is_recent = |at: Millis| leader.heartbeat_deadline - at < recent_ms;
        leader.progress.values().any(|progress| progress.snapshot_progress_at.is_some_and(is_recent))
    }
}
