//! A token's writes stay within its quota, and the use of a quota is the same on all nodes.

use fastrand::Rng;
use keva::common::limits::QUOTA_OVERDRAFT_BYTES;
use keva::node::kv::range::KeyRange;
use keva::node::kv::store::Store;
use serde_json::json;

use super::{KEY, KEYS, TXN, puts, transaction, world};
use crate::whole_nodes::{Pipe, TURN_MS, World, with_token};

const QUOTA: u64 = 100_000;
const HOLDER: &str = "host1:7:0123456789abcdef0123456789abcdef";

/// A world in which `greedy` has a quota.
fn limited_world() -> World {
    let mut world = world();
    world.administer(
        "PUT /v1/access/greedy?rights",
        &json!({"write": ["g/", "_services/g/"], "quota": QUOTA}).to_string(),
    );
    world
}

/// The memory of the keys that a token may write, by looking at each key.
fn counted(store: &Store, token: &str) -> u64 {
    let prefixes = &store.tokens().get(token).expect("it is stored").write;
    let all = KeyRange::default();
    let own = store.range(&all).filter(|(key, _)| prefixes.iter().any(|prefix| key.starts_with(prefix)));
    own.map(|(key, item)| item.written_bytes(key)).sum()
}

fn used(world: &World) -> u64 {
    counted(world.nodes[world.leader()].replica.store(), "greedy")
}

/// Sends all requests of `greedy` at once, through all nodes. Returns the greatest use in any turn, and the number of refusals.
fn flood(world: &mut World, requests: impl Iterator<Item = (String, String)>) -> (u64, usize) {
    let mut pipes: Vec<Pipe> = Vec::new();
    for (number, (line, body)) in requests.enumerate() {
        pipes.push(world.open(number % 3, &with_token("greedy", &line, &body)));
    }
    let mut highest = 0;
    while pipes.iter().any(|pipe| pipe.statuses().is_empty()) {
        world.run(TURN_MS);
        highest = highest.max(used(world));
    }

    let refused: Vec<&Pipe> = pipes.iter().filter(|pipe| pipe.statuses() != [200]).collect();
    assert!(refused.iter().all(|pipe| pipe.output().contains("over-quota")), "{}", refused[0].output());
    (highest, refused.len())
}

/// Writes keys of `greedy` until not even an empty one fits.
fn fill(world: &mut World) {
    let mut number = 0;
    for size in [10_000, 500, 0] {
        while world.call("greedy", &format!("PUT {KEY}g/fill{number}"), &"v".repeat(size)).statuses() == [200]
        {
            number += 1;
        }
    }
}

#[test]
fn a_flood_never_passes_the_quota() {
    let value = "v".repeat(5_000);
    let kinds: [&dyn Fn(usize) -> (String, String); 4] = [
        &|number| (format!("PUT {KEY}g/{number}"), value.clone()),
        &|_| (format!("POST {KEY}g/log?append"), value.clone()),
        &|number| (TXN.to_owned(), puts(&format!("g/{number}/"), 50, "")),
        &|number| (format!("PUT {KEY}g/{number}?ttl=1h"), value.clone()),
    ];
    for request in kinds {
        let mut world = limited_world();
        let (highest, refusals) = flood(&mut world, (0..64).map(request));
        assert!((QUOTA - 6_000..=QUOTA).contains(&highest) && refusals > 0, "{:?}: {highest}", request(0).0);
        world.must("modest", &format!("PUT {KEY}m/setting"), &value);
    }
}

#[test]
fn transactions_that_count_on_the_same_deleted_key_do_not_pass_the_quota() {
    let mut world = limited_world();
    let value = "v".repeat(30_000);
    world.must("greedy", &format!("PUT {KEY}g/old0"), &value);
    fill(&mut world);
    let rename = |number| {
        let operations =
            [json!({"delete": "g/old0"}), json!({"put": format!("g/new{number}"), "value": value})];
        (TXN.to_owned(), transaction(operations.into_iter()))
    };
    let (highest, refusals) = flood(&mut world, (0..9).map(rename));
    assert!(highest <= QUOTA && refusals == 8, "{highest}, {refusals}");
}

#[test]
fn a_key_that_is_being_renamed_is_not_overwritten_for_free() {
    let mut world = limited_world();
    let value = "v".repeat(30_000);
    world.must("greedy", &format!("PUT {KEY}g/log0"), &value);
    fill(&mut world);
    let rename = [json!({"delete": "g/log0"}), json!({"put": "g/log1", "value": value})];
    let renaming = world.begin("greedy", TXN, &transaction(rename.into_iter()));
    let writing = world.begin("greedy", &format!("PUT {KEY}g/log0?if_absent"), &value);
    world.run(200);
    assert_eq!([renaming.statuses(), writing.statuses()], [[200], [507]]);
}

#[test]
fn renames_of_different_keys_at_a_full_quota_do_not_wait_for_each_other() {
    let mut world = limited_world();
    world.must("greedy", TXN, &puts("g/old", 20, "v"));
    fill(&mut world);
    let last_index = |world: &World| world.nodes[world.leader()].replica.raft().last_index().0;
    let before = last_index(&world);
    for number in 0..20 {
        let rename = [
            json!({"delete": format!("g/old{number}")}),
            json!({"put": format!("g/new{number}"), "value": "v"}),
        ];
        world.begin("greedy", TXN, &transaction(rename.into_iter()));
    }
    world.run(2 * TURN_MS);
    assert_eq!(last_index(&world), before + 20);
}

#[test]
fn waiters_count_with_the_values_that_they_will_write() {
    let mut world = limited_world();
    world.must("greedy", TXN, &puts("g/lock", 5, ""));
    let mut statuses = Vec::new();
    for number in 0..5 {
        let pipe =
            world.begin("greedy", &format!("PUT {KEY}g/lock{number}?if_absent&wait=1m"), &"v".repeat(40_000));
        world.run(100);
        statuses.extend(pipe.statuses());
    }
    assert_eq!(statuses, [507; 3]);
}

#[test]
fn a_full_quota_leaves_all_that_does_not_grow() {
    let mut world = limited_world();
    world.must("greedy", &format!("PUT {KEY}g/session?ttl=1h"), "open");
    fill(&mut world);
    for (line, body) in [
        (format!("POST {KEY}g/session?renew&ttl=1h"), ""),
        (format!("PUT {KEY}g/session?ttl=1h"), "same"),
        (format!("PUT {KEY}g/lock?if_absent&ttl=30s"), HOLDER),
        (format!("PUT {KEY}g/job.running?ttl=1h"), HOLDER),
        (format!("PUT {KEY}_services/g/host1?ttl=1h"), "{}"),
        (format!("DELETE {KEY}g/fill0"), ""),
        (format!("PUT {KEY}g/new"), "fits again"),
    ] {
        world.must("greedy", &line, body);
    }
    // Root has no quota.
    world.administer(&format!("PUT {KEY}g/large"), &"v".repeat(QUOTA as usize));
}

#[test]
fn a_lease_makes_no_room_for_a_longer_value() {
    let mut world = limited_world();
    world.must("greedy", &format!("PUT {KEY}g/session?ttl=1h"), "");
    fill(&mut world);
    world.must("greedy", &format!("POST {KEY}g/session?renew&ttl=1h"), "");
    assert_eq!(
        world.call("greedy", &format!("PUT {KEY}g/session?ttl=1h"), &"v".repeat(150)).statuses(),
        [507]
    );
}

#[test]
fn small_locks_stay_within_the_overdraft() {
    let mut world = limited_world();
    fill(&mut world);
    let limit = QUOTA + QUOTA_OVERDRAFT_BYTES;
    for round in 0..4 {
        let lock = |number| (format!("PUT {KEY}g/{round}/{number}?if_absent&ttl=1m"), "v".repeat(1_000));
        let (highest, refusals) = flood(&mut world, (0..64).map(lock));
        assert!(highest <= limit && (refusals > 0) == (round == 3), "{round}: {highest}, {refusals}");
    }
}

#[test]
fn a_retry_gets_its_answer_although_the_quota_is_full() {
    let mut world = limited_world();
    let append = with_token("greedy", &format!("POST {KEY}g/log?append"), &"v".repeat(60_000));
    let append = append.replacen("\r\n", "\r\nIdempotency-Key: once\r\n", 1);
    for _ in 0..2 {
        assert_eq!(world.connect(world.leader(), &append).statuses(), [200]);
    }
}

#[test]
fn a_new_quota_is_counted_in_slices_and_holds_from_the_start() {
    let mut world = world();
    world.must("greedy", TXN, &puts("g/", 1_000, "v"));
    world.administer("PUT /v1/access/greedy?limits", &json!({"quota": QUOTA}).to_string());
    let quota =
        |world: &World| world.nodes[world.leader()].replica.store().quota_of("greedy").expect("it has one");
    assert_eq!(quota(&world).used_bytes, None);

    assert_eq!(world.call("greedy", &format!("PUT {KEY}g/new"), "v").statuses(), [507]);
    assert_eq!(quota(&world).used_bytes, Some(used(&world)));
}

const PREFIXES: [&str; 7] = ["", "a", "a/", "a/b", "a/b/", "b/", "c/"];
const TOKENS: [&str; 2] = ["greedy", "modest"];

/// A request of root that changes keys, or the rights or the quota of a token.
fn random_request(rng: &mut Rng) -> (String, String) {
    let prefix = |rng: &mut Rng| PREFIXES[rng.usize(..PREFIXES.len())];
    let key = |rng: &mut Rng| format!("{}{}", prefix(rng), rng.u8(..30));
    let value = "v".repeat(rng.usize(..100));
    let token = TOKENS[rng.usize(..2)];
    match rng.u8(..12) {
        0 => (format!("PUT {KEY}{}?ttl={}ms", key(rng), rng.u32(1..300)), value),
        1 => (format!("POST {KEY}{}?append", key(rng)), value + "v"),
        2 => (format!("DELETE {KEY}{}", key(rng)), String::new()),
        3 => (format!("DELETE {KEYS}?prefix={}1", prefix(rng)), String::new()),
        4 => (format!("POST {KEY}{}?renew&ttl=200ms", key(rng)), String::new()),
        5 => {
            let rename = [
                json!({"delete": key(rng)}),
                json!({"put": key(rng), "value": value, "content_type": "a/b"}),
            ];
            (TXN.to_owned(), transaction(rename.into_iter()))
        }
        6 | 7 => {
            let write = [prefix(rng), prefix(rng), prefix(rng)];
            (
                format!("PUT /v1/access/{token}?rights"),
                json!({"write": write[rng.usize(..3)..], "quota": QUOTA}).to_string(),
            )
        }
        8 => (
            format!("PUT /v1/access/{token}?limits"),
            json!({"quota": rng.bool().then_some(QUOTA)}).to_string(),
        ),
        _ => (TXN.to_owned(), puts(prefix(rng), 30, &value)),
    }
}

#[test]
fn each_node_knows_the_use_through_all_kinds_of_changes() {
    let mut comparisons = 0;
    for seed in 0..4 {
        let mut rng = Rng::with_seed(seed);
        let mut world = world();
        for step in 0..80 {
            match step {
                25 => world.restart(),
                45 => world.administer(&format!("PUT {KEY}large"), &"v".repeat(1 << 20)),
                50 => world.replace_disk(),
                65 => drop(world.connect_as_root(world.leader(), "POST /v1/cluster/leader", "")),
                _ => {}
            }
            let (line, body) = random_request(&mut rng);
            world.open(rng.usize(..3), &with_token(&world.root, &line, &body));
            world.run(TURN_MS * rng.u64(1..12));

            for (store, token) in
                world.nodes.iter().flat_map(|node| TOKENS.map(|token| (node.replica.store(), token)))
            {
                if let Some(used_bytes) = store.quota_of(token).and_then(|quota| quota.used_bytes) {
                    assert_eq!(used_bytes, counted(store, token), "seed {seed}, step {step}: {line}");
                    comparisons += 1;
                }
            }
        }
    }
    assert!(comparisons > 500, "{comparisons}");
}
