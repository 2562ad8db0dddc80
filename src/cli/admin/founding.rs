//! Waits for a cluster that is being founded. `keva access add` or `keva restore` is the first command after
//! the nodes were started, and a founding takes as long as the default timeout.

use std::io::{IsTerminal as _, stderr};
use std::thread;
use std::time::Duration;

use serde::Deserialize;

use crate::cli::client::Client;
use crate::cli::client::reply::Reply;
use crate::cli::client::request::Request;
use crate::cli::failure::Failure;
use crate::cli::process::boot_time::BootTime;
use crate::cli::process::output::warn;

/// How long a request may take before the client asks whether there is a cluster at all.
const FIRST_TRY_MAX: Duration = Duration::from_secs(10);
/// How long the nodes have to answer that question. They need no disk and no other node for it.
const STATUS_TIMEOUT_MAX: Duration = Duration::from_secs(4);
/// A founding may take this many times the timeout. One that is stuck must not stop the command permanently.
const TIMEOUTS_MAX: u32 = 4;
/// Pause between two looks at the founding.
const PAUSE: Duration = Duration::from_millis(250);

#[derive(Deserialize)]
struct StatusJson {
    /// `None` while the node has no cluster.
    cluster: Option<String>,
    summary: String,
}

/// Like [`Client::fetch`] for a read, but the timeout starts again when a founding has ended.
pub(crate) fn fetch_after_founding(client: &mut Client, request: &Request) -> Result<Reply, Failure> {
    let timeout = client.timeout;
    let mut deadline = BootTime::now() + timeout;

    client.timeout = timeout.min(FIRST_TRY_MAX);
    let mut reply = client.fetch(request);
    if reply.is_err() {
        client.timeout = timeout.min(STATUS_TIMEOUT_MAX);
        let has_waited = wait_for_founding(client, timeout * TIMEOUTS_MAX);
        if has_waited {
            deadline = BootTime::now() + timeout;
        }
        client.timeout = deadline.time_left();
        if !client.timeout.is_zero() {
            reply = client.fetch(request);
        }
    }

    client.timeout = timeout;
    reply
}

/// Waits while a node says that it has no cluster yet. Returns whether one said so.
fn wait_for_founding(client: &mut Client, timeout: Duration) -> bool {
    let deadline = BootTime::now() + timeout;
    let mut has_waited = false;
    while !deadline.has_passed() {
        let status = client.execute(&Request::get("/v1/cluster")).and_then(|reply| reply.parse());
        let Ok(StatusJson { cluster: None, summary }) = status else { break };

        if !has_waited && stderr().is_terminal() {
            warn(&format!("waiting for the new cluster; the node says: {summary}"));
        }
        has_waited = true;
        thread::sleep(PAUSE);
    }
    has_waited
}
