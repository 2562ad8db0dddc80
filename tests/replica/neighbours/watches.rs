//! What a watch replays, and what it notices of other keys.

use keva::common::secrets::TokenHash;

use super::{KEY, KEYS, TXN, puts, world};
use crate::whole_nodes::{World, with_token};

fn allow_reading(world: &mut World, token: &str, prefixes: &[&str]) {
    let body = format!(r#"{{"sha256":"{}","read":{prefixes:?}}}"#, TokenHash::of(token.as_bytes()));
    world.administer("PUT /v1/access/reader?replace", &body);
}

fn replay(world: &mut World, token: &str, prefix: &str, since: u64) -> String {
    let line = format!("GET {KEYS}?prefix={prefix}&watch&since={since}");
    let pipe = world.connect(world.troubled, &with_token(token, &line, ""));
    assert_eq!(pipe.statuses(), [200]);
    pipe.output()
}

#[test]
fn a_reader_gets_nothing_that_was_gone_before_its_right() {
    for existed_before in [false, true] {
        let mut world = world();
        if existed_before {
            allow_reading(&mut world, "reader", &["other/"]);
        }
        world.must("modest", &format!("PUT {KEY}m/db"), "secret");
        world.must("modest", &format!("PUT {KEY}m/db"), "harmless");
        world.must("modest", &format!("PUT {KEY}m/secret"), "v");
        let before_deletion = world.applied();
        world.must("modest", &format!("DELETE {KEY}m/secret"), "");
        allow_reading(&mut world, "reader", &["other/", "m/"]);

        for since in [1, before_deletion] {
            let events = replay(&mut world, "reader", "m/", since);
            assert!(
                events.contains("reset") && events.contains("harmless") && !events.contains("secret"),
                "{events}"
            );
        }
        assert!(replay(&mut world, "modest", "m/", 1).contains("secret"), "a writer may see the history");
    }
}

#[test]
fn a_watch_resumes_with_a_replaced_token() {
    let mut world = world();
    allow_reading(&mut world, "old", &["m/"]);
    let since = world.applied();
    world.must("modest", &format!("PUT {KEY}m/db"), "first");
    world.must("modest", &format!("PUT {KEY}m/db"), "second");
    allow_reading(&mut world, "new", &["m/", "other/"]);

    let events = replay(&mut world, "new", "m/", since);
    assert!(events.contains("first") && !events.contains("reset"), "{events}");
}

/// After a second, the values are erased and no longer only withheld.
#[test]
fn forgetting_resets_only_the_watches_that_would_get_a_forgotten_value() {
    let mut world = world();
    world.must("modest", &format!("PUT {KEY}m/db"), "first");
    world.must("greedy", &format!("PUT {KEY}g/db"), "secret");
    world.must("greedy", &format!("DELETE {KEYS}?prefix=g/&forget"), "");
    for _ in 0..2 {
        let events = replay(&mut world, "modest", "m/", 1);
        assert!(events.contains("first") && !events.contains("reset"), "{events}");
        let events = replay(&mut world, "greedy", "g/", 1);
        assert!(events.contains("reset") && !events.contains("g/db"), "{events}");
        world.run(1_000);
    }
}

#[test]
fn a_deletion_of_more_than_the_history_holds_resets_only_its_own_watches() {
    let mut world = world();
    for batch in 0..9 {
        world.must("greedy", TXN, &puts(&format!("g/{batch:01000}"), 900, ""));
    }
    let since = world.applied();
    let own = world.begin("greedy", &format!("GET {KEYS}?prefix=g/&watch"), "");
    let other = world.begin("modest", &format!("GET {KEYS}?prefix=m/&watch"), "");
    world.must("greedy", TXN, &puts("g/1", 1, ""));
    world.run(50);
    world.must("greedy", &format!("DELETE {KEYS}?prefix=g/"), "");

    assert!(own.output().contains("reset") && replay(&mut world, "greedy", "g/", since).contains("reset"));
    assert!(
        !other.output().contains("reset") && !replay(&mut world, "modest", "m/", since).contains("reset")
    );
    // The gap has erased the last write, which leaves it with an empty key.
    let root = world.root.clone();
    let before_g = replay(&mut world, &root, "&end=f", since);
    assert!(!before_g.contains("reset") && !before_g.contains("delete"), "{before_g}");
}
