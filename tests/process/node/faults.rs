//! Real processes that are killed, stopped or paused, and hosts that sleep. When the leader goes, clients of the other
//! nodes notice only a pause; `scripts/bench.sh` measures it. Random faults are in tests/chaos.

use std::time::{Duration, Instant};

use keva::common::limits::STANDSTILL_MS;

use crate::program::write;
use support::cluster::{Cluster, ClusterOptions, wait_for, wait_until};
use support::failover::{StopMethod, run_round};
use support::http_client::Request;
use support::preload::build_library;
use support::workload::{assert_all_there, assert_none_there};

/// Ends the leader under load, several times. Clients of the other nodes must not see an error.
fn change_leaders(stop_method: StopMethod) {
    let mut cluster = Cluster::start(3);
    for number in 0..6 {
        let round = run_round(&mut cluster, stop_method, &format!("round-{number}"));
        let failed_writes: Vec<String> = round.bystander_failures().map(ToString::to_string).collect();
        assert!(
            failed_writes.is_empty(),
            "round {number}: clients of the other nodes saw errors: {failed_writes:#?}"
        );
        for failed_write in &round.of_stopped_node.failed_writes {
            assert!(failed_write.kind != support::workload::FailureKind::Wrong, "{failed_write}");
        }
        let mut client = cluster.client(number % 3);
        for report in round.bystanders.iter().chain([&round.of_stopped_node]) {
            assert_all_there(&mut client, &report.acknowledged);
            assert_none_there(&mut client, &report.failed_writes);
        }
    }
}

#[test]
fn killed_leader_costs_a_pause_and_no_error() {
    change_leaders(StopMethod::Kill);
}

#[test]
fn stopped_leader_transfers_leadership() {
    change_leaders(StopMethod::Terminate);
}

/// A request that is read after a long pause may have been sent before it. Its client has given up, and other clients may
/// have written in the meantime.
#[test]
fn a_request_from_before_a_long_pause_is_not_applied() {
    let mut cluster = Cluster::start(1);
    let mut client = cluster.client(0);
    let add = Request::new("POST", "/v1/storage/key/visits?add=1&timeout=1s", &[], b"");
    // The connection is established before the pause.
    client.start(&add).expect("sent");
    assert_eq!(client.finish(&add).expect("an answer").text(), "1");
    cluster.node(0).pause();
    client.start(&add).expect("sent");
    let began = Instant::now();
    wait_until("more than the request's time", || began.elapsed() > 2 * Duration::from_millis(STANDSTILL_MS));
    cluster.node(0).resume();
    let late = client.finish(&add).expect("an answer");
    assert_eq!((late.status, late.text().contains("\"applied\":\"no\"")), (503, true), "{late:?}");
    assert_eq!(cluster.client(0).ask("GET", "/v1/storage/key/visits", &[], b"").text(), "1");
}

/// `CLOCK_MONOTONIC` stops while a host sleeps. To imitate that, all other clocks jump by an hour when a file appears.
#[test]
fn a_ttl_runs_while_the_host_sleeps() {
    const CLOCK: &str = "#include <stdlib.h>\n#include <time.h>\n#include <unistd.h>\n#include <sys/syscall.h>\n\
        int clock_gettime(clockid_t clock, struct timespec *time) {\n\
        int result = syscall(SYS_clock_gettime, clock, time);\n\
        if (clock != CLOCK_MONOTONIC && access(getenv(\"SLEPT\"), F_OK) == 0) time->tv_sec += 3600;\n\
        return result; }\n";
    let mut cluster = Cluster::create(&ClusterOptions::new(1));
    let library = build_library(cluster.directory(), CLOCK);
    let slept = cluster.directory().join("slept");
    let variables = [format!("LD_PRELOAD={}", library.display()), format!("SLEPT={}", slept.display())];
    cluster.node(0).set_launcher([String::from("env")].into_iter().chain(variables).collect());
    cluster.start_node(0);
    assert_eq!(cluster.client(0).ask("PUT", "/v1/storage/key/session?ttl=30m", &[], b"x").status, 200);
    write(&slept, "");
    wait_for("the key to expire", || {
        let answer = cluster.client(0).send(&Request::new("GET", "/v1/storage/key/session", &[], b""));
        answer.ok().filter(|answer| answer.status == 204)
    });
}
