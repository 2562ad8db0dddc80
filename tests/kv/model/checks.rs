//! What a state must agree with: the changes that led to it, and its snapshot.

use keva::node::kv::recent_changes::{Change, ChangeKind};
use keva::node::kv::restore::Restore;
use keva::node::kv::store::Store;

use super::{Keys, keys_of};
use crate::snapshots::{ITEM_HEADER_BYTES, RECORD_HEADER_BYTES, snapshot};

/// A renewal is not a change, so the changes tell nothing of leases and horizons.
pub(super) fn assert_same_but_for_renewals(mut replayed: Keys, actual: &Keys) {
    for (name, key) in actual.iter().filter(|(_, key)| key.lease.is_some()) {
        let known = replayed.get_mut(name).expect("a renewal creates no key");
        known.end = key.end;
        known.lease = key.lease;
    }
    assert_eq!(&replayed, actual);
}

pub(super) fn replay(keys: &mut Keys, change: &Change) {
    let key = change.key.to_string();
    match &change.kind {
        ChangeKind::Put(item) => {
            assert_eq!((item.revision, &item.attribution), (change.revision, &change.attribution));
            keys.extend(keys_of([(key, item.clone())]));
        }
        ChangeKind::Delete => assert!(keys.remove(&key).is_some(), "only what is there is deleted"),
        ChangeKind::Expire => {
            let gone = keys.remove(&key).expect("only what is there expires");
            assert!(gone.end.is_some());
        }
        ChangeKind::Forgotten | ChangeKind::Erased => panic!("the store has reported {change:?}"),
    }
}

/// The longest item with such a value, or outcome of a transaction that has read it in each of its operations.
pub(super) fn largest_part(longest_value: usize) -> usize {
    ITEM_HEADER_BYTES.max(RECORD_HEADER_BYTES) + 4 * (64 + longest_value)
}

pub(super) fn check_whole(frozen: &Store, bytes: &[u8]) {
    assert_eq!(bytes.len() as u64, frozen.snapshot_bytes());
    let restored = Store::restore(bytes).expect("just written");
    assert_eq!(&restored, frozen);
    assert_eq!(restored.state_hash(), frozen.state_hash());
    assert_eq!(restored.snapshot_bytes(), frozen.snapshot_bytes());
    assert_eq!(restored.next_expiry(), frozen.next_expiry());
    // Another node, which took its snapshot in one go, has written the same bytes.
    assert_eq!(snapshot(&mut frozen.clone()), bytes);
    // Restoring in pieces gives the same state.
    let mut restore = Restore::new(bytes.len() as u64);
    for piece in bytes.chunks(7) {
        restore.push(piece);
        while restore.advance(frozen, 1).expect("just written") > 0 {}
    }
    assert_eq!(restore.finish().as_ref(), Ok(frozen));
}
