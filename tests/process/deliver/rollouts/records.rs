//! The records because of which `keva rollout` waits for a host that does not report.

use rustix::process::Signal;

use super::Fleet;
use crate::deliver::set;
use crate::program::write;
use support::caller::Running;
use support::cluster::wait_for;

impl Fleet {
    /// Runs `keva rollout`, and returns its exit code and all that it has printed.
    fn rollout(&self, options: &[&str]) -> (Option<i32>, String) {
        let (code, output, errors) = self.caller.start(&[&["rollout", "app/"], options].concat()).end();
        (code, output + &errors)
    }

    fn record_count(&self) -> usize {
        self.caller.start(&["keys", "rollout/app/expected/"]).end().1.lines().count()
    }

    fn await_record(&self) -> String {
        wait_for("a record", || {
            let (_, keys, _) = self.caller.start(&["keys", "rollout/app/expected/"]).end();
            keys.lines().next().map(String::from)
        })
    }

    /// Two hosts have the keys. Then the one with `--service` stops, and its report ends.
    fn with_stopped_service() -> (Fleet, Running) {
        let fleet = Fleet::new();
        let service = fleet.pull_with(0, "--service=app");
        fleet.expect(0, &["current"]);
        let running = fleet.pull(1);
        fleet.expect(0, &["current"; 2]);
        service.send(Signal::TERM);
        service.end();
        set(&fleet.caller, "app/site", "better");
        // The rollout is complete for one host only when the other's report has expired.
        fleet.expect(0, &["current"]);
        (fleet, running)
    }
}

#[test]
fn a_rollout_waits_for_a_stopped_service_until_its_record_is_deleted() {
    let (fleet, _running) = Fleet::with_stopped_service();
    let (code, text) = fleet.rollout(&["--wait=0s"]);
    assert!(code == Some(124) && text.contains("gone"), "{text}");

    let (_, keys, _) = fleet.caller.start(&["keys", "rollout/app/expected/"]).end();
    let record = keys.lines().find(|key| key.ends_with(":app")).expect("the record of the service");
    assert!(text.contains(&format!("keva rm {record}")), "{text}");
    fleet.caller.check(&["rm", record], 0, "", "");
    assert_eq!(fleet.rollout(&[]).0, Some(0));
}

#[test]
fn a_rollout_waits_for_a_killed_host_until_it_is_back() {
    let fleet = Fleet::new();
    let mut followers = fleet.start_all(Fleet::pull);
    let killed = followers.remove(0);
    killed.send(Signal::KILL);
    killed.end();
    set(&fleet.caller, "app/site", "better");
    fleet.expect(0, &["current"; 2]);
    let (code, text) = fleet.rollout(&["--wait=0s"]);
    assert!(code == Some(124) && text.contains("gone"), "{text}");

    let _restarted = fleet.pull(0);
    assert_eq!(fleet.rollout(&[]).0, Some(0));
}

#[test]
fn a_host_without_a_service_deletes_its_record_when_it_is_stopped() {
    for start in [Fleet::pull, Fleet::env] {
        let fleet = Fleet::new();
        let follower = start(&fleet, 0);
        fleet.expect(0, &["current"]);
        assert_eq!(fleet.record_count(), 1);
        follower.send(Signal::TERM);
        follower.end();
        assert_eq!(fleet.record_count(), 0);
    }
}

#[test]
fn only_a_program_that_has_failed_leaves_its_record() {
    for (code, records) in [(0, 0), (7, 1)] {
        let fleet = Fleet::new();
        let program = format!("until [ -e end ]; do sleep 0.01; done; exit {code}");
        let env =
            ["env", "app/", "--restart", "--rollout", "--cache=cache", "--check-for=0s", "--timeout=4m"];
        let follower = fleet.hosts[0].start(&[&env[..], &["--", "sh", "-c", &program]].concat());
        fleet.expect(0, &["current"]);
        write(fleet.hosts[0].directory.join("end"), "");
        assert_eq!((follower.end().0, fleet.record_count()), (Some(code), records));
    }
}

#[test]
fn a_process_that_is_stopped_leaves_the_record_of_its_successor() {
    let fleet = Fleet::new();
    let old = fleet.pull(0);
    fleet.expect(0, &["current"]);
    let key = fleet.await_record();
    set(&fleet.caller, &key, r#"{"process":"successor"}"#);
    old.send(Signal::TERM);
    old.end();
    assert_eq!(fleet.record_count(), 1);
}

#[test]
fn a_running_service_writes_a_deleted_record_again_at_the_next_change() {
    let fleet = Fleet::new();
    let _service = fleet.pull_with(0, "--service=app");
    let record = fleet.await_record();
    fleet.caller.check(&["rm", &record], 0, "", "");
    set(&fleet.caller, "app/site", "better");
    assert_eq!(fleet.await_record(), record);
    assert_eq!(fleet.rollout(&[]).0, Some(0));
}
