//! A mistake stays on one host, even if hosts are unwell or restart, and other keys change.

use std::fs;

use rustix::process::Signal;

use super::{Fleet, STOP};
use crate::deliver::{change, set, skip_to_warning, start};
use crate::program::write;
use crate::releases::upgrade::older_program;
use support::caller::{Caller, Running};
use support::cluster::{Cluster, ClusterOptions, wait_until};
use support::launch;

pub(super) const ONE_HAS_FAILED: [&str; 3] = ["failed", "stopped", "stopped"];
/// It fails for the value in the file `refused`.
const VALIDATE: &str = "--validate=! grep -sf refused out/site";
const TURN: &str = "rollout/app/turn";

impl Fleet {
    fn write_everywhere(&self, name: &str, text: &str) {
        for host in &self.hosts {
            write(host.directory.join(name), text);
        }
    }

    /// Nothing of them is left that would have to expire.
    fn stop_all(&self, followers: Vec<Running>) {
        self.caller.check(&["lock", TURN, "--", "true"], 0, "", "");
        for follower in followers {
            follower.send(Signal::TERM);
            follower.end();
        }
        self.write_everywhere("served", "");
        assert_eq!(self.caller.ask("DELETE", "/v1/storage/keys?prefix=rollout/app/hosts/", "").0, 200);
    }

    /// Returns the host that it has left sick.
    fn make_fatal_mistake(&self) -> usize {
        set(&self.caller, "app/site", "fatal");
        self.expect(1, &ONE_HAS_FAILED);
        self.trials_of("fatal")[0]
    }

    pub(super) fn has_stop(&self) -> bool {
        self.caller.ask("GET", &format!("/v1/storage/key/{STOP}"), "").0 == 200
    }
}

#[test]
fn a_host_that_serves_invalid_files_stops_a_mistake() {
    let fleet = Fleet::new();
    let _followers = fleet.start_all(|fleet, host| fleet.pull_with(host, VALIDATE));
    fleet.write_everywhere("refused", "good");
    set(&fleet.caller, "app/site", "secret");
    fleet.expect(1, &ONE_HAS_FAILED);
    assert_eq!(fleet.trials_of("secret").len(), 1);
}

#[test]
fn a_host_that_validates_nothing_stops_no_other() {
    let fleet = Fleet::new();
    let _followers = fleet.start_all(|fleet, host| fleet.pull_with(host, VALIDATE));
    write(fleet.hosts[0].directory.join("refused"), ".");
    set(&fleet.caller, "app/site", "better");
    assert!(fleet.expect(1, &["current", "current", "failed"]).contains("was already unhealthy"));
}

/// The later parts of a large push are such writes too.
#[test]
fn other_writes_leave_the_mistake_with_its_host() {
    let fleet = Fleet::new();
    let _followers = fleet.start_all(Fleet::pull);
    let owner = fleet.make_fatal_mistake();
    for value in ["1", "2"] {
        set(&fleet.caller, "app/other", value);
        assert!(fleet.expect(1, &ONE_HAS_FAILED).contains("keva rm rollout/app/stop"));
    }
    assert_eq!(fleet.trials_of("fatal"), [owner; 3]);

    set(&fleet.caller, "app/site", "better");
    fleet.expect(1, &["current", "current", "failed"]);
}

#[test]
fn a_dead_owner_blocks_no_later_change() {
    let fleet = Fleet::new();
    let followers = fleet.start_all(Fleet::pull);
    followers[fleet.hold_trial()].send(Signal::KILL);
    fleet.release();
    set(&fleet.caller, "app/other", "1");
    fleet.expect(0, &["current"; 2]);
}

#[test]
fn an_undo_succeeds_only_when_the_broken_host_is_well() {
    let fleet = Fleet::new();
    let _followers = fleet.start_all(Fleet::pull);
    let owner = fleet.make_fatal_mistake();
    set(&fleet.caller, "app/site", "good");
    assert!(fleet.expect(1, &["current", "current", "failed"]).contains("unhealthy since its last trial"));

    // It needs no turn to say that it is well.
    set(&fleet.caller, TURN, "taken");
    fs::remove_file(fleet.hosts[owner].directory.join("sick")).expect("it exists");
    wait_until("its report", || fleet.caller.start(&["rollout", "app/", "--hosts=3"]).end().0 == Some(0));
}

#[test]
fn the_owner_tries_its_corrected_template() {
    let fleet = Fleet::new();
    let start = |template: &str| {
        fleet.write_everywhere("site.j2", template);
        let followers = Vec::from_iter((0..3).map(|host| fleet.pull_with(host, "--template=site.j2")));
        wait_until("all reports", || {
            fleet.caller.ask("GET", "/v1/storage/keys?prefix=rollout/app/hosts/", "").1.lines().count() == 3
        });
        followers
    };
    let mut followers = start("good");
    fleet.expect(0, &["current"; 3]);
    for _ in 0..2 {
        fleet.stop_all(followers);
        followers = start("secret");
        assert!(fleet.expect(1, &ONE_HAS_FAILED).contains("correct the keys or its template"));
    }

    // The others are not restarted.
    let owner = fleet.trials_of("secret")[0];
    fleet.write_everywhere("site.j2", "better");
    drop(followers.remove(owner));
    let _restarted = fleet.pull_with(owner, "--template=site.j2");
    wait_until("the next trials", || {
        fleet.trials_of("better").len() == 3 || fleet.trials_of("secret").len() > 1
    });
    assert_eq!(fleet.trials_of("secret"), [owner]);
    fleet.expect(0, &["current"; 3]);
}

#[test]
fn of_the_programs_that_start_only_one_gets_a_bad_value() {
    let fleet = Fleet::new();
    fleet.stop_all(fleet.start_all(Fleet::env));
    set(&fleet.caller, "app/site", "secret");
    let _followers = [0, 1, 2].map(|host| fleet.env(host));
    wait_until("all programs", || fleet.trials_of("good").len() == 6);
    fleet.expect(1, &ONE_HAS_FAILED);
    assert_eq!(fleet.trials_of("secret").len(), 1);
}

#[test]
fn a_new_program_that_needs_the_new_values_gets_them() {
    let fleet = Fleet::new();
    fleet.stop_all(fleet.start_all(Fleet::env));
    fleet.write_everywhere("refused", "good");
    set(&fleet.caller, "app/site", "better");
    set(&fleet.caller, TURN, "taken");
    let mut followers = [0, 1].map(|host| fleet.env(host));
    for follower in &mut followers {
        skip_to_warning(follower, "does not run with the cached values");
    }

    let [impatient, _patient] = followers;
    impatient.send(Signal::TERM);
    assert_eq!(impatient.end().0, Some(7));
    fleet.caller.check(&["rm", TURN], 0, "", "");
    fleet.expect(0, &["current"]);

    // With a free turn, it never sees the old values.
    fleet.caller.check(&["lock", TURN, "--", "true"], 0, "", "");
    let _last = fleet.env(2);
    fleet.expect(0, &["current"; 2]);
    assert_eq!((fleet.trials_of("good").len(), fleet.trials_of("better")), (5, vec![1, 2]));
}

#[test]
fn a_program_that_fails_with_its_cache_too_leaves_no_stop() {
    let fleet = Fleet::new();
    fleet.stop_all(fleet.start_all(Fleet::env));
    fleet.write_everywhere("refused", "good better");
    set(&fleet.caller, "app/site", "better");
    assert_eq!(fleet.env(0).end().0, Some(7));
    assert_eq!((fleet.trials_of("better").first(), fleet.has_stop()), (Some(&0), false));

    let words =
        ["env", "app/", "--restart", "--cache=cache", "--fallback-after=4m", "--rollout", "--", "missing"];
    assert_eq!((fleet.hosts[1].start(&words).end().0, fleet.has_stop()), (Some(127), false));
}

#[test]
fn a_program_that_has_passed_at_its_start_ends_keva_at_once() {
    let fleet = Fleet::new();
    fleet.stop_all(fleet.start_all(Fleet::env));
    write(fleet.caller.directory.join("hold"), "");
    set(&fleet.caller, "app/site", "held");
    let mut follower = fleet.env(0);
    wait_until("its trial", || !fleet.trials_of("held").is_empty());
    let _next = fleet.caller.start(&["put", TURN, "taken", "--if-absent", "--ttl=1h", "--wait=4m"]);
    wait_until("the waiter", || {
        fleet.caller.ask("GET", &format!("/v1/storage/key/{TURN}?waiters"), "").1.contains("taken")
    });
    fleet.release();
    skip_to_warning(&mut follower, "has passed its trial");
    follower.send(Signal::ALARM);
    assert_eq!(follower.end().0, Some(142));
}

#[test]
#[ignore = "scripts/check.sh upgrade builds the older program"]
fn during_an_upgrade_each_release_shares_a_rollout() {
    for older_host in [0, 1] {
        let mut fleet = Fleet::new();
        fleet.programs[older_host] = older_program();
        let mut followers = fleet.start_all(Fleet::pull);

        // The first host, old or new, writes the stop.
        for follower in followers.drain(1..) {
            follower.send(Signal::TERM);
            follower.end();
        }
        set(&fleet.caller, "app/site", "secret");
        wait_until("its trial", || !fleet.trials_of("secret").is_empty());
        followers.extend([fleet.pull(1), fleet.pull(2)]);
        fleet.expect(1, &ONE_HAS_FAILED);
        assert_eq!(fleet.trials_of("secret"), [0]);

        set(&fleet.caller, "app/other", "1");
        fleet.expect(1, &ONE_HAS_FAILED);
        assert_eq!(fleet.trials_of("secret").len(), 2);
        set(&fleet.caller, "app/site", "better");
        fleet.expect(0, &["current"; 3]);
        launch::output_of(&mut fleet.caller.command(&older_program(), &["rollout", "app/", "--hosts=3"]));
    }
}

#[test]
fn a_large_push_names_the_undo_of_all_its_parts() {
    let (_cluster, caller) = start();
    set(&caller, "app/site", "good");
    for name in ["a", "b", "c", "d", "e"] {
        write(caller.directory.join(name), "x".repeat(900_000));
    }
    let warning = caller.start(&["push", ".", "app/"]).end().2;
    let (_, undo) = warning.rsplit_once(": keva ").expect("a command");
    assert_eq!(caller.start(&Vec::from_iter(undo.split_whitespace())).end().0, Some(0));
    caller.check(&["keys", "app/"], 0, "app/site\n", "");
}

#[test]
fn hosts_with_one_name_are_pointed_out() {
    let fleet = Fleet::new();
    for process in 1..=2 {
        let key = format!("rollout/app/hosts/pi:{process}:{}", "0".repeat(32));
        set(&fleet.caller, &key, r#"{"host":"pi","path":"/etc/app","state":"waiting"}"#);
    }
    let errors = fleet.caller.start(&["rollout", "app/", "--hosts=2", "--wait=0s"]).end().2;
    assert!(errors.contains("several have the host name pi"), "{errors}");
}

pub(super) fn start_with(settings: &str) -> (Cluster, Caller) {
    let mut cluster = Cluster::create(
        &ClusterOptions::new(1).settings(&format!("secret_file = 'keva.secret'\n{settings}")),
    );
    launch::output_of(
        launch::command(launch::program()).arg("secret").arg(cluster.directory().join("keva.secret")),
    );
    cluster.start_all();
    let caller = Caller::new(&cluster, "caller");
    set(&caller, "app/site", "good");
    (cluster, caller)
}

#[test]
fn only_a_host_without_files_exits_without_the_right_to_a_turn() {
    let (_cluster, caller) = start_with("[anonymous]\nwrite = ['app/']\n");
    let words = ["pull", "app/", "out", "--watch", "--rollout"];
    caller.check(&words, 1, "", "--write rollout/app/");
    assert_eq!(caller.start(&words[..3]).end().0, Some(0));
    skip_to_warning(&mut caller.start(&words), "still trying");
}

#[test]
fn suspects_that_fit_into_no_value_are_left_out() {
    let (_cluster, caller) = start_with("[anonymous]\nwrite = ['']\n[limits]\nmax_value_size = 1024\n");
    let _follower = caller.start(&["pull", "app/", "out", "--watch", "--rollout"]);
    assert_eq!(caller.start(&["rollout", "app/"]).end().0, Some(0));
    let keys = Vec::from_iter((0..20).map(|number| format!("app/{number:0100}")));
    change(&caller, &Vec::from_iter(keys.iter().map(|key| (key.as_str(), Some("1")))));
    assert_eq!(caller.start(&["rollout", "app/", "--wait=4m"]).end().0, Some(0));
}

#[test]
fn both_outputs_of_a_failed_command_are_reported() {
    let (_cluster, caller) = start();
    set(&caller, "app/site", "good");
    let follower = caller.start(&[
        "pull",
        "app/",
        "out",
        "--watch",
        "--rollout",
        "--",
        "sh",
        "-c",
        "echo one; echo two >&2; false",
    ]);
    let shown = caller.start(&["rollout", "app/", "--show-output"]).end().1;
    assert!(shown.ends_with("\n    one\n    two\n"), "{shown}");
    follower.send(Signal::TERM);
    assert_eq!(follower.end().1, "one\none\n");
}
