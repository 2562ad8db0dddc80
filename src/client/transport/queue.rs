//! Sends a write that waits in the cluster's queue for a lock or a semaphore slot.
//!
//! A node sends nothing while the write waits. The watchdog notices if the node has failed, but not if the write was
//! lost on its way. So the client reads the queue from time to time, on a second connection to the same node.
//!
//! Three signs show that the write still waits, and each restarts its timeout: the queue lists the write, the node
//! refuses only the read, or one attempt of the write has taken over the place of another. Without a sign, the retry
//! loop sends the write to the next node, as for any write. Through its idempotency key, the retry takes over the place
//! in the queue, or fetches the grant. A client that gets no second connection cannot show its place, and loses it
//! after about 4 minutes.
//!
//! The client leaves a frozen or cut-off node within about 2 seconds. It must rejoin at the end of the queue in two
//! cases. The first is that `wait_time` is shorter than that. The second is that the node was the leader, and one of
//! its waiters with a TTL above 3 seconds became due for the lock meanwhile.

use std::time::Duration;

use serde::Deserialize;

use crate::client::call::Call;
use crate::client::error::Error;
use crate::client::host::BootTime;
use crate::client::observer::Silent;
use crate::client::transport::attempt::{Attempt, Wakeups};
use crate::client::transport::channel::Channel;
use crate::client::transport::exchange::{Exchange, ExchangeState, PAUSE};
use crate::client::transport::reply::Reply;
use crate::client::transport::request::{Prepared, Request, key_path};

/// The pause before each read of a lock's queue, until this client's write appears in it. Most waits end sooner than
/// this.
const FIRST_PROBE_PAUSE: Duration = Duration::from_millis(250);
/// The longest pause between two reads of a lock's queue, once this client's write has appeared in it.
const PROBE_PAUSE_MAX: Duration = Duration::from_secs(5);

/// The key that a write may have to queue for, and how long it waits.
pub(crate) struct Waiter<'a> {
    pub(crate) key: &'a str,
    /// When the write stops waiting. `None`: it waits without a limit.
    pub(crate) deadline: Option<BootTime>,
    /// Whether no other client writes the same value. If the key is then found with that value, the write was granted,
    /// and the wait ends.
    pub(crate) has_unique_value: bool,
}

/// The queue for a key, as a node lists it.
#[derive(Deserialize)]
struct QueueJson {
    waiters: Vec<WaiterJson>,
}

/// One waiting write in a node's list of a queue.
#[derive(Deserialize)]
struct WaiterJson {
    place: usize,
    key: String,
    node: Option<String>,
    /// The value that the waiter wants to write. Missing if it is not text.
    value: Option<String>,
}

fn read_queue(key: &str) -> Request {
    Request::get(&key_path(key)).flag("waiters").header("Accept", "application/json")
}

impl Waiter<'_> {
    /// Finds this waiter, by key and `value`, in the queue that [`read_queue`] has requested.
    ///
    /// The list has no idempotency keys, so another `keva put` of the same value can be mistaken for this one. The
    /// client then only waits longer: it sends the write again from time to time, and so still fetches a reply that was
    /// lost.
    fn find_in(&self, reply: &Reply, value: &[u8]) -> Option<WaiterJson> {
        let queue: QueueJson = reply.parse().ok()?;
        let value = str::from_utf8(value).ok();
        queue.waiters.into_iter().find(|other| other.key == self.key && other.value.as_deref() == value)
    }
}

/// Periodically reads the queue at the node of one attempt, to verify that the write still waits there.
struct Probe {
    attempt: Attempt,
    /// When the next read of the lock's queue is due. While a read is in progress, this is a lower bound on when it
    /// began.
    due_at: BootTime,
    /// The pause after a read of the lock's queue that gave no sign that this client's write is still queued.
    short_pause: Duration,
    channel: Channel,
    /// The names of the nodes behind the attempt's address, as the last read showed them. Different names reveal a load
    /// balancer.
    node_names: Vec<String>,
    holder_check: HolderCheck,
}

/// The state of a one-time read that checks whether this client already holds the key. An earlier attempt may have been
/// granted the key, and its reply lost. If the cluster no longer stores that outcome, the retry is queued behind the
/// client's own key.
#[derive(Clone, Copy, PartialEq, Eq)]
enum HolderCheck {
    NotYet,
    /// The check is due: the client next reads the lock's key instead of its queue.
    Due,
    Done,
}

impl Probe {
    /// Creates a probe for the latest attempt, if that still waits for its reply. Delays the next attempt, to leave
    /// time for the first read of the queue.
    fn of_latest(exchange: &mut Exchange<'_>, call: &Call<'_>) -> Option<Probe> {
        let attempt = exchange.latest?;
        // Even a grant without a wait takes a round trip, as connecting did, and a commit.
        let connect_time = call.now().since(attempt.begun);
        let short_pause =
            FIRST_PROBE_PAUSE.max(2 * connect_time).min(PROBE_PAUSE_MAX).min(call.policy.timeout / 8);
        exchange.delay_next_attempt(short_pause);
        Some(Probe {
            attempt,
            due_at: call.now() + short_pause,
            short_pause,
            channel: Channel::beside(attempt.node),
            node_names: Vec::new(),
            holder_check: HolderCheck::NotYet,
        })
    }

    /// Sends a read of the lock's queue or key if one is due, and returns its reply once that has arrived. Also returns
    /// a time from before the read was sent, because the reply may be old if the host was suspended.
    fn advance(
        &mut self,
        call: &mut Call<'_>,
        waiter: &Waiter<'_>,
        exchange: &Exchange<'_>,
    ) -> Option<(Reply, BootTime)> {
        let asked_at = self.due_at;
        if !call.host().has_passed(asked_at) {
            return None;
        }
        let read = match self.holder_check {
            HolderCheck::Due => Request::get(&key_path(waiter.key)),
            HolderCheck::NotYet | HolderCheck::Done => read_queue(waiter.key),
        };
        let read = read.heartbeat_of(&exchange.prepared.request);
        let mut times = exchange.retry.times(&read, call.client.nodes.count(), call.now());
        if self.holder_check == HolderCheck::Due {
            // The queue must be read again before the next attempt is due.
            times.reply = times.patience;
        }
        let result = self.channel.ask(call.client, &read, &times).transpose()?;
        self.due_at = call.now() + self.short_pause;
        if self.holder_check == HolderCheck::Due {
            let is_answered = result.as_ref().is_ok_and(Reply::is_success);
            self.holder_check = if is_answered { HolderCheck::Done } else { HolderCheck::NotYet };
        }
        // The retry loop reports the errors of this node.
        Some((result.ok()?, asked_at))
    }

    /// Stops the waiter's heartbeats if a proxy sends them to a different node than the write. The write is then sent
    /// again without promising heartbeats, and keeps its place in the queue.
    fn check_heartbeats(&self, exchange: &mut Exchange<'_>) {
        let checked = exchange.watchdog.as_ref().and_then(|watchdog| watchdog.checked_node.as_ref());
        let is_balanced = checked.is_some_and(|checked| self.node_names.iter().any(|name| name != checked));
        if is_balanced && exchange.prepared.request.silence_max.take().is_some() {
            exchange.overlap_latest();
        }
    }
}

impl Call<'_> {
    /// Reads the values of the writes that are queued for a key. Values that are not text are left out.
    pub(crate) fn waiting_values(&mut self, key: &str) -> Result<Vec<String>, Error> {
        let queue: QueueJson = self.execute(read_queue(key))?.parse()?;
        Ok(queue.waiters.into_iter().filter_map(|waiter| waiter.value).collect())
    }

    /// Sends a conditional write, and keeps it in the key's queue until it is granted or the deadline passes.
    /// `on_place` is called with its position from time to time.
    ///
    /// A `412` can come even before the deadline; the caller then needs a new idempotency key to try again.
    ///
    /// Any sign that the write is queued changes the retry policy of `self`: this request and all later ones are then
    /// retried through outages, until one timeout after the waiter's deadline, if it has one.
    pub(crate) fn wait_in_queue(
        &mut self,
        write: &mut Prepared,
        waiter: &Waiter<'_>,
        on_place: &mut dyn FnMut(usize),
    ) -> Result<Reply, Error> {
        let mut exchange = self.begin_exchange(write, FIRST_PROBE_PAUSE);
        exchange.retry.queued_until = Some(waiter.deadline.unwrap_or(BootTime::NEVER));
        let reply = self.keep_place(&mut exchange, waiter, on_place)?;
        // The wait is over for the observer. Open attempts stay open until their outcome is known.
        exchange.observer = Box::new(Silent);

        if reply.is_success() {
            return Ok(reply);
        }
        if reply.is_condition_failed() {
            if !self.is_overdue(waiter.deadline) {
                // A server that always answers at once must not cause a busy loop.
                self.host().sleep(PAUSE);
            }
            return Ok(reply);
        }
        if !exchange.record_doubt() {
            return Ok(reply);
        }

        // This refusal does not tell whether an earlier attempt was applied. Sending the write again without `wait`
        // ends that attempt.
        let outcome = self.send(exchange.prepared)?;
        if outcome.is_condition_failed() && !exchange.prepared.may_be_forgotten(self.now()) {
            exchange.prepared.window_end = None;
        }
        Ok(if outcome.is_success() { outcome } else { reply })
    }

    /// Runs the retry loop for a queued write, and reads the queue between its steps.
    fn keep_place(
        &mut self,
        exchange: &mut Exchange<'_>,
        waiter: &Waiter<'_>,
        on_place: &mut dyn FnMut(usize),
    ) -> Result<Reply, Error> {
        let mut probe: Option<Probe> = None;
        while !self.is_cancelled() {
            // This comes first, because a reply that has arrived makes the next attempt needless.
            if let Some(probe) = &mut probe {
                if let Some(place) = self.advance_probe(probe, exchange, waiter) {
                    on_place(place);
                }
                probe.check_heartbeats(exchange);
            }

            match self.step(exchange, false) {
                ExchangeState::TakenOver if !self.is_overdue(waiter.deadline) => {
                    self.prolong(exchange, waiter);
                }
                ExchangeState::GoesOn | ExchangeState::TakenOver => {}
                ExchangeState::Replied(reply, connection) => {
                    self.client.nodes.keep_connection(connection, self.now());
                    return Ok(reply);
                }
                ExchangeState::Ended => break,
            }
            if let Some(refusal) = exchange.retry.full_refusal(self.client.nodes.count()) {
                return Ok(refusal.clone());
            }

            if probe.as_ref().map(|probe| probe.attempt) != exchange.latest {
                probe = Probe::of_latest(exchange, self);
            }
            let mut wakeups = Wakeups::default();
            if let Some(probe) = &probe {
                probe.channel.add_wakeups(probe.due_at, &mut wakeups);
            }
            self.wait_for_step(exchange, wakeups);
        }
        self.give_up(exchange)
    }

    /// Advances the probe's reads, and extends the timeouts if the write still waits. Returns the write's position, if
    /// a read of the queue has just shown it.
    fn advance_probe(
        &mut self,
        probe: &mut Probe,
        exchange: &mut Exchange<'_>,
        waiter: &Waiter<'_>,
    ) -> Option<usize> {
        if probe.holder_check == HolderCheck::Due {
            let (holder, _) = probe.advance(self, waiter, exchange)?;
            if holder.is_success() && holder.body == exchange.prepared.request.body {
                // The client holds the key already. Sending the write without `wait` removes it from the queue.
                exchange.retry.queued_until = Some(self.now());
                exchange.overlap_latest();
            }
            return None;
        }

        let (reply, asked_at) = probe.advance(self, waiter, exchange)?;
        self.learn_from(&reply);
        let Some(listed) = waiter.find_in(&reply, &exchange.prepared.request.body) else {
            let is_only_refused = reply.head.status >= 400 && reply.shows_life() && !reply.is_other_cluster();
            if is_only_refused && !self.is_overdue(waiter.deadline) {
                probe.due_at = self.prolong(exchange, waiter);
            }
            return None;
        };

        self.client.was_accepted = true;
        exchange.on_listed(asked_at);
        probe.node_names = Vec::from_iter(reply.head.header("keva-node").map(String::from));
        // After several attempts, the listed node may still be that of an earlier attempt.
        if exchange.is_only_attempt() {
            probe.node_names.extend(listed.node);
        }
        probe.due_at = self.prolong(exchange, waiter);

        let may_hold_key = waiter.has_unique_value && !exchange.is_only_attempt();
        if may_hold_key && probe.holder_check == HolderCheck::NotYet {
            probe.holder_check = HolderCheck::Due;
            probe.due_at = self.now();
        }
        Some(listed.place)
    }

    /// Restarts the timeouts after a sign that the write is still queued. Returns when to read the queue again.
    fn prolong(&mut self, exchange: &mut Exchange<'_>, waiter: &Waiter<'_>) -> BootTime {
        let now = self.now();
        let left = waiter.deadline.unwrap_or(BootTime::NEVER).since(now);
        let pause = PROBE_PAUSE_MAX.min(self.policy.timeout / 3).min(left).max(PAUSE);

        exchange.observer.on_reply();
        self.policy.outlast_outages(waiter.deadline);
        exchange.observer = self.client.observer.on_wait(pause, self.policy.outage_after());
        exchange.observer.on_attempt(&self.client.endpoint().to_string());

        exchange.retry.extend(&self.policy, now + pause);
        exchange.extend_latest(pause, self.client.nodes.count(), now);
        // The first connection stays open meanwhile: closing it would give up the place in the queue.
        if exchange.latest.is_some_and(|latest| now.since(latest.begun) >= self.policy.overlap_after) {
            exchange.overlap_latest();
        }
        now + pause
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead as _, BufReader, ErrorKind, Write as _};
    use std::net::{TcpListener, TcpStream};
    use std::thread::{self, JoinHandle};

    use super::*;
    use crate::client::transport::fake_node::client_of;

    const LISTED: &str =
        r#"{"waiters":[{"place":1,"key":"k","value":"x"},{"place":2,"key":"k","value":""}]}"#;

    /// Lets a client wait without a limit at a node that the test plays. The thread returns the final status,
    /// and the places that the client has seen.
    fn start(overlap_after: Duration) -> (TcpListener, JoinHandle<(u16, Vec<usize>)>) {
        let node = TcpListener::bind("127.0.0.1:0").expect("a port");
        let endpoint = vec![node.local_addr().expect("it listens").to_string()];
        let mut client = client_of(&endpoint, 240_000);

        let waiting = thread::spawn(move || {
            let write = Request::write("PUT", &key_path("k"), Vec::new()).flag("if_absent");
            let waiter = Waiter { key: "k", deadline: None, has_unique_value: false };
            let mut places = Vec::new();
            let mut call = client.call();
            call.policy.overlap_after = overlap_after;
            let reply =
                call.wait_in_queue(&mut write.prepare(call.host()), &waiter, &mut |place| places.push(place));
            (reply.expect("a reply").head.status, places)
        });
        (node, waiting)
    }

    /// The next request that begins with `start`: its connection, its target, and its idempotency key.
    fn next_request(node: &TcpListener, start: &str) -> (TcpStream, String, Option<String>) {
        loop {
            let (stream, _) = node.accept().expect("a client");
            let lines = BufReader::new(&stream).lines().map(|line| line.expect("text"));
            let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
            if head[0].starts_with(start) {
                let key = head.iter().find(|line| line.starts_with("Idempotency-Key")).cloned();
                return (stream, head[0].clone(), key);
            }
        }
    }

    fn answer(mut stream: TcpStream, status: u16, body: &str) {
        let reply =
            format!("HTTP/1.1 {status} x\r\nKeva-Node: a\r\nContent-Length: {}\r\n\r\n{body}", body.len());
        stream.write_all(reply.as_bytes()).expect("the client waits");
    }

    #[test]
    fn a_second_request_takes_over_the_place_while_the_first_is_open() {
        let (node, waiting) = start(Duration::ZERO);
        let (first, target, key) = next_request(&node, "PUT");
        assert!(target.contains("?if_absent&wait=300000ms&") && key.is_some(), "{target}");
        answer(next_request(&node, "GET /v1/storage/key/k?waiters").0, 200, LISTED);

        let (second, second_target, second_key) = next_request(&node, "PUT");
        assert_eq!((second_target, second_key), (target, key));
        first.set_nonblocking(true).expect("a socket option");
        assert_eq!(first.peek(&mut [0]).map_err(|error| error.kind()), Err(ErrorKind::WouldBlock));

        answer(first, 409, r#"{"code":"taken-over"}"#);
        answer(second, 200, "");
        assert_eq!(waiting.join().expect("it ends"), (200, vec![2]));
    }

    /// A node that refuses a read of the lock's queue because it is at its connection limit must count as alive. The
    /// test sees this by the client's next request: it sends the queued write again, instead of retrying the read.
    #[test]
    fn a_node_without_a_spare_connection_counts_as_alive() {
        let (node, waiting) = start(Duration::ZERO);
        let _first = next_request(&node, "PUT");
        answer(next_request(&node, "GET").0, 503, r#"{"code":"too-many-connections"}"#);

        let (second, target, _) = next_request(&node, "");
        assert!(target.starts_with("PUT"), "{target}");
        answer(second, 200, "");
        assert_eq!(waiting.join().expect("it ends"), (200, Vec::new()));
    }

    #[test]
    fn a_takeover_counts_as_being_in_the_queue() {
        let (node, waiting) = start(Duration::ZERO);
        let (first, ..) = next_request(&node, "PUT");
        answer(next_request(&node, "GET").0, 200, LISTED);
        let _second = next_request(&node, "PUT");
        let (read, ..) = next_request(&node, "GET");
        answer(first, 409, r#"{"code":"taken-over"}"#);

        // In this test, any sign that the write is queued makes the client send it again. Without a sign, the client
        // would retry the read instead.
        drop(read);
        let (third, target, _) = next_request(&node, "");
        assert!(target.starts_with("PUT"), "{target}");
        answer(third, 200, "");
        assert_eq!(waiting.join().expect("it ends").0, 200);
    }

    #[test]
    fn a_place_that_was_taken_over_or_lost_is_asked_for_again() {
        let (node, waiting) = start(Duration::MAX);
        let mut keys = Vec::new();
        for (status, body) in
            [(409, r#"{"code":"taken-over"}"#), (503, r#"{"code":"lost-place"}"#), (200, "")]
        {
            let (stream, _, key) = next_request(&node, "PUT");
            keys.push(key);
            answer(stream, status, body);
        }

        assert_eq!(waiting.join().expect("it ends").0, 200);
        assert!(keys.iter().all(|key| *key == keys[0]), "{keys:?}");
    }

    /// An unknown outcome is resolved by a retry without `wait`. Without that, `keva lock` would wait for a node that
    /// is too old for queues to decide about an attempt that it never saw.
    #[test]
    fn a_doubt_is_cleared_up_without_the_queue() {
        for (outcome, status) in [(200, 200), (412, 400)] {
            let (node, waiting) = start(Duration::MAX);
            let (broken, _, key) = next_request(&node, "PUT");
            drop(broken);
            answer(next_request(&node, "PUT").0, 400, r#"{"code":"unknown-parameter","detail":"wait"}"#);

            let (last, target, last_key) = next_request(&node, "PUT");
            assert!(!target.contains("wait") && last_key == key, "{target}");
            answer(last, outcome, "");
            assert_eq!(waiting.join().expect("it ends").0, status);
        }
    }
}
