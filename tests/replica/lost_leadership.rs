//! What a leader remembers from an earlier term must not count when it leads again.

use keva::node::kv::command::Command;
use keva::node::raft::message::Message;
use keva::node::replica::io::{Outcome, Request};

use crate::cluster::{Cluster, ELECTION_TIMEOUT_MS, WRITTEN, is_forward, put, put_with_ttl, write_of};

/// A forwarded write reaches only the leader's log, and is truncated there. That node leads again, and accepts it
/// again.
#[test]
fn a_truncated_write_is_accepted_again() {
    let mut tried = 0;
    for seed in 0..12 {
        let (mut cluster, [old, writer, _]) = Cluster::of_three(300 + seed);
        cluster.write(old, "before", "v");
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
        assert_eq!(cluster.ask(new, Request::TransferLeader { to: Some(old) }), Outcome::Transferred(old));
        assert_eq!(cluster.copies_in_log(old, "k"), 0, "the entry was truncated");
        assert_eq!(cluster.reply(write), None);
        cluster.heal();
        cluster.connect(writer, old);
        assert_eq!(cluster.await_reply(write).outcome, WRITTEN, "seed {seed}");
    }
    assert!(tried > 0);
}

/// A leader's expiry entry is truncated. Its index is far beyond the end of the next leader's log. The node leads
/// again, and still expires keys.
#[test]
fn a_truncated_expiry_blocks_no_later_one() {
    let (mut cluster, old) = Cluster::with_leader(3, 400);
    let asked_at = cluster.now;
    assert_eq!(cluster.ask(old, write_of(put_with_ttl("k", "v", 1_000))), WRITTEN);
    cluster.settle();
    cluster.run(920 - (cluster.now - asked_at));
    cluster.isolate_as_lost(old);
    for number in 0..50 {
        // These time out before they could be sent again.
        cluster.submit(old, write_of(put(&format!("lost{number}"), "v")), 50);
    }
    let new = cluster.await_leader();
    cluster.run(1_005 - (cluster.now - asked_at));
    let ends = |(_, _, command): &(_, _, Command)| matches!(command, Command::Expire { .. });
    assert!(cluster.commands(old).iter().any(ends), "the test is about an expiry that is lost");
    cluster.run(2 * ELECTION_TIMEOUT_MS);
    cluster.heal();
    cluster.run(ELECTION_TIMEOUT_MS);
    assert_eq!(cluster.ask(new, Request::TransferLeader { to: Some(old) }), Outcome::Transferred(old));
    assert_eq!(cluster.ask(old, write_of(put_with_ttl("k2", "v", 300))), WRITTEN);
    cluster.run(400);
    assert!(cluster.replica(old).store().get("k2").is_none(), "the key has expired");
}
