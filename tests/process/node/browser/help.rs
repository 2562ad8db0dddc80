//! The first page of `/help`, and the search there and in the console.

use super::{Console, HOSTILE, url};
use support::cluster::Cluster;

#[test]
#[ignore = "needs a browser: apt-get install chromium"]
fn the_help_is_searched_in_the_console_and_without_it() {
    let cluster = Cluster::start(1);
    let Some(mut console) = Console::open(&format!("{}#/help", url(&cluster, 0))) else { return };
    console.sees("Hidden values");
    console.fill("Search the help", HOSTILE);
    console.click("Search");
    console.sees("The manual has nothing about that.");
    console.check_view();

    console.fill("Search the help", "firewall");
    console.enter("Search");
    console.sees("Search: firewall Ports and the firewall");
    console.check_view();
    console.click("Ports and the firewall");
    console.browser.wait("document.activeElement.id === 'help-ports-and-the-firewall'");

    console.browser.open(&format!("{}help", url(&cluster, 0)));
    console.browser.run(include_str!("helpers.js"));
    assert!(console.offers("Start the tutorial") && !console.shows("/v1/storage/txn"));
    console.check_view();
    console.tab_to("Search the help");
    console.browser.type_text("replace host");
    console.browser.press("Enter");
    console.browser.wait_address(&format!("{}help?search=replace+host", url(&cluster, 0)));
    console.browser.wait("document.querySelector('.results') !== null && document.readyState === 'complete'");
    console.browser.run(include_str!("helpers.js"));
    console.sees("Replace a host cluster");
    console.check_view();
}
