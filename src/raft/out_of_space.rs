//! A follower whose disk has no space for what the leader sends (see "One full disk" in the module's text).
//!
//! It takes what fits, and says nothing to the rest. To heartbeats it answers that it is full, so that the leader
//! leaves it alone for a while. With each heartbeat it looks whether there is space, and says so at once when there is.
//! Until then it does not hear of what is committed, and can neither answer for the present state nor learn what became
//! of a write. What was deleted meanwhile need not fit: see [`Raft::spare_full_peer`].

use crate::raft::message::{AppendOutcome, Message};
use crate::raft::progress::Progress;
use crate::raft::raft::Raft;
use crate::raft::storage::{Purpose, Storage, StorageError};
use crate::raft::types::{Index, NodeId};

/// What found no space.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
pub(super) enum OutOfSpace {
    /// So many bytes of entries; with 0, a file for the log.
    Entries(usize),
    /// The leader's snapshot. It is the leader that tries again.
    Snapshot,
}

impl<S: Storage> Raft<S> {
    /// Whether this node has no space for what the leader sends, so that it does not hear of what is committed.
    #[must_use]
    pub fn falls_behind(&self) -> bool {
        self.lack.is_some()
    }

    /// Whether this node has space for so many bytes of entries from the leader.
    ///
    /// # Errors
    /// When storage fails.
    pub fn could_store(&mut self, bytes: usize) -> Result<bool, StorageError> {
        Ok(self.lack.is_none() && self.storage.reserve(bytes, Purpose::Upkeep)?)
    }

    /// What the others are told.
    pub(super) fn is_full(&self) -> bool {
        self.storage.is_full() || self.lack.is_some()
    }

    /// Whether the leader's entries, `bytes` of them, can be stored.
    pub(super) fn has_room(&mut self, bytes: usize) -> Result<bool, StorageError> {
        let has_room = self.storage.reserve(bytes, Purpose::Upkeep)?;
        self.note_out_of_space((!has_room).then_some(OutOfSpace::Entries(bytes)));
        Ok(has_room)
    }

    /// Says so in the log when it changes.
    pub(super) fn note_out_of_space(&mut self, lack: Option<OutOfSpace>) {
        match (self.lack, lack) {
            (None, Some(_)) => log::warn!(
                "the disk is full: this node cannot take what the leader sends, and falls behind until there is space on it"
            ),
            (Some(_), None) => log::info!("there is space on the disk again: this node catches up"),
            _ => {}
        }
        self.lack = lack;
    }

    /// When there is space again, the leader hears of it by an answer to a question that it did not ask.
    pub(super) fn check_space_again(&mut self, leader: NodeId) -> Result<(), StorageError> {
        if let Some(OutOfSpace::Entries(bytes)) = self.lack
            && self.has_room(bytes)?
            // Before this leader's entries were compared, there is nothing to say.
            && self.verified_index > Index(0)
        {
            let outcome = AppendOutcome::Accepted { match_index: self.verified_index };
            self.send(leader, Message::AppendEntriesResponse { outcome });
        }
        Ok(())
    }

    /// On the leader: a peer has refused what comes next for want of space. When the newest snapshot is smaller than the
    /// entries that the peer lacks of it, because much was deleted meanwhile, it gets that instead; so it does when those
    /// are gone.
    pub(super) fn spare_full_peer(&mut self, peer: NodeId) -> Result<(), StorageError> {
        let refuses =
            |it: &&mut Progress| it.is_full == Some(true) && it.is_resting() && !it.is_sending_snapshot();
        let Some(progress) = self.role.progress_mut(peer).filter(refuses) else { return Ok(()) };
        let Some(snapshot) = self.storage.snapshot() else { return Ok(()) };
        let (mut bytes, mut index) = (0, progress.next_index());
        // Each of its answers leads here.
        let looked_at = Some((index, snapshot));
        if progress.spared == looked_at {
            return Ok(());
        }
        let are_gone = index <= self.storage.log_start().index;
        while !are_gone && index <= snapshot.last.index && bytes <= snapshot.bytes {
            bytes += self.storage.entry(index)?.bytes().len() as u64;
            index = index.next();
        }
        if are_gone || bytes > snapshot.bytes {
            progress.start_snapshot(snapshot);
        } else {
            progress.spared = looked_at;
        }
        Ok(())
    }
}
