//! The requests of holders, and the checks of their responses.

use fastrand::Rng;
use keva::node::kv::command::{Acquisition, Command, Renewal, RenewalTarget, Requirement, Ttl};
use serde_json::{Value, json};

use crate::checks::order::Span;
use crate::checks::queues::{End, as_put};
use crate::checks::record::value_number;
use crate::checks::renewals::{Acknowledged, Renewed, Sent};
use crate::cluster::env::Env;
use crate::runner::marks::Mark;
use crate::runner::plan::Class;
use crate::workloads::requests::{Request, RichRequest, Verdict, with_options, write_command};
use crate::workloads::response::{Answer, encode_percent};
use crate::workloads::users::Load;

/// One request.
#[derive(Clone, Debug)]
pub(crate) enum Claim {
    /// A put or a deletion.
    Write(Command),
    Renew(Renewal),
    /// Without `wait_ms` and `slots`, it is a plain put with `if_absent`.
    Acquire {
        acquisition: Acquisition,
        idempotency_key: Option<String>,
    },
    Waiters {
        key: String,
        is_json: bool,
    },
}

/// A request that was sent.
#[derive(Debug)]
pub(crate) struct Attempt {
    pub(crate) claim: Claim,
    pub(crate) sent_at: u64,
    sent: Sent,
    /// When it was sent, in ticks.
    call: u64,
}

/// What a response means for the holder.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Told {
    /// It has this key, with a TTL.
    Holds {
        key: String,
        tag: u64,
        revision: u64,
        ttl_ms: u64,
    },
    Done,
    Refused,
    /// The request had no effect, or its outcome is unknown.
    Nothing,
}

impl Claim {
    pub(crate) fn renew(target: RenewalTarget, ttl_ms: u64) -> Claim {
        Claim::Renew(Renewal { target, ttl_ms: Some(ttl_ms) })
    }

    /// The tag in the value that it writes.
    pub(crate) fn tag(&self) -> Option<u64> {
        match self {
            Claim::Write(Command::Put { value, .. }) => value_number(value),
            Claim::Renew(Renewal { target: RenewalTarget::Value { value, .. }, .. })
            | Claim::Acquire { acquisition: Acquisition { value, .. }, .. } => value_number(value),
            _ => None,
        }
    }

    pub(crate) fn wait_ms(&self) -> Option<u64> {
        let Claim::Acquire { acquisition, .. } = self else { return None };
        acquisition.wait_ms
    }

    pub(crate) fn has_idempotency_key(&self) -> bool {
        matches!(self, Claim::Acquire { idempotency_key: Some(_), .. })
    }

    /// The request in a random one of its equivalent forms.
    pub(crate) fn encode(&self, rng: &mut Rng, timeout_ms: u64) -> Vec<u8> {
        let mut request = match self {
            Claim::Write(command) => write_command(rng, command),
            Claim::Renew(renewal) => renewal_request(rng, renewal),
            Claim::Acquire { acquisition, idempotency_key } => {
                let mut request = write_command(rng, &as_put(acquisition));
                request.query.extend(acquisition.slots.map(|slots| format!("slots={slots}")));
                request.query.extend(acquisition.wait_ms.map(|wait_ms| format!("wait={wait_ms}ms")));
                request.headers.extend(idempotency_key.iter().map(|key| format!("Idempotency-Key: {key}")));
                request
            }
            Claim::Waiters { key, is_json } => {
                let mut request = Request::on_key("GET", key);
                request.query.push("waiters".to_owned());
                if *is_json {
                    request.headers.push("Accept: application/json".to_owned());
                }
                request
            }
        };
        request.query.push(format!("timeout={timeout_ms}ms"));

        let mut bytes = Vec::new();
        request.encode(&mut bytes);
        bytes
    }
}

fn ttl_of(renewal: &Renewal) -> u64 {
    renewal.ttl_ms.expect("holders always name a TTL")
}

fn renewal_request(rng: &mut Rng, renewal: &Renewal) -> Request {
    let mut request = match &renewal.target {
        RenewalTarget::Key { key, condition } => {
            with_options(rng, Request::on_key("POST", key), condition, Ttl::Unset)
        }
        RenewalTarget::Prefix { prefix } => {
            let mut request = Request::new("POST", "/v1/storage/keys");
            request.query.push(format!("prefix={}", encode_percent(prefix)));
            request
        }
        RenewalTarget::Value { key, value, requirements } => {
            return patroni_request(key, value, requirements, ttl_of(renewal));
        }
    };
    request.query.push(format!("renew&ttl={}ms", ttl_of(renewal)));
    request
}

fn patroni_request(key: &str, value: &[u8], requirements: &[Requirement], ttl_ms: u64) -> Request {
    let mut form = format!("value={}&ttl={}", String::from_utf8_lossy(value), ttl_ms / 1000);
    for requirement in requirements {
        form += &match requirement {
            Requirement::Absent => "&prevExist=false".to_owned(),
            Requirement::Exists => "&prevExist=true".to_owned(),
            Requirement::Revision(revision) => format!("&prevIndex={revision}"),
            Requirement::Value(value) => format!("&prevValue={}", String::from_utf8_lossy(value)),
            Requirement::PrefixUnchanged { .. } => unreachable!("Patroni names one key"),
        };
    }

    let mut request = Request::new("PUT", &format!("/v2/keys/{key}"));
    request.body = Some(form.into_bytes());
    request
}

impl Attempt {
    /// Tells the checks that the request is sent now.
    pub(crate) fn begin(env: &mut Env, claim: Claim) -> Attempt {
        if let Some(tag) = claim.tag() {
            env.checks.record.ttls.on_ask(tag);
            env.checks.record.late.on_awaited(tag, env.now);
        }

        let sent = Sent::now(&env.checks.record);
        Attempt { claim, sent_at: env.now, sent, call: env.checks.next_tick() }
    }

    /// The holder has been sending the request, or waiting for the response, until now.
    pub(crate) fn on_awaited(&self, env: &mut Env) {
        if let Some(tag) = self.claim.tag() {
            env.checks.record.late.on_awaited(tag, env.now);
        }
    }

    /// Compares a response with the reference log.
    pub(crate) fn check(&self, env: &mut Env, load: &mut Load, answer: &Answer) -> Told {
        let result = match (&self.claim, answer.head.status) {
            _ if answer.code() == "upgrade-needed" => {
                on_upgrade_needed(env, self.call).map(|()| Told::Nothing)
            }
            (Claim::Acquire { acquisition, .. }, _) => self.check_acquisition(env, acquisition, answer),
            (_, 408 | 503 | 504 | 507) | (Claim::Renew(_), 307) => Ok(Told::Nothing),
            (Claim::Write(command), _) => Ok(self.check_write(env, load, command, answer)),
            (Claim::Renew(renewal), _) => self.check_renewal(env, renewal, answer),
            (Claim::Waiters { key, is_json }, _) => self.check_waiters(env, load, key, *is_json, answer),
        };
        result.unwrap_or_else(|complaint| {
            let body = String::from_utf8_lossy(&answer.body);
            panic!("{complaint}: {self:?} was answered with {:?}, {body}", answer.head)
        })
    }

    fn check_write(&self, env: &mut Env, load: &mut Load, command: &Command, answer: &Answer) -> Told {
        let request = RichRequest::Write(command.clone().into());
        let Verdict::Placed(revision) =
            request.check(&env.checks.record, env.checks.record.anonymous, answer)
        else {
            return Told::Nothing;
        };
        load.spans.push(Span { call: self.call, end: env.checks.next_tick(), revision, is_logged: true });

        match command {
            Command::Put { key, ttl: Ttl::Ms(ttl_ms), .. } => {
                let tag = self.claim.tag().expect("a put has a tag");
                Told::Holds { key: key.clone(), tag, revision, ttl_ms: *ttl_ms }
            }
            _ => Told::Done,
        }
    }

    fn check_renewal(&self, env: &mut Env, renewal: &Renewal, answer: &Answer) -> Result<Told, String> {
        let record = &mut env.checks.record;
        let body: Value = serde_json::from_slice(&answer.body).unwrap_or_default();
        let number = match (&renewal.target, answer.head.status) {
            (RenewalTarget::Key { .. }, 200) => answer.head.etag,
            (RenewalTarget::Prefix { .. }, 200) => body["renewed"].as_u64(),
            (RenewalTarget::Value { .. }, 200) => body["node"]["modifiedIndex"].as_u64(),
            (RenewalTarget::Key { .. }, 412) | (RenewalTarget::Value { .. }, 404 | 412) => {
                record.check_not_renewed(self.sent, &renewal.target)?;
                env.mark(Mark::RenewalRefused);
                return Ok(Told::Refused);
            }
            (RenewalTarget::Key { key, .. }, 409) if answer.code() == "no-ttl" => {
                record.check_had_no_ttl(self.sent, key)?;
                return Ok(Told::Refused);
            }
            _ => None,
        };
        let number = number.ok_or("this is no answer to a renewal")?;

        let ttl_ms = ttl_of(renewal);
        let (renewed, told) = match &renewal.target {
            RenewalTarget::Prefix { prefix } => {
                let told = if number > 0 { Told::Done } else { Told::Refused };
                (Renewed::Prefix { prefix: prefix.clone(), count: number }, told)
            }
            RenewalTarget::Key { key, .. } | RenewalTarget::Value { key, .. } => {
                let tag = self.claim.tag().unwrap_or_default();
                let told = Told::Holds { key: key.clone(), tag, revision: number, ttl_ms };
                (Renewed::Key { target: renewal.target.clone(), revision: number }, told)
            }
        };
        let acknowledged = Acknowledged { sent: self.sent, renewed, ttl_ms };
        record.on_renewed(&mut env.marks, acknowledged)?;
        Ok(told)
    }

    fn check_acquisition(
        &self,
        env: &mut Env,
        request: &Acquisition,
        answer: &Answer,
    ) -> Result<Told, String> {
        let record = &mut env.checks.record;
        let tag = self.claim.tag().expect("an acquisition has a tag");
        let key = request.key.clone();
        let is_only_attempt = !self.claim.has_idempotency_key();

        let (end, told) = match (answer.head.status, answer.code().as_str()) {
            (200, _) => {
                let revision = answer.head.etag.or(answer.head.revision).ok_or("a grant has a revision")?;
                record.on_told_granted(&key, tag, revision)?;
                // A request without an idempotency key has no earlier attempt.
                if is_only_attempt && revision <= self.sent.committed {
                    return Err("the grant is older than the request".to_owned());
                }
                let Some(ttl_ms) = request.ttl_ms else { return Ok(Told::Done) };
                return Ok(Told::Holds { key, tag, revision, ttl_ms });
            }
            (412, _) => {
                let revision = answer.head.revision.ok_or("a refusal has a revision")?;
                record.on_told_refused(&key, tag, revision);
                if is_only_attempt && !self.sent.has_passed(record, request.wait_ms.unwrap_or(0)) {
                    return Err("the time is not up".to_owned());
                }
                (End::Failed, Told::Refused)
            }
            (409, "other-slots") => (End::OtherSlots, Told::Refused),
            (409, "taken-over") => (End::TakenOver, Told::Nothing),
            (408 | 503 | 507, code) => {
                if is_only_attempt {
                    record.on_told_refused(&key, tag, 0);
                }
                if code != "lost-place" {
                    return Ok(Told::Nothing);
                }
                (End::Dropped, Told::Nothing)
            }
            (504, _) => return Ok(Told::Nothing),
            _ => return Err("this is no answer to an acquisition".to_owned()),
        };

        if !record.model.lines.ends.contains(&(tag, end)) {
            return Err(format!("the log has not ended it as {end:?}"));
        }
        Ok(told)
    }

    fn check_waiters(
        &self,
        env: &mut Env,
        load: &mut Load,
        key: &str,
        is_json: bool,
        answer: &Answer,
    ) -> Result<Told, String> {
        let revision = answer.head.revision.ok_or("a list of waiters has a revision")?;
        let waiters = env.checks.record.model.lines.at(key, revision);
        let mut text = String::new();
        let mut objects = Vec::new();
        for (place, waiter) in (1..).zip(&waiters) {
            let key = &waiter.request.key;
            let value = String::from_utf8_lossy(&waiter.request.value);
            text += &format!("{place} {key} {value}\n");
            let mut object = json!({"place": place, "key": key, "joined": waiter.joined, "value": value});
            if let Some(attribution) = &waiter.attribution
                && env.checks.record.anonymous.may_write(key)
            {
                object["writer"] = json!(&*attribution.writer);
            }
            objects.push(object);
        }

        let mut body: Value = serde_json::from_slice(&answer.body).unwrap_or_default();
        let listed = body.get_mut("waiters").and_then(Value::as_array_mut);
        for object in listed.into_iter().flatten().filter_map(Value::as_object_mut) {
            // The model does not know the names of nodes.
            object.remove("node");
        }
        let is_same = match is_json {
            true => body == json!({"revision": revision, "waiters": objects}),
            false => answer.body == text.as_bytes(),
        };
        if answer.head.status != 200 || !is_same {
            return Err(format!("the waiters are {text:?}"));
        }

        if waiters.len() > 1 {
            env.marks.hit(Mark::WaitersListed);
        }
        load.spans.push(Span { call: self.call, end: env.checks.next_tick(), revision, is_logged: false });
        Ok(Told::Done)
    }
}

/// A request that was sent at the tick `call` is refused because the cluster lacks level 3.
pub(crate) fn on_upgrade_needed(env: &mut Env, call: u64) -> Result<(), String> {
    if !env.plan.classes.has(Class::Upgrade) || env.checks.record.was_raised_before(call) {
        return Err("the cluster has level 3".to_owned());
    }
    env.mark(Mark::UpgradeNeeded);
    Ok(())
}
