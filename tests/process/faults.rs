//! Real processes that are killed, asked to stop and paused under load: no acknowledged write is lost, none takes
//! effect twice, and clients of the other nodes notice nothing but a pause. `scripts/bench.sh` says how long it is.

use std::fs;
use std::process::Command;
use std::time::{Duration, Instant};

use keva::limits::STANDSTILL_MS;

use support::cluster::{Cluster, ClusterOptions, LONG_WAIT_TIME, report, wait_for};
use support::failover::{FailoverRound, StopMethod, describe, run_round, wait_acknowledged};
use support::http_client::{HttpClient, Request};
use support::workload::{Acknowledged, FailedWrite, Writer, WriterReport};
use support::workload::{assert_all_there, assert_none_there, write_once};

/// Kills of the leader under load.
const LEADER_KILLS: usize = 50;
/// Leaders asked to stop under load.
const LEADER_TERMINATIONS: usize = 12;
/// Kills of the whole cluster under load.
const CLUSTER_KILLS: usize = 20;
/// Pauses of the leader.
const LEADER_PAUSES: usize = 8;

/// Everything that was promised so far, to be looked at again in the end.
#[derive(Default)]
struct Promises {
    acknowledged: Vec<Acknowledged>,
    refused: Vec<FailedWrite>,
}

impl Promises {
    fn take(&mut self, client: &mut HttpClient, report: &WriterReport) {
        assert_all_there(client, &report.acknowledged);
        assert_none_there(client, &report.failed_writes);
        self.acknowledged.extend_from_slice(&report.acknowledged);
        self.refused.extend_from_slice(&report.failed_writes);
    }

    /// Restarts the whole cluster and looks through every node.
    fn check_again(&self, cluster: &mut Cluster) {
        let all: Vec<usize> = (0..cluster.len()).collect();
        cluster.kill_at_once(&all);
        for position in &all {
            cluster.node(*position).start();
        }
        cluster.wait_all_ready();
        for (position, part) in self.acknowledged.chunks(self.acknowledged.len().div_ceil(3)).enumerate() {
            assert_all_there(&mut cluster.client(position), part);
        }
        assert_none_there(&mut cluster.client(0), &self.refused);
    }
}

fn assert_no_wrong_answer(reports: &[WriterReport]) {
    for failed_write in reports.iter().flat_map(|report| &report.failed_writes) {
        assert!(failed_write.kind != support::workload::FailureKind::Wrong, "{failed_write}");
    }
}

/// Rounds of leaders that go. Clients of the other nodes must not see a single error.
fn change_leaders(stop_method: StopMethod, rounds: usize) {
    let mut cluster = Cluster::start(3);
    let mut promises = Promises::default();
    let mut gaps = Vec::new();
    for number in 0..rounds {
        let round: FailoverRound = run_round(&mut cluster, stop_method, &format!("round-{number}"));
        let failed_writes: Vec<String> = round.bystander_failures().map(ToString::to_string).collect();
        assert!(
            failed_writes.is_empty(),
            "round {number}: clients of the other nodes saw errors: {failed_writes:#?}"
        );
        assert_no_wrong_answer(std::slice::from_ref(&round.of_stopped_node));
        gaps.push(round.longest_gap());
        let mut client = cluster.client(number % 3);
        for one in round.bystanders.iter().chain([&round.of_stopped_node]) {
            promises.take(&mut client, one);
        }
    }
    promises.check_again(&mut cluster);
    report(&format!(
        "leader gone by {stop_method:?}, {rounds} times, longest pause of a client: {}; {} writes kept",
        describe(gaps),
        promises.acknowledged.len()
    ));
}

#[test]
fn killed_leader_costs_a_pause_and_no_error() {
    change_leaders(StopMethod::Kill, LEADER_KILLS);
}

#[test]
fn leader_that_is_asked_to_stop_hands_over() {
    change_leaders(StopMethod::Terminate, LEADER_TERMINATIONS);
}

#[test]
fn whole_cluster_killed_under_load_keeps_every_acknowledged_write() {
    let mut cluster = Cluster::start(3);
    let mut promises = Promises::default();
    for number in 0..CLUSTER_KILLS {
        let writers: Vec<Writer> = (0..6)
            .map(|client| Writer::start(cluster.client_address(client % 3), format!("all-{number}/{client}")))
            .collect();
        wait_acknowledged(&writers, &[0; 6]);
        cluster.kill_at_once(&[0, 1, 2]);
        let reports: Vec<WriterReport> = writers.into_iter().map(Writer::stop).collect();
        assert_no_wrong_answer(&reports);
        for position in 0..3 {
            cluster.node(position).start();
        }
        cluster.wait_all_ready();
        let mut client = cluster.client(number % 3);
        for one in &reports {
            promises.take(&mut client, one);
        }
    }
    promises.check_again(&mut cluster);
    report(&format!(
        "whole cluster killed {CLUSTER_KILLS} times: {} writes kept",
        promises.acknowledged.len()
    ));
}

// A leader that slept through its own deposition must not answer from what it remembers.
#[test]
fn paused_leader_answers_no_stale_read() {
    let mut cluster = Cluster::start_with(&ClusterOptions::new(3).wait_time("0.5"));
    let read = Request::new("GET", "/v1/storage/key/paused", &[], b"");
    let mut fresh_answers = 0;
    for number in 0..LEADER_PAUSES {
        let leader = cluster.leader();
        let others = cluster.others(leader);
        let mut writer = cluster.client(others[0]);
        let old = format!("old {number}");
        write_once(&mut writer, "paused", &old).expect("the cluster is whole");

        // Connections that the leader has accepted, and some that it finds when it wakes up.
        let mut clients: Vec<HttpClient> = (0..8).map(|_| cluster.client(leader)).collect();
        for client in &mut clients[..4] {
            assert_eq!(client.send(&read).expect("an answer").text(), old);
        }
        cluster.node(leader).pause();
        cluster.wait_leader(&others);
        let new = format!("new {number}");
        let revision =
            wait_for("a write without the old leader", || write_once(&mut writer, "paused", &new).ok());
        // Asked after the new value was acknowledged, answered by the deposed leader as soon as it wakes up.
        for client in &mut clients {
            client.start(&read).expect("the kernel takes the request for the paused process");
        }
        cluster.node(leader).resume();
        for client in &mut clients {
            let answer = client.finish(&read).expect("an answer");
            match answer.status {
                200 => {
                    assert_eq!(answer.text(), new, "round {number}: stale read, {answer:?}");
                    assert_eq!(answer.etag(), Some(revision));
                    fresh_answers += 1;
                }
                503 | 504 => {}
                _ => panic!("unexpected answer: {answer:?}"),
            }
        }
        cluster.wait_all_ready();
    }
    assert!(fresh_answers > 0, "a leader that wakes up can ask the new one; not one read was answered");
    report(&format!(
        "leader paused {LEADER_PAUSES} times: {fresh_answers} of {} reads answered",
        8 * LEADER_PAUSES
    ));
}

// A follower that sleeps is not missed.
#[test]
fn paused_follower_is_not_missed() {
    let mut cluster = Cluster::start_with(&ClusterOptions::new(3).wait_time(LONG_WAIT_TIME));
    let leader = cluster.leader();
    let others = cluster.others(leader);
    cluster.node(others[0]).pause();
    let writers = [leader, others[1]]
        .map(|position| Writer::start(cluster.client_address(position), format!("p{position}")));
    wait_acknowledged(&writers, &[0, 0]);
    cluster.node(others[0]).resume();
    let so_far = [writers[0].acknowledged(), writers[1].acknowledged()];
    wait_acknowledged(&writers, &so_far);
    let mut client = cluster.client(others[0]);
    for writer in writers {
        let report = writer.stop();
        assert!(report.failed_writes.is_empty(), "{:?}", report.failed_writes);
        // The one that slept has everything.
        assert_all_there(&mut client, &report.acknowledged);
    }
    assert_eq!(cluster.leader(), leader, "nobody had a reason to elect another leader");
}

/// What comes out of a socket after a standstill was sent before it. The client has given up, and others may have written since.
#[test]
fn a_request_from_before_a_standstill_is_not_carried_out() {
    let mut cluster = Cluster::start(1);
    let mut client = cluster.client(0);
    let add = Request::new("POST", "/v1/storage/key/visits?add=1&timeout=1s", &[], b"");
    // The connection is there before the standstill.
    client.start(&add).expect("sent");
    assert_eq!(client.finish(&add).expect("an answer").text(), "1");
    cluster.node(0).pause();
    client.start(&add).expect("sent");
    let began = Instant::now();
    wait_for("more than the request's time", || {
        (began.elapsed() > 2 * Duration::from_millis(STANDSTILL_MS)).then_some(())
    });
    cluster.node(0).resume();
    let late = client.finish(&add).expect("an answer");
    assert_eq!((late.status, late.text().contains("\"applied\":\"no\"")), (503, true), "{late:?}");
    assert_eq!(cluster.client(0).ask("GET", "/v1/storage/key/visits", &[], b"").text(), "1");
}

/// The system's clock for intervals stands still while a host sleeps. Here all others are an hour further once a file is there.
#[test]
fn a_key_does_not_live_longer_on_a_host_that_sleeps() {
    const CLOCK: &str = "#include <stdlib.h>\n#include <time.h>\n#include <unistd.h>\n#include <sys/syscall.h>\n\
        int clock_gettime(clockid_t clock, struct timespec *time) {\n\
        int result = syscall(SYS_clock_gettime, clock, time);\n\
        if (clock != CLOCK_MONOTONIC && access(getenv(\"SLEPT\"), F_OK) == 0) time->tv_sec += 3600;\n\
        return result; }\n";
    let mut cluster = Cluster::create(&ClusterOptions::new(1));
    let [source, library, slept] = ["clock.c", "clock.so", "slept"].map(|it| cluster.directory().join(it));
    fs::write(&source, CLOCK).expect("written");
    let built = Command::new("cc").args(["-shared", "-fPIC", "-o"]).args([&library, &source]).status();
    assert!(built.is_ok_and(|status| status.success()), "Rust's own linker is cc");
    let variables = [format!("LD_PRELOAD={}", library.display()), format!("SLEPT={}", slept.display())];
    cluster.node(0).set_launcher([String::from("env")].into_iter().chain(variables).collect());
    cluster.start_node(0);
    assert_eq!(cluster.client(0).ask("PUT", "/v1/storage/key/session?ttl=30m", &[], b"x").status, 200);
    fs::write(&slept, "").expect("written");
    wait_for("the key to expire", || {
        let answer = cluster.client(0).send(&Request::new("GET", "/v1/storage/key/session", &[], b""));
        answer.ok().filter(|answer| answer.status == 204)
    });
}
