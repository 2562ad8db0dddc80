//! The records because of which `keva rollout` waits for a host that does not report.

use rustix::process::Signal;

use super::Fleet;
use crate::deliver::set;
use support::caller::Running;
use support::cluster::wait_for;

impl Fleet {
    /// Runs `keva rollout`, and returns its exit code and all that it has printed.
    fn rollout(&self, options: &[&str]) -> (Option<i32>, String) {
        let (code, output, errors) = self.caller.start(&[&["rollout", "app/"], options].concat()).end();
        (code, output + &errors)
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

    let record = fleet.await_record();
    assert!(text.contains(&format!("keva rm {record}")), "{text}");
    fleet.caller.check(&["rm", &record], 0, "", "");
    assert_eq!(fleet.rollout(&[]).0, Some(0));
}

#[test]
fn a_rollout_without_records_says_that_it_counts_only_running_hosts() {
    let fleet = Fleet::new();
    let _running = fleet.pull(0);
    let (code, text) = fleet.rollout(&[]);
    assert!(code == Some(0) && text.contains("only running hosts"), "{text}");
    assert!(!fleet.expect(0, &["current"]).contains("only running hosts"));
}

#[test]
fn a_running_service_writes_a_deleted_record_again_at_the_next_change() {
    let fleet = Fleet::new();
    let _service = fleet.pull_with(0, "--service=app");
    let record = fleet.await_record();
    fleet.caller.check(&["rm", &record], 0, "", "");
    set(&fleet.caller, "app/site", "better");
    assert_eq!(fleet.await_record(), record);
    let (code, text) = fleet.rollout(&[]);
    assert!(code == Some(0) && !text.contains("only running hosts"), "{text}");
}
