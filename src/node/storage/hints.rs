//! `keva.hints`: facts that help the next start, but are not worth a sync.
//!
//! ```text
//!  0                  48             56            64        72        80      88       120
//!  | stamp (KEVAHINT) | commit index | commit term | process | cluster | since | digest |
//! ```
//!
//! The commit fields name the last entry that was both committed and durable here. The next start has two uses for it:
//!
//! - Without it, a node that is alone after a power cut would serve the keys as they were at its last election.
//! - If the log ends before it, the disk has lost a page that it had synced. Only a record in another file can tell
//!   that from a torn write.
//!
//! The other fields are the [`FileRights`] of one process, or zeros. The file is overwritten in place and never synced,
//! so after a power cut it may be old, missing, empty or all zeros. An old hint is still true. A disk writes one sector
//! as a whole, so any other content is damage. The node then starts without a hint, and reports that.
//!
//! The hint takes up to half a minute to reach the disk, so it does not protect later writes. Nor does it
//! protect a write whose commit no surviving node has heard of.

use std::io::{self, ErrorKind};

use crate::common::util::bytes::u64_at;
use crate::node::raft::storage::{FileRights, StorageError};
use crate::node::raft::types::{ClusterId, EntryId, Index, Term};
use crate::node::storage::disk::directory::Directory;
use crate::node::storage::disk::stamp::{put, read_header, read_stamp, stamp};
use crate::node::storage::disk::write_behind::OpenFile;
use crate::node::storage::hard_state::Slot;
use crate::node::storage::log::Log;

/// The name of the hints file. Older releases tolerate every name that begins with `keva`.
pub(crate) const HINTS_NAME: &str = "keva.hints";

const MAGIC: [u8; 8] = *b"KEVAHINT";
const FILE_BYTES: usize = 120;
/// The fewest maintenance rounds between two writes of the hints file. Rounds are a second apart.
const PAUSE_ROUNDS: u32 = 5;
/// Maintenance rounds until written hints are flushed to the disk. Hosts that are tuned to spare their SD
/// cards would otherwise keep them in memory for minutes.
const WRITE_BACK_ROUNDS: u32 = 25;

/// The file `keva.hints`, and the values that are to be written to it.
#[derive(Debug)]
pub(crate) struct Hints<D: Directory> {
    file: Option<OpenFile<D>>,
    /// Whether the file was damaged at the start, and has not been written since.
    is_damaged: bool,
    /// The committed entry that the file names, unless the snapshot covered it at the start. It never decreases. After
    /// damage, the log may lack it.
    pub(crate) commit: EntryId,
    /// The last entry that is committed and durable. The next write of the file names it.
    pub(crate) next_commit: Index,
    /// The digest and age of the access rights in keva.toml, as the node's previous process stored them.
    pub(crate) previous_rights: Option<FileRights>,
    pub(crate) rights: Option<FileRights>,
    written_rights: Option<FileRights>,
    /// Maintenance rounds until the hints file may be written again.
    pause: u32,
    /// Maintenance rounds since the oldest write of the hints that may still be only in the page cache.
    cached_rounds: Option<u32>,
}

impl<D: Directory> Hints<D> {
    /// Reads the hints file. `slot` is the hard state record as it was before this start. `covered` is the last
    /// index of the snapshot.
    pub(crate) fn open(log: &Log<D>, covered: Index, slot: &Slot) -> Hints<D> {
        let opened = log.spare.background.try_open(HINTS_NAME);
        let is_damaged = is_damaged(&opened);
        let file = opened.ok().filter(|file| file.size() == FILE_BYTES);
        let mut commit = EntryId::default();
        let mut previous_rights = None;
        if let Some(file) = &file
            && let Ok(Some(block)) = read_header(file, FILE_BYTES, MAGIC, slot.owner)
        {
            let hinted = EntryId::new(Term(u64_at(block, 56)), Index(u64_at(block, 48)));
            // This is how `keva recover` gives lost entries up: its snapshot is above every index. Comparing terms would
            // not do, because the hint of a copied directory can have a later term than its hard state.
            if hinted.index > covered {
                commit = hinted;
            }
            if u64_at(block, 64) == slot.process_id().process {
                previous_rights = Some(FileRights {
                    cluster: ClusterId(u64_at(block, 72)),
                    since: Index(u64_at(block, 80)),
                    digest: block[88..].try_into().expect("the digest ends the block"),
                });
            }
        }
        Hints {
            file,
            is_damaged,
            commit,
            next_commit: committed_index(log, commit),
            previous_rights,
            rights: None,
            written_rights: None,
            pause: 0,
            cached_rounds: None,
        }
    }

    /// The message for the operator, if the file is damaged.
    pub(crate) fn damage(&self, log: &Log<D>) -> Option<String> {
        if !self.is_damaged {
            return None;
        }
        Some(format!(
            "{} is damaged, so the node cannot tell whether its log has lost the last writes. Check the disk; see keva \
             help recovery",
            log.spare.directory.path(HINTS_NAME)
        ))
    }

    /// The damage, if the log ends before the hinted entry.
    pub(crate) fn lost_tail(&self, log: &Log<D>) -> Option<StorageError> {
        let last = log.last_id();
        if last >= self.commit {
            return None;
        }
        Some(log.damaged_at_end(format!(
            "the log ends with entry {}, but this node had stored committed writes up to entry {}. A disk can lose \
             such writes at a power cut. Files that were copied from a running node, or over newer ones, can lack \
             them too",
            last.index, self.commit.index
        )))
    }

    /// Queues a write of the file if the hints have changed and the pause is over. Call it in each round of
    /// maintenance.
    pub(crate) fn maintain(&mut self, log: &Log<D>, slot: &Slot) -> Result<(), StorageError> {
        self.maybe_write_back()?;
        self.pause = self.pause.saturating_sub(1);
        let term = log.term(self.next_commit).unwrap_or_default();
        let next = EntryId::new(term, self.next_commit);
        let is_known = next <= self.commit || next.index <= slot.state.commit_index;
        if self.is_damaged || (self.pause == 0 && !is_known) {
            return self.write(next, log, slot);
        }
        self.write_new_rights(log, slot)
    }

    /// Queues a write of the hints file if it lacks the digest of the current access rights. That happens once in each
    /// run of the node. After damage, it waits until the hinted entry is durable again: this disk could lose the page
    /// at a second power cut, and with it the only record of the loss.
    pub(crate) fn write_new_rights(&mut self, log: &Log<D>, slot: &Slot) -> Result<(), StorageError> {
        if self.rights == self.written_rights || self.next_commit < self.commit.index {
            return Ok(());
        }
        self.write(self.commit, log, slot)
    }

    /// Starts the writeback of the hints after `WRITE_BACK_ROUNDS` maintenance rounds, without waiting for it. `check`
    /// is called for its side effect: it asks the kernel to drop the cached page, so the kernel begins to write that.
    fn maybe_write_back(&mut self) -> Result<(), StorageError> {
        let (Some(rounds), Some(file)) = (&mut self.cached_rounds, &mut self.file) else { return Ok(()) };
        *rounds += 1;
        if *rounds < WRITE_BACK_ROUNDS {
            return Ok(());
        }
        self.cached_rounds = None;
        file.check(0, MAGIC.len(), crc32c::crc32c(&MAGIC))
    }

    fn write(&mut self, commit: EntryId, log: &Log<D>, slot: &Slot) -> Result<(), StorageError> {
        let block = encode(commit, self.rights, slot);
        let file = match &mut self.file {
            Some(file) => file,
            None => match log.spare.background.create(HINTS_NAME, FILE_BYTES) {
                Ok(file) => self.file.insert(file),
                Err(error) => {
                    // A hint is no reason to stop. The next round tries again.
                    log::debug!("{error}");
                    return Ok(());
                }
            },
        };
        self.is_damaged = false;
        self.commit = commit;
        self.written_rights = self.rights;
        self.pause = PAUSE_ROUNDS;
        self.cached_rounds.get_or_insert(0);
        file.write_at(0, &block)
    }
}

/// Whether the hints file is unreadable, or has a content that no power cut leaves. An intact file of another node ID
/// is not damaged: it remains after the log was set aside.
fn is_damaged<D: Directory>(opened: &io::Result<OpenFile<D>>) -> bool {
    let file = match opened {
        Ok(file) => file,
        Err(error) => return error.kind() != ErrorKind::NotFound,
    };
    let content = file.read(0, file.size());
    if content.iter().all(|byte| *byte == 0) {
        return false;
    }
    content.len() != FILE_BYTES || matches!(read_stamp(content, MAGIC, file), Ok(None))
}

/// The index up to which `hinted` shows the log to be committed. If the log ends before that entry but in its term, all
/// of the log precedes the entry.
fn committed_index<D: Directory>(log: &Log<D>, hinted: EntryId) -> Index {
    let index = hinted.index.min(log.last_index());
    if log.has(EntryId::new(hinted.term, index)) { index } else { Index(0) }
}

fn encode(commit: EntryId, rights: Option<FileRights>, slot: &Slot) -> [u8; FILE_BYTES] {
    let mut block = [0; FILE_BYTES];
    put(&mut block, 48, &commit.index.0.to_le_bytes());
    put(&mut block, 56, &commit.term.0.to_le_bytes());
    if let Some(rights) = rights {
        put(&mut block, 64, &slot.process_id().process.to_le_bytes());
        put(&mut block, 72, &rights.cluster.0.to_le_bytes());
        put(&mut block, 80, &rights.since.0.to_le_bytes());
        put(&mut block, 88, &rights.digest);
    }
    stamp(&mut block, MAGIC, slot.owner);
    block
}
