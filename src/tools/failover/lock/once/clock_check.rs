//! Compares this host's clock with those of the nodes. A host whose clock is a day ahead would run a daily job a second
//! time, and use up tomorrow's run.

use std::sync::mpsc;
use std::time::{Duration, SystemTime};

use crate::client::Client;
use crate::tools::duration::rough_text;
use crate::tools::failure::Failure;
use crate::tools::process::boot_time::BootTime;
use crate::tools::process::worker::start_thread;

/// How long to wait for a node's time. A slower node is left out of the comparison.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// Fails if most nodes that answer disagree with the clock that showed `time` at `read_at`. One node is not enough: it
/// may share this host's clock, or be wrong itself.
pub(super) fn check_clock(
    client: &Client,
    time: SystemTime,
    read_at: BootTime,
    skew_max: Duration,
) -> Result<(), Failure> {
    let nodes = client.for_each_node();
    let node_count = nodes.len();
    let (sender, skews) = mpsc::sync_channel(node_count);
    for mut node in nodes {
        let sender = sender.clone();
        start_thread(move || {
            if let Ok(node_time) = node.call().within(ANSWER_TIMEOUT).single_round().wall_clock() {
                let own_time = (time + read_at.elapsed()).duration_since(SystemTime::UNIX_EPOCH);
                let _ = sender.send(node_time.abs_diff(own_time.unwrap_or_default()));
            }
        })?;
    }
    drop(sender);

    let deadline = BootTime::now() + ANSWER_TIMEOUT;
    let mut agreeing = 0;
    let mut large_skews = Vec::new();
    while 2 * agreeing < node_count {
        match skews.recv_timeout(deadline.time_left()) {
            Ok(skew) if skew <= skew_max => agreeing += 1,
            Ok(skew) => large_skews.push(skew),
            Err(_) => break,
        }
    }
    if large_skews.len() <= agreeing {
        return Ok(());
    }
    Err(Failure::failed(format!(
        "the clocks of this host and of the nodes differ by {}, so the command was not run; set them, for example \
         with NTP",
        rough_text(large_skews[0])
    )))
}
