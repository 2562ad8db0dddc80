//! The readers that scan the keys incrementally while entries are applied: a snapshot, a count, and the
//! scans for clients.

pub(super) mod count;
pub(super) mod frozen_view;

use std::collections::BTreeMap;

use crate::node::kv::item::Item;
use crate::node::kv::items::Items;
use crate::node::kv::range::KeyRange;
use crate::node::kv::snapshot::capture::Capture;
use crate::node::kv::store::Store;
use crate::node::kv::versions::Versions;
use crate::node::kv::views::count::Count;
use crate::node::kv::views::frozen_view::FrozenView;

/// The maximum number of bytes of keys and values that are kept for the backup and all listings, because they changed
/// before a client received them. Above this, a scan is cancelled: its client is too slow for the write rate.
pub const BACKUP_ASIDE_BYTES_MAX: u64 = 64 << 20;

/// The maximum number of copies of items that one step of applying makes for all listings. Each further item is copied
/// for one listing, and the others that need it end. A transaction cannot be sliced, and copying 10,000 keys for each of
/// 64 listings would take longer than an election timeout.
pub const STEP_COPIES_MAX: usize = 20_000;

/// Names a scan: a reader that sends the keys of one revision to a client.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum ScanId {
    /// The scan for a backup. A node runs at most one at a time.
    Backup,
    /// A listing, with the caller's number for it.
    Listing(u64),
}

/// The snapshot, scans and key count in progress, which read the state in steps while entries are applied.
#[derive(Clone, Default, Debug)]
pub(super) struct Views {
    pub(super) capture: Option<Capture>,
    pub(super) scans: BTreeMap<ScanId, FrozenView>,
    pub(super) count: Option<Count>,
    /// The items of ended scans and replaced states. They are freed in steps, because freeing millions of
    /// keys at once would take too long.
    pub(super) discarded: Vec<Items>,
    /// The key versions of states that a snapshot has replaced. They are freed in steps.
    pub(super) discarded_versions: Vec<Versions>,
    /// The memory for the saved items of scans, if the node has a limit.
    scans_bytes_max: Option<u64>,
    /// A second memory limit for the saved items of a backup. It applies only if it is above `scans_bytes_max`, and
    /// while no other scan has saved items.
    backup_bytes_max: u64,
    /// The number of copies that the current step of applying has made for listings.
    step_copies: usize,
}

impl Views {
    pub(super) fn begin_step(&mut self) {
        self.step_copies = 0;
    }

    /// Tells the readers that an entry wrote, renewed or deleted `key`. `old` is the previous item, which
    /// they may still need. Returns the number of copies for listings, which count as work of the entry.
    pub(super) fn on_change(&mut self, key: &str, old: Option<&Item>, exists: bool) -> usize {
        if let Some(count) = &mut self.count {
            count.on_change(key, old.is_some(), exists);
        }

        let Some(old) = old else { return 0 };
        if let Some(capture) = &mut self.capture
            && capture.view.needs(key, old)
        {
            capture.view.saved.put(key, old);
        }
        if self.scans.is_empty() {
            return 0;
        }
        let copies = self.save_for_scans(key, old);
        self.step_copies += copies;
        self.limit_saved_bytes();
        copies
    }

    /// Copies an item for the scans that need it, and ends the listings beyond the step's budget. Returns the number of
    /// copies for listings.
    fn save_for_scans(&mut self, key: &str, old: &Item) -> usize {
        let copies_max = STEP_COPIES_MAX.saturating_sub(self.step_copies).max(1);
        let mut copies = 0;
        let mut ended = Vec::new();
        for (id, scan) in self.scans.iter_mut().filter(|(_, scan)| scan.needs(key, old)) {
            if *id == ScanId::Backup {
                scan.saved.put(key, old);
            } else if copies < copies_max {
                scan.saved.put(key, old);
                copies += 1;
            } else {
                ended.push(*id);
            }
        }
        for id in ended {
            self.end_scan(id);
        }
        copies
    }

    /// Cancels scans until the old items that are saved for them fit in their limit. Slow clients must not make the
    /// node keep copies of all data. Listings are cancelled before the backup, because their clients can fetch the rest
    /// page by page.
    fn limit_saved_bytes(&mut self) {
        while self.saves_too_much() {
            // The memory is needed now, so it is freed at once. The limit bounds that work.
            if self.discarded.pop().is_some() {
                continue;
            }
            let holders = self.scans.iter().filter(|(_, scan)| scan.saved.bytes() > 0);
            let largest = holders.max_by_key(|(id, scan)| (**id != ScanId::Backup, scan.saved.bytes()));
            let (&id, _) = largest.expect("some scan holds these bytes");
            self.scans.remove(&id);
        }
    }

    fn saves_too_much(&self) -> bool {
        if self.scans.values().all(|scan| scan.saved.bytes() == 0) {
            return false;
        }
        self.is_over_share() || self.saved().map(Items::bytes).sum::<u64>() > BACKUP_ASIDE_BYTES_MAX
    }

    fn is_over_share(&self) -> bool {
        let Some(share_bytes) = self.scans_bytes_max else { return false };
        let bytes = self.scans_bytes();
        if bytes <= share_bytes {
            return false;
        }
        let backup_bytes = self.scans.get(&ScanId::Backup).map_or(0, |scan| scan.saved.memory_bytes());
        bytes > backup_bytes || bytes > self.backup_bytes_max
    }

    fn scans_bytes(&self) -> u64 {
        self.saved().map(Items::memory_bytes).sum()
    }

    /// The items that scans hold, and those that are not freed yet.
    fn saved(&self) -> impl Iterator<Item = &Items> {
        self.scans.values().map(|scan| &scan.saved).chain(&self.discarded)
    }

    /// Ends the listings that have yet to send an old value of a key in the range.
    pub(super) fn forget(&mut self, range: &KeyRange) {
        let mut ended = Vec::new();
        for (id, scan) in &self.scans {
            let first_saved = scan.saved.keys_from(range.first()).next();
            if *id != ScanId::Backup && first_saved.is_some_and(|key| range.contains(key)) {
                ended.push(*id);
            }
        }
        for id in ended {
            self.end_scan(id);
        }
    }

    /// Ends a scan, and queues its saved items to be freed.
    pub(super) fn end_scan(&mut self, id: ScanId) {
        if let Some(scan) = self.scans.remove(&id)
            && scan.saved.bytes() > 0
        {
            self.discarded.push(scan.saved);
        }
    }

    pub(super) fn end_all_scans(&mut self) {
        while let Some(&id) = self.scans.keys().next() {
            self.end_scan(id);
        }
    }
}

impl Store {
    /// Sets the memory for the old items that scans have yet to send, in bytes.
    pub(crate) fn limit_scans(&mut self, bytes_max: u64) {
        self.views.scans_bytes_max = Some(bytes_max);
        self.views.limit_saved_bytes();
    }

    /// Lets a backup exceed the limit of [`Store::limit_scans`], up to this many bytes.
    pub(crate) fn allow_backup(&mut self, bytes_max: u64) {
        self.views.backup_bytes_max = bytes_max;
    }

    /// The memory of the old items that scans hold, in bytes.
    pub(crate) fn scans_bytes(&self) -> u64 {
        self.views.scans_bytes()
    }

    /// The memory of the old items that the snapshot in progress has yet to write, in bytes.
    pub(crate) fn snapshot_saved_bytes(&self) -> u64 {
        self.views.capture.as_ref().map_or(0, |capture| capture.view.saved.memory_bytes())
    }
}
