//! `GET /metrics`: what a node knows and counts, in the text format of Prometheus, version 0.0.4
//! (<https://prometheus.io/docs/instrumenting/exposition_formats/>).
//!
//! Names follow its conventions: `keva_` in front, base units (seconds, bytes) and `_total` behind counters. What every
//! process has, memory for instance, is called `process_` as by all programs. A name that was published once keeps its
//! meaning.

use std::fmt::{Display, Write as _};
use std::time::Duration;

use crate::api::summary::Summary;
use crate::api::view::{Member, MemberState, NodeView};
use crate::http::response::Response;
use crate::http::status::Status;
use crate::metrics::process::ProcessUse;
use crate::metrics::{Histogram, TurnTimes};
use crate::replica::io::{MemberStatus, RoleName};

/// The format, as HTTP names it.
const METRICS: &str = "text/plain; version=0.0.4; charset=utf-8";
/// Room for the usual page, in bytes.
const PAGE_BYTES: usize = 16 << 10;
const WRITE_TO_MEMORY: &str = "writing to a String cannot fail";

/// The page.
pub(super) fn metrics(view: &NodeView<'_>) -> Response {
    let mut page = Page(String::with_capacity(PAGE_BYTES));
    describe_node(&mut page, view);
    describe_log(&mut page, view);
    describe_peers(&mut page, view);
    describe_requests(&mut page, view);
    describe_disk(&mut page, view);
    describe_turns(&mut page, view.turns);
    if let Some(process) = ProcessUse::read() {
        describe_process(&mut page, &process);
    }
    Response::new(Status::OK, METRICS, page.0)
}

fn describe_node(page: &mut Page, view: &NodeView<'_>) {
    let status = &view.status;
    page.head("keva_build_info", GAUGE, "The program's version and the node's identity; always 1.");
    let labels = [("version", env!("KEVA_VERSION")), ("node", view.own_identity())];
    page.sample("keva_build_info", &labels, 1);
    let is_leader = u8::from(status.role == RoleName::Leader);
    page.gauge("keva_is_leader", "1 on the node that leads, as far as it knows.", is_leader);
    let has_leader = u8::from(status.leader.is_some());
    page.gauge("keva_has_leader", "1 while the node knows who leads the cluster.", has_leader);
    let Summary { spare, problems, .. } = Summary::of(view);
    page.gauge(
        "keva_works",
        "1 while reads and writes work, as far as the node knows.",
        u8::from(spare.is_some()),
    );
    page.gauge("keva_problems", "How many things need attention: keva status names them.", problems.len());
    if let Some(spare) = spare.filter(|_| status.role == RoleName::Leader) {
        let help = "On the leader: how many more nodes may fail before reads and writes stop.";
        page.gauge("keva_failures_tolerated", help, spare);
    }
    let help = "1 if the node has a vote, 0 while it waits for the cluster or its data.";
    page.gauge("keva_is_voter", help, u8::from(status.standing == MemberStatus::Voter));
    if let Some(certificate) = view.certificate {
        let help = "When the certificate in certificate_file expires, in seconds since 1970.";
        page.gauge("keva_certificate_expiry_timestamp_seconds", help, certificate.ends);
    }
    let voters = view.voters().count();
    let states = [("voter", voters), ("copy", view.members.len() - voters)];
    let help = "How many members vote, and how many have a copy only.";
    page.family("keva_members", GAUGE, help, "state", states);
    page.gauge("keva_term", "The term that the node is in.", status.term);
    page.gauge("keva_keys", "Keys in the store.", status.keys);
    page.gauge("keva_data_bytes", "Bytes of these keys and their values.", status.data_bytes);
}

fn describe_log(page: &mut Page, view: &NodeView<'_>) {
    let status = &view.status;
    page.gauge("keva_commit_index", "The last entry that is known to be committed.", status.commit_index);
    page.gauge("keva_applied_index", "The last entry that is applied to the store.", status.applied_index);
    page.gauge("keva_synced_index", "The last entry that is durable on this node.", view.synced_index);
    let help = "The entry right before the first one in the log.";
    page.gauge("keva_log_start_index", help, status.log_start.index);
    page.gauge("keva_log_last_index", "The last entry in the log.", status.last_index);
    let snapshot = status.snapshot.unwrap_or_default();
    let help = "The last entry that the newest snapshot covers, 0 without one.";
    page.gauge("keva_snapshot_index", help, snapshot.last.index);
    page.gauge("keva_snapshot_bytes", "Size of the newest snapshot.", snapshot.bytes);
    let (written, bytes) = status.snapshot_draft.map_or((0, 0), |draft| (draft.written, draft.bytes));
    let help = "Size of the snapshot in the making, the node's own or the leader's; 0 while there is none.";
    page.gauge("keva_snapshot_draft_bytes", help, bytes);
    page.gauge("keva_snapshot_draft_written_bytes", "How much of it is there.", written);
    let help = "Bytes of the log's entries that the newest snapshot does not cover.";
    page.gauge("keva_log_bytes", help, view.log_bytes);
}

fn describe_peers(page: &mut Page, view: &NodeView<'_>) {
    // Two samples must not have the same labels.
    let is_peer = |member: &&Member<'_>| member.number != view.status.id && member.state != MemberState::Lost;
    let mut describe = |name, help, value: fn(&Member<'_>) -> Option<u64>| {
        let peers = view.members.iter().filter(is_peer);
        page.family(name, GAUGE, help, "peer", peers.filter_map(|peer| Some((peer.identity, value(peer)?))));
    };
    if view.members.len() > 1 {
        let help = "1 while a link to the other node stands.";
        describe("keva_peer_connected", help, |peer| Some(u64::from(peer.connected)));
    }
    // Only a leader knows.
    if !view.status.peers.is_empty() {
        let help = "On the leader: the other node's log is known to equal the leader's up to here.";
        describe("keva_peer_match_index", help, |peer| peer.r#match);
        let help = "On the leader: entries of its log that the other node is not known to have.";
        describe("keva_peer_lag_entries", help, |peer| peer.lag);
    }
}

fn describe_requests(page: &mut Page, view: &NodeView<'_>) {
    let help = "Answered requests of clients, by the class of the answer's status.";
    page.family("keva_http_requests_total", COUNTER, help, "class", view.responses.by_class());
    let name = "keva_key_request_duration_seconds";
    page.head(name, HISTOGRAM, "How long a read or write of a key took inside the node.");
    for (work, durations) in view.responses.by_work() {
        page.histogram(name, &[("work", work)], &durations);
    }
    page.gauge("keva_client_connections", "Open connections of clients.", view.client_connections);
    page.gauge("keva_watchers", "Streams and waiting requests that follow keys.", view.watchers);
    let (clients, peers) = (view.client_traffic, view.peer_traffic);
    page.counter("keva_client_received_bytes_total", "Bytes read from clients.", clients.received.get());
    page.counter("keva_client_sent_bytes_total", "Bytes written to clients.", clients.sent.get());
    page.counter("keva_peer_received_bytes_total", "Bytes read from other nodes.", peers.received.get());
    page.counter("keva_peer_sent_bytes_total", "Bytes written to other nodes.", peers.sent.get());
    let waiting = &view.in_flight;
    page.gauge("keva_waiting_writes", "Writes of this node's clients without an answer.", waiting.writes);
    page.gauge("keva_waiting_write_bytes", "Bytes of these writes.", waiting.write_bytes);
    let help = "Reads of this node's clients that wait to be confirmed.";
    page.gauge("keva_waiting_reads", help, waiting.reads);
    let help = "On the leader: bytes of other nodes' writes not yet in the log.";
    page.gauge("keva_held_bytes", help, waiting.held_bytes);
    let help = "On the leader: bytes in the log that are not committed.";
    page.gauge("keva_uncommitted_bytes", help, waiting.uncommitted_bytes);
}

fn describe_disk(page: &mut Page, view: &NodeView<'_>) {
    let help = "1 while the node's disk has no room for more data.";
    page.gauge("keva_disk_full", help, u8::from(view.status.is_full));
    let storage = &view.storage;
    if let Some(space) = storage.space {
        let help = "Size of the disk that holds the working directory.";
        page.gauge("keva_disk_bytes", help, space.bytes);
        page.gauge("keva_disk_free_bytes", "What the node may still use of it.", space.free_bytes);
    }
    let help = "Bytes of entries that were appended to the log, without what its files add.";
    page.counter("keva_log_written_bytes_total", help, storage.log_bytes);
    let help = "Bytes of snapshots that were written, the node's own and those from a leader.";
    page.counter("keva_snapshot_written_bytes_total", help, storage.snapshot_bytes);
    let name = "keva_sync_duration_seconds";
    page.head(name, HISTOGRAM, "How long the disk took to make a turn's entries and votes durable.");
    page.histogram(name, &[], &storage.syncs);
}

fn describe_turns(page: &mut Page, turns: &TurnTimes) {
    let kinds = [("none", &turns.plain), ("making", &turns.making_snapshot)];
    let name = "keva_turn_duration_seconds";
    let help = "Turns of the loop without their wait for work, by whether a snapshot was in the making.";
    page.head(name, HISTOGRAM, help);
    for (snapshot, turns) in kinds {
        page.histogram(name, &[("snapshot", snapshot)], &turns.durations);
    }
    let help = "The longest of these turns since the start of the process.";
    let longest = kinds.map(|(snapshot, turns)| (snapshot, Seconds(turns.longest)));
    page.family("keva_turn_seconds_max", GAUGE, help, "snapshot", longest);
}

fn describe_process(page: &mut Page, process: &ProcessUse) {
    let help = "Time of processors, spent by the process.";
    page.counter("process_cpu_seconds_total", help, Seconds(process.cpu));
    let help = "When the process was started, in seconds since 1970.";
    page.gauge("process_start_time_seconds", help, Seconds(process.started));
    let help = "Memory that the process has, with what it has read of its files.";
    page.gauge("process_resident_memory_bytes", help, process.resident_bytes);
    let help = "Addresses that the process uses; there need not be memory behind them.";
    page.gauge("process_virtual_memory_bytes", help, process.virtual_bytes);
    page.gauge("process_open_fds", "Open files and sockets.", process.descriptors);
    page.gauge("process_max_fds", "Most files and sockets that may be open.", process.descriptors_max);
}

/// What the format calls a metric that only ever grows while the process lives.
const COUNTER: &str = "counter";
/// One that goes up and down.
const GAUGE: &str = "gauge";
/// Counts by size.
const HISTOGRAM: &str = "histogram";

/// The text that has been written so far.
struct Page(String);

impl Page {
    /// A metric with one number that goes up and down.
    fn gauge(&mut self, name: &str, help: &str, value: impl Display) {
        self.head(name, GAUGE, help);
        self.sample(name, &[], value);
    }

    /// A metric with one number that only grows.
    fn counter(&mut self, name: &str, help: &str, value: impl Display) {
        self.head(name, COUNTER, help);
        self.sample(name, &[], value);
    }

    /// A metric with a number for each of some values of a label.
    fn family<'a>(
        &mut self,
        name: &str,
        kind: &str,
        help: &str,
        label: &str,
        samples: impl IntoIterator<Item = (&'a str, impl Display)>,
    ) {
        self.head(name, kind, help);
        for (text, value) in samples {
            self.sample(name, &[(label, text)], value);
        }
    }

    /// The head of a metric. All its samples follow, and nothing else.
    fn head(&mut self, name: &str, kind: &str, help: &str) {
        writeln!(self.0, "# HELP {name} {help}\n# TYPE {name} {kind}").expect(WRITE_TO_MEMORY);
    }

    /// A label's value may be any text; three characters are written with a backslash.
    fn sample(&mut self, name: &str, labels: &[(&str, &str)], value: impl Display) {
        self.0.push_str(name);
        for (position, (label, text)) in labels.iter().enumerate() {
            let opening = if position == 0 { '{' } else { ',' };
            let text = text.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n");
            write!(self.0, "{opening}{label}=\"{text}\"").expect(WRITE_TO_MEMORY);
        }
        let closing = if labels.is_empty() { "" } else { "}" };
        writeln!(self.0, "{closing} {value}").expect(WRITE_TO_MEMORY);
    }

    /// The samples of one histogram. Its buckets count everything up to their end.
    fn histogram(&mut self, name: &str, labels: &[(&str, &str)], histogram: &Histogram) {
        let bucket = format!("{name}_bucket");
        for (end, count) in histogram.cumulative() {
            let end = end.map_or("+Inf".to_owned(), |end| Seconds(end).to_string());
            let labels: Vec<(&str, &str)> = labels.iter().copied().chain([("le", end.as_str())]).collect();
            self.sample(&bucket, &labels, count);
        }
        self.sample(&format!("{name}_sum"), labels, Seconds(histogram.sum()));
        self.sample(&format!("{name}_count"), labels, histogram.count());
    }
}

/// A duration in seconds, as short as it can be written exactly to the microsecond.
struct Seconds(Duration);

impl Display for Seconds {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.as_secs_f64().fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_cannot_end_early() {
        let mut page = Page(String::new());
        page.sample("name", &[("label", "a\\b\"c\nd\u{fc}"), ("other", "")], 7);
        assert_eq!(page.0, "name{label=\"a\\\\b\\\"c\\nd\u{fc}\",other=\"\"} 7\n");
    }

    #[test]
    fn seconds_are_plain_numbers() {
        let text = |micros| Seconds(Duration::from_micros(micros)).to_string();
        assert_eq!([text(0), text(100), text(2_500), text(100_000)], ["0", "0.0001", "0.0025", "0.1"]);
    }
}
