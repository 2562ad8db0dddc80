//! What a leader kept of an earlier office must not count in a later one.

use keva::kv::command::Command;
use keva::raft::message::Message;
use keva::replica::io::{Outcome, Request};

use crate::cluster::{
    Cluster, ELECTION_TIMEOUT_MS, PATIENCE_MS, WRITTEN, is_forward, put_with_ttl, write_of,
};

/// A forwarded write gets into one leader's log only, and is cut off there. That leader leads again: it takes it again.
#[test]
fn a_write_of_a_lost_office_is_taken_again() {
    let mut tried = 0;
    for seed in 0..12 {
        let (mut cluster, old) = Cluster::with_leader(3, 300 + seed);
        cluster.write(old, "before", "v");
        let writer = cluster.others(old)[0];
        cluster.lose(move |envelope| {
            envelope.from == old && matches!(envelope.message, Message::AppendEntries { .. })
        });
        let write = cluster.start_write(writer, "k", "v");
        cluster.run(5);
        assert_eq!(cluster.copies_in_log(old, "k"), 1);
        cluster.lose(is_forward);
        cluster.isolate_as_lost(old);
        let new = cluster.await_leader();
        if new == writer {
            continue;
        }
        tried += 1;
        cluster.write(new, "between", "v");
        cluster.run(2 * ELECTION_TIMEOUT_MS);
        cluster.heal();
        cluster.lose(is_forward);
        cluster.run(ELECTION_TIMEOUT_MS);
        let ticket = cluster.submit(new, Request::TransferLeader { to: Some(old) }, PATIENCE_MS);
        assert_eq!(cluster.await_reply(ticket).outcome, Outcome::Transferred(old));
        assert_eq!(cluster.copies_in_log(old, "k"), 0, "it was cut off");
        assert_eq!(cluster.reply(write), None);
        cluster.heal();
        cluster.connect(writer, old);
        assert_eq!(cluster.await_reply(write).outcome, WRITTEN, "seed {seed}");
    }
    assert!(tried > 0);
}

/// A leader's entry that ends keys is cut off, far behind the end of the next leader's log. It leads again, and ends
/// keys.
#[test]
fn an_expiry_of_a_lost_office_holds_nothing_up() {
    let (mut cluster, old) = Cluster::with_leader(3, 400);
    let asked_at = cluster.now;
    let write = cluster.submit(old, write_of(put_with_ttl("k", "v", Some(1_000))), PATIENCE_MS);
    assert_eq!(cluster.await_reply(write).outcome, WRITTEN);
    cluster.settle();
    cluster.run(920 - (cluster.now - asked_at));
    cluster.isolate_as_lost(old);
    for number in 0..50 {
        // Their time is up before they could be offered again.
        cluster.submit(old, write_of(put_with_ttl(&format!("lost{number}"), "v", None)), 50);
    }
    let new = cluster.await_leader();
    cluster.run(1_005 - (cluster.now - asked_at));
    let ends = |(_, _, command): &(_, _, Command)| matches!(command, Command::Expire { .. });
    assert!(cluster.commands(old).iter().any(ends), "the test is about an expiry that is lost");
    cluster.run(2 * ELECTION_TIMEOUT_MS);
    cluster.heal();
    cluster.run(ELECTION_TIMEOUT_MS);
    let ticket = cluster.submit(new, Request::TransferLeader { to: Some(old) }, PATIENCE_MS);
    assert_eq!(cluster.await_reply(ticket).outcome, Outcome::Transferred(old));
    let write = cluster.submit(old, write_of(put_with_ttl("k2", "v", Some(300))), PATIENCE_MS);
    assert_eq!(cluster.await_reply(write).outcome, WRITTEN);
    cluster.run(400);
    assert!(cluster.replica(old).store().get("k2").is_none(), "its life is over");
}
