//! Clients that wait in line for a lock or a slot, hold it by renewals, and release it or let it expire.
//!
//! A client relies on its key until one TTL after it sent the last renewal that was acknowledged. All clients run in
//! this process, so one clock shows whether too many of them did that at once.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::thread::{JoinHandle, sleep};
use std::time::{Duration, Instant};

use fastrand::Rng;

use super::tally::Tally;
use support::cluster::{PATIENCE, wait_for};
use support::http_client::HttpClient;
use support::http_message::Answer;

/// Short, so that keys expire during the faults of a round.
const TTL_MS: u64 = 1_000;
/// How long a renewal protects its key. The nodes' clocks count whole milliseconds.
const GUARANTEE: Duration = Duration::from_millis(TTL_MS - 10);
const RENEWAL_PAUSE: Duration = Duration::from_millis(40);
/// Short, so that a wait at a paused node is taken over at another node while it is still pending there.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(2);
/// Waits that mostly end with 412, at times during a hand-over.
const SHORT_WAIT_MS_MAX: u64 = 80;
const LONG_WAIT_MS: u64 = 1_500;
/// More than the clients that can hold, so that there is a line.
const CLIENTS_PER_LINE: usize = 4;
const SLOTS: usize = 2;

/// What clients compete for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Kind {
    Lock,
    Slots,
}

/// What the clients of one line know together.
struct Line {
    kind: Kind,
    /// The key of the lock, or the prefix of the slots.
    path: String,
    /// The faults are over. Each client ends when it has held once more.
    is_ending: AtomicBool,
    /// The highest revision that a client was granted.
    revision: AtomicU64,
    /// Waits that ended with 412.
    timeouts: AtomicU64,
}

/// A time in which a client could rely on its key.
#[derive(Debug)]
struct Hold {
    holder: String,
    revision: u64,
    from: Instant,
    until: Instant,
}

/// Clients that compete for one lock, or for the slots below one prefix. Each begins with another node.
pub struct Contenders {
    line: Arc<Line>,
    threads: Vec<JoinHandle<Result<Vec<Hold>, String>>>,
}

impl Contenders {
    /// Starts the clients of a lock and those of slots, or none if the nodes are of a release without lines.
    pub fn start_all(name: &str, nodes: &[SocketAddr], seed: u64) -> Vec<Contenders> {
        let lock = format!("/v1/storage/key/lock/{name}");
        let probe = HttpClient::new(nodes[0]).ask("GET", &format!("{lock}?waiters"), &[], b"");
        if probe.status == 400 && probe.json()["code"] == "unknown-parameter" {
            return Vec::new();
        }

        let slots = format!("/v1/storage/key/slots/{name}/");
        let mut rng = Rng::with_seed(seed);
        vec![
            Contenders::start(Kind::Lock, lock, nodes, &mut rng),
            Contenders::start(Kind::Slots, slots, nodes, &mut rng),
        ]
    }

    fn start(kind: Kind, path: String, addresses: &[SocketAddr], rng: &mut Rng) -> Contenders {
        let line = Arc::new(Line {
            kind,
            path,
            is_ending: AtomicBool::new(false),
            revision: AtomicU64::new(0),
            timeouts: AtomicU64::new(0),
        });

        let mut threads = Vec::new();
        for number in 0..CLIENTS_PER_LINE {
            let mut nodes: Vec<HttpClient> =
                addresses.iter().map(|node| HttpClient::new(*node).with_timeout(CLIENT_TIMEOUT)).collect();
            nodes.rotate_left(number % addresses.len());
            let client = Client { line: Arc::clone(&line), nodes, rng: rng.fork() };
            threads.push(std::thread::spawn(move || client.work()));
        }
        Contenders { line, threads }
    }

    /// Tells the clients that the faults are over.
    pub fn begin_to_stop(&self) {
        self.line.is_ending.store(true, SeqCst);
    }

    /// Waits until each client has held once more, and counts what they have done and found.
    pub fn stop(mut self, tally: &mut Tally) {
        self.begin_to_stop();
        let kind = self.line.kind;
        let mut holds = Vec::new();
        for thread in self.threads.drain(..) {
            match thread.join().expect("a client does not panic") {
                Ok(own) => holds.extend(own),
                Err(text) => tally.add_violation(format!("{kind:?}: {text}")),
            }
        }

        if let Err(text) = check_holds(kind, &mut holds) {
            tally.add_violation(format!("{kind:?}: {text}"));
        }
        match kind {
            Kind::Lock => tally.lock_holds += holds.len() as u64,
            Kind::Slots => tally.slot_holds += holds.len() as u64,
        }
        tally.wait_timeouts += self.line.timeouts.load(SeqCst);
    }
}

impl Drop for Contenders {
    fn drop(&mut self) {
        self.begin_to_stop();
    }
}

/// There were never too many holders, and each holder of a lock had a higher revision than the one before.
fn check_holds(kind: Kind, holds: &mut [Hold]) -> Result<(), String> {
    let holders_max = if kind == Kind::Lock { 1 } else { SLOTS };
    holds.sort_by_key(|hold| hold.from);

    let mut current: Vec<&Hold> = Vec::new();
    for hold in &*holds {
        current.retain(|earlier| earlier.until > hold.from);
        current.push(hold);
        if current.len() > holders_max {
            return Err(format!("{} holders at once: {current:?}", current.len()));
        }
    }

    if kind == Kind::Lock {
        for (earlier, later) in holds.iter().zip(holds.iter().skip(1)) {
            if later.revision <= earlier.revision {
                return Err(format!(
                    "the revision of {} is not above that of {earlier:?}: {later:?}",
                    later.holder
                ));
            }
        }
    }
    Ok(())
}

struct Client {
    line: Arc<Line>,
    /// The first one is in use.
    nodes: Vec<HttpClient>,
    rng: Rng,
}

impl Client {
    fn work(mut self) -> Result<Vec<Hold>, String> {
        let mut holds = Vec::new();
        while !self.line.is_ending.load(SeqCst) {
            holds.extend(self.take_turn()?);
        }

        let deadline = Instant::now() + PATIENCE;
        while Instant::now() < deadline {
            if let Some(hold) = self.take_turn()? {
                holds.push(hold);
                return Ok(holds);
            }
        }
        Err(format!("a client did not get its turn within {PATIENCE:?} after the faults"))
    }

    /// Waits in line once, and holds the key if it is granted.
    fn take_turn(&mut self) -> Result<Option<Hold>, String> {
        let holder = format!("{:016x}", self.rng.u64(..));
        let (key, condition) = match self.line.kind {
            Kind::Lock => (self.line.path.clone(), "if_absent".to_owned()),
            Kind::Slots => (format!("{}{holder}", self.line.path), format!("if_absent&slots={SLOTS}")),
        };
        let wait_ms = if self.one_in(4) { self.rng.u64(1..=SHORT_WAIT_MS_MAX) } else { LONG_WAIT_MS };
        let target = format!("{key}?{condition}&ttl={TTL_MS}ms&wait={wait_ms}ms");

        let earlier_revision = self.line.revision.load(SeqCst);
        let (answer, _) = self.ask("PUT", &target, &holder, &[200, 412])?;
        if answer.status == 412 {
            self.line.timeouts.fetch_add(1, SeqCst);
            self.check_has_left(&key, &holder)?;
            return Ok(None);
        }

        let revision = answer.etag().ok_or_else(|| format!("a grant has no revision: {answer:?}"))?;
        if revision <= earlier_revision {
            return Err(format!(
                "{holder} asked after the grant at {earlier_revision}, and got revision {revision}"
            ));
        }
        self.line.revision.fetch_max(revision, SeqCst);
        self.hold(&key, holder, revision)
    }

    /// After 412, a client neither waits nor holds. The line is read first, so a grant between the reads shows too.
    fn check_has_left(&mut self, key: &str, holder: &str) -> Result<(), String> {
        let (waiters, _) = self.ask("GET", &format!("{}?waiters", self.line.path), "", &[200])?;
        let json = waiters.json();
        let listed = json["waiters"].as_array().ok_or_else(|| format!("no list of waiters: {json}"))?;
        if listed.iter().any(|waiter| waiter["value"] == holder) {
            return Err(format!("{holder} got 412, and is still in line: {json}"));
        }

        let (value, _) = self.ask("GET", key, "", &[200, 204])?;
        if value.text() == holder {
            return Err(format!("{holder} got 412, and holds {key} at revision {:?}", value.etag()));
        }
        Ok(())
    }

    /// `None` if the key was gone before its first renewal: the TTL began at the grant.
    fn hold(&mut self, key: &str, holder: String, revision: u64) -> Result<Option<Hold>, String> {
        let from = Instant::now();
        // Some hold for longer than the TTL, so that only renewals keep the key.
        let duration_ms = if self.one_in(24) { TTL_MS * 3 / 2 } else { self.rng.u64(..80) };
        let end = from + Duration::from_millis(duration_ms);
        let target = format!("{key}?renew&ttl={TTL_MS}ms&if_rev={revision}");

        let mut guaranteed: Option<Instant> = None;
        loop {
            let (answer, sent) = self.ask("POST", &target, "", &[200, 412])?;
            if answer.status == 412 {
                if guaranteed.is_some_and(|until| Instant::now() < until) {
                    return Err(format!(
                        "{holder} lost {key} of revision {revision} within a TTL of its renewal"
                    ));
                }
                break;
            }
            if answer.etag() != Some(revision) {
                return Err(format!("a renewal of {key} has changed its revision {revision}: {answer:?}"));
            }
            guaranteed = Some(sent + GUARANTEE);
            if Instant::now() >= end || self.line.is_ending.load(SeqCst) {
                break;
            }
            sleep(RENEWAL_PAUSE);
        }
        let Some(mut until) = guaranteed else { return Ok(None) };

        // Some end without a release, as after a crash.
        let crashes = self.one_in(24);
        if !crashes {
            until = until.min(Instant::now());
            self.ask("DELETE", &format!("{key}?if_rev={revision}"), "", &[200, 412])?;
        }
        Ok(Some(Hold { holder, revision, from, until }))
    }

    /// Draws whether the client does something unusual. It never does once the faults are over.
    fn one_in(&mut self, count: u32) -> bool {
        !self.line.is_ending.load(SeqCst) && self.rng.u32(..count) == 0
    }

    /// Repeats a request with the next node until it has a definite answer. Also returns when that attempt was sent.
    fn ask(
        &mut self,
        method: &str,
        target: &str,
        body: &str,
        expected: &[u16],
    ) -> Result<(Answer, Instant), String> {
        let mut headers = vec![("Accept", "application/json")];
        if method == "PUT" {
            // A repetition takes over the place in line. The value is unique.
            headers.push(("Idempotency-Key", body));
        }

        let (answer, sent) = wait_for("an answer for a contender", || {
            let sent = Instant::now();
            let result = self.nodes[0].request(method, target, &headers, body.as_bytes());
            match result {
                Ok(answer) if !must_repeat(&answer) => Some((answer, sent)),
                _ => {
                    self.nodes.rotate_left(1);
                    None
                }
            }
        });
        if !expected.contains(&answer.status) {
            return Err(format!(
                "{method} {target} expects {expected:?}: {} {}",
                answer.status,
                answer.text()
            ));
        }
        Ok((answer, sent))
    }
}

fn must_repeat(answer: &Answer) -> bool {
    // An attempt that the client has given up can arrive after the next one, and take its place.
    let is_taken_over = answer.status == 409 && answer.json()["code"] == "taken-over";
    is_taken_over || matches!(answer.status, 503 | 504)
}

#[test]
fn too_many_holders_and_falling_revisions_are_found() {
    let start = Instant::now();
    let passes = |kind: Kind, spans: &[(u64, u64, u64)]| {
        let mut holds = Vec::new();
        for &(revision, from, until) in spans {
            let from = start + Duration::from_secs(from);
            let until = start + Duration::from_secs(until);
            holds.push(Hold { holder: String::new(), revision, from, until });
        }
        check_holds(kind, &mut holds).is_ok()
    };

    assert!(passes(Kind::Lock, &[(6, 2, 3), (5, 0, 2)]));
    assert!(!passes(Kind::Lock, &[(5, 0, 2), (6, 1, 3)]));
    assert!(!passes(Kind::Lock, &[(5, 0, 2), (5, 2, 3)]));
    assert!(passes(Kind::Slots, &[(5, 0, 9), (5, 1, 3), (6, 3, 4)]));
    assert!(!passes(Kind::Slots, &[(5, 0, 9), (5, 1, 3), (6, 2, 4)]));
}
