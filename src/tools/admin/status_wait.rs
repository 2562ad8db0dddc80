//! `keva status --wait`.
//!
//! Right after a host has stopped, the leader still counts its node as healthy, for up to an election timeout. A
//! script would then restart the next host. So with `--strict`, each node must answer after the wait has begun.
//! Without it, the readiness check is proof enough: it is a read that a majority has confirmed.

use std::thread;
use std::time::Duration;

use crate::client::{Client, Error, Refusal};
use crate::tools::admin::status_check::Check;
use crate::tools::failure::Failure;
use crate::tools::process::boot_time::BootTime;

const PAUSE: Duration = Duration::from_millis(200);
/// The time that the last check gets even after the deadline, so that it can say what is wrong.
const CHECK_TIME_MIN: Duration = Duration::from_secs(1);
/// How long the status must keep passing with `--strict` if the leader's view is not available. Only the leader hears
/// from every node all the time, and this lets it notice a silent node and tell the others. With a longer
/// `wait_time`, the status can pass although a node has just failed. So the command should run on a host that reaches
/// every node.
const CONFIRMATION_TIME: Duration = Duration::from_secs(3);

/// Checks the cluster until it passes or the time is up, and returns the last check.
pub(super) fn wait_for_pass(client: &mut Client, wait: Duration, is_strict: bool) -> Result<Check, Error> {
    let began = BootTime::now();
    let deadline = began + wait;
    // Since this time, each check has passed without the leader's view.
    let mut unproven_since = began;
    loop {
        let time = deadline.time_left().max(CHECK_TIME_MIN).min(client.timeout());
        let mut result = Check::run(client, BootTime::now() + time, is_strict);
        match &mut result {
            Err(error) if is_permanent(error) => return result,
            Ok(check) if check.failure.is_none() => {
                if is_strict {
                    check.failure = missing_proof(check, began, unproven_since);
                }
                if has_all_contacts(check) {
                    unproven_since = BootTime::now();
                }
                if check.failure.is_none() {
                    return result;
                }
            }
            _ => unproven_since = BootTime::now(),
        }

        if deadline.has_passed() {
            return result;
        }
        thread::sleep(PAUSE.min(deadline.time_left()));
    }
}

/// Whether waiting cannot fix this error: access was denied, or the request is invalid. Other refusals may be
/// temporary, because they can come from a proxy whose node is restarting.
fn is_permanent(error: &Error) -> bool {
    error.is_denied() || error.is_refused(Refusal::Invalid)
}

/// Whether this is the view of a leader that says when it has heard from each node.
fn has_all_contacts(check: &Check) -> bool {
    let cluster = &check.cluster;
    let is_leader = cluster.leader.as_ref() == Some(&cluster.node);
    is_leader && cluster.members.iter().all(|member| member.last_contact_ms.is_some())
}

/// Returns a failure if a check that has passed does not prove that each member has answered since the wait `began`.
/// Such a check may still count a stopped node as healthy.
fn missing_proof(check: &Check, began: BootTime, unproven_since: BootTime) -> Option<Failure> {
    let cluster = &check.cluster;
    let waited = check.asked_at.since(began);
    let mut unheard = Vec::new();
    for member in &cluster.members {
        if member.last_contact_ms.is_none_or(|silence_ms| Duration::from_millis(silence_ms) > waited) {
            unheard.push(member.identity.as_str());
        }
    }

    let is_confirmed = !has_all_contacts(check) && check.asked_at.since(unproven_since) >= CONFIRMATION_TIME;
    if unheard.is_empty() || is_confirmed {
        return None;
    }
    Some(Failure::no(format!(
        "{} has not heard from {} since the wait began; wait longer",
        cluster.node,
        unheard.join(", ")
    )))
}
