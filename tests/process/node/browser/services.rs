//! The view Services, and what the line of health says about them.

use std::process::Stdio;

use keva::common::secrets::Token;
use rustix::process::Signal;
use serde_json::{Value, json};

use super::{Console, access, put, url};
use crate::program::{keva, outcome};
use support::browser::Browser;
use support::caller::Running;
use support::cluster::Cluster;
use support::{launch, network};

impl Console {
    /// Waits until the line of health has this color and this text for the services.
    fn has_header(&mut self, grade: &str, text: &str) {
        self.browser.wait(&format!("header() === {}", json!(format!("{grade}: {text}"))));
    }

    /// The color of a text in the rows of a service: good, warn, bad or plain.
    fn color_of(&mut self, service: &str, text: &str) -> Value {
        self.browser.run(&format!("colorOf({}, '[data-id={service}]')", json!(text)))
    }

    fn has_title(&mut self, title: &str) {
        self.browser.wait(&format!("document.title === {}", json!(title)));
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
    console.sees("worker lock ok no alpha active");
    let _standby = start_worker(&cluster, "beta");
    console.sees("beta ready");
    console.sees("knows only one node; unproved; to prove it, run keva service move worker beta");
    console.has_header("good", "1 service ok");
    for (command, standby) in [("drain", "beta ready drained"), ("undrain", "beta ready")] {
        let arguments = [command, "beta", "--endpoint", &url(&cluster, 0)];
        assert_eq!(outcome(launch::command(launch::program()).args(arguments)).0, 0);
        console.sees(standby);
        if command == "drain" {
            console.click("Cluster");
            console.sees("beta was drained");
            console.sees("run keva undrain beta");
            console.click("Services");
        }
    }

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
    console.sees("worker lock degraded no alpha gone");
    console.sees("stopped by a signal beta active");
    console.sees("keva rm _services/worker/alpha");
    console.check_view();

    cluster.kill_at_once(&[1, 2]);
    console.sees("The state of the services is unknown This node reaches no majority.");
    assert!(!console.shows("beta active"));
    console.has_title("⚠ Cluster not working – Services – Keva: host1");
    cluster.start_node(1);
    console.sees("beta active");
    cluster.node(0).kill();
    console.sees("The state of the services is unknown This node does not answer.");
    console.has_title("⚠ Node unavailable – Services – Keva: host1");
    console.check_view();
}

#[test]
#[ignore = "needs a browser: apt-get install chromium"]
fn a_paused_service_shows_its_pause_and_its_problem_but_no_alarm() {
    let cluster = Cluster::start(1);
    let mut client = cluster.client(0);
    put(&mut client, "_services/backup/nightly", "26h 3");
    put(&mut client, "_services/backup/.paused", "2h");
    let Some(mut console) = Console::open(&format!("{}#/services", url(&cluster, 0))) else { return };
    console.has_header("good", "1 service paused");
    console.sees("backup ping paused no nightly idle");
    console.sees("Paused by 127.");
    console.sees("run keva service resume backup. exit code 3 from nightly");
    console.check_view();
}

#[test]
#[ignore = "needs a browser: apt-get install chromium"]
fn hostile_records_stay_text_and_the_services_are_never_green() {
    let cluster = Cluster::start(1);
    let mut client = cluster.client(0);
    put(&mut client, "_services/%3Cimg%20src=x%3E/a", "26h");
    put(&mut client, "_services/backup/nightly", "26h");
    put(&mut client, "_services/web/%3Cimg%3E", "<img>");
    put(&mut client, &format!("_services/web/{}", "W".repeat(64)), "26h 3");
    let Some(browser) = Browser::start() else { return };
    let mut console = Console { browser };
    console.browser.run_in_new_pages(
        "window.grades = new Set();
        new MutationObserver(() => grades.add(document.getElementById('service-summary')?.className))
            .observe(document, { subtree: true, childList: true, attributes: true });",
    );
    console.load(&format!("{}#/services", url(&cluster, 0)));

    console.has_header("bad", "3 problems in 2 services");
    assert_eq!(console.browser.run("[...grades].filter(Boolean)"), json!(["bad"]));
    assert_eq!(console.browser.run("colorOf('cluster healthy', '#health')"), "good");
    assert!(console.offers("web") && !console.offers(r#""<img src=x>""#));
    console.sees(r#""<img src=x>" unknown no the key "_services/<img src=x>/a" is not valid"#);
    console.sees(r#"the key "_services/web/<img>" is not valid"#);
    console.sees("WWW backup ping ok no nightly idle");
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
    console.click("backup");
    console.sees("nightly 26h 3");
    console.click("Services");
    assert_eq!(console.count_refusals(), 0);

    run(&format!("access change viewer --read _services/web-7/ {options}"));
    console.has_header("good", "1 service ok");
    // The page follows its rights, so only a request that was on its way can be refused.
    assert!(console.count_refusals() <= 1);
}

#[test]
#[ignore = "needs a browser: apt-get install chromium"]
fn services_that_cannot_be_judged_are_not_called_ok() {
    let cluster = Cluster::start(1);
    let Some(mut console) = Console::open(&format!("{}#/services", url(&cluster, 0))) else { return };
    put(&mut cluster.client(0), "_services/backup/nightly", "26h");
    console.has_header("good", "1 service ok");

    console.browser.run("refuse('/v1/services', 503, 'overloaded')");
    console.sees("status 503");
    console.has_header("warn", "Services unknown");
}

#[test]
#[ignore = "needs a browser: apt-get install chromium"]
fn links_lead_to_the_services_of_a_host_and_to_the_help() {
    let cluster = Cluster::start(1);
    for key in ["backup/web1", "backup/db", "cleanup/web10", "report/db"] {
        put(&mut cluster.client(0), &format!("_services/{key}"), "26h");
    }
    let Some(mut console) = Console::open(&format!("{}#/services", url(&cluster, 0))) else { return };
    console.enter("web1");
    console.has_value("Filter by host", "web1");
    console.sees("1 of 3 services");
    assert!(console.offers("db") && !console.offers("web10"));
    console.check_view();

    console.fill("Filter by host", "WEB");
    console.sees("2 of 3 services");
    console.fill("Filter by host", "<img>");
    console.sees("No host has <img> in its name");
    assert_eq!(console.browser.run("location.hash"), "#/services?host=%3Cimg%3E");
    console.click("Show all services");
    console.sees("report ping ok");
    console.sees("exit code 0 26h");

    for subject in ["service", "host"] {
        console.click(&format!("the states of a {subject}"));
        console.browser.wait(&format!("document.activeElement.textContent === 'The states of a {subject}'"));
        console.click("Services");
    }
}

#[test]
#[ignore = "needs a browser: apt-get install chromium"]
fn the_title_of_a_hidden_tab_follows_the_problems() {
    let cluster = Cluster::start(1);
    let Some(browser) = Browser::start() else { return };
    let mut console = Console { browser };
    console.browser.run_in_new_pages(
        "Object.defineProperty(document, 'hidden', { value: true });
        window.setInterval = (action) => { window.passMinute = action; };",
    );
    console.load(&format!("{}#/locks", url(&cluster, 0)));

    for (value, problem) in [("26h 3", "⚠ 1 problem in 1 service – "), ("26h 0", "")] {
        put(&mut cluster.client(0), "_services/backup/nightly", value);
        console.browser.run("passMinute(); null");
        console.has_title(&format!("{problem}Locks – Keva: host1"));
    }
}

/// An answer of `/v1/services` with all kinds of services, and with long names.
fn eight_services() -> Value {
    let mut services = Vec::new();
    for (name, kind, state, survives, now, code) in [
        ("address", Some("lock"), "ok", true, "active", 1),
        ("backup", None, "ok", false, "idle", 0),
        ("blog", Some("env"), "ok", true, "active", 0),
        ("certificate-renewal", Some("once"), "ok", false, "active", 0),
        ("homeassistant", Some("hold"), "ok", false, "active", 0),
        ("nginx", Some("pull"), "degraded", false, "sick", 0),
        ("postgres_weekly_report", Some("once"), "failed", false, "idle", 3),
        ("vacuum", Some("once"), "ok", false, "gone", 0),
    ] {
        let mut host = json!({
            "name": "frontend01.frankfurt.example.internal",
            "state": now,
            "since": "2020-01-01T00:00:00Z",
            "last_end": { "reason": "exited", "code": code },
            "summary": format!("3h ago: exit code {code}"),
        });
        if kind == Some("once") {
            host["limit_seconds"] = json!(49 * 3600);
        }
        services.push(json!({
            "name": name, "kind": kind, "state": state, "survives": survives, "hosts": [host], "problems": [],
        }));
    }
    json!({ "services": services })
}

#[test]
#[ignore = "needs a browser: apt-get install chromium"]
fn eight_services_are_readable_at_each_width() {
    let cluster = Cluster::start(1);
    let Some(mut console) = Console::open(&format!("{}#/services", url(&cluster, 0))) else { return };
    console.browser.run(&format!("answerWith('/v1/services', 200, {})", eight_services()));
    console.sees("certificate-renewal once ok no job is running");
    console.sees("exit code 3 49h");
    console.sees("exit code 0 blog env ok yes");
    assert_eq!(console.browser.run("/active [0-9]+d ago 3h ago/.test(pageText())"), true);

    for (service, text, color) in [
        ("address", "yes", "good"),
        ("homeassistant", "no", "warn"),
        ("certificate-renewal", "no", "plain"),
        ("backup", "no", "plain"),
        ("backup", "exit code 0", "plain"),
        ("address", "exit code 1", "warn"),
        ("postgres_weekly_report", "exit code 3", "bad"),
        ("vacuum", "gone", "warn"),
    ] {
        assert_eq!(console.color_of(service, text), color, "{service}: {text}");
    }

    console.check_view();
    for (width, is_table) in [(390, false), (1024, true), (1440, true)] {
        console.browser.emulate(width, "light");
        assert_eq!(console.shows("Last end"), is_table, "{width} pixels");
        assert_eq!(console.browser.run("brokenWords()"), json!([]), "{width} pixels");
        assert_eq!(console.browser.run("faults()"), json!([]), "{width} pixels");
    }
}
