//! Reads a node's `GET /metrics`, and compares two readings.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use support::http_client::HttpClient;
use support::metrics::Metrics;

/// Between two polls of a node that writes a snapshot.
const PAUSE: Duration = Duration::from_millis(20);
/// A snapshot that takes longer hangs.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(300);

/// The node's present page.
pub fn page(node: SocketAddr) -> Metrics {
    page_with(node, None)
}

/// The same for a node that may ask for a token.
pub fn page_with(node: SocketAddr, token: Option<&str>) -> Metrics {
    let mut client = HttpClient::new(node);
    let answer = match token {
        Some(token) => client.ask("GET", "/metrics", &[("Authorization", &format!("Bearer {token}"))], b""),
        None => client.ask("GET", "/metrics", &[], b""),
    };
    Metrics::parse(&answer.text())
}

/// Whether a snapshot is being written.
pub fn is_making_snapshot(page: &Metrics) -> bool {
    page.value("keva_snapshot_draft_bytes") > 0.0
}

/// Waits until no snapshot is being written, and returns the first page that says so.
pub fn wait_while_making(node: SocketAddr) -> Metrics {
    let start = Instant::now();
    loop {
        let page = page(node);
        if !is_making_snapshot(&page) {
            return page;
        }
        assert!(start.elapsed() < SNAPSHOT_TIMEOUT, "the snapshot does not end");
        std::thread::sleep(PAUSE);
    }
}

/// The longest turn with the label `snapshot` between two readings, and how many turns took over 5 ms. The time is
/// exact if it is a new maximum. Otherwise it is the end of its bucket.
pub fn longest_turn(before: &Metrics, after: &Metrics, snapshot: &str) -> String {
    let labels = format!("snapshot=\"{snapshot}\"");
    let name = format!("keva_turn_seconds_max{{{labels}}}");
    let counts = |page: &Metrics| page.buckets("keva_turn_duration_seconds", &labels);
    let grown: Vec<(f64, f64)> = counts(before)
        .into_iter()
        .zip(counts(after))
        .map(|((end, before), (_, after))| (end, after - before))
        .collect();
    let all = grown.last().map_or(0.0, |(_, count)| *count);
    if all == 0.0 {
        return "no turn".into();
    }
    let longer = all - grown.iter().find(|(end, _)| *end >= 0.005).map_or(0.0, |(_, count)| *count);
    let longest = if after.value(&name) > before.value(&name) {
        format!("{:.1} ms", 1e3 * after.value(&name))
    } else {
        let bucket = grown.iter().find(|(_, count)| *count == all).map_or(f64::INFINITY, |(end, _)| *end);
        // No longer than the longest of all, whatever the bucket.
        format!("at most {:.1} ms", 1e3 * bucket.min(after.value(&name)))
    };
    format!("{longest} ({longer:.0} of {all:.0} over 5 ms)")
}
