//! What the console says about a write while answers get lost, nodes pause, or the network is cut.

use std::net::{SocketAddr, TcpListener};

use super::{Console, get, put, put_many, url, version_count};
use support::cluster::{Cluster, wait_until};
use support::network::{self, Host};
use support::relay::Relays;

pub(super) const BROWSER: usize = 0;
pub(super) const NODE: usize = 1;
/// Lets routing rules drop the packets between local addresses.
const RULES_BEFORE_LOCAL: &str = "ip rule add priority 2 lookup local; ip rule delete priority 0";

/// A relay between the browser and the first node, and the console's URL behind it.
pub(super) fn relay(cluster: &Cluster) -> (Relays, String) {
    // Only this cluster uses its IP address, so the port stays free.
    let probe = TcpListener::bind(SocketAddr::from((cluster.ip(), 0))).expect("a free port");
    let address = probe.local_addr().expect("it is bound");
    drop(probe);
    let mut relays = Relays::default();
    relays.add(BROWSER, NODE, address, cluster.client_address(0));
    (relays, format!("http://{address}/"))
}

/// Opens the key `a`, which has the value `old`, and types `new`.
pub(super) fn edit(url: &str) -> Option<Console> {
    let mut console = Console::open(&format!("{url}#/key?key=a"))?;
    console.has_value("Value", "old");
    console.fill("Value", "new");
    Some(console)
}

/// Waits until the page knows that the edit is saved, and checks that it was written once.
fn check_saved_once(console: &mut Console, cluster: &Cluster) {
    console.sees("Saved.");
    assert!(!console.shows("not saved") && !console.shows("Unsaved") && !console.shows("Not known"));
    assert!(!console.asks_before_leaving());
    assert_eq!(get(&mut cluster.client(0), "a"), "new");
    assert_eq!(version_count(&mut cluster.client(0), "a"), 2);
}

#[test]
#[ignore = "needs a browser: apt-get install chromium"]
fn a_write_whose_answer_is_lost_is_reported_as_saved() {
    let cluster = Cluster::start(1);
    let mut client = cluster.client(0);
    put(&mut client, "a", "old");
    let (relays, url) = relay(&cluster);
    let Some(mut console) = edit(&url) else { return };

    relays.hold_answers(NODE);
    console.click("Save");
    wait_until("the write", || get(&mut client, "a") == "new");
    console.sees("Not known yet whether it was saved");
    assert!(!console.shows("Not saved") && !console.shows("not saved"));
    console.check_view();

    relays.break_links(NODE);
    relays.heal();
    check_saved_once(&mut console, &cluster);
}

#[test]
#[ignore = "needs a browser: apt-get install chromium"]
fn a_refused_retry_says_nothing_about_the_first_attempt() {
    let cluster = Cluster::start(1);
    let mut client = cluster.client(0);
    put(&mut client, "a", "old");
    let (relays, url) = relay(&cluster);
    let Some(mut console) = edit(&url) else { return };

    relays.hold_answers(NODE);
    console.click("Save");
    wait_until("the write", || get(&mut client, "a") == "new");
    console.sees("Not known yet");
    console.browser.run("refuse('/v1/storage/key/a', 403, 'forbidden')");
    relays.break_links(NODE);
    relays.heal();
    console.sees("Possibly saved:");
}

#[test]
#[ignore = "needs a browser: apt-get install chromium"]
fn a_save_without_a_majority_resolves_itself() {
    let mut cluster = Cluster::start(3);
    let leader = cluster.leader();
    put(&mut cluster.client(leader), "a", "old");
    let Some(mut console) = edit(&url(&cluster, leader)) else { return };

    for follower in cluster.others(leader) {
        cluster.node(follower).pause();
    }
    console.click("Save");
    // The leader may have stepped down before the write came. Then it had no effect.
    console
        .browser
        .wait("/Not known yet whether it was saved|Not saved: this node reached no/.test(pageText())");
    let is_refused = console.shows("Not saved:");
    assert!(!console.shows("Idempotency-Key"));
    for follower in cluster.others(leader) {
        cluster.node(follower).resume();
    }

    if is_refused {
        assert_eq!(get(&mut cluster.client(leader), "a"), "old");
        console.click("Save");
    }
    check_saved_once(&mut console, &cluster);
    console.sees("Healthy: reads and writes work");
    assert!(!console.shows("majority"));
}

#[test]
#[ignore = "needs a browser: apt-get install chromium"]
fn a_save_at_a_paused_node_ends_and_can_be_given_up() {
    let mut cluster = Cluster::start(1);
    put(&mut cluster.client(0), "a", "old");
    let Some(mut console) = edit(&url(&cluster, 0)) else { return };

    cluster.node(0).pause();
    cluster.node(0).wait_paused();
    console.click("Save");
    console.sees("Not known yet whether it was saved");
    console.click("Stop asking");
    console.sees("Possibly saved:");
    console.sees("This node has not answered since");
    console.check_view();

    // Whether or not the node applies the request that it finds in its socket, the key gets one new version.
    cluster.node(0).resume();
    // For a moment, the node refuses each write that may have timed out during the pause.
    let mut client = cluster.client(0);
    wait_until("a write", || client.ask("PUT", "/v1/storage/key/b?timeout=5s", &[], b"").status == 200);
    console.sees("Healthy");
    console.click("Save");
    console.sees("Undo - old + new");
    console.loses("Unsaved");
    assert_eq!(version_count(&mut client, "a"), 2);
}

#[test]
#[ignore = "needs a browser: apt-get install chromium"]
fn an_action_ends_if_a_paused_node_does_not_answer_its_read() {
    let mut cluster = Cluster::start(1);
    put(&mut cluster.client(0), "a/1", "old");
    let Some(mut console) = Console::open(&format!("{}#/keys?prefix=a/", url(&cluster, 0))) else { return };
    console.sees("1 old");

    cluster.node(0).pause();
    cluster.node(0).wait_paused();
    console.click("Delete folder");
    console.sees("Not deleted: this node does not answer.");
}

#[test]
#[ignore = "needs a browser: apt-get install chromium"]
fn a_slow_save_keeps_what_was_typed_after_a_visit_to_another_view() {
    let cluster = Cluster::start(1);
    put(&mut cluster.client(0), "a", "old");
    let Some(mut console) = edit(&url(&cluster, 0)) else { return };

    console.browser.run("holdWritesAfter(0)");
    console.click("Save");
    console.browser.wait("'releaseWrite' in window");
    console.click("Keys");
    console.click("a");
    console.has_value("Value", "new");
    console.fill("Value", "newer");
    console.browser.run("releaseWrite()");
    console.sees("Saved, without what you have typed since.");
    console.sees("Undo - old + new");
    assert_eq!(console.browser.run("control('Value').value"), "newer");
    assert!(console.asks_before_leaving());
}

#[test]
#[ignore = "needs a browser: apt-get install chromium"]
fn a_slow_save_of_a_new_key_leaves_the_viewer_in_another_view() {
    let cluster = Cluster::start(1);
    let Some(mut console) = Console::open(&format!("{}#/new", url(&cluster, 0))) else { return };
    console.fill("Key", "a");
    console.fill("Value", "new");

    console.browser.run("holdWritesAfter(0)");
    console.click("Save");
    console.browser.wait("'releaseWrite' in window");
    console.click("Cluster");
    console.sees("Download a backup");
    console.browser.run("releaseWrite()");
    console.sees("Saved.");
    assert_eq!(console.browser.run("location.hash"), "#/cluster");
    assert!(!console.asks_before_leaving());
}

#[test]
#[ignore = "needs a browser: apt-get install chromium"]
fn a_node_that_is_cut_off_refuses_a_save_and_keeps_the_draft() {
    if !network::isolate_test(&[RULES_BEFORE_LOCAL]) {
        return;
    }
    let mut cluster = Cluster::start(3);
    let leader = cluster.leader();
    let own = cluster.others(leader)[0];
    put(&mut cluster.client(own), "a", "old");
    let Some(mut console) = edit(&url(&cluster, own)) else { return };

    let ports = format!("{}-{}", cluster.peer_address(0).port(), cluster.peer_address(2).port());
    let change_rules = |verb: &str| {
        for side in ["sport", "dport"] {
            Host::local().run(&format!("ip rule {verb} priority 1 ipproto tcp {side} {ports} blackhole"));
        }
    };
    Host::local().run(RULES_BEFORE_LOCAL);
    change_rules("add");
    console.sees("You see its own copy");
    console.click("Save");
    console.sees("Not saved: this node reached no majority");
    assert!(console.shows("Unsaved") && console.asks_before_leaving());
    console.check_view();

    change_rules("delete");
    cluster.wait_all_ready();
    assert_eq!(get(&mut cluster.client(own), "a"), "old");
    console.click("Save");
    check_saved_once(&mut console, &cluster);
}

#[test]
#[ignore = "needs a browser: apt-get install chromium"]
fn an_undo_that_is_interrupted_says_how_far_it_got_and_goes_on() {
    let mut cluster = Cluster::start(1);
    for folder in ["a/1/", "a/2/"] {
        put_many(&mut cluster.client(0), folder, 1000, "v");
    }
    let deletion = cluster.client(0).ask("DELETE", "/v1/storage/keys?prefix=a/", &[], b"");
    let undo = format!("Undo revision {}", deletion.revision().expect("a write has one"));
    let Some(mut console) = Console::open(&format!("{}#/changes", url(&cluster, 0))) else { return };

    console.browser.run("holdWritesAfter(1)");
    console.click(&undo);
    console.answer("and 1,992 more keys", "Undo");
    console.browser.wait("'releaseWrite' in window");
    cluster.node(0).kill();
    console.browser.run("releaseWrite()");
    console.sees("This page keeps asking. Undone for 1,000 of 2,000 keys.");
    console.click("Stop asking");
    console.sees("Undone for 1,000 of 2,000 keys. Not confirmed: 1,000 more keys");
    console.check_view();

    cluster.start_node(0);
    console.click("Continue");
    console.sees("Already back: 1,000 keys.");
    assert!(!console.shows("Left alone"));
    console.answer("and 992 more keys", "Undo");
    console.sees("Undone for 2,000 keys.");
    assert_eq!(cluster.client(0).ask("GET", "/v1/storage/keys?count", &[], b"").text(), "2000\n");
}

#[test]
#[ignore = "needs a browser: apt-get install chromium"]
fn each_uploaded_file_has_its_result() {
    let cluster = Cluster::start(1);
    let mut client = cluster.client(0);
    let Some(mut console) = Console::open(&url(&cluster, 0)) else { return };
    console.sees("No keys here yet");

    console.browser.run("uploadAll([['one', 1], ['large', 3 << 20], ['huge', 17 << 20], ['two', 2]])");
    console.sees("Uploaded 2 of 4 files.");
    for result in ["one: uploaded", "large: not uploaded", "huge: not uploaded", "two: uploaded"] {
        assert!(console.shows(result), "{result}");
    }
    assert_eq!(client.ask("GET", "/v1/storage/keys", &[], b"").text(), "one\ntwo\n");
    console.check_view();
}

#[test]
#[ignore = "needs a browser: apt-get install chromium"]
fn a_failed_download_is_reported() {
    let cluster = Cluster::start(1);
    let Some(mut console) = Console::open(&format!("{}#/cluster", url(&cluster, 0))) else { return };
    console.browser.run("refuse('/v1/snapshot', 503, 'no-leader')");
    console.click("Download a backup");
    console.sees("Not downloaded: this node reached no majority");
}
