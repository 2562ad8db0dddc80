//! Streams keys as they were at one revision: a backup, and the listings that are not read in pages.
//!
//! The next piece of a stream is produced when its client has read the previous one.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use crate::common::util::time::{LogicalTime, Millis};
use crate::node::api::failure::not_applied;
use crate::node::api::keys::backup::BackupWriter;
use crate::node::api::keys::listing_format::ListingWriter;
use crate::node::http::problem::Problem;
use crate::node::http::status::Status;
use crate::node::replica::io::{Item, KeyRange, NodeStorage, NotApplied, ScanId, Ticket};
use crate::node::replica::replica::Replica;
use crate::node::watch::Outlets;

/// The maximum number of listings that a node streams at once. Above this, clients get 503. Each open listing adds work
/// to writes, because it is notified of every changed key.
pub const LISTINGS_MAX: usize = 64;
/// The maximum number of pieces that one turn produces, so that many streams do not delay other requests.
const PIECES_PER_TURN_MAX: usize = 4;
/// The minimum number of bytes that one key counts towards the size of a stream's piece. Encoding a shorter line takes
/// about as much work.
const KEY_BYTES_MIN: usize = 64;

/// The backup and the listings that a node is sending.
#[derive(Debug)]
pub struct Scans {
    /// The approximate size of a piece, in bytes.
    piece_bytes: usize,
    running: BTreeMap<Ticket, Scan>,
    /// The clients that are ready for their next piece, in the order in which they are served.
    ready: VecDeque<Ticket>,
    /// The number of listings that the store has cancelled.
    aborted_listings: u64,
    is_stopping: bool,
}

/// A stream in progress.
#[derive(Debug)]
struct Scan {
    id: ScanId,
    writer: Writer,
    /// Bytes that are encoded but not yet sent.
    piece: Vec<u8>,
}

/// Serializes the keys of a stream, as a backup or as a listing.
#[derive(Debug)]
enum Writer {
    Backup(BackupWriter),
    Listing(ListingWriter),
}

impl Scans {
    /// Creates an empty table of streams. `piece_bytes` is the size of a piece. A long last value can exceed it.
    #[must_use]
    pub fn new(piece_bytes: usize) -> Scans {
        Scans {
            piece_bytes,
            running: BTreeMap::new(),
            ready: VecDeque::new(),
            aborted_listings: 0,
            is_stopping: false,
        }
    }

    /// Whether a backup is being sent.
    #[must_use]
    pub fn has_backup(&self) -> bool {
        self.running.values().any(|scan| scan.id == ScanId::Backup)
    }

    /// The number of listings that are being sent.
    #[must_use]
    pub fn listings(&self) -> usize {
        self.running.len() - usize::from(self.has_backup())
    }

    /// The tickets of the listings that are being sent.
    pub(super) fn listing_tickets(&self) -> impl Iterator<Item = Ticket> {
        self.running.iter().filter(|(_, scan)| scan.id != ScanId::Backup).map(|(ticket, _)| *ticket)
    }

    /// The number of listings that were aborted because the store could no longer keep the revision that they listed.
    #[must_use]
    pub(crate) fn aborted_listings(&self) -> u64 {
        self.aborted_listings
    }

    /// Starts a backup of the current state. Nothing is sent until the client's stream is open: see
    /// [`Scans::drained`].
    ///
    /// # Errors
    /// Another backup is being sent, or the node is stopping.
    pub fn begin_backup<S: NodeStorage>(
        &mut self,
        ticket: Ticket,
        replica: &mut Replica<S>,
        needs_tokens: bool,
        time: LogicalTime,
    ) -> Result<(), Problem> {
        self.check_running()?;
        if self.has_backup() {
            let detail = "this node is sending a snapshot to another client; try again, or use another node";
            return Err(Problem::new(Status::SERVICE_UNAVAILABLE, "overloaded", detail));
        }

        let mut piece = Vec::new();
        let cluster = replica.membership().map(|membership| membership.cluster);
        let writer = BackupWriter::begin(
            replica.store(),
            cluster,
            needs_tokens,
            time,
            replica.wall_clock_s(),
            &mut piece,
        );
        replica.begin_scan(ScanId::Backup, KeyRange::default());
        self.running.insert(ticket, Scan { id: ScanId::Backup, writer: Writer::Backup(writer), piece });
        Ok(())
    }

    /// Starts a streamed listing of the current state, as [`Scans::begin_backup`] starts a backup.
    ///
    /// # Errors
    /// [`LISTINGS_MAX`] are being sent, or the node is stopping.
    pub(crate) fn begin_listing<S: NodeStorage>(
        &mut self,
        ticket: Ticket,
        replica: &mut Replica<S>,
        range: KeyRange,
        writer: ListingWriter,
    ) -> Result<(), Problem> {
        self.check_running()?;
        if self.listings() >= LISTINGS_MAX {
            let detail = format!(
                "this node is sending {LISTINGS_MAX} long listings already; try again, use another \
                 node, or read the keys in pages"
            );
            return Err(Problem::new(Status::SERVICE_UNAVAILABLE, "too-many-listings", detail));
        }

        let id = ScanId::Listing(ticket.0);
        replica.begin_scan(id, range);
        self.running.insert(ticket, Scan { id, writer: Writer::Listing(writer), piece: Vec::new() });
        Ok(())
    }

    fn check_running(&self) -> Result<(), Problem> {
        if self.is_stopping { Err(not_applied(NotApplied::Stopping)) } else { Ok(()) }
    }

    /// Notes that a client's stream has opened, or its buffer has drained to half of the limit.
    pub fn drained(&mut self, ticket: Ticket) {
        if self.running.contains_key(&ticket) && !self.ready.contains(&ticket) {
            self.ready.push_back(ticket);
        }
    }

    /// Whether [`Scans::advance`] has work that no poll event will announce.
    #[must_use]
    pub fn has_work(&self) -> bool {
        !self.ready.is_empty()
    }

    /// Sends the next piece of a backup or listing to some of the clients that are ready for it.
    pub fn advance<S: NodeStorage>(
        &mut self,
        now: Millis,
        replica: &mut Replica<S>,
        outlets: &mut impl Outlets,
    ) {
        for _ in 0..self.ready.len().min(PIECES_PER_TURN_MAX) {
            let ticket = self.ready.pop_front().expect("they were counted");
            if outlets.unsent_bytes(ticket).is_some() {
                self.send_piece(now, ticket, replica, outlets);
            }
        }
    }

    fn send_piece<S: NodeStorage>(
        &mut self,
        now: Millis,
        ticket: Ticket,
        replica: &mut Replica<S>,
        outlets: &mut impl Outlets,
    ) {
        let Scan { id, writer, piece } = self.running.get_mut(&ticket).expect("only a running scan is ready");
        let write_item = |key: &str, item: &Item| writer.item(key, item, piece).max(KEY_BYTES_MIN);
        let Some(is_whole) = replica.advance_scan(*id, self.piece_bytes, write_item) else {
            return self.on_cancelled(ticket, outlets);
        };
        writer.end_piece(piece, is_whole);

        if !piece.is_empty() {
            outlets.send(now, ticket, &Arc::from(std::mem::take(piece)));
        } else if !is_whole {
            // All keys in this batch were newer than the scan. The client is still ready for a piece.
            self.ready.push_back(ticket);
        }
        if is_whole {
            outlets.end(now, ticket);
            self.forget(ticket, replica);
        }
    }

    /// Aborts a backup or listing because the store can no longer provide the keys as they were when it began.
    fn on_cancelled(&mut self, ticket: Ticket, outlets: &mut impl Outlets) {
        let scan = self.running.remove(&ticket).expect("it was running");
        outlets.close(ticket);
        if scan.id == ScanId::Backup {
            log::warn!(
                "aborted a client's backup: too many values have changed before the client has read them, or \
                 this node has installed a snapshot from the leader. If this repeats, save the backup to a \
                 local file or at a quieter time, or give this node more memory (memory_max)"
            );
        } else {
            self.aborted_listings += 1;
            log::warn!(
                "aborted a client's listing: the client reads too slowly for the current write rate, a value in \
                 it was forgotten, or this node has installed a snapshot from the leader"
            );
        }
    }

    /// Ends the backup or streamed listing of this request, if there is one, and frees its resources.
    pub fn forget<S: NodeStorage>(&mut self, ticket: Ticket, replica: &mut Replica<S>) {
        if let Some(scan) = self.running.remove(&ticket) {
            self.ready.retain(|ready| *ready != ticket);
            replica.end_scan(scan.id);
        }
    }

    /// Aborts all streams and refuses new ones, for a shutdown. A partial stream must not look complete.
    pub fn abort<S: NodeStorage>(&mut self, replica: &mut Replica<S>, outlets: &mut impl Outlets) {
        self.is_stopping = true;
        self.ready.clear();
        for (ticket, scan) in std::mem::take(&mut self.running) {
            replica.end_scan(scan.id);
            outlets.close(ticket);
        }
    }
}

impl Writer {
    fn item(&mut self, key: &str, item: &Item, piece: &mut Vec<u8>) -> usize {
        match self {
            Writer::Backup(writer) => writer.item(key, item, piece),
            Writer::Listing(writer) => writer.item(key, item, piece),
        }
    }

    fn end_piece(&mut self, piece: &mut Vec<u8>, is_last: bool) {
        match self {
            Writer::Backup(writer) => writer.end_piece(piece, is_last),
            Writer::Listing(writer) if is_last => writer.end(piece),
            Writer::Listing(_) => {}
        }
    }
}
