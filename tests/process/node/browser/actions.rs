//! Each action has its own state, time limit and notice.

use super::outages::edit;
use super::{Console, get, put, put_many, url};
use support::cluster::{Cluster, wait_until};

#[test]
#[ignore = "needs a browser: apt-get install chromium"]
fn a_refusal_says_nothing_about_an_attempt_that_was_given_up() {
    let mut cluster = Cluster::start(1);
    put(&mut cluster.client(0), "a", "old");
    let Some(mut console) = edit(&url(&cluster, 0)) else { return };

    cluster.node(0).kill();
    console.click("Save");
    console.click("Stop asking");
    console.sees("a Possibly saved:");
    console.browser.run("window.send = fetch, refuse('/v1/storage/key/a', 403, 'forbidden')");
    console.click("Save");
    console.sees("a Possibly saved: an earlier attempt may have been applied.");
    assert!(!console.shows("Not saved"));

    // This is what the first attempt does if it arrives late.
    cluster.start_node(0);
    put(&mut cluster.client(0), "a", "new");
    console.browser.run("window.fetch = send, null");
    console.loses("Possibly saved");
    assert!(!console.asks_before_leaving());
}

#[test]
#[ignore = "needs a browser: apt-get install chromium"]
fn a_write_is_not_repeated_with_another_token() {
    let mut cluster = Cluster::start(1);
    put(&mut cluster.client(0), "a", "old");
    let Some(mut console) = edit(&url(&cluster, 0)) else { return };

    cluster.node(0).kill();
    console.click("Save");
    console.sees("Not known yet");
    console.browser.run("answerWith('/v1/whoami', 200, { name: 'web' })");
    console.sees("and then your token has changed");
    assert!(console.shows("a Possibly saved:"));
}

#[test]
#[ignore = "needs a browser: apt-get install chromium"]
fn a_pending_save_does_not_block_that_of_another_key() {
    let cluster = Cluster::start(1);
    let mut client = cluster.client(0);
    put(&mut client, "a", "old");
    put(&mut client, "b", "old");
    let Some(mut console) = edit(&url(&cluster, 0)) else { return };
    console.browser.run("holdWritesAfter(0)");
    console.click("Save");
    console.sees("a In progress");

    console.go("key?key=b");
    console.fill("Value", "other");
    console.click("Save");
    console.sees("b Saved.");
    assert!(console.shows("a In progress"));
    assert_eq!([get(&mut client, "a"), get(&mut client, "b")], ["old", "other"]);
    console.check_view();

    console.browser.run("releaseWrite()");
    wait_until("the first save", || get(&mut client, "a") == "new");
}

#[test]
#[ignore = "needs a browser: apt-get install chromium"]
fn a_backup_that_stalls_can_be_cancelled_and_ends_by_itself() {
    let cluster = Cluster::start(1);
    let Some(mut console) = Console::open(&format!("{}#/cluster", url(&cluster, 0))) else { return };
    console.browser.run("stallBody('/v1/snapshot')");
    console.click("Download a backup");
    console.sees("Backup Downloading");
    console.click("Cancel");
    console.sees("Backup Not downloaded: you have cancelled it.");

    console.click("Download a backup");
    console.sees("Backup Not downloaded: this node has sent nothing for 10 seconds.");
}

#[test]
#[ignore = "needs a browser: apt-get install chromium"]
fn the_undo_of_a_filtered_row_takes_back_only_its_keys() {
    let cluster = Cluster::start(1);
    let mut client = cluster.client(0);
    put_many(&mut client, "a/", 30, "old");
    let revision = put_many(&mut client, "a/", 30, "new");
    let Some(mut console) = Console::open(&format!("{}#/changes?search=a/17", url(&cluster, 0))) else {
        return;
    };

    console.click(&format!("Undo revision {revision}"));
    console.answer("Your search hides 29 other keys of this write.", "Undo");
    console.sees("Undone for 1 key.");
    assert_eq!([get(&mut client, "a/17"), get(&mut client, "a/18")], ["old", "new"]);
}
