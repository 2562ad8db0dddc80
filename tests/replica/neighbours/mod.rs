//! Whatever a token does within its rights, the reads, renewals and watches of other clients go on, and root can
//! remove the token.
//!
//! Work is counted in turns, and in the bytes that a turn allocates. A turn here handles a 128th of the keys of a
//! real one, so a few thousand keys stand for a large store.

mod backlog;
mod backlog_faults;
mod quotas;
mod shares;
mod table;
mod watches;

use serde_json::{Value, json};

use crate::whole_nodes::{Pipe, Setup, TURN_MS, World, with_token};

const KEY: &str = "/v1/storage/key/";
const KEYS: &str = "/v1/storage/keys";
const TXN: &str = "POST /v1/storage/txn";
const MIB: usize = 1 << 20;

/// A cluster with the tokens `greedy`, which may write `g/`, and `modest`, which may write `m/`.
fn world() -> World {
    world_with_memory(None)
}

fn world_with_memory(memory_bytes_max: Option<u64>) -> World {
    let mut world = World::new(Setup { keys_per_turn: 16, memory_bytes_max, ..Setup::default() });
    world.store("greedy", "greedy", &["g/"]);
    world.store("modest", "modest", &["m/"]);
    world
}

fn transaction(operations: impl Iterator<Item = Value>) -> String {
    json!({ "then": Vec::from_iter(operations) }).to_string()
}

fn puts(prefix: &str, count: usize, value: &str) -> String {
    transaction((0..count).map(|number| json!({"put": format!("{prefix}{number}"), "value": value})))
}

impl World {
    /// Sends a request to the leader on a new connection. No time passes.
    fn begin(&mut self, token: &str, line: &str, body: &str) -> Pipe {
        self.open(self.leader(), &with_token(token, line, body))
    }

    /// Sends a request to the leader, and closes the connection after the response.
    fn call(&mut self, token: &str, line: &str, body: &str) -> Pipe {
        let pipe = self.begin(token, line, body);
        self.await_answers(std::slice::from_ref(&pipe), 20_000);
        self.hang_up(&pipe);
        pipe
    }

    fn hang_up(&mut self, pipe: &Pipe) {
        pipe.state().is_input_ended = true;
        self.write(self.leader(), pipe, "");
        self.run(TURN_MS);
    }

    fn must(&mut self, token: &str, line: &str, body: &str) {
        let pipe = self.call(token, line, body);
        assert_eq!(pipe.statuses(), [200], "{line}: {}", pipe.output());
    }

    fn applied(&self) -> u64 {
        self.nodes[self.leader()].replica.store().applied_index().0
    }
}
