//! What a host does while its own disk is full, or those of the nodes. The time is virtual.

use std::time::Duration;

use super::{Fault, FaultKind, Participant, ReportKey, Rollout, RolloutReport, Service, ServiceStep};
use crate::client::error::Error;
use crate::client::fake_host::{FakeHost, HOUR, ScriptedReply};
use crate::client::host::Host as _;
use crate::client::watch::Values;
use crate::common::rollout::{Member, REPORT_TTL};

const DONE: ScriptedReply = ScriptedReply::reply(200, r#"{"revision":1,"succeeded":true,"results":[]}"#);
const ABSENT: ScriptedReply = ScriptedReply::reply(204, "");
const CONDITION_FAILED: ScriptedReply = ScriptedReply::reply(412, "");
const FULL: ScriptedReply = ScriptedReply::reply(507, "");
const KEYS: ScriptedReply = ScriptedReply::reply(200, "{\"event\":\"reset\",\"revision\":1}\n");
const OTHER_KEYS: ScriptedReply = ScriptedReply::reply(
    200,
    r#"{"event":"reset","revision":1,"more":true}
{"event":"put","revision":1,"key":"app/a","value":"1"}
"#,
);
const LISTING: ScriptedReply = ScriptedReply::reply(200, r#"{"revision":1,"keys":[]}"#);

/// A service that passes its checks, but cannot place any keys.
struct FullService {
    host: FakeHost,
    step: Option<ServiceStep>,
}

impl Service for FullService {
    fn begin(&mut self, step: ServiceStep) {
        self.step = Some(step);
    }

    fn await_result(&mut self, _: Duration) -> Option<Result<(), Fault>> {
        match self.step.take()? {
            ServiceStep::Test(_) => Some(Ok(())),
            _ => Some(Err(Fault { kind: FaultKind::Io, ..Fault::new("the disk is full") })),
        }
    }

    fn await_other_keys(&mut self, _: &Values, time: Duration) -> bool {
        assert!(self.host.now().0 < HOUR, "the host never tries again");
        self.host.sleep(time);
        false
    }

    fn report(&mut self, _: &RolloutReport) {}

    fn on_error(&mut self, _: &Error) {}
}

fn join(host: &FakeHost) -> Participant<FullService> {
    join_with_templates(host, None)
}

fn join_with_templates(host: &FakeHost, hash: Option<&str>) -> Participant<FullService> {
    let member = Member { host: host.name(), path: String::from("/") };
    let service = FullService { host: host.clone(), step: None };
    Participant::new(Rollout::new("app/").expect("a prefix"), member, hash.map(String::from), service)
}

/// Runs `Participant::advance` once. The requests after the lock and the first reads get `replies`. Returns the seconds
/// until the host wants the rollout lock again.
#[track_caller]
fn advance(host: &FakeHost, participant: &mut Participant<FullService>, replies: &[ScriptedReply]) -> u64 {
    advance_with_stop(host, participant, ABSENT, replies)
}

/// Builds the reply to a read of the stop key, with the value that the host last tried to write.
fn last_stop(host: &FakeHost) -> ScriptedReply {
    let requests = host.world().requests.clone();
    let request = requests.iter().rfind(|request| request.contains(r#""put":"rollout/app/stop""#));
    let (_, body) = request.and_then(|request| request.split_once("\r\n\r\n")).expect("it has written one");
    let transaction: serde_json::Value = serde_json::from_str(body).expect("it is JSON");
    ScriptedReply::reply(200, transaction["then"][0]["value"].as_str().expect("it is text").to_owned().leak())
}

#[track_caller]
fn advance_with_stop(
    host: &FakeHost,
    participant: &mut Participant<FullService>,
    stop: ScriptedReply,
    replies: &[ScriptedReply],
) -> u64 {
    // The host gets the lock, and reads the keys and the stop.
    host.world().steps.extend([DONE, KEYS, LISTING, stop].iter().chain(replies));
    let begun = host.now();
    participant.advance(&mut host.client(&[]));
    let world = host.world();
    assert!(world.steps.is_empty(), "replies are left after {:#?}", world.requests);
    world.now.since(begun).as_secs()
}

#[test]
fn a_full_host_withdraws_its_stop_and_backs_off_although_it_serves() {
    let host = FakeHost::default();
    let mut participant = join(&host);
    for pause in [10, 20, 30, 30] {
        // It writes the stop, deletes it, and releases the lock.
        assert_eq!(advance(&host, &mut participant, &[DONE; 3]), pause);
    }
    assert_eq!(host.world().requests.concat().matches(r#"{"delete":"rollout/app/stop"}"#).count(), 4);
}

#[test]
fn after_a_refused_stop_the_next_turn_waits_for_space_or_other_keys() {
    for last_replies in [&[CONDITION_FAILED][..], &[FULL, OTHER_KEYS]] {
        // The stop is refused, the lock is released, and five dry runs are refused.
        let replies = [&[FULL, DONE][..], &[FULL, KEYS].repeat(5), last_replies].concat();
        let host = FakeHost::default();
        assert_eq!(advance(&host, &mut join(&host), &replies), 2 + 4 + 8 + 16 + 30 + 30);
    }
}

#[test]
fn keys_that_change_all_the_time_do_not_shorten_the_pause_after_a_refused_stop() {
    let host = FakeHost::default();
    let mut participant = join(&host);
    for pause in [2, 4, 8, 16, 30] {
        assert_eq!(advance(&host, &mut participant, &[FULL, DONE, FULL, OTHER_KEYS]), pause);
    }
}

#[test]
fn a_full_owner_tries_again_after_a_write_of_its_stop_has_failed() {
    let host = FakeHost::default();
    let mut participant = join_with_templates(&host, Some("new"));
    // Another process of this host has left a stop, with other templates.
    let mut earlier = join_with_templates(&host, Some("old"));
    advance(&host, &mut earlier, &[DONE; 3]);
    advance_with_stop(&host, &mut participant, last_stop(&host), &[DONE; 2]);

    let stored = last_stop(&host);
    advance_with_stop(&host, &mut participant, stored, &[FULL, DONE, CONDITION_FAILED]);
    assert_eq!(advance_with_stop(&host, &mut participant, stored, &[DONE; 2]), 20);
}

#[test]
fn the_old_report_is_renewed_while_it_exists_and_the_new_one_is_not_stored() {
    let host = FakeHost::default();
    let mut client = host.client(&[]);
    let mut report_key = ReportKey::new("report");
    let mut renews_after = |replies: &[ScriptedReply]| {
        host.world().steps = replies.iter().copied().collect();
        report_key.set(String::from("newer"));
        let _ = report_key.keep(&mut client, &|| false);
        host.world().requests.pop().expect("a request").contains("report?renew")
    };

    assert!(!renews_after(&[DONE, DONE]));
    assert!(renews_after(&[FULL, DONE]));
    // A node that is down may come back with space, so the write gets no final reply.
    assert!(renews_after(&[ScriptedReply { reply_after: Duration::from_secs(6), ..FULL }, DONE]));
    assert!(host.now().0 < REPORT_TTL * 2 / 3);
    assert!(renews_after(&[FULL, CONDITION_FAILED]));
    assert!(!renews_after(&[FULL, DONE]));
}
