//! `keva service pause` and `resume`.

use rustix::process::Signal;
use support::caller::Caller;
use support::cluster::{Cluster, wait_until};

use crate::program::outcome;

#[test]
fn a_paused_service_causes_no_alert_until_it_is_resumed() {
    let cluster = Cluster::start(1);
    let caller = Caller::new(&cluster, "caller");
    caller.check(&["once", "job", "--every", "366d", "--service", "report", "--", "false"], 1, "", "");
    for action in [&["pause", "--for", "2h"][..], &["resume"]] {
        caller.check(&[&["service"], action, &["reprot"]].concat(), 1, "", "there is no service reprot");
    }

    let (code, output, errors) = outcome(&mut caller.keva(&["service", "pause", "report", "--for", "2h"]));
    assert!(code == 0 && output.starts_with("report is paused by 127."), "{output}{errors}");
    let (code, table, errors) = outcome(&mut caller.keva(&["services", "--strict"]));
    assert_eq!((code, errors.as_str()), (0, ""));
    assert!(
        table.contains(output.trim_start_matches("report is ")) && table.contains("exit code 1"),
        "{table}"
    );

    assert_eq!(outcome(&mut caller.keva(&["backup", "saved"])).0, 0);
    for _ in 0..2 {
        caller.check(&["service", "resume", "report"], 0, "report is not paused\n", "");
    }
    assert_eq!(outcome(&mut caller.keva(&["restore", "--merge", "saved"])).0, 0);
    assert_eq!(outcome(&mut caller.keva(&["services", "--strict"])).0, 1);
}

#[test]
fn a_paused_service_still_fails_over() {
    let cluster = Cluster::start(1);
    let caller = Caller::new(&cluster, "caller");
    let start = |name: &str| {
        caller.start(&[
            "lock",
            "seat",
            "--service",
            "s",
            "--",
            "sh",
            "-c",
            &format!("echo x > {name}; exec sleep 600"),
        ])
    };
    let first = start("first");
    caller.wait_file("first");
    wait_until("the pause", || outcome(&mut caller.keva(&["service", "pause", "s", "--for", "1h"])).0 == 0);
    let _second = start("second");
    first.send(Signal::TERM);
    caller.wait_file("second");
}
