//! Raises a running cluster's revision to that of a backup, so that each restored key is newer than its
//! saved copy.
//!
//! A revision is the index of a log entry, so only writes raise it. Thousands of empty transactions are sent
//! at once, and share one disk sync.

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use crate::client::Client;
use crate::client::transport::connection::Connection;
use crate::client::transport::request::{Request, TXN_PATH};
use crate::common::limits::{PIPELINED_REQUESTS_MAX, WRITES_IN_FLIGHT_MAX};
use crate::tools::failure::Failure;
use crate::tools::process::boot_time::BootTime;
use crate::tools::process::worker::start_scoped;
use crate::tools::terminal::output::warn;
use crate::tools::wait_notice::WaitNotice;

/// The largest gap between the cluster's revision and the backup's that a restore closes with empty transactions. With
/// a larger gap, it sends none.
pub(crate) const GAP_MAX: u64 = 100_000;
/// The maximum number of connections that send empty transactions. Together they use half of a node's limit on writes
/// in flight.
const WRITERS_MAX: u64 = WRITES_IN_FLIGHT_MAX as u64 / 2 / PIPELINE_DEPTH;
/// Empty transactions that one connection sends before it reads their replies.
const PIPELINE_DEPTH: u64 = PIPELINED_REQUESTS_MAX as u64;
/// How long a node may take to answer a batch of pipelined requests. After that, a single request looks for a node that
/// works.
const PIPELINE_TIMEOUT: Duration = Duration::from_secs(10);
/// Interval between progress messages.
const REPORT_INTERVAL: Duration = Duration::from_secs(5);

/// The range of revisions that empty transactions must fill, and the progress so far.
struct Gap {
    first: u64,
    target: u64,
    /// The highest revision that any writer has seen.
    reached: AtomicU64,
}

/// Sends empty transactions until the cluster, which is at `first`, has reached `target`.
pub(crate) fn advance_revision(client: &Client, first: u64, target: u64) -> Result<(), Failure> {
    let gap = &Gap { first, target, reached: AtomicU64::new(first) };
    // A writer costs a single request first, so it should send more than one pipeline.
    let writer_count = gap.left().div_ceil(2 * PIPELINE_DEPTH).min(WRITERS_MAX);

    let results: Vec<Result<(), Failure>> = thread::scope(|scope| {
        let mut writers = Vec::new();
        for number in 0..writer_count {
            let mut client = client.another();
            // Only the first thread prints messages.
            let reports = number == 0;
            if reports {
                client.report_to(WaitNotice::default());
            }
            match start_scoped(scope, move || gap.close(client, reports)) {
                Ok(writer) => writers.push(writer),
                Err(failure) if writers.is_empty() => return vec![Err(failure)],
                // Fewer writers only take longer.
                Err(_) => break,
            }
        }
        writers.into_iter().map(|writer| writer.join().expect("a panic aborts the process")).collect()
    });

    // Errors do not matter if the revision was reached: a node may accept fewer connections.
    if gap.left() == 0 {
        return Ok(());
    }
    results.into_iter().collect()
}

impl Gap {
    fn left(&self) -> u64 {
        let reached = self.reached.load(Ordering::Relaxed);
        self.target.saturating_sub(reached)
    }

    fn record(&self, revision: u64) {
        self.reached.fetch_max(revision, Ordering::Relaxed);
    }

    /// Sends empty transactions until the cluster has reached the target revision. Each writer thread runs this, and
    /// prints the progress if `reports` is set.
    fn close(&self, mut client: Client, reports: bool) -> Result<(), Failure> {
        // A duplicate is harmless, so there is no idempotency key.
        let request = Request::new("POST", TXN_PATH, br#"{"then":[]}"#.to_vec());
        while self.left() > 0 {
            // A single request has retries and failover. It also reports what made the last pipeline fail.
            let DoneJson { revision } = client.call().execute(request.clone())?.parse()?;
            self.record(revision);
            client.disconnect();

            let _ = self.send_pipelines(&client, &request, reports);
        }
        Ok(())
    }

    /// Sends pipelined empty transactions to the client's current node, until the cluster has reached the target
    /// revision or a request fails.
    fn send_pipelines(&self, client: &Client, request: &Request, reports: bool) -> io::Result<()> {
        let endpoint = client.endpoint();
        let mut connection = Connection::open(client.host(), endpoint, PIPELINE_TIMEOUT)?;
        let mut report_at = BootTime::now() + REPORT_INTERVAL;

        while self.left() > 0 {
            let count = self.left().min(PIPELINE_DEPTH) as usize;
            for reply in connection.pipeline(endpoint, request, count, PIPELINE_TIMEOUT)? {
                let DoneJson { revision } = serde_json::from_slice(&reply)?;
                self.record(revision);
            }

            if reports && report_at.has_passed() {
                let percent = 100 - 100 * self.left() / (self.target - self.first);
                warn(&format!("bringing the revisions up to {}: {percent} %", self.target));
                report_at = BootTime::now() + REPORT_INTERVAL;
            }
        }
        Ok(())
    }
}

/// The reply to a transaction that succeeded.
#[derive(serde::Deserialize)]
struct DoneJson {
    revision: u64,
}
