//! Finding keys and help, and finding the way back, on wide and narrow screens.

use serde_json::json;

use super::access::start;
use super::other_users::{READ_FIELD, log_in};
use super::outages::edit;
use super::{Console, put, put_many, url};
use support::cluster::Cluster;

const PHONE_WIDTH: u32 = 390;

/// Pastes a message into the search of the help, and expects this section among the first three.
fn check_search(console: &mut Console, message: &str, section: &str) {
    console.browser.run(&format!("go('#/help?search=' + encodeURIComponent({}))", json!(message)));
    console.browser.wait("document.querySelector('.results') !== null");
    let titles =
        console.browser.run("[...document.querySelectorAll('.results a')].map((link) => link.textContent)");
    let titles = titles.as_array().expect("a list");
    assert!(titles.iter().take(3).any(|title| title == section), "{message}: {titles:?}");
}

fn text_of(console: &mut Console, selector: &str) -> String {
    let text = console.browser.run(&format!("document.querySelector({}).textContent", json!(selector)));
    text.as_str().expect("a text").to_owned()
}

#[test]
#[ignore = "needs a browser: apt-get install chromium"]
fn the_messages_of_the_console_find_their_help() {
    let mut cluster = Cluster::start(1);
    put(&mut cluster.client(0), "a", "old");
    let Some(mut console) = edit(&url(&cluster, 0)) else { return };
    put(&mut cluster.client(0), "a", "theirs");
    console.sees("while you were editing");
    let conflict = text_of(&mut console, ".conflict h2");

    cluster.node(0).kill();
    console.click("Save");
    console.sees("Not known yet");
    let pending = text_of(&mut console, "#notice span");
    console.click("Stop asking");
    console.sees("Possibly saved");
    let unknown = text_of(&mut console, "#notice span");
    console.sees("has not answered since");
    let silence = text_of(&mut console, "#summary");

    cluster.start_node(0);
    check_search(&mut console, &conflict, "Warnings of the console");
    check_search(&mut console, &silence, "Warnings of the console");
    check_search(&mut console, &pending, "The result of a change");
    check_search(&mut console, &unknown, "The result of a change");
}

#[test]
#[ignore = "needs a browser: apt-get install chromium"]
fn a_link_in_the_contents_works_each_time() {
    let cluster = Cluster::start(1);
    let address = format!("{}#/help?topic=console&section=hidden-values", url(&cluster, 0));
    let Some(mut console) = Console::open(&address) else { return };
    console.browser.wait("scrollY > 0");

    console.browser.run("scrollTo(0, 0)");
    console.click("Hidden values");
    assert_eq!(console.browser.run("scrollY > 0"), true);
}

#[test]
#[ignore = "needs a browser: apt-get install chromium"]
fn back_returns_to_the_same_rows() {
    let cluster = Cluster::start(1);
    put_many(&mut cluster.client(0), "k", 300, "v");
    let Some(mut console) = Console::open(&url(&cluster, 0)) else { return };
    console.click("Show more");
    console.sees("k99 v");

    let position = console.browser.run("control('k99').scrollIntoView(), scrollY");
    console.click("k99");
    console.has_value("Value", "v");
    console.browser.run("history.back()");
    console.sees("k99 v");
    console.browser.wait(&format!("scrollY === {position}"));
}

#[test]
#[ignore = "needs a browser: apt-get install chromium"]
fn a_phone_shows_whole_names_and_the_whole_line_of_health() {
    let (cluster, root) = start("");
    let Some(mut console) = log_in(&cluster, root.as_str()) else { return };
    console.click("root");
    console.fill("Name", "billing-api-prod");
    console.fill(READ_FIELD, "app/");
    console.click("Add token");
    console.sees("billing-api-prod app/");
    console.check_view();

    console.browser.emulate(PHONE_WIDTH, "light");
    assert_eq!(console.browser.run("isWhole('[data-id=\"cluster billing-api-prod\"] td.who')"), true);
    // The longest line has the services before the cluster.
    let is_whole_line = "document.getElementById('service-summary').textContent = '12 problems in 10 services',
        document.getElementById('summary').textContent = 'cluster degraded: reads and writes work, but losing 1 more node stops them',
        isWhole('#summary')";
    assert_eq!(console.browser.run(is_whole_line), true);
}

#[test]
#[ignore = "needs a browser: apt-get install chromium"]
fn a_reader_gets_no_form_for_a_new_key() {
    let (cluster, _) = start("read = ['public/']");
    let Some(mut console) = Console::open(&format!("{}#/new", url(&cluster, 0))) else { return };
    console.sees("You may not write keys");
    assert!(!console.offers("Save"));

    console.go("keys");
    console.sees("a 1");
    assert!(console.offers("Compare") && !console.offers("Copy") && !console.offers("Rename"));
}

#[test]
#[ignore = "needs a browser: apt-get install chromium"]
fn a_search_finds_both_spellings_of_an_accent() {
    let cluster = Cluster::start(1);
    let mut client = cluster.client(0);
    put(&mut client, "caf%C3%A9/one?ttl=1d", "v");
    put(&mut client, "cafe%CC%81/two?ttl=1d", "v");
    put(&mut client, "cafe%CC%81/three", "v");
    let Some(mut console) = Console::open(&url(&cluster, 0)) else { return };

    for view in ["keys", "locks"] {
        console.go(&format!("{view}?search=caf%C3%A9"));
        console.sees("/two");
        assert!(console.shows("/one"), "{view}");
    }
    console.go("changes?search=caf%C3%A9");
    console.sees("/three");
}
