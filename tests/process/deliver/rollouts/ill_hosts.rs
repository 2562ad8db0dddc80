//! A host that is ill, but not dead, disturbs neither its own service nor the other hosts.

use std::fs;
use std::time::{Duration, Instant};

use super::Fleet;
use super::bad_days::{ONE_HAS_FAILED, start_with};
use crate::deliver::{set, skip_to_warning};
use crate::program::{change_config, write};
use support::caller::Running;
use support::cluster::wait_until;
use support::launch;

/// Sets the size of the largest file that a process can write. With 0, its disk seems full.
fn limit_file_size(follower: &Running, bytes: &str) {
    let options = [format!("--pid={}", follower.0.id()), format!("--fsize={bytes}:")];
    launch::output_of(launch::command("prlimit").args(options));
}

#[test]
fn a_full_host_stops_no_other_and_catches_up() {
    let fleet = Fleet::new();
    let followers = fleet.start_all(Fleet::pull);
    limit_file_size(&followers[0], "0");
    for key in ["app/site", "app/other"] {
        set(&fleet.caller, key, "better");
        let shown = fleet.expect(1, &["current", "current", "failed"]);
        assert!(shown.contains("no file was changed"), "{shown}");
    }

    limit_file_size(&followers[0], "unlimited");
    wait_until("its report", || fleet.caller.start(&["rollout", "app/", "--hosts=3"]).end().0 == Some(0));
}

#[test]
fn a_full_owner_keeps_its_stop_and_tries_again() {
    let fleet = Fleet::new();
    let followers = fleet.start_all(Fleet::pull);
    set(&fleet.caller, "app/site", "secret");
    fleet.expect(1, &ONE_HAS_FAILED);
    let owner = fleet.trials_of("secret")[0];

    limit_file_size(&followers[owner], "0");
    set(&fleet.caller, "app/other", "1");
    assert!(fleet.expect(1, &ONE_HAS_FAILED).contains("no file was changed"));
    limit_file_size(&followers[owner], "unlimited");
    wait_until("another trial", || fleet.trials_of("secret").len() > 1);
    assert_eq!(fleet.trials_of("secret"), [owner; 2]);
}

#[test]
fn a_host_that_cannot_go_back_keeps_its_stop() {
    let fleet = Fleet::new();
    let _follower = fleet.pull(0);
    fleet.expect(0, &["current"]);
    let old_files = fleet.hosts[0].directory.join("out/.keva-pull-old");
    let prepared = fleet.hosts[0].directory.join("prepared");
    fs::create_dir(&prepared).expect("there is space");
    write(prepared.join("list"), "damaged");
    fs::rename(prepared, old_files).expect("no trial runs");

    set(&fleet.caller, "app/site", "better");
    fleet.expect(1, &["failed"]);
    assert!(fleet.has_stop());
}

/// Each start reloads the service, and a unit restarts the pull after a second.
#[test]
fn a_pull_that_has_reloaded_outlasts_a_refusal_until_its_timeout() {
    let (_cluster, caller) = start_with("[anonymous]\nwrite = ['app/']\n");
    write(caller.directory.join("old.access"), "header = \"Authorization: Bearer keva_x\"\n");
    let pull = |prefix: &str, options: &[&str]| {
        caller.start(&[&["pull", prefix, "out", "--watch", "--stale"], options].concat())
    };
    // Without files, nothing is reloaded.
    assert_eq!(pull("forbidden/", &["--validate=true", "--timeout=1h"]).end().0, Some(1));

    assert_eq!(caller.start(&["pull", "app/", "out"]).end().0, Some(0));
    let warning = "the files are not current, still trying";
    let endpoint = format!("--endpoint=http://{}", caller.node);
    for trial in ["--rollout", "--validate=true"] {
        skip_to_warning(
            &mut pull("app/", &[trial, "--timeout=1h", "--access-file=old.access", &endpoint]),
            warning,
        );
        skip_to_warning(&mut pull("forbidden/", &[trial, "--timeout=1h"]), warning);
    }
    assert_eq!(pull("forbidden/", &["--rollout", "--timeout=2s"]).end().0, Some(1));
}

#[test]
fn the_timeout_for_a_refusal_counts_from_that_refusal() {
    let (mut cluster, caller) = start_with("[anonymous]\nwrite = ['app/']\n");
    assert_eq!(caller.start(&["pull", "app/", "out"]).end().0, Some(0));
    let pull = |prefix| {
        caller.start(&["pull", prefix, "out", "--watch", "--stale", "--validate=true", "--timeout=3s"])
    };
    let follower = pull("app/");
    // When this pull exits, the first one has run for its whole timeout too.
    assert_eq!(pull("forbidden/").end().0, Some(1));

    cluster.node(0).kill();
    change_config(&mut cluster, 0, "'app/'", "'other/'");
    let changed_at = Instant::now();
    cluster.start_node(0);
    let (code, _, errors) = follower.end();
    assert!(code == Some(1) && changed_at.elapsed() >= Duration::from_secs(3), "{errors}");
}

#[test]
fn a_host_that_hangs_with_the_turn_is_named() {
    let fleet = Fleet::new();
    let followers = fleet.start_all(Fleet::pull);
    let holder = fleet.hold_trial();
    set(&fleet.caller, "app/site", "newer");
    let (code, output, errors) = fleet.caller.start(&["rollout", "app/", "--wait=0s"]).end();
    fleet.release();

    assert_eq!((code, output.matches("has the turn").count()), (Some(124), 1), "{output}");
    assert!(output.contains(&format!("/{}/out  trying", ["a", "b", "c"][holder])), "{output}");
    let process = followers[holder].0.id();
    assert!(errors.contains(&format!(":{process} holds the lock rollout/app/turn")), "{errors}");
}
