//! What `keva once` tells the user if it does not run the command.

use std::io::{IsTerminal as _, stderr};
use std::time::Duration;

use jiff::Timestamp;

use crate::client::Client;
use crate::client::listing::{ListedKey, Listing};
use crate::common::util::shell::shell_word;
use crate::common::util::text::for_terminal;
use crate::tools::duration::rough_text;
use crate::tools::failover::rules::{JobLease, JobPlan};
use crate::tools::mistakes::lookup::{find_permanent, look_after};
use crate::tools::terminal::output::warn;
use crate::tools::terminal::table::quoted;

/// The time of a write is cut to whole seconds.
const WRITTEN_PRECISION: Duration = Duration::from_secs(1);

/// Names the run that is in the way, even without a terminal: a job that hangs blocks all later runs.
pub(super) fn explain_busy(lease: &JobLease) {
    let age = Timestamp::now().duration_since(lease.called_at).try_into().unwrap_or_default();
    warn(&format!(
        "the command was not run, because an earlier run has been going on for {} on {}; if runs may overlap, add \
         --allow-overlap",
        rough_text(age),
        for_terminal(lease.host())
    ));
}

/// Tells a user at a terminal that the period's key exists. Without a terminal, as under cron, it warns only of a key
/// that should be gone.
pub(super) fn explain_taken(client: &mut Client, plan: &JobPlan) {
    let key = &plan.period_key();
    let listed = look_after(client, Listing::limited(key, 1));
    let shown = quoted(key);
    let advice = format!("to run it again: keva delete {}", shell_word(key));
    if find_permanent(&listed, key).is_some() {
        warn(&format!(
            "the key {shown} never expires, so the command never runs; name another key, or delete this one"
        ));
    } else if plan.period.is_none()
        && let Some(age) = listed.iter().find(|listed| listed.key == *key).and_then(age_of)
        && age > plan.ttl + WRITTEN_PRECISION
    {
        warn(&format!(
            "the command was not run, because the key {shown} still exists after {}: an outage has extended its time \
             to live, or it had a longer one. No outage affects --every; {advice}",
            rough_text(age)
        ));
    } else if stderr().is_terminal() {
        warn(&format!("the command was not run, because an earlier run has written its key; {advice}"));
    }
}

/// The time since a key was written. `None` if that is unknown, or if a running job renews the key.
fn age_of(key: &ListedKey) -> Option<Duration> {
    if key.renewed {
        return None;
    }
    let written: Timestamp = key.written.as_ref()?.parse().ok()?;
    Timestamp::now().duration_since(written).try_into().ok()
}
