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
use crate::tools::failure::Failure;
use crate::tools::mistakes::lookup::{find_permanent, look_after};
use crate::tools::terminal::output::warn;
use crate::tools::terminal::table::quoted;

/// The greatest age of a key that a call without `--every` and `--ttl` accepts. Hosts that share one run call within
/// this time. A later call means another run, which the default time to live would silently prevent.
const KEY_AGE_MAX: Duration = Duration::from_mins(10);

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
/// that never expires. It fails for an old key, unless `has_schedule` says that the user has chosen how long keys last.
pub(super) fn explain_taken(client: &mut Client, plan: &JobPlan, has_schedule: bool) -> Result<(), Failure> {
    let key = &plan.period_key();
    let listed = look_after(client, Listing::limited(key, 1));
    let shown = quoted(key);
    if find_permanent(&listed, key).is_some() {
        warn(&format!(
            "the key {shown} never expires, so the command never runs; name another key, or delete this one"
        ));
    } else if !has_schedule
        && let Some(found) = listed.iter().find(|listed| listed.key == *key)
        && let Some(age) = age_of(found, plan.ttl, plan.lease_ttl, Timestamp::now())
        && age > KEY_AGE_MAX
    {
        return Err(Failure::failed(format!(
            "the command was not run, because a run {} ago has written the key {shown}; say how often it may run: \
             add --every, such as --every 1h, or --ttl 20h",
            rough_text(age)
        )));
    } else if stderr().is_terminal() {
        warn(&format!(
            "the command was not run, because an earlier run has written its key; to run it again: keva delete {}",
            shell_word(key)
        ));
    }
    Ok(())
}

/// The age of a period's key that was written to last for `ttl`. `None` if that is unknown.
///
/// The lower of two estimates counts. The time of the write needs a right clock, and a cluster that stores it. The used
/// part of `ttl` says nothing about a key that a running job renews for `lease_ttl`.
fn age_of(key: &ListedKey, ttl: Duration, lease_ttl: Duration, now: Timestamp) -> Option<Duration> {
    let written: Option<Timestamp> = key.written.as_ref().and_then(|time| time.parse().ok());
    let by_clock = written.map(|written| now.duration_since(written).try_into().unwrap_or_default());
    let time_left = Duration::from_secs(key.ttl?);
    if time_left <= lease_ttl {
        return by_clock;
    }
    let by_ttl = ttl.saturating_sub(time_left);
    Some(by_clock.map_or(by_ttl, |age| by_ttl.min(age)))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_key_is_only_as_old_as_both_its_time_and_its_ttl_show() {
        let hour_ago = Some("2026-01-01T11:00:00Z");
        let now = "2026-01-01T12:00:00Z";
        for (written, left_s, age_s) in [
            (hour_ago, 19 * 3600, Some(3600)),
            (None, 19 * 3600, Some(3600)),
            // This host's clock is ahead.
            (hour_ago, 20 * 3600, Some(0)),
            // Another call has given a shorter --ttl.
            (Some(now), 3600, Some(0)),
            // The job still runs.
            (None, 30, None),
        ] {
            let json = json!({"key": "job", "revision": 1, "size": 0, "ttl": left_s, "written": written});
            let key = serde_json::from_value(json).expect("a listed key");
            let time = now.parse().expect("a time");
            let age = age_of(&key, Duration::from_hours(20), Duration::from_secs(30), time);
            assert_eq!(age, age_s.map(Duration::from_secs), "{written:?} {left_s}");
        }
    }
}
