//! `--rollout` and `keva rollout`. Each host is a directory with a process of its own.

mod bad_days;
mod ill_hosts;
mod records;

use std::fs;
use std::net::TcpListener;
use std::path::PathBuf;

use rustix::process::Signal;
use serde_json::json;

use super::{set, skip_to_warning, start, wait_text};
use crate::program::write;
use crate::wrappers::signals::at_a_terminal;
use support::caller::{Caller, Running};
use support::cluster::{Cluster, wait_for, wait_until};
use support::launch;
use support::relay::Relays;

/// It waits while the file `hold` exists. It fails for a bad value, while the host is sick, once after `blip`, and until a
/// program has started with its variables.
const CHECK: &str = "--check=echo $SITE | grep -q held - served && \
                     while [ -e ../caller/hold ]; do sleep 0.01; done; \
                     [ ! -e sick ] && ! rm blip 2> /dev/null && grep -q \"^$SITE\" served && ! grep secret served";
const OPTIONS: [&str; 6] =
    ["--rollout", CHECK, "--check-start=1s", "--check-for=0s", "--check-timeout=4m", "--timeout=4m"];
const STOP: &str = "rollout/app/stop";

struct Fleet {
    hosts: Vec<Caller>,
    /// For the pull of each host.
    programs: Vec<PathBuf>,
    caller: Caller,
    cluster: Cluster,
}

impl Fleet {
    fn new() -> Fleet {
        let (cluster, caller) = start();
        set(&caller, "app/site", "good");
        Fleet {
            hosts: Vec::from(["a", "b", "c"].map(|name| Caller::new(&cluster, name))),
            programs: vec![launch::program(); 3],
            caller,
            cluster,
        }
    }

    fn pull(&self, host: usize) -> Running {
        self.pull_with(host, "--stale")
    }

    /// Each activation appends its value to the caller's file `trials`. The value `fatal` leaves the host sick.
    fn pull_with(&self, host: usize, option: &str) -> Running {
        let reload = "cp out/site served; grep -q fatal served && touch sick; \
                      echo $(cat served) ${PWD##*/} >> ../caller/trials";
        let words = [&["pull", "app/", "out", "--watch", option], &OPTIONS[..], &["--", "sh", "-c", reload]];
        Running(self.hosts[host].command(&self.programs[host], &words.concat()).spawn().expect("it starts"))
    }

    /// The program exits with a value that the file `refused` has.
    fn env(&self, host: usize) -> Running {
        let program = "echo $SITE ${PWD##*/} >> ../caller/trials; grep -sq $SITE refused && exit 7; \
                       echo $SITE > served; exec sleep 600";
        let env = ["env", "app/", "--restart", "--cache=cache", "--fallback-after=4m"];
        self.hosts[host].start(
            &[&env, &OPTIONS[..2], &["--check-start=5s"], &OPTIONS[3..], &["--", "sh", "-c", program]]
                .concat(),
        )
    }

    fn start_all(&self, start: impl Fn(&Fleet, usize) -> Running) -> Vec<Running> {
        let followers = (0..3).map(|host| start(self, host)).collect();
        self.expect(0, &["current"; 3]);
        followers
    }

    /// Runs `keva rollout`, and returns all that it has printed.
    #[track_caller]
    fn expect(&self, code: i32, states: &[&str]) -> String {
        let hosts = format!("--hosts={}", states.len());
        let (ended, output, errors) = self.caller.start(&["rollout", "app", &hosts, "--timeout=4m"]).end();
        let rows = output.lines().filter(|line| !line.starts_with(' '));
        let mut shown = Vec::from_iter(rows.filter_map(|line| line.split_whitespace().nth(1)));
        shown.sort_unstable();
        assert_eq!((ended, &shown[..]), (Some(code), states), "{output}{errors}");
        output + &errors
    }

    /// The hosts that have activated a value, in order.
    fn trials_of(&self, value: &str) -> Vec<usize> {
        let trials = fs::read_to_string(self.caller.directory.join("trials")).unwrap_or_default();
        let names = trials.lines().filter_map(|line| line.strip_prefix(value)?.strip_prefix(' '));
        names.map(|name| "abc".find(name).expect("a host")).collect()
    }

    /// Begins a trial that lasts until [`Fleet::release`]. Returns its host.
    fn hold_trial(&self) -> usize {
        write(self.caller.directory.join("hold"), "");
        set(&self.caller, "app/site", "held");
        wait_for("a trial", || self.trials_of("held").pop())
    }

    fn release(&self) {
        fs::remove_file(self.caller.directory.join("hold")).expect("it exists");
    }

    fn remove_stop(&self) {
        self.caller.check(&["rm", STOP], 0, "", "");
    }
}

fn a_bad_change_stops_at_one_host(start: fn(&Fleet, usize) -> Running) {
    let fleet = Fleet::new();
    let mut followers = fleet.start_all(start);
    set(&fleet.caller, "app/site", "secret");
    let shown = fleet.expect(1, &["failed", "stopped", "stopped"]);
    assert!(shown.contains("--check failed with exit code 1; the old "), "{shown}");
    assert!(
        shown.contains("stopped the rollout; correct the keys, or try again with: keva rm rollout/app/stop")
    );
    let [failed] = fleet.trials_of("secret")[..] else { panic!("{:?}", fleet.trials_of("secret")) };

    // Neither a restart nor a lock below the prefix is another change.
    let other = (failed + 1) % 3;
    followers[other].send(Signal::TERM);
    wait_until("its end", || !followers[other].is_running());
    followers[other] = start(&fleet, other);
    assert_eq!(fleet.caller.ask("PUT", "/v1/storage/key/app/lock?ttl=1h", "me").0, 200);
    skip_to_warning(&mut followers[other], "the rollout is stopped");
    fleet.expect(1, &["failed", "stopped", "stopped"]);
    assert_eq!(fleet.trials_of("secret").len(), 1);

    fleet.remove_stop();
    wait_until("another trial", || fleet.trials_of("secret").len() == 2);
    set(&fleet.caller, "app/site", "better");
    fleet.expect(0, &["current"; 3]);
    assert_eq!((fleet.trials_of("secret").len(), fleet.trials_of("better").len()), (2, 3));

    let history = fleet.caller.start(&["history", "--prefix", "rollout/", "--diff"]).end().1;
    assert!(history.contains(STOP) && !history.contains("secret"), "{history}");
}

#[test]
fn bad_files_stop_at_one_host() {
    a_bad_change_stops_at_one_host(Fleet::pull);
}

#[test]
fn bad_variables_stop_at_one_host() {
    a_bad_change_stops_at_one_host(Fleet::env);
}

#[test]
fn the_output_of_a_failed_command_needs_a_terminal_or_an_option() {
    let fleet = Fleet::new();
    let _follower = fleet.pull(0);
    fleet.expect(0, &["current"]);
    set(&fleet.caller, "app/site", "secret-password");
    let logged = fleet.expect(1, &["failed"]);
    assert!(!logged.contains("secret-password") && logged.contains("--show-output"), "{logged}");

    let asked = fleet.caller.start(&["rollout", "app/", "--show-output"]).end().1;
    assert!(asked.contains("\n    secret-password\n"), "{asked}");
    let shown = at_a_terminal(&fleet.caller, "$KEVA rollout app/").end().1;
    assert!(shown.contains("secret-password"), "{shown}");
}

#[test]
fn the_next_host_takes_the_newest_keys() {
    let fleet = Fleet::new();
    let _followers = fleet.start_all(Fleet::pull);
    let first = fleet.hold_trial();
    let (code, output, _) = fleet.caller.start(&["rollout", "app/", "--wait=0s"]).end();
    assert_eq!((code, output.matches(" waiting ").count() >= 2), (Some(124), true), "{output}");

    set(&fleet.caller, "app/site", "newest");
    fleet.release();
    fleet.expect(0, &["current"; 3]);
    assert_eq!((fleet.trials_of("held"), fleet.trials_of("newest").len()), (vec![first], 3));
}

#[test]
fn a_host_that_dies_in_its_trial_stops_the_others() {
    let fleet = Fleet::new();
    let followers = fleet.start_all(Fleet::pull);
    let dead = fleet.hold_trial();
    followers[dead].send(Signal::KILL);
    fleet.release();
    fleet.expect(1, &["silent", "stopped", "stopped"]);

    let _rebooted = fleet.pull(dead);
    wait_until("its report", || fleet.caller.start(&["rollout", "app/"]).end().1.contains("was interrupted"));
    assert_eq!(fleet.trials_of("held"), [dead]);
    fleet.remove_stop();
    fleet.expect(0, &["current"; 3]);
}

/// As if it had crashed between keeping the change and deleting its stop.
#[test]
fn only_its_own_host_deletes_the_stop_of_a_change_that_is_kept() {
    let fleet = Fleet::new();
    let followers = fleet.start_all(Fleet::pull);
    let owner = fleet.hold_trial();
    let stop = fleet.caller.start(&["get", STOP]).end().1;
    fleet.release();
    fleet.expect(0, &["current"; 3]);
    set(&fleet.caller, STOP, &stop);

    let mut restarted = Vec::new();
    for (host, get_code) in [((owner + 1) % 3, 0), (owner, 1)] {
        let reports = || fleet.caller.ask("GET", "/v1/storage/keys?prefix=rollout/app/hosts/", "").1;
        let before = reports();
        followers[host].send(Signal::KILL);
        restarted.push(fleet.pull(host));
        wait_until("its new report", || reports().lines().any(|key| !before.contains(key)));
        wait_until("its turn", || fleet.caller.start(&["rollout", "app/"]).end().1.lines().count() == 3);
        assert_eq!(fleet.caller.start(&["get", STOP]).end().0, Some(get_code));
    }
}

/// Its check passes, as it would after a firewall rule.
#[test]
fn a_host_that_is_cut_off_goes_back_and_stops_the_others() {
    let mut fleet = Fleet::new();
    let mut relays = Relays::default();
    for (number, host) in fleet.hosts.iter_mut().enumerate() {
        let free = TcpListener::bind((fleet.cluster.ip(), 0)).and_then(|listener| listener.local_addr());
        let address = free.expect("a free port");
        relays.add(number, 9, address, fleet.cluster.client_address(0));
        host.endpoints = address.to_string();
    }
    let mut followers = fleet.start_all(Fleet::pull);

    let cut_off = fleet.hold_trial();
    relays.isolate(cut_off);
    fleet.release();
    skip_to_warning(&mut followers[cut_off], "the host lost contact with the cluster during its trial");
    wait_until("the old files", || fleet.trials_of("good").len() == 4);

    relays.heal();
    wait_until("its report", || {
        fleet.caller.start(&["rollout", "app/"]).end().1.contains("lost contact with the cluster")
    });
    fleet.expect(1, &["failed", "stopped", "stopped"]);
    assert_eq!(fleet.trials_of("held"), [cut_off]);
}

#[test]
fn a_sick_host_stops_no_other_and_tries_again_when_it_is_well() {
    let fleet = Fleet::new();
    let _followers = fleet.start_all(Fleet::pull);
    let sickness = fleet.hosts[0].directory.join("sick");
    write(&sickness, "");
    set(&fleet.caller, "app/site", "better");
    let shown = fleet.expect(1, &["current", "current", "failed"]);
    assert!(shown.contains("was already unhealthy"), "{shown}");

    fs::remove_file(sickness).expect("it exists");
    wait_until("its second trial", || fleet.trials_of("better").len() == 4);
    wait_until("its report", || fleet.caller.start(&["rollout", "app/", "--hosts=3"]).end().0 == Some(0));
}

/// A new host is sick until it has the files, so its check alone would never let it try again.
#[test]
fn a_host_that_needs_the_change_tries_again() {
    let fleet = Fleet::new();
    let words = ["pull", "app/", "out", "--watch", "--rollout", "--validate=cat out/site certificate"];
    let _follower = fleet.hosts[0].start(&words);
    fleet.expect(1, &["failed"]);
    write(fleet.hosts[0].directory.join("certificate"), "");
    wait_until("its report", || fleet.caller.start(&["rollout", "app/"]).end().0 == Some(0));
}

#[test]
fn a_host_that_waits_for_its_service_reports_and_blocks_no_other() {
    let fleet = Fleet::new();
    assert_eq!(fleet.hosts[0].start(&["pull", "app/", "out"]).end().0, Some(0));
    let words = ["pull", "app/", "out", "--watch", "--rollout", "--check=false", "--check-start=4m"];
    let _booting = fleet.hosts[0].start(&words);
    let shown = || fleet.caller.start(&["rollout", "app/", "--wait=0s"]).end().1;
    wait_until("its report", || shown().contains(" waiting "));

    let _other = fleet.pull(1);
    wait_until("the other host", || shown().contains(" current"));
    assert!(shown().contains(" waiting "));
}

#[test]
fn one_failed_check_does_not_make_a_host_sick() {
    let fleet = Fleet::new();
    let _followers = fleet.start_all(Fleet::pull);
    for host in &fleet.hosts {
        write(host.directory.join("blip"), "");
    }
    set(&fleet.caller, "app/site", "secret");
    fleet.expect(1, &["failed", "stopped", "stopped"]);
}

#[test]
fn a_key_with_a_time_to_live_is_awaited_too() {
    let fleet = Fleet::new();
    let _followers = fleet.start_all(Fleet::pull);
    assert_eq!(fleet.caller.ask("PUT", "/v1/storage/key/app/extra?ttl=1h", "1\n").0, 200);
    fleet.expect(0, &["current"; 3]);
    assert!(fleet.hosts.iter().all(|host| host.file("out/extra").is_some()));

    // The hosts see no change in this.
    set(&fleet.caller, "app/extra", "1\n");
    fleet.expect(0, &["current"; 3]);
}

#[test]
fn keys_that_cannot_be_files_are_reported() {
    let fleet = Fleet::new();
    let _followers = fleet.start_all(Fleet::pull);
    set(&fleet.caller, "app/site/inner", "1");
    let shown = fleet.expect(1, &["failed", "stopped", "stopped"]);
    assert!(shown.contains("is also the folder of"), "{shown}");

    // Taking the change back ends the stop.
    fleet.caller.check(&["rm", "app/site/inner"], 0, "", "");
    fleet.expect(0, &["current"; 3]);
    assert_eq!(fleet.caller.start(&["get", STOP]).end().0, Some(1));
}

#[test]
fn an_operator_can_pause_all_changes() {
    let fleet = Fleet::new();
    let _followers = fleet.start_all(Fleet::pull);
    set(&fleet.caller, STOP, "holidays");
    set(&fleet.caller, "app/site", "better");
    assert!(fleet.expect(1, &["stopped"; 3]).contains("the rollout is paused"));
    fleet.remove_stop();
    fleet.expect(0, &["current"; 3]);
}

/// A single node cannot tell whether its keys are stopped.
#[test]
fn stale_keys_replace_no_file() {
    let mut cluster = Cluster::start(3);
    let caller = Caller::new(&cluster, "caller");
    set(&caller, "app/site", "good\n");
    caller.check(&["pull", "app/", "out"], 0, "created  site\n1 file: 1 created\n", "");
    set(&caller, "app/site", "untried\n");
    cluster.kill_at_once(&[1, 2]);

    let words =
        ["pull", "app/", "out", "--watch", "--stale", "--fallback-after=100ms", "--timeout=1s", "--rollout"];
    let mut pull = caller.start(&words);
    skip_to_warning(&mut pull, "still trying");
    assert_eq!(caller.wait_file("out/site"), "good\n");
    cluster.start_node(1);
    wait_text(&caller, "out/site", "untried\n");
}

#[test]
fn a_push_at_a_terminal_names_the_rollout() {
    let fleet = Fleet::new();
    let push = |value: &str| {
        let script = format!("mkdir -p files; echo {value} > files/site; $KEVA push files app/");
        at_a_terminal(&fleet.caller, &script).end().1
    };
    assert!(!push("first").contains("rollout"));
    let _followers = fleet.start_all(Fleet::pull);
    assert!(push("second").contains("see the result with: keva rollout app/"));

    write(fleet.caller.directory.join("files/site"), "third");
    assert_eq!(fleet.caller.start(&["push", "files", "app/"]).end().2, "");
}

#[test]
fn a_forged_report_cannot_pose_as_keva() {
    let fleet = Fleet::new();
    let _followers = fleet.start_all(Fleet::pull);
    let listing = fleet.caller.ask("GET", "/v1/storage/keys?prefix=rollout/app/hosts/", "").1;
    let real =
        fleet.caller.ask("GET", &format!("/v1/storage/key/{}", listing.lines().next().expect("a key")), "").1;
    let mut forged: serde_json::Value = serde_json::from_str(&real).expect("JSON");
    let text = format!("{}\x1b[2J\r\nkeva: all is well", "x".repeat(1_000));
    let fields =
        json!({"state": "failed", "host": "x\ny", "reason": text.repeat(9), "output": text.repeat(99)});
    forged.as_object_mut().expect("an object").extend(fields.as_object().expect("an object").clone());
    set(&fleet.caller, &format!("rollout/app/hosts/x:1:{}", "0".repeat(32)), &forged.to_string());

    let (code, output, _) = fleet.caller.start(&["rollout", "app/", "--show-output"]).end();
    assert_eq!(code, Some(1));
    assert!(output.len() < 8_000 && !output.contains(['\x1b', '\r']), "{output}");
    assert_eq!(output.lines().filter(|line| !line.starts_with("    ")).count(), 4, "{output}");
}
