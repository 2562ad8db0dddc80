//! Waits while a new cluster bootstraps. `keva access add` or `keva restore` is the first command after the nodes were
//! started, and the bootstrap takes as long as the default timeout.

use std::io::{IsTerminal as _, stderr};
use std::thread;
use std::time::Duration;

use crate::client::cluster::ClusterView;
use crate::client::{Call, Client, Error};
use crate::tools::process::boot_time::BootTime;
use crate::tools::terminal::output::warn;

/// How long a request may take before the client asks whether there is a cluster at all.
const FIRST_TRY_MAX: Duration = Duration::from_secs(10);
/// How long the nodes have to say whether they have formed a cluster. They need no disk and no other node for that.
const STATUS_TIMEOUT_MAX: Duration = Duration::from_secs(4);
/// The longest wait for a cluster to bootstrap, as a multiple of the client's timeout. A bootstrap that is stuck must
/// not block the command permanently.
const TIMEOUTS_MAX: u32 = 4;
/// The pause between two checks of whether the cluster has formed.
const PAUSE: Duration = Duration::from_millis(250);

/// Runs `read` with the client's timeout. If the cluster is still bootstrapping, waits for it first, and then starts
/// the timeout again.
pub(crate) fn read_after_founding<T>(
    client: &mut Client,
    read: impl Fn(Call<'_>) -> Result<T, Error>,
) -> Result<T, Error> {
    let timeout = client.timeout();
    let deadline = BootTime::now() + timeout;

    let first_try = read(client.call().within(timeout.min(FIRST_TRY_MAX)));
    if !first_try.as_ref().is_err_and(Error::is_unanswered) {
        return first_try;
    }

    let has_waited = match wait_for_founding(client) {
        Ok(has_waited) => has_waited,
        Err(reason) => return first_try.map_err(|error| Error { reason, ..error }),
    };
    let left = if has_waited { timeout } else { deadline.time_left() };
    if left.is_zero() {
        return first_try;
    }
    read(client.call().within(left))
}

/// Waits while a node says that it has no cluster yet. Returns whether one said so.
///
/// # Errors
/// The time is up. The error says what the node still waits for.
fn wait_for_founding(client: &mut Client) -> Result<bool, String> {
    let timeout = client.timeout();
    let deadline = BootTime::now() + timeout * TIMEOUTS_MAX;
    let mut has_waited = false;
    loop {
        let view = client.call().within(timeout.min(STATUS_TIMEOUT_MAX)).cluster();
        let Ok(ClusterView { cluster: None, summary, .. }) = view else { return Ok(has_waited) };
        if deadline.has_passed() {
            return Err(summary);
        }

        if !has_waited && stderr().is_terminal() {
            warn(&format!("waiting for the new cluster; the node says: {summary}"));
        }
        has_waited = true;
        thread::sleep(PAUSE);
    }
}
