//! `GET /metrics`: the node's metrics in the Prometheus text format, version 0.0.4
//! (<https://prometheus.io/docs/instrumenting/exposition_formats/>).
//!
//! Names follow the Prometheus conventions: the prefix `keva_`, base units (seconds, bytes), and the suffix
//! `_total` for counters. Standard process metrics have the prefix `process_`. A published name never changes
//! its meaning. To add a metric, see [`crate::node::metrics`].

use std::fmt::{Display, Write as _};
use std::time::Duration;

use crate::common::os::records::ProcessUse;
use crate::common::os::usage::process_use;
use crate::common::token_usage::{LimitStatus, UsageRow};
use crate::common::util::histogram::Histogram;
use crate::node::api::status::summary::Summary;
use crate::node::api::status::view::{Member, NodeView};
use crate::node::http::response::Response;
use crate::node::http::status::Status;
use crate::node::metrics::TurnTimes;
use crate::node::replica::io::{CoordinationStatus, HistoryStatus, MemberStatus, RoleName};

/// The media type of the format.
pub(super) const METRICS: &str = "text/plain; version=0.0.4; charset=utf-8";
/// The initial capacity, enough for a typical page.
const PAGE_BYTES: usize = 16 << 10;
const WRITE_TO_MEMORY: &str = "writing to a String cannot fail";

/// The response with all metrics.
#[must_use]
pub fn metrics(view: &NodeView<'_>) -> Response {
    let mut page = Page(String::with_capacity(PAGE_BYTES));
    describe_node(&mut page, view);
    describe_store(&mut page, view);
    describe_coordination(&mut page, &view.status.coordination);
    describe_history(&mut page, view.status.history);
    describe_log(&mut page, view);
    describe_peers(&mut page, view);
    describe_requests(&mut page, view);
    if let Some(usage) = view.usage {
        describe_tokens(&mut page, &usage.rows(view.responses.time.get()));
    }
    describe_token_limits(&mut page, &view.token_limits);
    describe_disk(&mut page, view);
    describe_turns(&mut page, view.turns);
    if let Some(process) = process_use() {
        describe_process(&mut page, &process);
    }
    Response::new(Status::OK, METRICS, page.0)
}

fn describe_node(page: &mut Page, view: &NodeView<'_>) {
    let status = &view.status;
    page.head("keva_build_info", GAUGE, "Always 1; the labels give the version and the node's name.");
    let labels = [("version", env!("KEVA_VERSION")), ("node", view.own_identity())];
    page.sample("keva_build_info", &labels, 1);

    let is_leader = u8::from(status.role == RoleName::Leader);
    page.gauge("keva_is_leader", "1 if this node considers itself the leader.", is_leader);
    let has_leader = u8::from(status.leader.is_some());
    page.gauge("keva_has_leader", "1 if this node knows the leader.", has_leader);

    let Summary { failures_tolerated, problems, .. } = Summary::of(view);
    let help = "1 if reads and writes work, as far as this node knows.";
    page.gauge("keva_works", help, u8::from(failures_tolerated.is_some()));
    page.gauge("keva_problems", "Problems that need attention; keva status lists them.", problems.len());
    if status.role == RoleName::Leader
        && let Some(failures) = failures_tolerated
    {
        let help = "On the leader: further node failures that the cluster would survive.";
        page.gauge("keva_failures_tolerated", help, failures);
    }

    if let Some(patience) = view.patience() {
        let help = "On a follower: the leader's silence after which a waiting request causes an election.";
        page.gauge("keva_failover_wait_seconds", help, Seconds(Duration::from_millis(patience.wait_ms)));
    }

    let help = "1 if this node is a voter, 0 if it is a learner or has not joined yet.";
    page.gauge("keva_is_voter", help, u8::from(status.member_status == MemberStatus::Voter));
    if let Some(certificate) = view.certificate {
        let help = "Expiry of the certificate in certificate_file, as Unix time.";
        page.gauge("keva_certificate_expiry_timestamp_seconds", help, certificate.ends);
    }

    let voters = view.voters().count();
    let states = [("voter", voters), ("copy", view.members.len() - voters)];
    let help = "Members by state: voter, or copy for a member without a vote.";
    page.family("keva_members", GAUGE, help, "state", states);
    page.gauge("keva_term", "The current Raft term.", status.term);
    page.gauge("keva_format_level", "The cluster's format level; keva upgrade raises it.", status.level);
}

fn describe_store(page: &mut Page, view: &NodeView<'_>) {
    let status = &view.status;
    page.gauge("keva_keys", "Keys in the store.", status.keys);
    page.gauge("keva_data_bytes", "Total size of all keys and values.", status.data_bytes);
    let help = "Memory that the keys and values need. It is computed, and the same on all nodes.";
    page.gauge("keva_data_memory_bytes", help, status.data_memory_bytes);

    if let Some(memory) = status.memory {
        let help =
            "Memory that the keys and values may use on this node. Above it, writes that add data get 507.";
        page.gauge("keva_data_memory_limit_bytes", help, memory.data_bytes_max);
        let help = "The lowest of memory_max and the system's limits for this process.";
        page.gauge("keva_memory_limit_bytes", help, memory.process_bytes_max);
    }
}

fn describe_history(page: &mut Page, history: HistoryStatus) {
    page.gauge("keva_history_versions", "Changes of keys that the history keeps.", history.versions);
    page.gauge(
        "keva_history_bytes",
        "Memory that these changes and their replaced values need.",
        history.bytes,
    );
    let help = "Memory that they may need: keva history --keep, or less if memory or disk space is short.";
    page.gauge("keva_history_budget_bytes", help, history.budget_bytes);
}

fn describe_coordination(page: &mut Page, status: &CoordinationStatus) {
    page.gauge("keva_leases", "Keys that were renewed since their last write.", status.leases);
    page.gauge(
        "keva_lines",
        "Locks and groups of slots that have waiters, in the whole cluster.",
        status.queues,
    );
    page.gauge("keva_waiters", "Writes that wait in line, in the whole cluster.", status.waiters);

    let renewals = [("memory", status.renewals.in_memory), ("log", status.renewals.logged)];
    let help = "Renewals by this node's clients: in the leader's memory, or through the log.";
    page.family("keva_renewals_total", COUNTER, help, "way", renewals);

    let waits = status.waits;
    let results = [("granted", waits.granted), ("timeout", waits.timed_out), ("abandoned", waits.abandoned)];
    page.family(
        "keva_waits_total",
        COUNTER,
        "Waits in line by this node's clients, by result.",
        "result",
        results,
    );
}

fn describe_log(page: &mut Page, view: &NodeView<'_>) {
    let status = &view.status;
    page.gauge("keva_commit_index", "Index of the last entry known to be committed.", status.commit_index);
    page.gauge("keva_applied_index", "Index of the last entry applied to the store.", status.applied_index);
    page.gauge("keva_synced_index", "Index of the last entry synced to this node's disk.", view.synced_index);
    page.gauge("keva_log_start_index", "Index before the first entry in the log.", status.log_start.index);
    page.gauge("keva_log_last_index", "Index of the last entry in the log.", status.last_index);

    let snapshot = status.snapshot.unwrap_or_default();
    page.gauge("keva_snapshot_index", "Last index in the newest snapshot, or 0.", snapshot.last.index);
    page.gauge("keva_snapshot_bytes", "Size of the newest snapshot.", snapshot.bytes);

    let written = status.snapshot_draft.map_or(0, |draft| draft.written);
    let bytes = status.snapshot_draft.map_or(0, |draft| draft.bytes);
    page.gauge("keva_snapshot_draft_bytes", "Size of the snapshot being written or received, or 0.", bytes);
    page.gauge("keva_snapshot_draft_written_bytes", "Bytes written of the snapshot in progress.", written);
    page.gauge("keva_log_bytes", "Size of the log entries after the newest snapshot.", view.log_bytes);
}

fn describe_peers(page: &mut Page, view: &NodeView<'_>) {
    // A lost member has the same name as its replacement, and two samples must not have the same labels.
    let is_peer = |member: &&Member<'_>| member.number != view.status.id && !member.is_lost;
    let mut describe = |name, help, value: &dyn Fn(&Member<'_>) -> Option<u64>| {
        let peers = view.members.iter().filter(is_peer);
        let samples = peers.filter_map(|peer| value(peer).map(|value| (peer.identity, value)));
        page.family(name, GAUGE, help, "peer", samples);
    };

    if view.members.len() > 1 {
        let help = "1 if this node is connected to the peer.";
        describe("keva_peer_connected", help, &|peer| Some(u64::from(peer.connected)));
    }
    // Only the leader tracks the progress of its peers. Nothing is known to be replicated on one that has not answered yet.
    if !view.status.peers.is_empty() {
        let help = "On the leader: highest index known to be replicated on the peer.";
        describe("keva_peer_match_index", help, &|peer| Some(peer.r#match.unwrap_or(0)));
        let help = "On the leader: entries not yet known to be replicated on the peer.";
        describe("keva_peer_lag_entries", help, &|peer| Some(peer.lag.unwrap_or(view.status.last_index.0)));
    }
}

fn describe_requests(page: &mut Page, view: &NodeView<'_>) {
    let help = "Answered client requests, by status class.";
    page.family("keva_http_requests_total", COUNTER, help, "class", view.responses.by_class());
    let name = "keva_key_request_duration_seconds";
    page.head(name, HISTOGRAM, "Time that this node took to answer a read or write.");
    for (work, durations) in view.responses.by_work() {
        page.histogram(name, &[("work", work)], &durations);
    }

    page.gauge("keva_client_connections", "Open client connections.", view.client_connections);
    page.gauge("keva_watchers", "Open watch streams and long polls.", view.watchers);
    page.gauge("keva_listings", "Listings with limit=all that are being sent.", view.listings);
    // This counter grows if memory is short, or if many keys are deleted during a listing.
    let help = "Listings with limit=all that were aborted because their revision could not be kept.";
    page.counter("keva_listings_aborted_total", help, view.aborted_listings);

    let clients = view.client_traffic;
    let peers = view.peer_traffic;
    page.counter("keva_client_received_bytes_total", "Bytes read from clients.", clients.received.get());
    page.counter("keva_client_sent_bytes_total", "Bytes written to clients.", clients.sent.get());
    page.counter("keva_peer_received_bytes_total", "Bytes read from other nodes.", peers.received.get());
    page.counter("keva_peer_sent_bytes_total", "Bytes written to other nodes.", peers.sent.get());

    let waiting = &view.in_flight;
    page.gauge("keva_waiting_writes", "Client writes in progress on this node.", waiting.writes);
    page.gauge("keva_waiting_write_bytes", "Size of the client writes in progress.", waiting.write_bytes);
    page.gauge("keva_waiting_reads", "Client reads that wait for the leader's confirmation.", waiting.reads);
    let help = "On the leader: size of the forwarded writes that are not in the log yet.";
    page.gauge("keva_held_bytes", help, waiting.forwarded_bytes);
    let help = "On the leader: size of the uncommitted log entries.";
    page.gauge("keva_uncommitted_bytes", help, waiting.uncommitted_bytes);
}

/// The names of tokens are shown only to a token that may read all keys. A node that checks no tokens counts
/// all clients as `anonymous`, and shows that to all.
fn describe_tokens(page: &mut Page, rows: &[UsageRow]) {
    let mut describe = |name, metric_type, help, value: fn(&UsageRow) -> u64| {
        page.head(name, metric_type, help);
        for row in rows {
            let labels = [("token", row.name.as_deref().unwrap_or_default()), ("kind", row.kind.label())];
            page.sample(name, &labels, value(row));
        }
    };

    let help = "Client requests, by token and its kind: valid, revoked, unknown or anonymous.";
    describe("keva_token_requests_total", COUNTER, help, |row| row.requests);
    let help = "Client requests that got 401 or 403, by token.";
    describe("keva_token_refusals_total", COUNTER, help, |row| row.refusals);
    let help = "Open client connections, by the token of their latest request.";
    describe("keva_token_connections", GAUGE, help, |row| row.connections);
}

fn describe_token_limits(page: &mut Page, tokens: &[(&str, LimitStatus)]) {
    let mut describe = |name, help, value: fn(&LimitStatus) -> Option<u64>| {
        let samples: Vec<(&str, u64)> =
            tokens.iter().filter_map(|(token, limits)| Some((*token, value(limits)?))).collect();
        if !samples.is_empty() {
            page.family(name, GAUGE, help, "token", samples);
        }
    };

    describe("keva_token_quota_bytes", "The quota of each token that has one.", |limits| limits.quota);
    let help = "The memory of the keys that a token with a quota may write.";
    describe("keva_token_used_bytes", help, |limits| limits.used);
    describe("keva_token_ttl_seconds", "The time until a token expires.", |limits| limits.ttl);
}

/// `keva_disk_full` is also 1 after the node's files were deleted, because the node then acts as on a full
/// disk.
fn describe_disk(page: &mut Page, view: &NodeView<'_>) {
    page.gauge("keva_disk_full", "1 if this node's disk is full.", u8::from(view.status.is_full));
    let storage = &view.storage;
    if let Some(space) = storage.space {
        page.gauge("keva_disk_bytes", "Size of the disk that holds the working directory.", space.bytes);
        page.gauge("keva_disk_free_bytes", "Disk space available to this node.", space.free_bytes);
    }

    let help = "Bytes of entries appended to the log, without file overhead.";
    page.counter("keva_log_written_bytes_total", help, storage.log_bytes);
    let help = "Bytes of snapshots written, including those received from a leader.";
    page.counter("keva_snapshot_written_bytes_total", help, storage.snapshot_bytes);

    let name = "keva_sync_duration_seconds";
    page.head(name, HISTOGRAM, "Time to sync the entries and votes of one turn to disk.");
    page.histogram(name, &[], &storage.syncs);
}

fn describe_turns(page: &mut Page, turns: &TurnTimes) {
    let kinds = [("none", &turns.plain), ("making", &turns.making_snapshot)];
    let name = "keva_turn_duration_seconds";
    let help = "Busy time of event loop turns, by whether a snapshot was in progress.";
    page.head(name, HISTOGRAM, help);
    for (snapshot, turns) in kinds {
        page.histogram(name, &[("snapshot", snapshot)], &turns.durations);
    }

    let help = "Longest event loop turn since the process started.";
    let longest = kinds.map(|(snapshot, turns)| (snapshot, Seconds(turns.longest)));
    page.family("keva_turn_seconds_max", GAUGE, help, "snapshot", longest);
}

fn describe_process(page: &mut Page, process: &ProcessUse) {
    page.counter("process_cpu_seconds_total", "User and system CPU time.", Seconds(process.cpu));
    page.gauge("process_start_time_seconds", "Start of the process, as Unix time.", Seconds(process.started));
    let help = "Resident memory, including pages of mapped files.";
    page.gauge("process_resident_memory_bytes", help, process.resident_bytes);
    page.gauge("process_virtual_memory_bytes", "Size of the virtual address space.", process.virtual_bytes);
    page.gauge("process_open_fds", "Open files and sockets.", process.descriptors);
    page.gauge("process_max_fds", "Limit on open files and sockets.", process.descriptors_max);
}

// The metric types of the format.
const COUNTER: &str = "counter";
const GAUGE: &str = "gauge";
const HISTOGRAM: &str = "histogram";

/// The text written so far.
struct Page(String);

impl Page {
    /// Writes a metric with one value that can go up and down.
    fn gauge(&mut self, name: &str, help: &str, value: impl Display) {
        self.head(name, GAUGE, help);
        self.sample(name, &[], value);
    }

    /// Writes a metric with one value that only grows.
    fn counter(&mut self, name: &str, help: &str, value: impl Display) {
        self.head(name, COUNTER, help);
        self.sample(name, &[], value);
    }

    /// Writes a metric with one sample for each value of `label`.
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

    /// Writes the `HELP` and `TYPE` lines. All samples of the metric must follow directly.
    fn head(&mut self, name: &str, kind: &str, help: &str) {
        writeln!(self.0, "# HELP {name} {help}\n# TYPE {name} {kind}").expect(WRITE_TO_MEMORY);
    }

    /// Writes one sample. Backslashes, quotes and newlines in label values are escaped.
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

    /// Writes the samples of a histogram. Its buckets are cumulative.
    fn histogram(&mut self, name: &str, labels: &[(&str, &str)], histogram: &Histogram) {
        let bucket = format!("{name}_bucket");
        for (end, count) in histogram.cumulative() {
            let end = match end {
                Some(end) => Seconds(end).to_string(),
                None => String::from("+Inf"),
            };
            let mut labels = labels.to_vec();
            labels.push(("le", &end));
            self.sample(&bucket, &labels, count);
        }
        self.sample(&format!("{name}_sum"), labels, Seconds(histogram.sum()));
        self.sample(&format!("{name}_count"), labels, histogram.count());
    }
}

/// Displays a duration in seconds, without trailing zeros.
struct Seconds(Duration);

impl Display for Seconds {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.as_secs_f64().fmt(formatter)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn label_values_are_escaped() {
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
