//! The snapshot that the workload is writing: one of its own log, or one that a leader sends.

use keva::common::util::rng::Rng;
use keva::node::raft::storage::{SnapshotMeta, Storage, StorageError};
use keva::node::raft::types::{EntryId, Index};

use crate::content;
use crate::node::Node;

/// The snapshot's content, and how much of it is written.
pub(crate) struct Draft {
    last: EntryId,
    /// The digests of the entries that it covers.
    covered: Vec<u64>,
    content: Vec<u8>,
    written: usize,
    /// The metadata from the leader; `None` for the node's own snapshot.
    expected: Option<SnapshotMeta>,
}

impl Draft {
    /// A snapshot of the node's own log. As in a real node, it covers only durable entries, whose digests are `log`. It
    /// ends at a random entry that the newest snapshot does not cover yet. `None` when there is no such entry.
    pub(crate) fn of_log(node: &Node, log: &[u64], rng: &mut Rng) -> Option<Draft> {
        let newest = node.snapshot().map_or(0, |meta| meta.last.index.0);
        let index = rng.range(newest, log.len() as u64 + 1).max(newest + 1);
        let covered = log.get(..index as usize)?.to_vec();
        let term = node.term(Index(index))?;
        Some(Draft::new(EntryId::new(term, Index(index)), covered, None, rng))
    }

    /// A snapshot from the leader of the current term, which has committed entries that this node lacks. The node may
    /// have the snapshot's last entry, conflicting entries, or none. Both logs have the entries up to `floor`.
    pub(crate) fn of_leader(node: &Node, log: &[u64], floor: u64, rng: &mut Rng) -> Draft {
        let last_index = node.last_index().0;
        let index = rng.range(floor + 1, last_index + 8);
        let own_term = node.term(Index(index));
        let term = match own_term {
            Some(term) if term == node.hard_state().term || rng.range(0, 2) == 0 => term,
            _ => node.hard_state().term,
        };
        let shared = if own_term == Some(term) { index } else { floor };
        let mut covered = log[..shared as usize].to_vec();
        covered.extend((shared..index).map(|_| rng.next_u64()));
        let mut draft = Draft::new(EntryId::new(term, Index(index)), covered, None, rng);
        draft.expected = Some(content::meta(draft.last, &draft.content));
        draft
    }

    fn new(last: EntryId, covered: Vec<u64>, expected: Option<SnapshotMeta>, rng: &mut Rng) -> Draft {
        // Less than a block; some blocks; more than is checked together; more than is synced together.
        let bytes = match rng.range(0, 20) {
            0 => rng.range(1_000_000, 2_400_000),
            1..=3 => rng.range(250_000, 600_000),
            4..=9 => rng.range(4_000, 60_000),
            _ => 0,
        };
        let content = content::encode(&covered, rng.next_u64(), bytes as usize);
        Draft { last, covered, content, written: 0, expected }
    }

    /// Starts the snapshot in the storage. Returns `false` if there is no space.
    pub(crate) fn begin(&self, node: &mut Node) -> Result<bool, StorageError> {
        node.begin_snapshot(self.last, self.content.len() as u64)
    }

    /// The last entry that it covers.
    pub(crate) fn last(&self) -> EntryId {
        self.last
    }

    /// The digests of the entries that it covers.
    pub(crate) fn covered(&self) -> &[u64] {
        &self.covered
    }

    pub(crate) fn expected(&self) -> Option<SnapshotMeta> {
        self.expected
    }

    /// Whether it needs the last entry that it covers to stay in the log.
    pub(crate) fn is_of(&self, node: &Node) -> bool {
        node.term(self.last.index) == Some(self.last.term)
    }

    pub(crate) fn is_whole(&self) -> bool {
        self.written == self.content.len()
    }

    /// Writes up to `budget` bytes of it.
    pub(crate) fn append(&mut self, node: &mut Node, budget: usize) -> Result<(), StorageError> {
        let end = self.content.len().min(self.written + budget);
        node.append_snapshot(&self.content[self.written..end])?;
        self.written = end;
        Ok(())
    }
}
