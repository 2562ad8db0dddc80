//! `keva service move`, `keva drain`, `--prefer` with a program, and `--ready`, on hosts with their own names.

use std::net::SocketAddr;

use rustix::process::Signal;

use super::lan::{Lan, Logged, Machine};
use super::{BOTH, await_both, has_none};
use crate::releases::upgrade::older_program;
use crate::used::{Age, test_on_both_ages};
use keva::common::services::{CRASH_LOOP_FAILURES, Record};
use support::cluster::wait_until;
use support::relay::Relays;

/// It logs each start in the file `starts`, and fails on a host that has a file `HOST.broken`.
const PROGRAM: &str = "-- sh -c 'hostname >> starts; test ! -e $(hostname).broken && exec sleep infinity'";

struct Site {
    lan: Lan,
    hosts: Vec<Machine>,
    arguments: String,
}

impl Site {
    /// Three hosts for the service `s`.
    fn new(options: &str, program: &str) -> Option<Site> {
        Site::at(Age::New, options, program)
    }

    fn at(age: Age, options: &str, program: &str) -> Option<Site> {
        let lan = Lan::start_at(age)?;
        let hosts = (1..=3).map(|number| lan.add_host(number)).collect();
        Some(Site { lan, hosts, arguments: format!("{options} --service s {program}") })
    }

    /// Starts the wrapper on a host, and waits until that has this state.
    fn start(&self, number: usize, state: &str) -> Logged {
        let wrapper = self.hosts[number - 1].keva(&format!("host{number}"), &self.arguments);
        self.await_view(&format!("host{number} {state}"));
        wrapper
    }

    fn run(&self, script: &str) -> String {
        self.lan.switch.run(script)
    }

    /// Lets the first start of the program fail on this host, while no other host runs. The program stays broken.
    fn fail_start(&self, number: usize) {
        let name = format!("host{number}");
        self.run(&format!("touch {name}.broken"));
        assert_eq!(self.hosts[number - 1].keva(&name, &self.arguments).exit_code(), Some(1));
    }

    /// Lets the program fail on host1 until that is a crash loop, and then repairs it.
    fn crash_repeatedly(&self) {
        self.run("touch host1.broken");
        wait_until("a crash loop", || {
            assert_eq!(self.hosts[0].keva("host1", &self.arguments).exit_code(), Some(1));
            let text = self.run("keva get _services/s/host1");
            serde_json::from_str::<Record>(&text).expect("a record").failures.len() == CRASH_LOOP_FAILURES
        });
        self.run("rm host1.broken");
    }

    #[track_caller]
    fn await_view(&self, part: &str) {
        wait_until(part, || self.run("keva services 2>&1 | tr -s ' '").contains(part));
    }

    /// The command must exit with 1, and say this.
    #[track_caller]
    fn check_failure(&self, command: &str, part: &str) {
        let output = self.run(&format!("keva {command} 2>&1 || echo exit $?"));
        assert!(output.contains(part) && output.ends_with("exit 1\n"), "{output}");
    }
}

#[test]
fn a_move_passes_other_waiters_and_a_failed_one_is_taken_back() {
    let Some(site) = Site::new("lock seat --ttl 10h", PROGRAM) else { return };
    let mut first = site.start(1, "active");
    let mut second = site.start(2, "ready");
    let _third = site.start(3, "ready");
    assert_eq!(site.run("keva service move s HOST3.example.org"), "s: moved from host1 to host3\n");
    first.check_failure("keva service move has chosen another host");
    assert!(second.process.is_running());
    site.await_view("host3 active (chosen)");
    site.await_view("host2 ready unproved");
    assert_eq!(site.run("cat starts"), "host1\nhost3\n");

    let _first = site.start(1, "ready");
    site.run("touch host2.broken");
    site.check_failure("service move s host2", "it has failed on host2: exit code 1");
    site.await_view("host1 active");
    assert!(!site.run("keva get --prefix _services/").contains("chosen"));
}

#[test]
fn a_move_to_a_host_that_has_stopped_in_a_crash_loop_is_refused() {
    let Some(site) = Site::new("lock seat --ttl 10h", PROGRAM) else { return };
    site.crash_repeatedly();
    let _second = site.start(2, "active");
    let mut mover = site.lan.switch.keva("move", "service move s host1 --wait 10h");
    assert_eq!(mover.exit_code(), Some(1));
    assert!(mover.text().starts_with("keva: s: ") && !mover.text().contains("cancelled"), "{}", mover.text());
}

#[test]
fn a_service_moves_to_and_from_a_host_right_after_its_crash_loop() {
    let Some(site) = Site::new("lock seat --ttl 10h", PROGRAM) else { return };
    site.crash_repeatedly();
    let _second = site.start(2, "active");
    let _third = site.start(3, "ready");
    let mut first = site.hosts[0].keva("host1", &site.arguments);
    site.lan.await_waiter("host1");
    assert!(!site.run("keva get --prefix _services/s/host1").contains("waiting"), "it holds its report back");

    assert_eq!(site.run("keva service move s host1"), "s: moved from host2 to host1\n");
    assert_eq!(site.run("keva drain host1"), "s: moved from host1 to host3\n");
    first.check_failure("this host is drained");
    wait_until("the end in the record", || site.run("keva get _services/s/host1").contains("claimed"));
}

fn a_drained_host_is_the_last_resort_until_it_is_undrained(age: Age) {
    let Some(site) = Site::at(age, BOTH, "") else { return };
    let list_history = "keva history --prefix _services/ 2>/dev/null || true";
    let history = site.run(list_history);
    let mut first = site.start(1, "active");
    site.check_failure("drain host1 --wait 1ms", "host1 stays drained");
    site.await_view("host1 is drained, but still has the lock");
    let second = site.start(2, "active");
    assert!(has_none(&site.hosts[0]));

    first.process.send(Signal::TERM);
    assert_eq!(first.exit_code(), None);
    let _first = site.start(1, "ready (drained)");
    site.check_failure("service move s host1", "first run keva undrain host1");
    second.process.send(Signal::TERM);
    await_both(&site.hosts[0]);
    site.await_view("host2 gone");
    site.check_failure("service move s host2", "host2 is gone");

    assert_eq!(site.run("keva undrain host1"), "s: active on host1\n");
    let _third = site.start(3, "ready");
    assert_eq!(site.run("keva drain host1"), "s: moved from host1 to host3\n");
    assert_eq!(site.run(list_history), history, "reports and drains have no history");
}

fn a_drain_passes_a_sick_host_and_reaches_a_repaired_one(age: Age) {
    let Some(site) = Site::at(age, "lock seat --ttl 10h", PROGRAM) else { return };
    site.fail_start(2);
    site.fail_start(3);
    let _first = site.start(1, "active");
    let mut second = site.start(2, "sick");
    let mut third = site.start(3, "sick");
    site.run("rm host3.broken");
    third.process.send(Signal::TERM);
    third.exit_code();
    let _third = site.start(3, "ready");
    // A failure in the second of the drain would count as a later one.
    let second_now = site.run("date +%s");
    wait_until("the next second", || site.run("date +%s") != second_now);

    assert_eq!(site.run("keva drain host1"), "s: moved from host1 to host3\n");
    assert_eq!(site.run("cat starts"), "host2\nhost3\nhost1\nhost3\n");
    assert!(
        second.process.is_running() && second.text().contains("another host is ready"),
        "{}",
        second.text()
    );
    site.await_view("host2 sick");
}

#[test]
fn a_drain_waits_for_a_slow_stop_after_a_lost_lock() {
    // On host1, the program ignores the request to stop for as long as its file exists.
    let program = "-- sh -c 'test $(hostname) = host1 || exec sleep infinity; \
        trap \"\" TERM; touch stubborn; while test -e stubborn; do sleep 0.05; done'";
    let Some(site) = Site::new("lock seat --ttl 10h --grace 1h", program) else { return };
    let mut first = site.start(1, "active");
    let _second = site.start(2, "ready");
    wait_until("the program's file", || site.run("ls").contains("stubborn"));
    site.run("keva rm seat");
    site.await_view("host1 stopping");
    // This ends only when the start on host2 is proven, so nothing else can keep the drain waiting.
    site.run("keva service move s host2");
    site.check_failure("drain host1 --wait 1ms", "host1 is still stopping");

    site.run("rm stubborn");
    assert_eq!(first.exit_code(), Some(125));
    assert_eq!(site.run("keva drain host1"), "s: active on host2\n");
}

#[test]
fn a_renamed_host_obeys_the_drain_of_its_reported_name() {
    let Some(site) = Site::new("lock seat --ttl 10h", PROGRAM) else { return };
    let _first = site.start(1, "active");
    let _second = site.start(2, "ready");
    site.hosts[0].run("hostname renamed");
    assert_eq!(site.run("keva drain host1"), "s: moved from host1 to host2\n");
}

#[test]
fn a_drain_finds_its_services_among_any_number_of_pings() {
    let Some(site) = Site::new("lock seat --ttl 10h", PROGRAM) else { return };
    let _first = site.start(1, "active");
    let _second = site.start(2, "ready");
    site.run(
        "mkdir pings; for name in $(seq 1001); do echo 26h >pings/$name; done; keva push pings _services/a/",
    );
    assert_eq!(site.run("keva drain host1"), "s: moved from host1 to host2\n");

    site.run("keva push pings _services/s/");
    site.check_failure("drain host2", "the hosts of s are unknown");
}

#[test]
fn a_drain_that_is_undone_does_not_claim_to_stay() {
    let Some(site) = Site::new("lock seat --ttl 10h", PROGRAM) else { return };
    let _first = site.start(1, "active");
    let mut drain = site.lan.switch.keva("drain", "drain host1 --wait 10h");
    site.await_view("host1 is drained");
    site.run("keva undrain host1");
    assert_eq!(drain.exit_code(), Some(1));
    assert!(drain.text().contains("changed the rank") && !drain.text().contains("stays"), "{}", drain.text());
}

#[test]
fn a_drain_outlasts_an_outage_of_the_cluster() {
    let Some(mut site) = Site::new("lock seat --ttl 10h", PROGRAM) else { return };
    let _first = site.start(1, "active");
    let mut drain = site.lan.switch.keva("drain", "drain host1 --timeout 5s --wait 10m");
    site.await_view("host1 is drained");
    site.lan.cluster.node(0).kill();
    // This request ends after the drain's own has timed out.
    site.run("! keva get seat --timeout 7s 2>/dev/null");
    site.lan.cluster.start_node(0);

    let _second = site.start(2, "active");
    assert_eq!(drain.exit_code(), Some(0), "{}", drain.text());
}

#[test]
fn a_program_returns_to_the_preferred_host_unless_it_has_failed_there() {
    let Some(site) = Site::new("lock seat --ttl 10h --prefer host1 --prefer-after 100ms", PROGRAM) else {
        return;
    };
    site.run("touch host1.broken");
    let mut second = site.start(2, "active");
    let mut first = site.hosts[0].keva("host1", &site.arguments);
    second.check_failure("the preferred host waits for it");
    assert_eq!(first.exit_code(), Some(1));

    let _second = site.start(2, "active");
    let _first = site.start(1, "sick (preferred)");
    site.lan.await_waiter("preferred");
    wait_until("the report of the claim", || site.run("keva get --prefix _services/").contains("+preferred"));
    site.check_failure("drain host2 --wait 1ms", "host1 failed at its last start");
    site.run("rm host1.broken");
    assert_eq!(site.run("keva service move s host1"), "s: moved from host2 to host1\n");
    assert_eq!(site.run("cat starts"), "host2\nhost1\nhost2\nhost1\n");
}

#[test]
fn a_failback_passes_a_waiter_on_a_slow_link_without_a_start() {
    let Some(site) = Site::new("lock seat --ttl 10h --prefer host1 --prefer-after 100ms", PROGRAM) else {
        return;
    };
    let node = site.lan.cluster.client_address(0);
    let slow_node = SocketAddr::new(node.ip(), 1);
    let mut link = Relays::default();
    link.add(1, 0, slow_node, node);
    // The two reads of a look take longer than the second that a holder without ranks waits.
    link.delay(1, 400);

    let _third = site.start(3, "active");
    let _second = site.hosts[1].keva("host2", &format!("--endpoint {slow_node} {}", site.arguments));
    site.await_view("host2 ready");
    let _first = site.start(1, "active (preferred)");
    wait_until("the start on host1", || site.run("cat starts").contains("host1"));
    assert_eq!(site.run("cat starts"), "host3\nhost1\n");
}

#[test]
fn a_failing_ready_check_takes_only_a_standby_out_of_the_queue() {
    let options = "lock seat --ttl 10h --ready 'test ! -e unready' --check-interval 100ms";
    let Some(site) = Site::new(options, PROGRAM) else { return };
    let first = site.start(1, "active");
    let _second = site.start(2, "ready");
    site.run("touch unready");
    site.await_view("host2 sick");
    assert_eq!(site.lan.line(), "");
    site.check_failure("service move s host2", "host2 is sick: --ready failed");

    site.run("rm unready");
    site.await_view("host2 ready");
    site.await_view("host1 active");
    assert!(!first.text().contains("check"), "{}", first.text());
}

fn a_drain_waits_for_a_job_and_leaves_other_kinds_alone(age: Age) {
    let Some(site) = Site::at(age, "lock seat --slots 2", PROGRAM) else { return };
    let _slot = site.start(2, "active");
    let mut job = site.hosts[1].keva("job", "once j --every 1d --service job -- sleep infinity");
    site.await_view("once host2 active");
    site.check_failure("drain host2 --wait 1ms", "job: the job still runs on host2");
    job.process.send(Signal::TERM);
    job.exit_code();
    assert_eq!(site.run("keva drain host2"), "job: the job does not run on host2 now\ns: not affected\n");

    assert_eq!(
        site.run("keva drain host1"),
        "the node host1 reports no services; the known hosts are host2\n"
    );
    site.check_failure("drain host22", "no host reports as \"host22\"");
    site.check_failure("service move s host1", "s is not installed on");
    site.check_failure("service move typo host2", "there is no service typo");
    site.check_failure("service move s host2", "without --slots");
    site.hosts[0].keva("usage", "lock k --prefer host1 -- true").check_failure("--service");
}

fn a_drain_fails_beside_a_holder_that_does_not_report_but_not_for_a_stopped_service(age: Age) {
    let Some(site) = Site::at(age, "lock seat --ttl 10h", PROGRAM) else { return };
    site.run("keva put seat host1");
    let standby = site.start(2, "ready");
    site.check_failure("drain host1 --wait 1ms", "the holder of the lock does not report");
    site.check_failure("drain host1 --wait 1ms", "s: the active host is unknown");
    site.run("keva service pause s --for 1h");
    site.check_failure("drain host1 --wait 1ms", "s: the active host is unknown");
    site.run("keva service resume s");

    standby.process.send(Signal::TERM);
    site.await_view("down no lock host2 gone");
    wait_until("the end of its report", || !site.run("keva keys _services/").contains("host2:"));
    for step in ["true", "keva service pause s --for 1h > /dev/null"] {
        let output = site.run(&format!("{step}; keva drain host2; keva undrain host2"));
        assert_eq!(output, "s: active on no host\n".repeat(2));
    }
}

#[test]
#[ignore = "needs an earlier release: scripts/check.sh upgrade"]
fn during_an_upgrade_a_drain_passes_a_sick_host_between_older_wrappers() {
    let Some(site) = Site::new("lock seat --ttl 10h --address 192.0.2.100 --stop true", PROGRAM) else {
        return;
    };
    let older = format!("{} {}", older_program().display(), site.arguments);
    site.fail_start(2);
    let _first = site.hosts[0].start("host1", &older);
    site.await_view("host1 active");
    let _second = site.start(2, "sick");
    let _third = site.hosts[2].start("host3", &older);
    site.await_view("host3 ready");

    assert_eq!(site.run("keva drain host1"), "s: moved from host1 to host3\n");
    assert_eq!(site.run("cat starts"), "host2\nhost1\nhost3\n");
    site.run("rm host2.broken");
    assert_eq!(site.run("keva service move s host2"), "s: moved from host3 to host2\n");
}

#[test]
fn a_name_that_fits_two_hosts_drains_neither() {
    let Some(site) = Site::new("lock seat --ttl 10h", PROGRAM) else { return };
    site.hosts[0].run("hostname web.north");
    site.hosts[1].run("hostname web.south");
    let _first = site.hosts[0].keva("host1", &site.arguments);
    site.await_view("web.north active");
    let _second = site.hosts[1].keva("host2", &site.arguments);
    site.await_view("web.south ready");

    site.check_failure("drain web", "write one of web.north, web.south");
    assert!(!site.run("keva services").contains("drained"));
}

test_on_both_ages!(
    a_drained_host_is_the_last_resort_until_it_is_undrained,
    a_drain_passes_a_sick_host_and_reaches_a_repaired_one,
    a_drain_waits_for_a_job_and_leaves_other_kinds_alone,
    a_drain_fails_beside_a_holder_that_does_not_report_but_not_for_a_stopped_service,
);

#[test]
fn a_drain_fails_while_its_host_runs_the_service_under_a_longer_name() {
    let Some(site) = Site::new("lock seat --ttl 10h", "-- sleep infinity") else { return };
    let mut before = site.start(1, "active");
    before.process.send(Signal::TERM);
    before.exit_code();
    site.hosts[0].run("hostname host1.example.org");
    let _renamed = site.hosts[0].keva("renamed", &site.arguments);
    site.await_view("host1.example.org active");
    site.check_failure("drain host1 --wait 12s", "run keva drain host1.example.org");
}

#[test]
fn a_drain_fails_if_its_host_returns_under_another_name() {
    let Some(site) = Site::new("lock seat --ttl 10h", PROGRAM) else { return };
    let mut first = site.start(1, "active");
    let second = site.start(2, "ready");
    // The drain cannot end before this standby goes on.
    second.process.send(Signal::STOP);
    let mut drain = site.lan.switch.keva("drain", "drain host1 --wait 40s");
    site.await_view("(drained)");
    site.hosts[0].run("hostname mail");
    first.process.send(Signal::TERM);
    first.exit_code();
    let _renamed = site.hosts[0].keva("renamed", &site.arguments);
    site.await_view("mail ");
    second.process.send(Signal::CONT);
    assert_eq!(drain.exit_code(), Some(1));
    assert!(drain.text().contains("run keva drain mail"), "{}", drain.text());
}
