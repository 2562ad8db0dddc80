//! Streams the whole state to one client at a time.
//!
//! The next piece is produced when the client has read the previous one.

use std::sync::Arc;

use crate::api::failure::not_applied;
use crate::api::keys::backup::BackupWriter;
use crate::http::problem::Problem;
use crate::http::status::Status;
use crate::replica::io::{Item, NodeStorage, NotApplied, Ticket};
use crate::replica::replica::Replica;
use crate::util::time::{LogicalTime, Millis};
use crate::watch::Outlets;

/// The backups that a node's clients request.
#[derive(Debug)]
pub struct Backups {
    /// The approximate size of a piece, in bytes.
    piece_bytes: usize,
    current: Option<Backup>,
    is_stopping: bool,
}

/// A backup in progress.
#[derive(Debug)]
struct Backup {
    id: Ticket,
    writer: BackupWriter,
    /// Bytes that are encoded but not yet sent.
    piece: Vec<u8>,
    /// The client is ready for the next piece.
    is_ready: bool,
}

impl Backups {
    /// `piece_bytes` is the size of a piece. A long last value can exceed it.
    #[must_use]
    pub fn new(piece_bytes: usize) -> Backups {
        Backups { piece_bytes, current: None, is_stopping: false }
    }

    /// The reason, if a backup cannot start now.
    #[must_use]
    pub fn refusal(&self) -> Option<Problem> {
        if self.is_stopping {
            return Some(not_applied(NotApplied::Stopping));
        }
        if self.current.is_some() {
            let detail = "this node is sending a snapshot to another client; try again, or use another node";
            return Some(Problem::new(Status::SERVICE_UNAVAILABLE, "overloaded", detail));
        }
        None
    }

    /// Starts a backup of the current state. Nothing is sent until the client's stream is open: see
    /// [`Backups::drained`].
    ///
    /// # Panics
    /// If there is a [`Backups::refusal`].
    pub fn begin<S: NodeStorage>(&mut self, id: Ticket, replica: &mut Replica<S>, time: LogicalTime) {
        assert!(self.current.is_none(), "one client at a time");
        let mut piece = Vec::new();
        replica.begin_backup();

        let store = replica.store();
        let cluster = replica.membership().map(|membership| membership.cluster);
        let writer = BackupWriter::begin(
            store.applied_index(),
            store.key_count(),
            cluster,
            store.tokens(),
            time,
            &mut piece,
        );
        self.current = Some(Backup { id, writer, piece, is_ready: false });
    }

    /// A client's stream has opened, or its buffer has drained to half of the limit.
    pub fn drained(&mut self, id: Ticket) {
        if let Some(backup) = &mut self.current
            && backup.id == id
        {
            backup.is_ready = true;
        }
    }

    /// Whether [`Backups::advance`] has work that no poll event will announce.
    #[must_use]
    pub fn has_work(&self) -> bool {
        self.current.as_ref().is_some_and(|backup| backup.is_ready)
    }

    /// Sends the next piece if the client is ready for it.
    pub fn advance<S: NodeStorage>(
        &mut self,
        now: Millis,
        replica: &mut Replica<S>,
        outlets: &mut impl Outlets,
    ) {
        let Some(Backup { id, writer, piece, is_ready }) = &mut self.current else { return };
        if !*is_ready {
            return;
        }
        *is_ready = false;
        if outlets.unsent_bytes(*id).is_none() {
            return;
        }

        let write_item = |key: &str, item: &Item| writer.item(key, item, piece);
        let Some(is_whole) = replica.advance_backup(self.piece_bytes, write_item) else {
            log::warn!(
                "aborted a client's backup: the client reads too slowly for the current write rate, or this \
                 node has installed a snapshot from the leader"
            );
            outlets.close(*id);
            self.current = None;
            return;
        };
        writer.end_piece(piece, is_whole);
        if piece.is_empty() {
            // All keys in this batch were newer than the backup. The client is still ready for a piece.
            *is_ready = true;
            return;
        }

        let bytes: Arc<[u8]> = Arc::from(std::mem::take(piece));
        outlets.send(now, *id, &bytes);
        if is_whole {
            outlets.end(now, *id);
            replica.end_backup();
            self.current = None;
        }
    }

    /// Cancels the backup of a client that has disconnected.
    pub fn forget<S: NodeStorage>(&mut self, id: Ticket, replica: &mut Replica<S>) {
        if let Some(backup) = &self.current
            && backup.id == id
        {
            self.current = None;
            replica.end_backup();
        }
    }

    /// Aborts the backup and refuses new ones, for a shutdown. The client's partial backup must not look
    /// complete.
    pub fn abort<S: NodeStorage>(&mut self, replica: &mut Replica<S>, outlets: &mut impl Outlets) {
        self.is_stopping = true;
        let Some(Backup { id, .. }) = self.current.take() else { return };
        replica.end_backup();
        outlets.close(id);
    }
}
