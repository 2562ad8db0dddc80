//! Operators: clients that take backups (some slowly), transfer leadership, remove nodes and upgrade, through any node.

use fastrand::Rng;

use crate::checks::backup;
use crate::checks::order::Span;
use crate::checks::writers::ADMINISTRATOR;
use crate::cluster::env::Env;
use crate::cluster::network::{ReadEnd, Socket, Status};
use crate::cluster::node::name_of;
use crate::runner::marks::Mark;
use crate::runner::plan::{Class, DUTIES, Plan, exponential, stream};
use crate::workloads::alarm::Alarm;
use crate::workloads::response::{Answer, Head, take_chunks};
use crate::workloads::users::Load;

/// The request in progress on a connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum AdminRequest {
    Backup {
        is_stale: bool,
    },
    /// To this node, or to any other one.
    TransferLeader {
        to: Option<usize>,
    },
    /// Remove this node.
    Removal {
        of: usize,
    },
    Upgrade,
}

/// The part of a backup that has arrived.
#[derive(Debug)]
struct Download {
    revision: u64,
    /// In microseconds.
    begun_at: u64,
    file: Vec<u8>,
}

/// One operator.
#[derive(Debug)]
pub(crate) struct Operator {
    index: usize,
    host: usize,
    rng: Rng,
    socket: Option<Socket>,
    output: Vec<u8>,
    /// It shuts down its sending side after the request.
    closes_one_side: bool,
    input: Vec<u8>,
    request: Option<AdminRequest>,
    download: Option<Download>,
    call: u64,
    next_at: u64,
    give_up_at: u64,
    asleep_until: u64,
    /// The kinds of requests that it sends.
    duties: Vec<Class>,
    /// In the final phase, each duty must succeed once more.
    is_final: bool,
    pub(crate) alarm: Alarm,
}

impl Operator {
    pub(crate) fn new(number: usize, plan: &Plan) -> Operator {
        let mut rng = stream(plan.seed, 6000 + number as u64);
        let index = plan.users + plan.watchers + number;
        let duties: Vec<Class> = DUTIES.into_iter().filter(|class| plan.classes.has(*class)).collect();
        Operator {
            index,
            host: plan.nodes + index,
            next_at: rng.u64(..=plan.unit() * 10),
            rng,
            socket: None,
            output: Vec::new(),
            closes_one_side: false,
            input: Vec::new(),
            request: None,
            download: None,
            call: 0,
            give_up_at: u64::MAX,
            asleep_until: 0,
            duties,
            is_final: false,
            alarm: Alarm::new(index),
        }
    }

    /// The faults are over: every duty must now succeed.
    pub(crate) fn start_final(&mut self, env: &mut Env, load: &Load) {
        self.is_final = true;
        self.asleep_until = 0;
        // No node is removed from now on, and upgrades change nothing.
        self.duties.retain(|duty| !matches!(duty, Class::Removals | Class::Level3));
        if load.targets.len() == 1 || env.plan.may_have_one_voter() {
            // There is no node to transfer leadership to.
            self.duties.retain(|duty| *duty != Class::Transfers);
        }
        self.leave(env);
        self.alarm.set(env, env.now);
    }

    pub(crate) fn is_satisfied(&self) -> bool {
        self.duties.is_empty()
    }

    /// Does everything that is due now.
    pub(crate) fn act(&mut self, env: &mut Env, load: &mut Load) {
        drop(env.network.borrow_mut().take_ready(self.host));
        if env.now < self.asleep_until {
            return self.alarm.set(env, self.asleep_until);
        }
        self.receive(env, load);
        if self.give_up_at <= env.now {
            self.leave(env);
        }
        if self.next_at <= env.now && !self.duties.is_empty() {
            self.advance(env, load);
        }
        if let Some(socket) = self.socket
            && !self.output.is_empty()
        {
            let count = env.network.borrow_mut().write(socket, &self.output);
            self.output.drain(..count);
            if self.output.is_empty() && self.closes_one_side {
                env.network.borrow_mut().shut_write(socket);
            }
        }
        let at = self.give_up_at.min(self.next_at);
        if at < u64::MAX && !self.duties.is_empty() {
            self.alarm.set(env, at.max(env.now + 1));
        }
    }

    /// Connects, or sends a request.
    fn advance(&mut self, env: &mut Env, load: &Load) {
        let Some(socket) = self.socket else {
            let target = load.targets[self.rng.usize(..load.targets.len())];
            self.socket = Some(env.network.borrow_mut().dial(self.host, target));
            // An unanswered connection attempt times out too.
            self.next_at = env.now + env.plan.unit();
            return;
        };
        let status = env.network.borrow().status(socket);
        match status {
            Status::Open => self.ask(env, load),
            _ => self.leave(env),
        }
    }

    fn ask(&mut self, env: &mut Env, load: &Load) {
        let request = match self.duties[self.rng.usize(..self.duties.len())] {
            Class::Backups => AdminRequest::Backup { is_stale: self.rng.u32(..3) == 0 },
            Class::Removals => AdminRequest::Removal { of: self.rng.usize(..env.plan.nodes) },
            Class::Level3 => AdminRequest::Upgrade,
            _ => {
                let any = load.targets[self.rng.usize(..load.targets.len())];
                AdminRequest::TransferLeader { to: self.rng.bool().then_some(any) }
            }
        };
        if let AdminRequest::Removal { of } = request {
            if env.checks.harms.has_unnoticed_loss() {
                return self.leave(env);
            }
            env.checks.members.unwanted.insert(name_of(of));
            env.checks.members.removing_until = env.now + env.plan.timeout_ms * 1500 + env.plan.unit() * 10;
        }
        let line = match request {
            AdminRequest::Backup { is_stale: true } => "GET /v1/snapshot?consistency=stale&".to_owned(),
            AdminRequest::Backup { is_stale: false } => "GET /v1/snapshot?".to_owned(),
            AdminRequest::TransferLeader { to: Some(to) } => {
                format!("POST /v1/cluster/leader?to={}&", name_of(to))
            }
            AdminRequest::TransferLeader { to: None } => "POST /v1/cluster/leader?".to_owned(),
            AdminRequest::Removal { of } => format!("DELETE /v1/cluster/members/{}?", name_of(of)),
            AdminRequest::Upgrade => "POST /v1/cluster/upgrade?".to_owned(),
        };
        let timeout_ms = env.plan.timeout_ms;
        let mut head = format!("{line}timeout={timeout_ms}ms HTTP/1.1\r\nHost: localhost\r\n");
        if env.plan.has_private_keys() {
            head += &format!("Authorization: Bearer {ADMINISTRATOR}\r\n");
        }
        self.output = format!("{head}\r\n").into_bytes();
        self.closes_one_side = self.rng.u32(..6) == 0;
        self.call = env.checks.next_tick();
        self.request = Some(request);
        self.next_at = u64::MAX;
        self.give_up_at = env.now + timeout_ms * 1500 + env.plan.unit() * 2;
        env.trace(|| format!("operator{} asks: {request:?}", self.index));
    }

    /// Closes the connection, and plans the next one.
    fn leave(&mut self, env: &mut Env) {
        if let Some(socket) = self.socket.take() {
            env.network.borrow_mut().close(socket);
        }
        if let Some(download) = self.download.take() {
            env.mark(Mark::BackupCut);
            // Only the last, empty chunk is missing.
            if backup::looks_whole(&download.file) {
                backup::check(&env.checks.record, &download.file, download.revision, download.begun_at);
            }
        }
        self.input.clear();
        self.output.clear();
        (self.request, self.give_up_at) = (None, u64::MAX);
        let pause = if self.is_final { env.plan.unit() / 5 } else { env.plan.unit() * 3 };
        self.next_at = env.now + 1 + exponential(&mut self.rng, pause);
    }

    fn receive(&mut self, env: &mut Env, load: &mut Load) {
        let Some(socket) = self.socket else { return };
        let end = env.network.borrow_mut().read(socket, &mut self.input);
        match self.request {
            None if env.network.borrow_mut().status(socket) == Status::Open => self.next_at = env.now,
            None => {}
            Some(AdminRequest::Backup { is_stale }) => self.read_backup(env, load, is_stale),
            Some(request) => {
                if let Some(answer) = Answer::take(&mut self.input) {
                    match request {
                        AdminRequest::Removal { of } => self.finish_removal(env, of, &answer),
                        AdminRequest::TransferLeader { to } => self.finish_transfer(env, to, &answer),
                        AdminRequest::Upgrade => finish_upgrade(env, &answer),
                        AdminRequest::Backup { .. } => unreachable!("it is no stream"),
                    }
                    return self.leave(env);
                }
            }
        }
        if end != ReadEnd::Empty && self.socket.is_some() {
            self.leave(env);
        }
    }

    /// In the final phase, one success per duty is enough.
    fn succeed(&mut self, duty: Class) {
        if self.is_final {
            self.duties.retain(|other| *other != duty);
        }
    }

    // ---- backups --------------------------------------------------------------------------------

    fn read_backup(&mut self, env: &mut Env, load: &mut Load, is_stale: bool) {
        if self.download.is_none() {
            let Some(head) = Head::parse(&self.input) else { return };
            if head.status != 200 {
                let Some(answer) = Answer::take(&mut self.input) else { return };
                assert!(matches!(head.status, 408 | 503), "unexpected refusal of a backup: {answer:?}");
                if answer.code() == "overloaded" {
                    env.mark(Mark::BackupRefused);
                }
                return self.leave(env);
            }
            self.begin_download(env, load, &head, is_stale);
        }
        let download = self.download.as_mut().expect("it has begun");
        let is_over = take_chunks(&mut self.input, &mut download.file);
        self.give_up_at = env.now + env.plan.unit() * 100;
        if is_over {
            return self.finish_backup(env);
        }
        // Reading slowly reveals whether concurrent writes leak into the backup.
        if !self.is_final && self.rng.u32(..3) == 0 {
            self.asleep_until = env.now + exponential(&mut self.rng, env.plan.unit());
        }
        if !self.is_final && self.rng.u32(..200) == 0 {
            self.leave(env);
        }
    }

    fn begin_download(&mut self, env: &mut Env, load: &mut Load, head: &Head, is_stale: bool) {
        assert!(head.is_chunked, "{head:?}");
        self.input.drain(..head.len);
        let revision = head.revision.expect("a backup has a revision");
        assert!(revision <= env.checks.record.len(), "{head:?} is not committed");
        if !is_stale {
            let end = env.checks.next_tick();
            load.spans.push(Span { call: self.call, end, revision, is_logged: false });
        }
        self.download = Some(Download { revision, begun_at: env.now, file: Vec::new() });
    }

    /// A stream that ends cleanly must hold a complete backup.
    fn finish_backup(&mut self, env: &mut Env) {
        let Download { revision, begun_at, file } = self.download.take().expect("it has begun");
        env.trace(|| format!("operator{} has a backup of {revision}: {} bytes", self.index, file.len()));
        let text = String::from_utf8_lossy(&file);
        assert!(backup::looks_whole(&file), "a backup ended cleanly but is incomplete: {text:?}");
        let record = &env.checks.record;
        backup::check(record, &file, revision, begun_at);
        let is_old = record.model.changes.last().is_some_and(|change| change.revision > revision);
        env.mark(if is_old { Mark::BackupWhileChanging } else { Mark::BackupWhole });
        self.succeed(Class::Backups);
        self.leave(env);
    }

    // ---- members --------------------------------------------------------------------------------

    /// If a node is reported not to be a member, a committed configuration lacked it at some point during the request.
    fn finish_removal(&mut self, env: &mut Env, of: usize, answer: &Answer) {
        let name = name_of(of);
        env.trace(|| format!("operator{} is told {answer:?} for the removal of {name}", self.index));
        match answer.head.status {
            200 | 404 => {
                let end = env.checks.next_tick();
                let is_so = env.checks.members.was_without(&name, (self.call, end));
                assert!(is_so, "{name} was said to be no member, and was one all the time");
                env.mark(if answer.head.status == 200 { Mark::MemberRemoved } else { Mark::NoMember });
            }
            409 => env.mark(Mark::MemberNeeded),
            408 | 503 | 504 => {}
            _ => panic!("unexpected response to a removal: {answer:?}"),
        }
    }

    // ---- leadership -----------------------------------------------------------------------------

    fn finish_transfer(&mut self, env: &mut Env, to: Option<usize>, answer: &Answer) {
        env.trace(|| format!("operator{} is told {answer:?} for a transfer to {to:?}", self.index));
        match answer.head.status {
            200 => {}
            503 if env.checks.record.len() == 0 && to.is_some_and(|to| to >= env.plan.founders) => {
                return env.mark(Mark::TransferAskedBeforeMembers);
            }
            408 | 503 | 504 => return,
            // The node that was asked may be ahead of the committed configuration, or lag it.
            400 if to.is_some_and(|to| env.checks.members.may_be_unknown(&name_of(to))) => return,
            _ => panic!("unexpected response to a transfer: {answer:?}"),
        }
        let end = env.checks.next_tick();
        let name = String::from_utf8_lossy(&answer.body);
        let leader = (0..env.plan.nodes).find(|node| name_of(*node) == name.trim_end());
        let Some(leader) = leader else {
            // The node that was asked has not heard yet that this one is a member.
            assert_eq!(name, "another node\n", "no node has this name");
            return;
        };
        assert!(to.is_none_or(|to| to == leader), "transferred to {name:?} instead of node {to:?}");
        let is_so = env.checks.leadership.was_handed_to(leader, to.is_some(), (self.call, end));
        // A host may have had that name by mistake.
        let is_so = is_so || env.plan.classes.has(Class::DuplicateName);
        assert!(is_so, "leadership was reported as transferred to {name:?}, which did not lead");
        self.succeed(Class::Transfers);
    }
}

/// An upgrade raises the level to 6, or to 4 or 5 if the leader has not met all members.
fn finish_upgrade(env: &mut Env, answer: &Answer) {
    match (answer.head.status, &answer.body[..]) {
        (200, br#"{"level":4}"# | br#"{"level":5}"# | br#"{"level":6}"#) => {
            env.mark(Mark::UpgradedFromLevel3);
        }
        (408 | 503 | 504 | 507, _) => {}
        // Operators may lack the root token.
        (401 | 403, _) if env.plan.classes.has(Class::Scripts) => {}
        _ => panic!("unexpected response to an upgrade: {answer:?}"),
    }
}
