//! The view Cluster, and the line of health.

use super::{Console, put, url};
use support::cluster::{Cluster, ClusterOptions};

fn name(position: usize) -> String {
    format!("host{}", position + 1)
}

#[test]
#[ignore = "needs a browser: apt-get install chromium"]
fn a_follower_shows_and_changes_the_whole_cluster() {
    let mut cluster = Cluster::start(3);
    let leader = cluster.leader();
    let [own, other] = cluster.others(leader)[..] else { panic!("three nodes") };
    put(&mut cluster.client(own), "a", "1");
    let Some(mut console) = Console::open(&format!("{}#/cluster", url(&cluster, own))) else { return };

    console.sees("Healthy: reads and writes work");
    console.sees(&format!("{} leader 0 has space", name(leader)));
    console.sees(&format!("{} follower 0 has space", name(other)));
    console.sees(&format!("Load of {} Write requests 0 per second", name(own)));
    assert_eq!(console.browser.run("document.querySelectorAll('line.working').length"), 3);
    assert!(!console.offers(&format!("Make leader: {}", name(leader))));
    console.check_view();
    assert!(console.download("Download a backup").starts_with(b"{\"keva_snapshot\""));

    // What was asked no longer holds when the viewer agrees.
    let remove = format!("Remove: {}", name(other));
    assert!(!console.offers(&remove));
    cluster.node(other).kill();
    console.sees(&format!("Start Keva on {}", name(other)));
    console.click(&remove);
    cluster.start_node(other);
    console.sees("Healthy: reads and writes work");
    console.answer(&format!("Remove {} from the cluster?", name(other)), "Remove");
    console.sees("Not removed: the cluster has changed meanwhile.");

    console.enter(&format!("Make leader: {}", name(own)));
    console.sees("Writes pause until");
    console.enter("Make leader");
    console.sees(&format!("{} is now the leader.", name(own)));

    cluster.node(other).kill();
    console.sees("Degraded: reads and writes work");
    console.browser.wait("document.querySelectorAll('line.broken').length === 2");
    assert!(!console.offers(&format!("Make leader: {}", name(other))));
    console.click(&remove);
    console.answer("2 of the 2 remaining voters", "Remove");
    console.sees(&format!("{} was removed.", name(other)));
    console.sees("third");
}

#[test]
#[ignore = "needs a browser: apt-get install chromium"]
fn a_node_without_a_majority_shows_its_copy_and_the_way_out() {
    let mut cluster = Cluster::start(3);
    put(&mut cluster.client(0), "a", "kept");
    let Some(mut console) = Console::open(&url(&cluster, 0)) else { return };
    console.sees("a kept");

    cluster.kill_at_once(&[1, 2]);
    console.sees("You see its own copy");
    console.sees("Reads and writes do not work");
    assert!(console.shows("a kept"));
    console.click("Cluster");
    console.sees("Start host2 or host3");
    assert!(console.offers("make a new cluster from the remaining data"));
    assert!(!console.shows("keva recover") && !console.offers("Remove: host2"));
    console.check_view();
    assert!(console.download("Download this node's copy").starts_with(b"{\"keva_snapshot\""));

    console.click("Keys");
    cluster.start_node(1);
    put(&mut cluster.client(0), "b", "new");
    console.sees("b new");
    console.browser.wait("!pageText().includes('its own copy')");

    cluster.node(0).kill();
    console.sees("This node has not answered since");
}

#[test]
#[ignore = "needs a browser: apt-get install chromium"]
fn the_advice_says_how_many_nodes_must_start() {
    let mut cluster = Cluster::start(5);
    let Some(mut console) = Console::open(&format!("{}#/cluster", url(&cluster, 0))) else { return };
    console.sees("would survive the loss of 2 more nodes");

    cluster.kill_at_once(&[1, 2, 3, 4]);
    console.sees("Start 2 of host");
    console.check_view();
}

#[test]
#[ignore = "needs a browser: apt-get install chromium"]
fn a_page_whose_node_is_dead_offers_no_change_of_the_cluster() {
    let mut cluster = Cluster::start(3);
    let Some(mut console) = Console::open(&format!("{}#/cluster", url(&cluster, 0))) else { return };
    console.sees("Make leader");

    cluster.node(0).kill();
    console.sees("This is the last known state.");
    assert!(!console.shows("Make leader"));
}

#[test]
#[ignore = "needs a browser: apt-get install chromium"]
fn paused_nodes_are_named() {
    let mut cluster = Cluster::start(3);
    let leader = cluster.leader();
    let Some(mut console) = Console::open(&format!("{}#/cluster", url(&cluster, leader))) else { return };
    console.sees("Healthy");

    for follower in cluster.others(leader) {
        cluster.node(follower).pause();
    }
    console.sees("Reads and writes do not work");
    for follower in cluster.others(leader) {
        console
            .browser
            .wait(&format!("/{} [^.]*(not answer|silent|sent nothing)/.test(pageText())", name(follower)));
    }
    console.check_view();
}

#[test]
#[ignore = "needs a browser: apt-get install chromium"]
fn the_cluster_is_named_and_a_version_takes_one_line() {
    let cluster = Cluster::start_with(&ClusterOptions::new(1).settings("cluster = 'home'\n"));
    let Some(mut console) = Console::open(&format!("{}#/cluster", url(&cluster, 0))) else { return };
    console.sees("Keva home host1");
    console.sees("ID of home");
    assert_eq!(console.browser.run("document.title"), "Cluster – Keva: home / host1");
    console.check_view();

    // A release has a longer version than the program of the tests.
    let is_whole_line = "(() => {
        const cell = document.querySelector('td.version');
        cell.textContent = '0.4.0+20261226.080000.ebea0d0';
        const range = document.createRange();
        range.selectNodeContents(cell);
        return range.getClientRects().length === 1 && cell.scrollWidth <= cell.clientWidth;
    })()";
    for width in [800, 1100, 1300, 1440] {
        console.browser.emulate(width, "light");
        assert_eq!(console.browser.run(is_whole_line), true, "{width} pixels");
    }

    let unnamed = Cluster::start(1);
    let status = unnamed.client(0).ask("GET", "/v1/cluster", &[], b"").text();
    let status: serde_json::Value = serde_json::from_str(&status).expect("JSON");
    console.load(&url(&unnamed, 0));
    console.sees(&format!("Keva cluster {} host1", &status["cluster"].as_str().expect("an ID")[..6]));
}
