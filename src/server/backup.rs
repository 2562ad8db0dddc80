//! Giving clients the whole state: a piece whenever one has taken the one before. One client at a time.

use std::sync::Arc;

use crate::api::backup::BackupWriter;
use crate::api::failure::not_applied;
use crate::http::problem::Problem;
use crate::http::status::Status;
use crate::replica::io::{Item, NodeStorage, NotApplied, Ticket};
use crate::replica::replica::Replica;
use crate::util::time::{LogicalTime, Millis};
use crate::watch::Outlets;

/// The snapshots that the clients of a node ask for.
#[derive(Debug)]
pub struct Backups {
    /// Bytes of a piece, about.
    piece_bytes: usize,
    current: Option<Backup>,
    is_stopping: bool,
}

/// A backup under way, and the name that its owner has for the client.
#[derive(Debug)]
struct Backup {
    id: Ticket,
    writer: BackupWriter,
    /// What was written and not sent.
    piece: Vec<u8>,
    /// The client takes the next piece.
    is_ready: bool,
}

impl Backups {
    /// `piece_bytes`: what is written at once, but for a last long value.
    #[must_use]
    pub fn new(piece_bytes: usize) -> Backups {
        Backups { piece_bytes, current: None, is_stopping: false }
    }

    /// Why no other one can begin now.
    #[must_use]
    pub fn refusal(&self) -> Option<Problem> {
        if self.is_stopping {
            return Some(not_applied(NotApplied::Stopping));
        }
        let detail = "this node is giving a snapshot to another client; try again, or ask another node";
        self.current.as_ref().map(|_| Problem::new(Status::SERVICE_UNAVAILABLE, "overloaded", detail))
    }

    /// Begins one of the present state. Nothing is sent before the client's stream is open, see [`Backups::drained`].
    ///
    /// # Panics
    /// When there is a [`Backups::refusal`].
    pub fn begin<S: NodeStorage>(&mut self, id: Ticket, replica: &mut Replica<S>, time: LogicalTime) {
        assert!(self.current.is_none(), "one client at a time");
        let mut piece = Vec::new();
        replica.begin_backup();
        let store = replica.store();
        let writer = BackupWriter::begin(store.applied_index(), store.key_count(), time, &mut piece);
        self.current = Some(Backup { id, writer, piece, is_ready: false });
    }

    /// A client's stream was opened, or about half of what waited to be sent is gone.
    pub fn drained(&mut self, id: Ticket) {
        if let Some(backup) = &mut self.current {
            backup.is_ready |= backup.id == id;
        }
    }

    /// Whether [`Backups::advance`] has something to do without anything that happens.
    #[must_use]
    pub fn has_work(&self) -> bool {
        self.current.as_ref().is_some_and(|backup| backup.is_ready)
    }

    /// Gives the client the next piece, if it takes one.
    pub fn advance<S: NodeStorage>(
        &mut self,
        now: Millis,
        replica: &mut Replica<S>,
        outlets: &mut impl Outlets,
    ) {
        let Some(backup) = self.current.as_mut().filter(|backup| backup.is_ready) else { return };
        let Backup { id, writer, piece, is_ready } = backup;
        *is_ready = false;
        if outlets.unsent_bytes(*id).is_none() {
            return;
        }
        let give = |key: &str, item: &Item| writer.item(key, item, piece);
        let Some(is_whole) = replica.advance_backup(self.piece_bytes, give) else {
            log::warn!(
                "broke off the snapshot that a client was being given: it reads too slowly for what is written \
                 meanwhile, or this node has taken over the leader's snapshot"
            );
            outlets.close(*id);
            self.current = None;
            return;
        };
        writer.end_piece(piece, is_whole);
        if piece.is_empty() {
            // All keys that it came by are newer than the backup. The client still takes a piece.
            *is_ready = true;
            return;
        }
        outlets.send(now, *id, &Arc::from(std::mem::take(piece)));
        if is_whole {
            outlets.end(now, *id);
            replica.end_backup();
            self.current = None;
        }
    }

    /// The client went away: nobody wants the rest.
    pub fn forget<S: NodeStorage>(&mut self, id: Ticket, replica: &mut Replica<S>) {
        if self.current.take_if(|backup| backup.id == id).is_some() {
            replica.end_backup();
        }
    }

    /// The node stops, and begins no more of them. What the client has must not look whole.
    pub fn break_off<S: NodeStorage>(&mut self, replica: &mut Replica<S>, outlets: &mut impl Outlets) {
        self.is_stopping = true;
        let Some(Backup { id, .. }) = self.current.take() else { return };
        replica.end_backup();
        outlets.close(id);
    }
}
