//! Stops the leader while clients write, and measures what they notice.

use std::time::Duration;

use super::cluster::{Cluster, wait_until};
use super::workload::{FailedWrite, Writer, WriterReport};

/// Writes that every client gets acknowledged before and after the leader goes.
const WRITES_AROUND: usize = 30;

/// How the leader is stopped.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum StopMethod {
    /// `kill -9`.
    Kill,
    /// SIGTERM: it may transfer leadership first.
    Terminate,
}

/// One change of the leader, as clients have seen it.
#[derive(Debug)]
pub struct FailoverRound {
    /// The clients of the other nodes.
    pub bystanders: Vec<WriterReport>,
    /// The client of the stopped node.
    pub of_stopped_node: WriterReport,
}

impl FailoverRound {
    /// The longest pause that a client of another node has seen between two acknowledged writes.
    pub fn longest_gap(&self) -> Duration {
        self.bystanders.iter().map(WriterReport::longest_gap).max().unwrap_or_default()
    }

    /// What went wrong for clients of the other nodes.
    pub fn bystander_failures(&self) -> impl Iterator<Item = &FailedWrite> {
        self.bystanders.iter().flat_map(|report| &report.failed_writes)
    }
}

/// Lets clients write through every node, stops the leader, waits until the other nodes accept writes again, and
/// restarts it. `name` makes the keys unique.
pub fn run_round(cluster: &mut Cluster, stop_method: StopMethod, name: &str) -> FailoverRound {
    let leader = cluster.leader();
    let writer = |position: usize| {
        Writer::start(cluster.client_address(position), format!("{name}/host{}", position + 1))
    };
    let of_stopped_node = writer(leader);
    let bystanders: Vec<Writer> = cluster.others(leader).into_iter().map(writer).collect();
    wait_acknowledged(&bystanders, &[0; 8]);
    wait_acknowledged(std::slice::from_ref(&of_stopped_node), &[0]);

    let offset = cluster.node(leader).log_length();
    match stop_method {
        StopMethod::Kill => cluster.node(leader).kill(),
        StopMethod::Terminate => cluster.node(leader).terminate(),
    }
    let so_far: Vec<usize> = bystanders.iter().map(Writer::acknowledged).collect();
    if stop_method == StopMethod::Terminate {
        let status = cluster.node(leader).wait_exit();
        assert!(status.success(), "a node that is asked to stop ends with {status}, not with 0");
        let said = cluster.node(leader).log_since(offset);
        let has_left = said.contains("following host") || said.contains("looking for another");
        assert!(has_left, "it was the leader until it ended: {said}");
    }
    wait_acknowledged(&bystanders, &so_far);
    let round = FailoverRound {
        bystanders: bystanders.into_iter().map(Writer::stop).collect(),
        of_stopped_node: of_stopped_node.stop(),
    };
    cluster.start_node(leader);
    cluster.wait_all_ready();
    round
}

/// Makes the node with this position the leader.
pub fn make_leader(cluster: &Cluster, wanted: usize) {
    let target = format!("/v1/cluster/leader?to=host{}", wanted + 1);
    let mut client = cluster.client(wanted);
    wait_until("the node to lead", || client.ask("POST", &target, &[], b"").status == 200);
}

/// Waits until each writer has `WRITES_AROUND` more acknowledged writes than in `so_far`.
pub fn wait_acknowledged(writers: &[Writer], so_far: &[usize]) {
    for (writer, before) in writers.iter().zip(so_far) {
        wait_until("acknowledged writes", || writer.acknowledged() >= before + WRITES_AROUND);
    }
}

/// Summarizes durations in one line.
pub fn describe(mut durations: Vec<Duration>) -> String {
    durations.sort_unstable();
    let at = |part: f64| -> f64 {
        let position = ((durations.len() - 1) as f64 * part).round() as usize;
        durations[position].as_secs_f64() * 1e3
    };
    let below = |limit: u64| durations.iter().filter(|one| **one < Duration::from_millis(limit)).count();
    format!(
        "min {:.0}, median {:.0}, p90 {:.0}, max {:.0} ms; below 200 ms: {} of {total}, below 500 ms: {} of {total}",
        at(0.0),
        at(0.5),
        at(0.9),
        at(1.0),
        below(200),
        below(500),
        total = durations.len()
    )
}
