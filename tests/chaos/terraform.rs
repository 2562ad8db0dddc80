//! Clients that do what Terraform does: lock a state, read it, write it and unlock it. The state counts its writes.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::thread::JoinHandle;
use std::time::Duration;

use super::tally::Tally;
use support::cluster::wait_for;
use support::http_client::HttpClient;
use support::http_message::Answer;

/// Short, so that requests to a paused node are repeated elsewhere while they are still pending there.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(2);

/// What the clients know together.
#[derive(Default)]
struct Shared {
    stop: AtomicBool,
    /// Whether a client has been given the lock, and has not begun to release it.
    is_held: AtomicBool,
    /// The last state that was acknowledged.
    state: AtomicU64,
    requests: AtomicU64,
}

/// Clients that compete for one state. Each begins with another node.
pub struct Runs {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<Result<(), String>>>,
}

impl Runs {
    pub fn start(name: &str, nodes: &[SocketAddr]) -> Runs {
        let shared = Arc::new(Shared::default());
        let start = |number| {
            let connect = |node: &SocketAddr| HttpClient::new(*node).with_timeout(CLIENT_TIMEOUT);
            let mut nodes: Vec<_> = nodes.iter().map(connect).collect();
            nodes.rotate_left(number);
            let client = Client { shared: Arc::clone(&shared), path: format!("/v1/terraform/{name}"), nodes };
            std::thread::spawn(move || client.work(number))
        };
        Runs { threads: (0..nodes.len()).map(start).collect(), shared }
    }

    /// Lets each client finish its run, and counts what they have done and found.
    pub fn stop(mut self, tally: &mut Tally) {
        self.shared.stop.store(true, SeqCst);
        for thread in self.threads.drain(..) {
            if let Err(text) = thread.join().expect("a client does not panic") {
                tally.add_violation(format!("Terraform: {text}"));
            }
        }
        tally.terraform = self.shared.requests.load(SeqCst);
        tally.terraform_states = self.shared.state.load(SeqCst);
    }
}

impl Drop for Runs {
    fn drop(&mut self) {
        self.shared.stop.store(true, SeqCst);
    }
}

struct Client {
    shared: Arc<Shared>,
    path: String,
    /// The first one is in use.
    nodes: Vec<HttpClient>,
}

impl Client {
    fn work(mut self, number: usize) -> Result<(), String> {
        let who = format!("client{number}");
        for run in 0_u64.. {
            let id = format!("{who}-{run}");
            let lock = format!(r#"{{"ID":"{id}","Who":"{who}"}}"#);
            let answer = self.ask("LOCK", "", &lock, &[200, 423])?;
            if answer.status == 200 {
                self.apply(&id)?;
                self.ask("UNLOCK", "", &lock, &[200])?;
            } else if answer.json()["Who"] == who.as_str() {
                // A `LOCK` that this client had given up has arrived after its run was over.
                self.ask("UNLOCK", "", &answer.text(), &[200])?;
            } else {
                self.ask("POST", "?ID=never-locked", &format!("written without the lock by {id}"), &[409])?;
            }
            if self.shared.stop.load(SeqCst) {
                break;
            }
        }
        self.read_state().map(drop)
    }

    fn apply(&mut self, id: &str) -> Result<(), String> {
        if self.shared.is_held.swap(true, SeqCst) {
            return Err(format!("{id} got the lock while another client held it"));
        }
        let next = self.read_state()? + 1;
        self.ask("POST", &format!("?ID={id}"), &next.to_string(), &[200])?;
        self.shared.state.store(next, SeqCst);
        self.shared.is_held.store(false, SeqCst);
        Ok(())
    }

    fn read_state(&mut self) -> Result<u64, String> {
        let acknowledged = self.shared.state.load(SeqCst);
        let answer = self.ask("GET", "", "", &[200, 204])?;
        let found = if answer.status == 204 { Some(0) } else { answer.text().parse().ok() };
        let found = found.filter(|found| *found >= acknowledged);
        found.ok_or_else(|| format!("state {acknowledged} was acknowledged, and is lost: {answer:?}"))
    }

    /// Repeats a request after a lost answer or a 5xx, as Terraform does, but with the next node.
    fn ask(&mut self, method: &str, query: &str, body: &str, expected: &[u16]) -> Result<Answer, String> {
        let target = format!("{}{query}", self.path);
        // Keva recognizes a repeated write by the checksum. Any text that differs between states will do.
        let headers: &[_] = if method == "POST" { &[("Content-MD5", body)] } else { &[] };
        let answer = wait_for("an answer for Terraform", || {
            let answer = self.nodes[0].request(method, &target, headers, body.as_bytes());
            let answer = answer.ok().filter(|answer| !matches!(answer.status, 503 | 504));
            self.nodes.rotate_left(usize::from(answer.is_none()));
            answer
        });
        self.shared.requests.fetch_add(1, SeqCst);
        if !expected.contains(&answer.status) {
            return Err(format!("{method} {target} with {body} expects {expected:?}: {answer:?}"));
        }
        Ok(answer)
    }
}
