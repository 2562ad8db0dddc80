//! How soon a removed token stops working, even on a node that misses the removal, and when a refusal is final.

use keva::node::raft::message::Message;

use crate::whole_nodes::{Pipe, Setup, World, is_entries, with_token};

impl World {
    /// A world with the token `web`, which may write `a` and `b`. The troubled node has just served it.
    fn with_web() -> World {
        let mut world = World::new(Setup::default());
        world.store("web", "web", &["a", "b"]);
        world.connect(world.troubled, &with_token("web", "GET /v1/storage/key/a", ""));
        world
    }

    /// Sends the requests to the troubled node, each on its own connection, and waits for their statuses.
    fn ask(&mut self, token: &str, lines: &[&str]) -> Vec<u16> {
        let open = |line: &&str| self.open(self.troubled, &with_token(token, line, ""));
        let pipes: Vec<Pipe> = lines.iter().map(open).collect();
        self.await_answers(&pipes, 3_000);
        pipes.iter().flat_map(Pipe::statuses).collect()
    }

    /// Sends a request of `web` to the troubled node, and gives it too little time to ask another node.
    fn connect_briefly(&mut self, line: &str) -> Pipe {
        let pipe = self.open(self.troubled, &with_token("web", line, ""));
        self.run(5);
        pipe
    }

    fn has_key(&self) -> bool {
        self.nodes[self.leader()].replica.store().get("a").is_some()
    }
}

const WRITE: &str = "PUT /v1/storage/key/a?timeout=1s";
const REQUESTS: [&str; 4] =
    [WRITE, "GET /v1/storage/key/a?timeout=1s", "GET /v1/storage/key/a?consistency=stale", "GET /v1/cluster"];

#[test]
fn open_requests_end_with_any_right_of_their_token() {
    for (token, write, statuses) in [
        ("web", &["a", "b", "c"][..], None),
        ("web", &["a"], Some([403, 200])),
        ("new", &["a", "b"], Some([401, 401])),
    ] {
        let mut world = World::with_web();
        let (node, late) = (world.troubled, with_token("web", "PUT /v1/storage/key/a2", "1"));
        let [watch, wait] = ["watch", "wait=1m"].map(|query| {
            world.connect(node, &with_token("web", &format!("GET /v1/storage/key/a?{query}"), ""))
        });
        let (head, body) = late.split_at(late.len() - 1);
        let write_with_late_body = world.connect(node, head);
        world.store("web", token, write);
        world.send(node, &write_with_late_body, body);
        assert_eq!((watch.statuses(), watch.is_open()), (vec![200], statuses.is_none()), "{token} {write:?}");
        assert_eq!(
            [wait.statuses(), write_with_late_body.statuses()].concat(),
            statuses.map_or(vec![200], Vec::from)
        );
        assert_eq!(world.nodes[node].hub.count(), if statuses.is_none() { 2 } else { 0 });
    }
}

/// A stream names the writers that its token may see when the stream begins.
#[test]
fn a_watch_ends_with_a_right_that_its_token_got_just_before_it_began() {
    let mut world = World::with_web();
    world.lose = Box::new(is_entries);
    world.store("web", "web", &["a", "b", "c"]);
    let watch = world.connect(world.troubled, &with_token("web", "GET /v1/storage/key/a?watch", ""));
    assert!(watch.statuses().is_empty(), "the node lacks the new right, and waits for it");
    world.lose = Box::new(|_| false);
    world.run(500);
    assert_eq!((watch.statuses(), watch.is_open()), (vec![200], true));

    world.store("web", "web", &["a", "b"]);
    world.run(100);
    assert!(!watch.is_open());
}

#[test]
fn a_node_that_lags_does_not_trust_its_tokens() {
    let mut world = World::with_web();
    world.lose = Box::new(is_entries);
    world.administer("DELETE /v1/access/web", "");
    world.store("new", "new", &["a"]);
    world.run(900);
    assert_eq!(world.ask("web", &REQUESTS), [503, 503, 503, 200], "only its status can be seen");
    assert_eq!(world.ask("new", &[WRITE]), [503], "it may have been added");
    let early = REQUESTS.map(|line| world.connect(world.troubled, &with_token("web", line, "")));
    world.lose = Box::new(|_| false);
    world.run(1_000);
    assert_eq!(early.map(|pipe| pipe.statuses()), [[401]; 4]);
    assert!(!world.has_key());
}

#[test]
fn a_node_without_a_majority_serves_only_what_it_has() {
    let mut world = World::with_web();
    world.lose = Box::new(|_| true);
    world.run(1_000);
    assert_eq!(world.ask("web", &REQUESTS), [503, 503, 204, 200]);
    assert_eq!(world.ask("unknown", &[WRITE]), [503], "it may have been added");
    assert_eq!(
        world.ask("web", &["GET /v1/storage/key/c?consistency=stale"]),
        [503],
        "it may have got the right"
    );
}

impl World {
    /// A world whose troubled node has not heard yet that `new` may write `a`, and that `web` may now write only `c`.
    fn with_unheard_tokens() -> World {
        let mut world = World::with_web();
        world.delay = |message| matches!(message, Message::AppendEntries { .. });
        world.store("new", "new", &["a"]);
        world.store("web", "web", &["c"]);
        world
    }

    /// Lets the troubled node catch up, after it has read the requests that were sent.
    fn catch_up(&mut self) {
        self.run(50);
        self.delay = |_| false;
        self.run(200);
    }

    fn value(&self, key: &str) -> Option<Vec<u8>> {
        self.nodes[self.leader()].replica.store().get(key).map(|item| item.value.to_vec())
    }
}

#[test]
fn a_token_works_on_every_node_as_soon_as_it_is_stored() {
    let mut world = World::with_unheard_tokens();
    let requests = [("new", "a", 200), ("web", "c", 200), ("new", "c", 403), ("wrong", "a", 401)];
    let pipes = requests.map(|(token, key, _)| {
        world.open(world.troubled, &with_token(token, &format!("PUT /v1/storage/key/{key}"), token))
    });
    world.catch_up();
    assert_eq!(pipes.map(|pipe| pipe.statuses()), requests.map(|(_, _, status)| [status]));
    assert_eq!([world.value("a"), world.value("c")], [Some(b"new".to_vec()), Some(b"web".to_vec())]);
}

#[test]
fn a_transaction_may_use_a_right_as_soon_as_it_is_stored() {
    for header in ["", "Connection: close\r\n"] {
        let mut world = World::with_unheard_tokens();
        let pipes = ["c", "d"].map(|key| {
            let body = format!(r#"{{"then":[{{"put":"{key}","value":"1"}},{{"get":"{key}"}}]}}"#);
            let request = with_token("web", "POST /v1/storage/txn", &body);
            world.open(world.troubled, &request.replacen("\r\n", &format!("\r\n{header}"), 1))
        });
        world.catch_up();
        assert_eq!(pipes.each_ref().map(Pipe::statuses), [[200], [403]], "{header}");
        assert_eq!([world.value("c"), world.value("d")], [Some(b"1".to_vec()), None], "{header}");
    }
}

#[test]
fn pipelined_requests_keep_their_order_around_a_new_token() {
    let mut world = World::with_unheard_tokens();
    let root = world.root.clone();
    let appends = [(&*root, "1"), ("new", "2"), ("wrong", "x"), (&root, "3")];
    let requests = appends.map(|(token, value)| with_token(token, "POST /v1/storage/key/a?append", value));
    let pipe = world.open(world.troubled, &requests[1..].concat());
    assert_eq!(world.connect(world.leader(), &requests[0]).statuses(), [200]);
    world.catch_up();
    assert_eq!((pipe.statuses(), world.value("a")), (vec![200, 401, 200], Some(b"123".to_vec())));
}

/// The body is too long to be skipped, so a refusal would close the connection.
#[test]
fn a_new_token_may_send_a_long_body() {
    let mut world = World::with_unheard_tokens();
    let value = "v".repeat(100_000);
    let pipe = world.open(world.troubled, &with_token("new", "PUT /v1/storage/key/a", &value));
    world.catch_up();
    assert_eq!((pipe.statuses(), pipe.is_open()), (vec![200], true));
    assert_eq!(world.value("a"), Some(value.into_bytes()));
}

#[test]
fn nothing_is_read_after_a_denied_request_that_closes_its_connection() {
    let mut world = World::with_web();
    let denied = with_token("web", "POST /v1/storage/txn", r#"{"then":[{"get":"c"}]}"#);
    let requests = denied.replacen("\r\n", "\r\nConnection: close\r\n", 1) + &with_token("web", WRITE, "");
    let pipe = world.open(world.troubled, &requests);
    world.run(500);
    assert_eq!((pipe.statuses(), world.has_key()), (vec![403], false));
}

#[test]
fn a_reconsidered_waiter_must_send_its_heartbeats() {
    let mut world = World::with_web();
    world.store("web", "web", &["q/me"]);
    world.administer("PUT /v1/storage/key/q/holder?slots=1", "holder");
    world.delay = |message| matches!(message, Message::AppendEntries { .. });
    world.store("web", "web", &["q/"]);
    let wait = with_token("web", "PUT /v1/storage/key/q/me?slots=1&wait=1m", "me");
    let pipe = world.open(world.troubled, &wait.replacen("\r\n", "\r\nKeva-Waiter: me 1s\r\n", 1));
    world.catch_up();
    assert_eq!((pipe.statuses(), pipe.is_open()), (vec![], true));
    world.run(3_000);
    assert!(!pipe.is_open());
}

#[test]
fn the_wait_behind_an_earlier_request_does_not_count_towards_the_timeout() {
    let mut world = World::with_web();
    world.administer("PUT /v1/storage/key/b", "holder");
    let wait = with_token("web", "PUT /v1/storage/key/b?if_absent&wait=3s", "");
    let pipe = world.open(world.troubled, &(wait + &with_token("new", WRITE, "")));
    world.store("new", "new", &["a"]);
    world.run(3_500);
    assert_eq!(pipe.statuses(), [412, 200]);
}

#[test]
fn a_reconsidered_request_counts_once_for_its_token() {
    let mut world = World::with_unheard_tokens();
    let count = |world: &mut World| {
        let metrics = world.connect_as_root(world.troubled, "GET /metrics", "").output();
        let line = metrics.lines().find(|line| line.starts_with("keva_token_requests_total{token=\"web\""));
        line.and_then(|line| line.rsplit(' ').next()?.parse::<u64>().ok()).expect("the token is counted")
    };
    let before = count(&mut world);
    let pipe = world.open(world.troubled, &with_token("web", "PUT /v1/storage/key/c", ""));
    world.catch_up();
    assert_eq!((pipe.statuses(), count(&mut world)), (vec![200], before + 1));
}

#[test]
fn the_wait_for_a_new_token_counts_towards_the_timeout() {
    let mut world = World::with_unheard_tokens();
    let pipe = world.open(world.troubled, &with_token("new", "PUT /v1/storage/key/a?timeout=40ms", ""));
    world.catch_up();
    assert_eq!((pipe.statuses(), world.value("a")), (vec![503], None));
}

#[test]
fn applied_changes_of_tokens_survive_a_power_cut() {
    let mut world = World::with_web();
    world.administer("DELETE /v1/access/web", "");
    world.store("new", "new", &["a"]);
    world.lose = Box::new(|_| true);
    world.restart();
    assert_eq!(world.ask("new", &REQUESTS[2..]), [503, 503], "it has not applied its log yet");
    assert_eq!(world.ask("new", &REQUESTS[2..]), [204, 200]);
    assert_eq!(world.ask("web", &REQUESTS[2..]), [503, 503]);
}

/// The trust counts from the start of a barrier: the leader may have confirmed it long before the answer arrives.
#[test]
fn a_late_barrier_does_not_let_a_removed_token_write() {
    let mut world = World::with_web();
    world.delay = |message| matches!(message, Message::ReadIndexResponse { .. });
    let before = world.barriers;
    while world.barriers == before {
        world.run(5);
    }
    world.lose =
        Box::new(|envelope| is_entries(envelope) || matches!(envelope.message, Message::ReadIndex { .. }));
    world.administer("DELETE /v1/access/web", "");
    // The answer arrives 85 ms after the start, just before the node would ask again.
    world.run(25);
    world.delay = |_| false;
    world.run(850);
    assert_eq!(world.ask("web", &[WRITE]), [503]);
    assert!(!world.has_key());
}

#[test]
fn a_write_that_outlives_its_token_shows_no_data() {
    let mut world = World::with_web();
    world.delay = |_| true;
    let requests = [
        ("POST /v1/storage/txn", r#"{"then":[{"get":"a"}]}"#),
        ("POST /v1/storage/key/a?add=1", ""),
        ("PUT /v1/storage/key/b", "plain"),
    ];
    let pipes = requests.map(|(line, body)| world.open(world.troubled, &with_token("web", line, body)));
    world.administer("DELETE /v1/access/web", "");
    world.administer("PUT /v1/storage/key/a", "4710");
    world.delay = |_| false;
    world.run(500);
    assert_eq!(pipes.each_ref().map(Pipe::statuses), [[504], [504], [200]]);
    assert!(pipes.iter().all(|pipe| !pipe.output().contains("471")));
}

/// The retry is refused before it reaches the replica, because its token cannot be confirmed.
#[test]
fn a_held_retry_is_not_called_unapplied() {
    let mut world = World::with_web();
    world.lose = Box::new(|_| true);
    for (key, status) in [("one", 504), ("one", 504), ("two", 503)] {
        let write =
            with_token("web", WRITE, "").replacen("\r\n", &format!("\r\nIdempotency-Key: {key}\r\n"), 1);
        let pipe = world.open(world.troubled, &write);
        world.run(1_100);
        assert_eq!(pipe.statuses(), [status], "{key}");
    }
}

/// The follower does not even know that the cluster stores tokens.
#[test]
fn a_replaced_root_cannot_write_through_a_node_that_was_away() {
    let mut world = World::new(Setup::default());
    let root = world.root.clone();
    assert_eq!(world.ask(&root, &["PUT /v1/storage/key/b"]), [200]);
    world.lose = Box::new(|_| true);
    world.store("root", "new", &[]);
    world.run(950);
    let write = world.connect(world.troubled, &with_token(&root, WRITE, ""));
    world.lose = Box::new(|_| false);
    world.run(1_000);
    assert_eq!((write.statuses(), world.has_key()), (vec![401], false));
}

/// The old leader goes on sending heartbeats to a learner, long after an early election.
#[test]
fn a_replaced_root_cannot_write_through_a_follower_of_a_replaced_leader() {
    let setup = Setup { fourth_may_vote: Some(false), election_timeout_ms: 3_000, ..Setup::default() };
    let mut world = World::new(Setup { may_suspect: true, ..setup });
    let learner = 3;
    assert_eq!(world.connect_as_root(learner, "PUT /v1/storage/key/b", "").statuses(), [200]);

    world.minority = vec![world.id(world.leader()), world.id(learner)];
    let root = world.root.clone();
    assert_eq!(world.ask(&root, &["PUT /v1/storage/key/b"]), [200]);
    world.store("root", "new", &[]);
    world.run(1_000);
    let write = world.connect_as_root(learner, WRITE, "");
    world.minority.clear();
    world.run(1_000);
    assert_eq!((write.statuses(), world.has_key()), (vec![401], false));
}

/// Only the first write after a start waits for a barrier, and the writes after it do not overtake it.
#[test]
fn a_cluster_without_stored_tokens_needs_no_more_barriers() {
    let mut world = World::new(Setup::default());
    let writes = ["1", "2", "3"].map(|value| with_token(&world.root, "POST /v1/storage/key/a?append", value));
    let pipe = world.connect(world.troubled, &writes[..2].concat());
    world.run(3_000);
    world.send(world.troubled, &pipe, &writes[2]);
    assert_eq!((pipe.statuses(), world.barriers), (vec![200; 3], 1));
    assert_eq!(*world.nodes[world.leader()].replica.store().get("a").expect("it was written").value, *b"123");
}

#[test]
fn barriers_run_only_while_clients_use_tokens() {
    // With the longer timeout, heartbeats are further apart than the trust lasts.
    for election_timeout_ms in [100, 10_000] {
        let mut world = World::new(Setup { election_timeout_ms, ..Setup::default() });
        world.store("web", "web", &["a", "b"]);
        let watch = world.connect(world.troubled, &with_token("web", "GET /v1/storage/key/a?watch", ""));
        world.run(4_000);
        let busy = world.connect_briefly(REQUESTS[2]);
        assert_eq!(busy.statuses(), [204], "a client that goes on does not wait");

        world.run(5_100);
        let before = world.barriers;
        world.run(500);
        assert_eq!(world.ask("web", &REQUESTS[3..]), [200]);
        world.run(3_000);
        assert!(world.barriers - before <= 2, "at most one for the status, and one for the watch's comment");

        world.administer("DELETE /v1/access/web", "");
        assert!(!watch.is_open(), "the watch needs no barrier to end");
    }
}

#[test]
fn the_first_requests_after_a_quiet_time_cost_one_round_trip() {
    for election_timeout_ms in [3_000, 10_000] {
        let mut world = World::new(Setup { election_timeout_ms, ..Setup::default() });
        world.store("web", "web", &["a", "b"]);
        world.run(6_000);
        let before = world.barriers;
        world.delay = |message| matches!(message, Message::ReadIndexResponse { .. });
        let lines = ["PUT /v1/storage/key/b", REQUESTS[2], REQUESTS[3]];
        let pipes = lines.map(|line| world.open(world.troubled, &with_token("web", line, "")));
        world.run(280);
        assert_eq!(world.barriers - before, 2, "one for these requests, and one in the background");
        world.delay = |_| false;
        world.run(35);
        assert_eq!(pipes.map(|pipe| pipe.statuses()), [[200], [204], [200]]);
    }
}

#[test]
fn a_quiet_node_that_lags_does_not_trust_its_tokens() {
    let mut world = World::with_web();
    world.run(6_000);
    world.lose = Box::new(is_entries);
    world.administer("DELETE /v1/access/web", "");
    assert_eq!(world.ask("web", &REQUESTS), [503, 503, 503, 200]);
    assert!(!world.has_key());
}

/// No client has asked since the node was cut off, and yet it knows.
#[test]
fn a_quiet_node_that_is_cut_off_answers_at_once() {
    let mut world = World::new(Setup { election_timeout_ms: 3_000, ..Setup::default() });
    world.store("web", "web", &["a", "b"]);
    world.run(6_000);
    world.lose = Box::new(|_| true);
    world.run(1_550);
    assert_eq!(world.connect_briefly(REQUESTS[3]).statuses(), [200]);
    assert_eq!(world.connect_briefly(REQUESTS[2]).statuses(), [204]);

    world.administer("DELETE /v1/access/web", "");
    assert_eq!(world.ask("web", &[WRITE]), [503]);
    assert!(!world.has_key());
}

/// The request comes before the node can know.
#[test]
fn a_quiet_node_that_was_just_cut_off_still_serves_stale_reads() {
    for election_timeout_ms in [3_000, 10_000] {
        let mut world = World::new(Setup { election_timeout_ms, ..Setup::default() });
        world.store("web", "web", &["a", "b"]);
        world.run(6_000);
        world.lose = Box::new(|_| true);
        assert_eq!(world.ask("web", &REQUESTS[2..]), [204, 200]);
    }
}

#[test]
fn a_cluster_without_stored_tokens_serves_stale_reads_without_a_barrier() {
    let mut world = World::new(Setup::default());
    world.lose = Box::new(|_| true);
    let read = with_token(&world.root, "GET /v1/storage/key/a?consistency=stale", "");
    assert_eq!(world.connect(world.troubled, &read).statuses(), [204]);
}

#[test]
fn a_waiter_keeps_its_place_when_its_token_loses_another_right() {
    let mut world = World::with_web();
    world.administer("PUT /v1/storage/key/a", "holder");
    let wait = with_token("web", "PUT /v1/storage/key/a?if_absent&wait=1m", "web");
    let waiter = [world.connect(world.troubled, &wait)];
    world.store("web", "web", &["a"]);
    world.administer("DELETE /v1/storage/key/a", "");
    world.await_answers(&waiter, 1_000);
    assert_eq!(waiter[0].statuses(), [200]);
}
