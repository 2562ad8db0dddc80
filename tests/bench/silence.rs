//! Makes a node silent, and brings it back.

use std::thread::sleep;
use std::time::{Duration, Instant};

use rustix::process::Signal;

use super::network::PacketRules;
use super::store::Store;

/// A node that answers again much sooner has only stalled, and Keva's nodes then wait longer for it the next time.
const OUTAGE_MIN: Duration = Duration::from_secs(4);
/// For the work that follows the return of a node.
const SETTLE_TIME: Duration = Duration::from_secs(1);

/// How a node goes silent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Silence {
    /// As after a power loss: the process stops, and its packets are dropped. A new process comes back.
    Dropped,
    /// The process stops, but its kernel still accepts connections and data. The same process comes back.
    Frozen,
}

impl Silence {
    pub const ALL: [Silence; 2] = [Silence::Dropped, Silence::Frozen];

    pub fn name(self) -> &'static str {
        match self {
            Silence::Dropped => "dropped packets",
            Silence::Frozen => "frozen process",
        }
    }
}

/// One node that is silent.
pub struct Outage {
    pub start: Instant,
    position: usize,
    rules: Option<PacketRules>,
}

impl Outage {
    /// Silences a node, and runs `at_once`. That does not wait for the packet rules, which take some milliseconds.
    pub fn begin(store: &Store, position: usize, silence: Silence, at_once: impl FnOnce(Instant)) -> Outage {
        let pid = store.pids[position];
        let listeners = [store.nodes[position], store.peers[position]];
        store.signal(position, Signal::STOP);
        let start = Instant::now();

        let rules = std::thread::scope(|scope| {
            let rules = scope.spawn(|| match silence {
                Silence::Dropped => Some(PacketRules::cut_off(pid, &listeners)),
                Silence::Frozen => None,
            });
            at_once(start);
            rules.join().expect("the packet rules apply")
        });
        Outage { start, position, rules }
    }

    /// Brings the node back, and waits until each node takes writes.
    pub fn end(self, store: &mut Store) {
        sleep(OUTAGE_MIN.saturating_sub(self.start.elapsed()));
        if let Some(rules) = self.rules {
            drop(rules);
            store.restart(self.position);
        } else {
            store.signal(self.position, Signal::CONT);
        }

        for position in 0..store.nodes.len() {
            store.writer(position).write("bench/ready", "yes");
        }
        sleep(SETTLE_TIME);
    }
}

/// Waits for a random part of a round. Otherwise all clusters would need the processors at the same time.
pub fn stagger() {
    sleep(Duration::from_millis(fastrand::u64(..7_000)));
}

/// Waits for one to two seconds, so that a silence begins at any time between two heartbeats or renewals.
pub fn wait_at_random() {
    sleep(Duration::from_millis(fastrand::u64(1_000..2_000)));
}
