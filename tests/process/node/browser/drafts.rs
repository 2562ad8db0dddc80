//! What the viewer has typed is never lost, and never overrules another client.

use super::outages::edit;
use super::{Console, get, header_of, put, put_many, url};
use support::cluster::Cluster;

/// As in `drafts.js`.
const DRAFTS_MAX: usize = 50;

#[test]
#[ignore = "needs a browser: apt-get install chromium"]
fn an_edit_of_the_time_to_live_conflicts_with_another_change() {
    let cluster = Cluster::start(1);
    let mut client = cluster.client(0);
    put(&mut client, "a?ttl=5d", "old");
    let Some(mut console) = Console::open(&format!("{}#/key?key=a", url(&cluster, 0))) else { return };
    console.has_value("Value", "old");

    console.fill("Time to live", "1h");
    put(&mut client, "a", "theirs");
    console.sees("while you were editing");
    console.sees("The value is the same. Its time to live would be 1h.");
    console.click("Save");
    console.sees("a Not saved: the key was changed meanwhile.");
    assert_eq!(header_of(&mut client, "a", "keva-ttl"), None);
    console.check_view();

    console.click("Save my change anyway");
    console.sees("a Saved.");
    assert_eq!(get(&mut client, "a"), "theirs");
    assert!(header_of(&mut client, "a", "keva-ttl").is_some());
}

#[test]
#[ignore = "needs a browser: apt-get install chromium"]
fn text_that_is_typed_during_the_save_of_a_new_key_stays() {
    let mut cluster = Cluster::start(1);
    let Some(mut console) = Console::open(&format!("{}#/new", url(&cluster, 0))) else { return };
    console.fill("Key", "a");
    console.fill("Value", "first");

    cluster.node(0).kill();
    console.click("Save");
    console.sees("Not known yet");
    console.tab_to("Value");
    console.fill("Value", "first and second");
    cluster.start_node(0);
    console.sees("a Saved, without what you have typed since.");
    console.browser.wait("location.hash === '#/key?key=a' && control('Key') === undefined");
    console.browser.type_text("!");
    console.has_value("Value", "first and second!");
    assert_eq!(get(&mut cluster.client(0), "a"), "first");

    console.click("Save");
    console.sees("a Saved.");
    assert_eq!(get(&mut cluster.client(0), "a"), "first and second!");
}

#[test]
#[ignore = "needs a browser: apt-get install chromium"]
fn a_draft_is_shown_while_the_node_is_dead() {
    let mut cluster = Cluster::start(1);
    put(&mut cluster.client(0), "a", "old");
    let Some(mut console) = edit(&url(&cluster, 0)) else { return };

    cluster.node(0).kill();
    console.go("keys");
    console.sees("Your drafts: a");
    console.click("a");
    console.has_value("Value", "new");
}

#[test]
#[ignore = "needs a browser: apt-get install chromium"]
fn each_folder_has_its_own_new_key() {
    let cluster = Cluster::start(1);
    let Some(mut console) = Console::open(&format!("{}#/new?prefix=staging/", url(&cluster, 0))) else {
        return;
    };
    console.fill("Value", "x");
    console.fill("Value", "");
    assert!(!console.asks_before_leaving());

    console.fill("Value", "kept");
    console.go("new?prefix=prod/");
    console.has_value("Key", "prod/");
    console.has_value("Value", "");
    console.go("keys");
    console.click("staging/ (new key)");
    console.has_value("Value", "kept");
}

#[test]
#[ignore = "needs a browser: apt-get install chromium"]
fn an_edit_that_was_taken_back_leaves_the_time_to_live() {
    let cluster = Cluster::start(1);
    let mut client = cluster.client(0);
    put(&mut client, "a?ttl=3550m", "old");
    let Some(mut console) = edit(&url(&cluster, 0)) else { return };
    console.has_value("Time to live", "2d11h");

    console.fill("Time to live", "2d11hx");
    console.fill("Time to live", "2d11h");
    console.click("Save");
    console.answer("Change a?", "Save");
    console.sees("Saved.");
    let seconds: u64 =
        header_of(&mut client, "a", "keva-ttl").expect("it has one").parse().expect("a number");
    assert!(seconds > 59 * 3600, "{seconds}");
}

#[test]
#[ignore = "needs a browser: apt-get install chromium"]
fn a_text_does_not_get_the_type_of_the_value_that_it_replaces() {
    let cluster = Cluster::start(1);
    let mut client = cluster.client(0);
    assert_eq!(client.ask("PUT", "/v1/storage/key/a", &[("Content-Type", "text/csv")], b"old").status, 200);
    let Some(mut console) = edit(&url(&cluster, 0)) else { return };

    assert_eq!(client.ask("PUT", "/v1/storage/key/a", &[("Content-Type", "image/png")], b"\xff").status, 200);
    console.sees("Its content type would be text/csv instead of image/png.");
    console.click("Save my text anyway");
    console.sees("Saved.");
    assert_eq!(header_of(&mut client, "a", "content-type").as_deref(), Some("text/csv"));
}

#[test]
#[ignore = "needs a browser: apt-get install chromium"]
fn all_drafts_are_listed_and_none_is_dropped_for_another() {
    let cluster = Cluster::start(1);
    let mut client = cluster.client(0);
    put_many(&mut client, "k", DRAFTS_MAX + 1, "old");
    let Some(mut console) = Console::open(&url(&cluster, 0)) else { return };
    for number in 0..DRAFTS_MAX {
        console.go(&format!("key?key=k{number}"));
        console.has_value("Value", "old");
        console.fill("Value", "mine");
    }

    console.go(&format!("key?key=k{DRAFTS_MAX}"));
    console.sees("You have 50 drafts.");
    assert_eq!(console.browser.run("control('Value').readOnly"), true);
    client.ask("DELETE", "/v1/storage/keys?prefix=k", &[], b"");
    console.go("keys");
    console.sees("No keys here yet");
    console.check_view();
    console.click("k0");
    console.sees("This key was deleted while you were editing");
    console.has_value("Value", "mine");
}

#[test]
#[ignore = "needs a browser: apt-get install chromium"]
fn a_return_to_the_old_text_stays_a_draft_while_a_save_may_have_been_applied() {
    let cluster = Cluster::start(1);
    let mut client = cluster.client(0);
    put(&mut client, "a", "old");
    let Some(mut console) = edit(&url(&cluster, 0)) else { return };

    console.browser.run("answerWith('/v1/storage/key/a', 502, {})");
    console.click("Save");
    console.sees("Not known yet");
    console.fill("Value", "old");
    // A proxy that has lost its route knows nothing about the first attempt.
    console.browser.run("answerWith('/v1/storage/key/a', 404, {})");
    console.sees("a Possibly saved");
    assert!(console.asks_before_leaving());
}
