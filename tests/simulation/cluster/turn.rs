//! One turn of a node: runs the steps of `keva::node::server::node`, with checks before and after each. The process may pause
//! or die between any two steps.

use keva::common::limits::STANDSTILL_MS;
use keva::common::limits::levels::LEVEL_FIRST;
use keva::common::util::time::Millis;
use keva::node::api::action::{Delivery, Effect};
use keva::node::net::source::Source;
use keva::node::peer::PeerEvent;
use keva::node::raft::message::{AppendOutcome, Envelope, Message, SnapshotOutcome};
use keva::node::raft::raft::Raft;
use keva::node::raft::storage::Storage;
use keva::node::replica::io::{Applied, NotApplied, Outcome, TransferError};
use keva::node::server::node::Step;

use crate::checks::Harm;
use crate::checks::waits::Waits;
use crate::cluster::env::{Env, Event};
use crate::cluster::logger::{BACKUPS_BROKEN_OFF, STREAMS_BROKEN_OFF};
use crate::cluster::node::{Arrival, Halt, Node, Process, host_index};
use crate::cluster::sockets::HostNetwork;
use crate::runner::marks::Mark;
use crate::runner::plan::{Class, exponential};
use crate::workloads::real_clients::timeout_ms_max;
use support::sim_disk::SimDisk;
use support::storage_fixture::SimStorage;

impl Node {
    /// Continues the turn until it ends or the process pauses.
    pub(crate) fn turn(&mut self, env: &mut Env, disks: &[SimDisk]) -> Result<(), Halt> {
        let disk = &disks[self.index];
        loop {
            let step = self.process().node.step();
            self.note_membership(env);
            let dies = self.look_ahead(env, disks, step);
            let (clock, now, syncs) = (self.clock, env.now, disks[self.index].syncs());
            let waits = Waits::before_step(&self.process().node.replica, disk);
            self.process().node.do_step(&|| clock.read(now))?;
            waits.check(self.process(), disk);
            if dies {
                env.mark(Mark::CrashAtSend);
                return Err(Halt::Killed);
            }
            self.look_back(env, disks, step);
            self.wait_for_disk(env, disks[self.index].syncs() - syncs);
            self.schedule_disk(env, &disks[self.index]);
            if self.is_paused(env) {
                return Ok(());
            }
            if step == Step::Background {
                self.sleep(env);
                return Ok(());
            }
        }
    }

    fn is_paused(&mut self, env: &mut Env) -> bool {
        if let Some((steps, duration)) = self.pause {
            self.pause = steps.checked_sub(1).map(|steps| (steps, duration));
            if self.pause.is_none() {
                let node = &self.process().node;
                let (step, leads) = (node.step(), node.replica.raft().is_leader());
                if step != Step::Read {
                    env.mark(Mark::PauseInTurn);
                }
                if leads && duration > env.plan.unit() {
                    env.mark(Mark::LongPauseOfLeader);
                }
                let index = self.index;
                let has_just_woken = env.network.borrow().has_just_woken(index);
                if has_just_woken && duration > STANDSTILL_MS * 1000 {
                    env.mark(Mark::PausedRightAfterSleep);
                }
                env.trace(|| format!("node{} stands still before {step:?} for {duration} us", index + 1));
                self.busy_until = env.now + duration;
            }
        }
        if self.busy_until > env.now {
            env.checks.record.late.on_pause(self.index, env.now..self.busy_until);
            self.wake(env, self.busy_until);
            return true;
        }
        false
    }

    fn note_membership(&mut self, env: &Env) {
        let process = self.process();
        if process.node.replica.raft().is_member() {
            process.last_member_at = Some(env.now);
        }
    }

    fn process(&mut self) -> &mut Process {
        self.process.as_mut().expect("only living processes have turns")
    }

    /// The checks before a step. Returns whether the process dies during it.
    fn look_ahead(&mut self, env: &mut Env, disks: &[SimDisk], step: Step) -> bool {
        match step {
            Step::Read => self.receive(env),
            Step::Input => {
                self.pretend_earlier_release(env);
                self.look_at_input(env);
                let now = self.clock.read(env.now);
                self.process().observe_input(env, now);
            }
            Step::Send | Step::Write => {
                let now = self.clock.read(env.now);
                self.process().resend_early(env, now);
                return self.look_at_messages(env, disks);
            }
            Step::Answer => self.look_at_replies(env),
            Step::Collect => self.process().now = self.clock.read(env.now),
            Step::Deadlines | Step::Sync | Step::Background => {}
        }
        false
    }

    /// The checks after a step.
    fn look_back(&mut self, env: &mut Env, disks: &[SimDisk], step: Step) {
        match step {
            Step::Input => self.note_requests(env),
            Step::Collect => self.check_transfer(env),
            Step::Answer => {
                self.check_transfer(env);
                self.check_answers(env);
            }
            Step::Background => {
                self.check_work_left(env, disks);
                let is_disk_stalled = env.now < self.disk_stalls_until;
                self.process().observe_turn(env, is_disk_stalled);
            }
            Step::Read | Step::Deadlines | Step::Send | Step::Sync | Step::Write => {}
        }
        if matches!(step, Step::Collect | Step::Sync | Step::Answer | Step::Background) {
            let process = self.process.as_ref().expect("as above");
            env.checks.observe(&mut env.marks, self.index, &process.node.replica, disks);
        }
    }

    /// What the poll does in a real node.
    pub(crate) fn receive(&mut self, env: &mut Env) {
        let (index, now) = (self.index, self.clock.read(env.now));
        let wall_clock_s = self.wall_clock_s;
        let host = HostNetwork { network: std::rc::Rc::clone(&env.network), host: index };
        let process = self.process();
        process.has_promised = false;
        if let Some(at_start) = wall_clock_s {
            let time_s = at_start + env.now / 1_000_000;
            process.node.context.set_date(time_s);
            env.checks.record.writers.on_wall_clock(index, time_s);
        }
        let accepted = env.network.borrow_mut().take_accepted(index);
        for (socket, dialled_by) in accepted {
            let socket = host.connection(socket);
            if dialled_by < env.plan.nodes {
                let address = env.network.borrow().address_of(dialled_by);
                process.node.peers.accept(now, socket, (address, 0).into());
            } else if !process.node.is_stopping() {
                process.node.clients.accept(now, socket);
            }
        }
        let events = env.network.borrow_mut().take_events(index);
        if events.iter().filter(|(source, _)| matches!(source, Source::PeerLink(_))).count() > 2 {
            env.mark(Mark::Busy);
        }
        for (source, readiness) in events {
            process.node.handle_event(now, source, readiness);
        }
    }

    /// Until there is a cluster, each node may take the others for nodes of an earlier release, and so found the cluster at
    /// an old level. This happens after the greeting was checked, which refuses such a node.
    fn pretend_earlier_release(&mut self, env: &Env) {
        let node = &mut self.process().node;
        let Some(PeerEvent::Greeted(other)) = node.peers.events.front_mut() else { return };
        // Founders that have not heard of the first commit would otherwise plan a cluster of the newest level.
        let are_founding = other.membership.is_none() && node.replica.membership().is_none();
        let is_left_behind = are_founding && env.checks.record.len() == 1;
        if env.checks.record.len() > 0 && !is_left_behind {
            return;
        }
        if env.plan.classes.has(Class::Upgrade) {
            other.member.level_max = LEVEL_FIRST;
        } else if env.plan.classes.has(Class::Level3) {
            other.member.level_max = 3;
        }
    }

    fn look_at_input(&mut self, env: &mut Env) {
        let index = self.index;
        let process = self.process();
        let raft = process.node.replica.raft();
        match process.node.peers.events.front() {
            None => {}
            Some(PeerEvent::Message(envelope)) => {
                env.trace(|| format!("node{} takes {}", index + 1, describe(envelope)));
                note_message(env, envelope, raft);
                let is_abridged = matches!(envelope.message, Message::AppendAbridged { .. });
                if is_abridged && process.node.replica.in_flight().writes == 0 {
                    env.mark(Mark::AbridgedInVain);
                }
                if matches!(envelope.message, Message::TransferLeader { .. })
                    && !env.checks.leadership.on_asked(index, envelope.term, raft)
                {
                    env.mark(Mark::LateTransferIgnored);
                }
                if process.has_promised && envelope.term > raft.term() {
                    env.mark(Mark::PromiseWithdrawn);
                }
                let promises = is_abridged
                    || matches!(
                        envelope.message,
                        Message::RequestVote { .. } | Message::AppendEntries { .. }
                    );
                process.has_promised |= promises && envelope.term >= raft.term();
            }
            Some(PeerEvent::Connected { peer, process_id }) => {
                env.trace(|| {
                    let start = process_id.incarnation;
                    format!("node{} meets node{}, start {start} of {peer}", index + 1, host_index(*peer) + 1)
                });
                env.checks.harms.on_met(index, *peer, *process_id);
            }
            Some(PeerEvent::Greeted(other)) => {
                env.trace(|| format!("node{} is greeted: {other:?}", index + 1));
            }
            Some(PeerEvent::FoundSelf(_)) => {
                env.trace(|| format!("node{} finds itself in its list", index + 1));
            }
            Some(PeerEvent::OtherVersion { name }) => panic!("{name} is reported to run another version"),
            Some(PeerEvent::Separated { peer }) => {
                panic!("{peer} is reported to belong to a recovered cluster")
            }
            Some(PeerEvent::Sending { peer }) => {
                env.trace(|| format!("node{} still receives from node{}", index + 1, host_index(*peer) + 1));
            }
            Some(PeerEvent::Lost { peer }) => {
                env.trace(|| format!("node{} has lost node{}", index + 1, host_index(*peer) + 1));
                env.mark(Mark::PeerLost);
            }
        }
    }

    /// Records the deadlines of new requests. Watches, long polls, backups and waiters have none.
    fn note_requests(&mut self, env: &mut Env) {
        let (index, now) = (self.index, self.clock.read(env.now));
        let process = self.process();
        let term = process.node.replica.raft().term();
        for (ticket, pending) in process.node.clients.waiting() {
            process.asked.entry(ticket).or_insert_with(|| {
                env.trace(|| format!("node{} is asked: {ticket:?}, {:?}", index + 1, pending.delivery));
                let follows = matches!(pending.delivery, Some(Delivery::Stream(_) | Delivery::Wait(_)));
                let may_wait = follows || pending.effect == Effect::Wait;
                let timeout_ms = timeout_ms_max(&env.plan, pending.writer());
                let deadline = if may_wait { Millis::NEVER } else { now.after(timeout_ms) };
                Arrival { at: env.now, term, deadline }
            });
        }
    }

    /// A leader transfers leadership only for a reason.
    fn check_transfer(&mut self, env: &mut Env) {
        let index = self.index;
        let node = &self.process().node;
        let raft = node.replica.raft();
        // A leader may have refused a write for lack of space, even if there is space now.
        let has_reason = node.is_stopping()
            || env.plan.classes.has(Class::DiskFull)
            // A leader that is to be removed transfers leadership first.
            || env.plan.classes.has(Class::Removals)
            // A learner that leads steps aside when the voter of the same name returns.
            || !raft.is_voter()
            || env.plan.tiebreakers.contains(&index)
            || node.clients.waiting().any(|(_, pending)| pending.effect == Effect::Transfer);
        env.checks.leadership.on_look(index, raft.term(), raft.successor(), has_reason);
    }

    /// Checks the messages that are about to be sent. The process may die between any two; the rest are then dropped.
    fn look_at_messages(&mut self, env: &mut Env, disks: &[SimDisk]) -> bool {
        let index = self.index;
        let mut dies = false;
        let die_at = self.die_at_send;
        let node = &mut self.process().node;
        if let Some(at) = die_at.map(|at| at as usize) {
            dies = at < node.messages.len();
            node.messages.truncate(at + 1);
        }
        for envelope in &node.messages {
            let raft = node.replica.raft();
            env.checks.on_send(index, envelope, raft.is_member(), &disks[index]);
            if envelope.message == Message::RolledBack && env.checks.harms.on_told_of_rollback(envelope.to) {
                env.mark(Mark::SetBackNoticed);
            }
            note_sent(env, index, envelope, raft, node.is_stopping());
            env.trace(|| format!("node{} sends {}", index + 1, describe(envelope)));
        }
        let count = node.messages.len() as u32;
        self.die_at_send = die_at.map(|at| at.saturating_sub(count)).filter(|_| !dies);
        dies
    }

    /// The process waits for the disk.
    fn wait_for_disk(&mut self, env: &mut Env, syncs: u64) {
        if syncs > 0 {
            self.busy_until = self.busy_until.max(env.now + self.disk_latency(env, syncs));
        }
    }

    /// Schedules the helper thread's work. It has the same latency, but the process keeps running.
    pub(crate) fn schedule_disk(&mut self, env: &mut Env, disk: &SimDisk) {
        let scheduled = self.disk_batch;
        for (batch, syncs) in disk.waiting_work().into_iter().filter(|(batch, _)| *batch > scheduled) {
            self.disk_batch = self.disk_batch.max(batch);
            let at = env.now + 1 + self.disk_latency(env, syncs as u64);
            env.schedule(at, Event::Disk { node: self.index, batch });
        }
    }

    /// The time for some syncs. Occasionally the disk stalls for long, which affects both the log and snapshots.
    fn disk_latency(&mut self, env: &Env, syncs: u64) -> u64 {
        if let Some(sync_us) = self.sync_us {
            return sync_us * syncs;
        }
        let latency = exponential(&mut self.rng, env.plan.sync_mean * syncs);
        if env.checks.is_calm {
            return latency;
        }
        if env.plan.sync_mean > env.plan.unit() / 200 && self.rng.u32(..400) == 0 {
            self.disk_stalls_until = env.now + env.plan.unit() * 5;
        }
        latency + self.disk_stalls_until.saturating_sub(env.now)
    }

    fn look_at_replies(&mut self, env: &mut Env) {
        let index = self.index;
        let process = self.process();
        let raft = process.node.replica.raft();
        for reply in &process.node.replies {
            env.trace(|| format!("node{} answers {:?}: {:?}", index + 1, reply.ticket, reply.outcome));
            let arrival = process.asked.get(&reply.ticket);
            let is_later_term = arrival.is_some_and(|arrival| arrival.term < raft.term());
            note_reply(env, &reply.outcome, is_later_term, raft.is_leader());
            process.observe_reply(env, reply);
            env.checks.record.check_reported(index, reply);
            if matches!(reply.outcome, Outcome::Value(_))
                && reply.revision > process.node.replica.store().applied_index()
            {
                env.mark(Mark::ReadAhead);
            }

            let asked_at = arrival.map_or(env.now, |arrival| arrival.at);
            let serves = may_answer(&reply.outcome, asked_at, process.last_member_at);
            assert!(serves, "node{} carries out a write and belongs to no cluster: {reply:?}", index + 1);
        }
    }

    /// Every request is answered by its deadline.
    fn check_answers(&mut self, env: &mut Env) {
        let index = self.index;
        let process = self.process();
        let (now, node, late) = (process.now, &process.node, process.earliest_answer());
        assert!(
            late > now,
            "node{}: a request that had to be answered by {late} is not, at {now}",
            index + 1
        );
        let is_late = node.hub.next_deadline().is_some_and(|deadline| deadline <= now);
        let is_held_up = !node.replica.store().is_settled();
        if is_held_up {
            env.mark(Mark::RemovalInParts);
        }
        let has_work = node.hub.has_work(node.replica.recent_changes());
        assert!(is_held_up || !is_late || has_work, "a request waits for too long");
        let (streams, backups) = (STREAMS_BROKEN_OFF.take(), BACKUPS_BROKEN_OFF.take());
        if backups > 0 {
            env.mark(Mark::BackupBrokenOff);
        }
        if streams > backups && !process.node.is_stopping() {
            env.mark(Mark::WatchLagged);
        }
    }

    fn check_work_left(&mut self, env: &mut Env, disks: &[SimDisk]) {
        let index = self.index;
        let node = &self.process().node;
        env.network.borrow_mut().check_links(index, node.peers.status().count());
        let waiting = node.replica.in_flight();
        let asked = node.clients.pending_count() + 2;
        assert!(
            waiting.reads <= asked,
            "more reads wait than were asked, by clients, the hub and for the tokens"
        );
        assert!(waiting.writes <= 1_000 && waiting.write_bytes <= 8 << 20, "writes pile up: {waiting:?}");
        let raft = node.replica.raft();
        env.note(raft.term().0 << 32 ^ raft.last_index().0 << 8 ^ raft.commit_index().0);
        env.note(disks[index].operations());
    }

    /// Whether a clean stop has finished or timed out.
    pub(crate) fn is_done(&self, now: u64) -> bool {
        let node = self.process.as_ref().map(|process| &process.node);
        node.is_some_and(|node| node.step() == Step::Read && node.is_done(self.clock.read(now)))
    }
}

/// A member's write may end after its removal, or while it installs a snapshot from before it joined.
pub(crate) fn may_answer(outcome: &Outcome, asked_at: u64, last_member_at: Option<u64>) -> bool {
    let was_member = last_member_at.is_some_and(|member_at| member_at >= asked_at);
    was_member || !matches!(outcome, Outcome::Applied(_))
}

fn note_message(env: &mut Env, envelope: &Envelope, raft: &Raft<SimStorage>) {
    match &envelope.message {
        Message::AppendEntriesResponse { outcome: AppendOutcome::Rejected { .. } } => {
            env.mark(Mark::ProbeRejected);
        }
        Message::PreVote { .. } if raft.leader().is_some() => env.mark(Mark::LeaderSuspected),
        Message::PreVoteResponse { granted: false, .. } => env.mark(Mark::PreVoteRefused),
        Message::RequestVoteResponse { granted: false } => env.mark(Mark::VoteRefused),
        Message::TimeoutNow => env.mark(Mark::Transferred),
        Message::HeartbeatResponse { is_full: true, .. } | Message::Heartbeat { is_full: true, .. } => {
            env.mark(Mark::FullTold);
        }
        Message::HeartbeatResponse { .. } if envelope.term > raft.term() => env.mark(Mark::StaleLeaderTold),
        Message::InstallSnapshot { snapshot, chunk, .. } if chunk.is_empty() => {
            let draft = raft.storage().snapshot_draft().filter(|_| raft.is_receiving_snapshot());
            if draft.is_some_and(|draft| draft.last == snapshot.last && draft.written > 0) {
                env.mark(Mark::SnapshotResumed);
            }
        }
        _ => {}
    }
}

fn note_sent(env: &mut Env, node: usize, envelope: &Envelope, raft: &Raft<SimStorage>, is_stopping: bool) {
    match &envelope.message {
        Message::Forward { payloads } => {
            for payload in payloads {
                let number = keva::common::util::hash::fnv1a_64(&payload[..24]);
                if !env.checks.forwarded.insert((node, number)) {
                    env.marks.hit(Mark::WriteResent);
                }
            }
        }
        Message::AppendEntriesResponse { outcome: AppendOutcome::Accepted { .. } }
            if env.checks.harms.harm(node) == Some(Harm::Rotten) =>
        {
            env.mark(Mark::AcknowledgedOnRottenDisk);
        }
        Message::AppendAbridged { .. } => env.mark(Mark::EntryAbridged),
        Message::InstallSnapshot { offset: 1.., .. } => env.mark(Mark::SnapshotSentInParts),
        Message::InstallSnapshotResponse { outcome: SnapshotOutcome::Refused, .. } => {
            env.mark(Mark::SnapshotRefused);
        }
        Message::TimeoutNow if raft.storage().is_full() && !is_stopping => env.mark(Mark::FullHandedOver),
        Message::TimeoutNow if !raft.leads(raft.id()) && !is_stopping => env.mark(Mark::TiebreakerResigned),
        _ => {}
    }
}

fn note_reply(env: &mut Env, outcome: &Outcome, is_later_term: bool, is_leader: bool) {
    match outcome {
        Outcome::Value(_) => {
            if is_later_term {
                env.mark(Mark::ReadOverLeaderChange);
            }
            if !is_leader {
                env.mark(Mark::ReadOnFollower);
            }
        }
        Outcome::Applied(Applied::ConditionFailed { .. }) => env.mark(Mark::ConditionFailed),
        Outcome::NotApplied(NotApplied::DiskFull) => env.mark(Mark::WriteRefusedFull),
        Outcome::NotApplied(NotApplied::OutOfMemory) => env.mark(Mark::WriteRefusedMemory),
        Outcome::NotApplied(NotApplied::NotReady) => env.mark(Mark::RefusedNotReady),
        Outcome::NotApplied(NotApplied::Behind) => env.mark(Mark::RefusedBehind),
        Outcome::NotApplied(NotApplied::LostPlace) => env.mark(Mark::PlaceLost),
        Outcome::NotApplied(_) => env.mark(Mark::WriteNotApplied),
        Outcome::OutcomeUnknown | Outcome::AnswerGone => env.mark(Mark::WriteUnknown),
        Outcome::Applied(_) | Outcome::Page(_) | Outcome::Count(_) | Outcome::Reached => {}
        Outcome::Removed | Outcome::NotRemoved(_) | Outcome::NodesTooOld(_) => {}
        Outcome::Waiters(_) | Outcome::History(_) | Outcome::UpgradeNeeded => {}
        Outcome::Selected(_) | Outcome::Queues(_) => {}
        Outcome::Transferred(_) => env.mark(Mark::TransferDone),
        Outcome::NotTransferred(_, TransferError::NoSuccessor) => env.mark(Mark::TransferImpossible),
        Outcome::NotTransferred(_, TransferError::Busy) => env.mark(Mark::TransferBusy),
        Outcome::NotTransferred(_, TransferError::GivenUp) => env.mark(Mark::TransferGivenUp),
    }
}

/// A message in a line.
pub(crate) fn describe(envelope: &Envelope) -> String {
    let Envelope { from, to, term, message } = envelope;
    let what = match message {
        Message::Forward { payloads } => format!("Forward of {}", payloads.len()),
        Message::InstallSnapshot { snapshot, offset, chunk } => {
            format!("InstallSnapshot {snapshot:?}, {} bytes at {offset}", chunk.len())
        }
        Message::AppendEntries { prev, entries, commit_index } => {
            format!(
                "AppendEntries prev {prev}, {} entries to {}, commit {commit_index}",
                entries.count(),
                entries.last()
            )
        }
        Message::AppendAbridged { prev, last, commit_index, .. } => {
            format!("AppendAbridged prev {prev}, entries to {last}, commit {commit_index}")
        }
        other => format!("{other:?}"),
    };
    format!("node{} to node{} in term {term}: {what}", host_index(*from) + 1, host_index(*to) + 1)
}
