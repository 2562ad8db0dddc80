//! Renewals in the log, and the end of a lease.

use keva::common::limits::{LEASE_HORIZON_MS, RENEWED_KEYS_MAX, RENEWED_PREFIX_KEYS_MAX};
use keva::common::util::time::LogicalTime;
use keva::node::kv::command::{Command, Operation};
use keva::node::kv::outcome::{Applied, Refusal};
use keva::node::raft::types::Index;

use crate::writes::{Machine, summary};
use support::commands::{
    add, append, expire, expire_leases, op_put, put, put_with_ttl, renew, renew_prefix, when,
};

/// `k` has revision 1. Entry 2 has renewed it at time 10 for 500 ms.
fn with_lease() -> Machine {
    let mut state = Machine::after(vec![put_with_ttl("k", "1", 100)]);
    assert_eq!(state.run_at(10, renew("k", 500)), Applied::Renewed(Index(1)));
    state
}

#[test]
fn a_renewal_sets_a_horizon_and_is_no_change() {
    let mut state = with_lease();
    assert_eq!((state.changes(), state.store.next_expiry()), (vec![], None));

    let horizon = 10 + 500 + LEASE_HORIZON_MS;
    let item = state.store.get("k").expect("it was renewed");
    assert_eq!((item.revision, item.expires_at), (Index(1), Some(LogicalTime(horizon))));
    for (now, left) in [(10, 500), (horizon - 500, 500), (horizon - 499, 499), (horizon + 1, 0)] {
        assert_eq!(item.ms_left(LogicalTime(now)), Some(left), "at {now}");
    }
}

/// The revision cannot show that the key was renewed after the leader proposed its expiry.
#[test]
fn an_expiry_must_name_the_last_renewal() {
    let mut state = with_lease();
    let _ = state.run_at(200, expire(&[("k", 1)]));
    assert_eq!(state.run_at(200, renew("k", 500)), Applied::Renewed(Index(1)));
    let _ = state.run_at(200, expire_leases(&[("k", 1), ("k", 2), ("absent", 4)]));
    assert_eq!(state.value("k"), Some("1".into()));

    // Only the leader knows the deadline, so the time does not matter.
    let _ = state.run_at(200, expire_leases(&[("k", 4)]));
    assert_eq!(summary(&state.changes()), [("k", "expire", true)]);
}

#[test]
fn any_write_ends_the_lease() {
    let writes = [
        put("k", "1"),
        put_with_ttl("k", "1", 500),
        add("k", 1),
        append("k", b"", 9),
        when(vec![], vec![op_put("k", "1")]),
    ];
    for write in writes {
        let mut state = with_lease();
        let _ = state.run(write.clone());
        let _ = state.run(expire_leases(&[("k", 2), ("k", 3)]));
        assert_eq!((state.store.key_count(), state.store.lease_count()), (1, 0), "{write:?}");
    }
}

/// Writes the keys `p/N` of a range.
fn put_many(state: &mut Machine, numbers: std::ops::Range<usize>, ttl_ms: Option<u64>) {
    let put = |number: usize| Operation::Put {
        key: format!("p/{number}"),
        value: Vec::new(),
        content_type: None,
        ttl: ttl_ms.into(),
    };
    let puts: Vec<Operation> = numbers.map(put).collect();
    for chunk in puts.chunks(1_000) {
        let _ = state.run(when(Vec::new(), chunk.to_vec()));
    }
}

#[test]
fn a_prefix_with_too_many_keys_is_refused_as_a_whole() {
    let one_more: [(usize, Command); 2] =
        [(RENEWED_KEYS_MAX, put_with_ttl("p/more", "", 5)), (RENEWED_PREFIX_KEYS_MAX, put("p/more", ""))];
    for (count, write) in one_more {
        let mut state = Machine::default();
        put_many(&mut state, 0..RENEWED_KEYS_MAX, Some(5));
        put_many(&mut state, RENEWED_KEYS_MAX..count, None);
        assert_eq!(state.run(renew_prefix("p/", 7)), Applied::RenewedPrefix(RENEWED_KEYS_MAX as u64));
        let before = state.store.get("p/0");

        let _ = state.run(write);
        assert_eq!(state.run(renew_prefix("p/", 9)), Applied::Refused(Refusal::TooManyToRenew));
        assert_eq!(state.store.get("p/0"), before);
    }
}
