//! Cut links and sleeping hosts: how both sides resume afterwards, or time out.

use keva::common::limits::PEER_SILENCE_MS_MAX;

use super::{Item, Network, Pipe, RETRANSMISSION_US, Socket, Status};
use crate::cluster::env::Event;

/// In runs with long cuts: TCP's first retransmission timeouts for data and for SYN. They double each time, as in Linux.
const BACKOFF_US: u64 = 200_000;
const DIAL_BACKOFF_US: u64 = 1_000_000;

impl Network {
    /// The host sleeps: it receives and sends nothing.
    pub(crate) fn suspend(&mut self, host: usize, until: u64) {
        self.hosts[host].sleeps_until = until;
    }

    /// The kernel closes the connection when the other side has not answered for this long.
    pub(crate) fn set_silence_timeout(&mut self, socket: Socket, millis: u64) {
        self.ends[socket].silence_timeout_us = Some(millis * 1000);
    }

    /// How long this side waits for an answer.
    pub(crate) fn timeout_us(&self, socket: Socket) -> u64 {
        self.ends[socket].silence_timeout_us.unwrap_or(PEER_SILENCE_MS_MAX * 1000)
    }

    pub(super) fn is_blocked(&self, pipe: usize) -> bool {
        let (from, to) = (self.ends[pipe].host, self.ends[pipe ^ 1].host);
        let sleeps = |host: usize| self.now < self.hosts[host].sleeps_until;
        self.is_cut(from, to) || sleeps(from) || sleeps(to)
    }

    pub(crate) fn is_cut(&self, from: usize, to: usize) -> bool {
        from < self.nodes && to < self.nodes && self.blocked[from * self.nodes + to]
    }

    pub(crate) fn has_just_woken(&self, host: usize) -> bool {
        self.hosts[host].sleeps_until == self.now
    }

    pub(super) fn is_between_nodes(&self, pipe: usize) -> bool {
        self.ends[pipe].host.max(self.ends[pipe ^ 1].host) < self.nodes
    }

    pub(crate) fn block(&mut self, from: usize, to: usize) {
        self.blocked[from * self.nodes + to] = true;
    }

    /// Ends all partitions. Stalled connections resume, or turn out to be broken.
    pub(crate) fn heal(&mut self) {
        self.blocked.fill(false);
        self.send_again();
    }

    /// Schedules the retransmissions of stalled pipes.
    pub(crate) fn send_again(&mut self) {
        for pipe in 0..self.pipes.len() {
            let Pipe { items, stalled_since: Some(since), .. } = &self.pipes[pipe] else { continue };
            // While the sender's own host sleeps, so do its timers.
            let awake_at = self.hosts[self.ends[pipe].host].sleeps_until.min(self.now);
            let since = awake_at.max(*since);
            let at = match items.front() {
                None => continue,
                Some((_, Item::Dial(_))) if self.backs_off => next_try(since, DIAL_BACKOFF_US, self.now),
                // TCP keeps the backoff that it has reached during the cut.
                Some(_) if self.backs_off && self.is_between_nodes(pipe) => {
                    next_try(since, BACKOFF_US, self.now)
                }
                Some(_) => {
                    self.pipes[pipe].stalled_since = None;
                    self.now + 1 + self.rng.u64(..RETRANSMISSION_US)
                }
            };
            self.pipes[pipe].is_scheduled = true;
            self.scheduled.push((at, Event::Deliver { pipe }));
        }
    }

    /// Ends all network faults.
    pub(crate) fn calm_down(&mut self, delay: u64) {
        (self.loss, self.reset, self.delay_min, self.delay_mean) = (0, 0, delay / 2, delay);
        self.hosts.iter_mut().for_each(|host| host.sleeps_until = 0);
        self.heal();
    }

    /// Breaks a connection at both ends.
    pub(crate) fn break_connection(&mut self, socket: Socket) {
        for side in [socket, socket ^ 1] {
            self.break_end(side);
            self.pipes[side].items.clear();
            self.pipes[side].bytes = 0;
        }
    }

    pub(super) fn break_end(&mut self, socket: Socket) {
        self.end_as(socket, Status::Broken);
    }

    fn end_as(&mut self, socket: Socket, status: Status) {
        if matches!(self.ends[socket].status, Status::Open | Status::Connecting) {
            self.ends[socket].status = status;
            self.list(socket);
        }
    }

    /// Schedules the kernel's check whether the other side has answered.
    pub(super) fn expect_silence(&mut self, pipe: usize) {
        let at = self.now + self.timeout_us(pipe);
        self.scheduled.push((at, Event::Silence { pipe, since: self.now }));
    }

    pub(crate) fn handle_silence(&mut self, pipe: usize, since: u64) {
        let awake_at = self.hosts[self.host_of(pipe)].sleeps_until;
        if self.now < awake_at {
            // The kernel's timer stops while the host sleeps.
            self.scheduled.push((awake_at + self.timeout_us(pipe), Event::Silence { pipe, since }));
            return;
        }
        // The other end is gone, and this end has not been told.
        let is_gone = matches!(self.status(pipe ^ 1), Status::Broken | Status::Silent | Status::Closed);
        let is_alone = is_gone && self.status(pipe) == Status::Open && !self.ends[pipe].is_ended;
        if self.pipes[pipe].stalled_since == Some(since) || is_alone {
            self.stalled_out += 1;
            self.end_as(pipe, Status::Silent);
            let other_at = since + self.timeout_us(pipe ^ 1);
            if other_at > self.now {
                // The other side notices when its own time is over.
                self.scheduled.push((other_at, Event::Silence { pipe: pipe ^ 1, since }));
                self.pipes[pipe].items.clear();
                self.pipes[pipe].bytes = 0;
                return;
            }
            self.end_as(pipe ^ 1, Status::Silent);
            self.break_connection(pipe);
        }
    }
}

/// The time of TCP's next retransmission of data that has been unacknowledged since `since`.
fn next_try(since: u64, mut pause: u64, now: u64) -> u64 {
    let mut at = since + pause;
    while at <= now {
        pause *= 2;
        at += pause;
    }
    at
}
