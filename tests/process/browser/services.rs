//! The view Services, and what the line of health says about them.

use std::process::Stdio;

use keva::secrets::Token;
use rustix::process::Signal;
use serde_json::json;

use super::{Console, access, put, url};
use crate::program::{keva, outcome};
use support::browser::Browser;
use support::caller::Running;
use support::cluster::Cluster;
use support::{launch, network};

impl Console {
    /// Waits until the line of health has this color, and this text about services.
    fn has_header(&mut self, grade: &str, text: &str) {
        self.browser.wait(&format!("header() === {}", json!(format!("{grade}: {text}"))));
    }

    /// The answers 403 since the page was loaded, after the header was refreshed twice more.
    fn count_refusals(&mut self) -> u64 {
        let refreshes = "requests().filter(({ name }) => name.endsWith('/v1/cluster')).length";
        let before = self.browser.run(refreshes);
        self.browser.wait(&format!("{refreshes} > {before} + 2"));
        let refusals = "requests().filter(({ responseStatus }) => responseStatus === 403).length";
        self.browser.run(refusals).as_u64().expect("a number")
    }
}

fn start_worker(cluster: &Cluster, host: &str) -> Running {
    let script =
        format!("hostname {host}; exec keva lock worker/lock --ttl 5m --service worker -- sleep infinity");
    let mut command = launch::command("unshare");
    command.args(["--map-root-user", "--uts", "sh", "-ec", &script]);
    command.env("KEVA_ENDPOINT", cluster.client_address(0).to_string());
    Running(command.stderr(Stdio::null()).spawn().expect("there is unshare"))
}

fn ping(cluster: &Cluster, token: &Token, service: &str, value: &str) {
    let bearer = format!("Bearer {}", token.as_str());
    let path = format!("/v1/storage/key/_services/{service}/nightly");
    let answer = cluster.client(0).ask("PUT", &path, &[("Authorization", &bearer)], value.as_bytes());
    assert_eq!(answer.status, 200);
}

#[test]
#[ignore = "needs a browser: apt-get install chromium"]
fn a_service_is_followed_through_a_move_and_an_outage() {
    if !network::isolate_test(&["unshare --map-root-user --uts hostname alpha"]) {
        return;
    }
    let mut cluster = Cluster::start(3);
    let Some(mut console) = Console::open(&format!("{}#/services", url(&cluster, 0))) else { return };
    console.sees("No service has reported Add --service NAME");
    console.has_header("good", "");
    console.check_view();

    let holder = start_worker(&cluster, "alpha");
    console.sees("worker ok no alpha active");
    let _standby = start_worker(&cluster, "beta");
    console.sees("worker ok yes alpha active");
    console.sees("beta ready");
    console.sees("never active");
    console.has_header("good", "1 service ok");

    console.click("Locks");
    console.sees("Queues worker/lock Held by alpha process");
    console.sees("in this order: beta process");
    console.sees(&format!("worker/lock alpha process {}", holder.0.id()));
    assert_eq!(console.browser.run("/[0-9a-f]{32}|_services/.test(pageText())"), false);
    console.fill("Search names", "_services/");
    console.sees("_services/worker/alpha");

    holder.send(Signal::TERM);
    console.has_header("warn", "1 problem in 1 service");
    console.sees("Cluster healthy: reads and writes work");
    console.enter("1 problem in 1 service");
    console.sees("worker degraded no alpha gone");
    console.sees("stopped by a signal beta active");
    console.sees("keva rm _services/worker/alpha");
    console.check_view();

    cluster.kill_at_once(&[1, 2]);
    console.sees("The state of the services is unknown This node reaches no majority.");
    assert!(!console.shows("beta active"));
    cluster.start_node(1);
    console.sees("beta active");
    cluster.node(0).kill();
    console.sees("The state of the services is unknown This node does not answer.");
    console.check_view();
}

#[test]
#[ignore = "needs a browser: apt-get install chromium"]
fn hostile_records_stay_text_and_the_header_is_never_green() {
    let cluster = Cluster::start(1);
    let mut client = cluster.client(0);
    put(&mut client, "_services/%3Cimg%20src=x%3E/a", "26h");
    put(&mut client, "_services/backup/nightly", "26h");
    put(&mut client, "_services/web/%3Cimg%3E", "<img>");
    put(&mut client, &format!("_services/web/{}", "W".repeat(64)), "26h 3");
    let Some(browser) = Browser::start() else { return };
    let mut console = Console { browser };
    console.browser.run_in_new_pages(
        "const grades = new Set();
        new MutationObserver(() => grades.add(document.getElementById('health')?.className))
            .observe(document, { subtree: true, childList: true, attributes: true });",
    );
    console.load(&format!("{}#/services", url(&cluster, 0)));

    console.has_header("bad", "3 problems in 2 services");
    assert_eq!(console.browser.run("[...grades].filter(Boolean)"), json!(["pending", "bad"]));
    console.sees(r#""<img src=x>" unknown no the key "_services/<img src=x>/a" is not valid"#);
    console.sees(r#"the key "_services/web/<img>" is not valid"#);
    console.sees("WWW backup ok no nightly idle");
    console.check_view();
}

#[test]
#[ignore = "needs a browser: apt-get install chromium"]
fn a_viewer_asks_only_for_the_services_that_it_may_read() {
    if !network::avoid_default_node() {
        return;
    }
    let (cluster, root) = access::start("read = ['_services/hidden/night']");
    let run = |words: &str| {
        let (code, output, errors) = outcome(keva(cluster.directory()).args(words.split(' ')));
        assert_eq!(code, 0, "{errors}");
        output
    };
    let options = format!("--secret-file keva.secret --endpoint {} --timeout 4m", cluster.client_address(0));
    let rights = "--write _services/backup/ --read _services/unused/ --read _services/web-";
    run(&format!("access add viewer {rights} {options}"));
    ping(&cluster, &root, "hidden", "26h 1");
    let Some(mut console) = Console::open(&format!("{}#/services", url(&cluster, 0))) else { return };
    console.sees("You may not see services");
    console.has_header("good", "");

    console.browser.use_token(run("access show viewer.access --token").trim());
    console.click("Log in");
    console.sees("No service has reported");
    console.sees("You see only the services that you may read.");
    console.has_header("good", "");

    // More names than one request takes.
    for number in 0..101 {
        ping(&cluster, &root, &format!("web-{number}"), "26h");
    }
    console.has_header("good", "101 services ok");
    ping(&cluster, &root, "backup", "26h 3");
    console.has_header("bad", "1 problem in 1 service");
    console.sees("exit code 3 from nightly");
    assert_eq!(console.count_refusals(), 0);

    run(&format!("access change viewer --read _services/web-7/ {options}"));
    console.has_header("good", "1 service ok");
    assert_eq!(console.count_refusals(), 1);
}

#[test]
#[ignore = "needs a browser: apt-get install chromium"]
fn services_that_cannot_be_judged_are_not_called_ok() {
    let cluster = Cluster::start(1);
    let Some(mut console) = Console::open(&format!("{}#/services", url(&cluster, 0))) else { return };
    console.browser.run("refuse('/v1/services', 409, 'upgrade-needed')");
    console.sees("run keva upgrade");
    console.has_header("good", "");

    put(&mut cluster.client(0), "_services/backup/nightly", "26h");
    console.has_header("warn", "Services unknown");
    for (refusal, text) in [("404, 'no-such-path'", "open another node"), ("503, 'overloaded'", "status 503")]
    {
        console.browser.run(&format!("refuse('/v1/services', {refusal})"));
        console.sees(text);
        console.has_header("warn", "Services unknown");
    }
}
