//! Each kind of request, repeated and at its largest, beside a lock holder, a reader and a watcher.

use serde_json::json;

use super::{KEY, KEYS, MIB, TXN, puts, transaction, world};
use crate::whole_nodes::{Pipe, TURN_MS, World, with_token};
use keva::node::replica::io::MemoryUse;
use support::memory_node::CONNECTIONS_MAX;

/// Within this many turns, another client has its answer. Without a neighbour, it needs up to 6.
const TURNS_MAX: usize = 24;
/// A write also waits for the entries before it, of which one may be long.
const WRITE_TURNS_MAX: usize = 300;
/// Most bytes that the three nodes together allocate in one turn.
const TURN_BYTES_MAX: u64 = 48 << 20;
/// The limit of each node.
pub(super) const SMALL_NODE: MemoryUse =
    MemoryUse { process_bytes: 0, process_bytes_max: 64 << 20, data_bytes_max: 36 << 20 };

/// What the greedy client does.
#[derive(Default)]
struct Load {
    /// Requests with their bodies, which prepare its keys.
    before: Vec<(String, String)>,
    /// What each connection sends, `depth` times in a row.
    requests: String,
    depth: usize,
    /// What a further connection sends, which was opened earlier.
    beside: String,
    reads_nothing: bool,
}

fn greedy(line: &str, body: &str) -> String {
    with_token("greedy", line, body)
}

fn once(line: String, body: &str) -> Load {
    Load { requests: greedy(&line, body), depth: 1, ..Load::default() }
}

fn pipelined(line: String, body: &str) -> Load {
    Load { depth: 64, ..once(line, body) }
}

fn large_value() -> String {
    "v".repeat(MIB)
}

impl Load {
    fn after(mut self, line: String, body: &str) -> Load {
        self.before.push((line, body.to_owned()));
        self
    }

    fn with_large_value(self) -> Load {
        self.after(format!("PUT {KEY}g/large"), &large_value())
    }

    fn with_keys(self, count: usize) -> Load {
        self.after(TXN.into(), &puts("g/k/", count, "v"))
    }

    fn beside(self, line: String, body: &str, times: usize) -> Load {
        Load { beside: greedy(&line, body).repeat(times), ..self }
    }

    fn unread(self) -> Load {
        Load { reads_nothing: true, ..self }
    }
}

/// One test for each row.
macro_rules! table {
    ($($name:ident: $load:expr,)*) => {
        $(
            #[test]
            fn $name() {
                others_go_on(&$load);
            }
        )*
    };
}

table! {
    reads: pipelined(format!("GET {KEY}g/x"), ""),
    large_reads: pipelined(format!("GET {KEY}g/large"), "").with_large_value(),
    unread_reads: pipelined(format!("GET {KEY}g/large"), "").with_large_value().unread(),
    pages: once(format!("GET {KEYS}?prefix=g/&values"), "").with_large_value(),
    searches: once(format!("GET {KEYS}?prefix=g/&contains=z"), "").with_keys(1_000),
    folders: once(format!("GET {KEYS}?prefix=g/k/&folders"), "").with_keys(300),
    counts: pipelined(format!("GET {KEYS}?prefix=g/&count"), "").with_keys(100),
    histories: once(format!("GET {KEYS}?prefix=g/&history&values"), "").with_keys(100),
    unread_listings: once(format!("GET {KEYS}?prefix=g/&limit=all"), "").with_keys(1_000).unread(),
    metrics: pipelined("GET /metrics".into(), ""),
    manual: pipelined("GET /v1/openapi.json".into(), ""),
    long_polls: pipelined(format!("GET {KEY}g/x?wait=5m"), ""),
    watches_of_large_values: once(format!("GET {KEYS}?prefix=g/&watch"), "")
        .beside(format!("PUT {KEY}g/large"), &large_value(), 10),
    watches_of_many_keys: once(format!("GET {KEYS}?prefix=g/&watch"), "")
        .beside(TXN.into(), &puts("g/k/", 500, &"v".repeat(1_000)), 3),
    waiters: once(format!("PUT {KEY}g/lock?if_absent&wait=5m"), "w").after(format!("PUT {KEY}g/lock"), "v"),
    slots: once(format!("PUT {KEY}g/k/x?slots=1000&wait=5m"), "w").with_keys(1_000),
    writes: pipelined(format!("PUT {KEY}g/x"), "v"),
    large_writes: once(format!("PUT {KEY}g/large"), &large_value()),
    appends: pipelined(format!("POST {KEY}g/log?append"), "v")
        .after(format!("PUT {KEY}g/log"), &"v".repeat(1_000_000)),
    impatient_appends: pipelined(format!("POST {KEY}g/log?append&timeout=10ms"), "v")
        .after(format!("PUT {KEY}g/log"), &"v".repeat(1_000_000)),
    impatient_renewals: pipelined(format!("POST {KEYS}?prefix=g/&renew&ttl=1m&timeout=10ms"), "").with_keys(200),
    transactions: once(TXN.into(), &puts("g/k/", 1_000, "v")),
    reading_transactions: once(TXN.into(), &transaction((0..16).map(|_| json!({"get": "g/large"}))))
        .with_large_value(),
    renewals_of_prefixes: pipelined(format!("POST {KEYS}?prefix=g/&renew&ttl=1m"), "").with_keys(200),
    deletions_of_prefixes: once(format!("DELETE {KEYS}?prefix=g/"), "").with_keys(1_000),
    forgotten_empty_prefixes: pipelined(format!("DELETE {KEYS}?prefix=g/&forget"), ""),
    forgotten_prefixes: pipelined(format!("DELETE {KEYS}?prefix=g/&forget"), "").with_keys(500),
    forgotten_keys: Load {
        requests: greedy(&format!("PUT {KEY}g/x"), "v") + &greedy(&format!("DELETE {KEY}g/x?forget"), ""),
        depth: 8,
        ..Load::default()
    },
}

/// A cluster, and the connections of the greedy client to its leader.
struct Scene {
    world: World,
    flood: Vec<Pipe>,
}

impl Scene {
    fn begin_load(&mut self, load: &Load) {
        let leader = self.world.leader();
        let beside = self.world.open(leader, &greedy("GET /livez", ""));
        while self.world.nodes[leader].clients.count() < CONNECTIONS_MAX {
            let pipe = self.world.open(leader, &load.requests.repeat(load.depth));
            pipe.state().is_full = load.reads_nothing;
            pipe.state().output_bytes_max = Some(100);
            self.flood.push(pipe);
        }
        self.world.write(leader, &beside, &load.beside);
        for _ in 0..8 {
            self.turn();
        }
    }

    fn turn(&mut self) {
        let allocated = allocation_counter::measure(|| self.world.run(TURN_MS)).bytes_total;
        assert!(allocated <= TURN_BYTES_MAX, "one turn has allocated {} MiB", allocated >> 20);
    }

    /// Runs until each connection has received its text.
    fn await_texts(&mut self, awaited: &[(&str, &Pipe, &str)], turns_max: usize) {
        for _ in 0..turns_max {
            if awaited.iter().all(|(_, pipe, text)| pipe.output().contains(text)) {
                return;
            }
            self.turn();
        }
        for (name, pipe, text) in awaited {
            assert!(pipe.output().contains(text), "{name} after {turns_max} turns: {:?}", pipe.output());
        }
    }
}

/// Every node gets a limit.
pub(super) fn limit(world: &mut World, memory: MemoryUse) {
    for node in &mut world.nodes {
        node.replica.set_memory_use(memory);
    }
}

fn others_go_on(load: &Load) {
    const OK: &str = "HTTP/1.1 200";
    let renewal = format!("POST {KEY}m/lock?renew&ttl=2s");
    let mut world = world();
    limit(&mut world, SMALL_NODE);
    world.must("modest", TXN, &puts("m/old/", 500, "v"));
    for (line, body) in &load.before {
        world.must("greedy", line, body);
    }
    world.must("modest", &format!("PUT {KEY}m/lock?if_absent&ttl=2s"), "holder");
    world.must("modest", &renewal, "");
    let watch =
        world.connect(world.leader(), &with_token("modest", &format!("GET {KEYS}?prefix=m/&watch"), ""));

    let mut scene = Scene { world, flood: Vec::new() };
    scene.begin_load(load);

    // The follower has free connections, so its answers show what the load does to the cluster.
    for node in [scene.world.troubled, scene.world.leader()] {
        let lines = [renewal.clone(), format!("GET {KEY}m/lock"), format!("GET {KEYS}?prefix=m/lock")];
        let pipes = lines.each_ref().map(|line| scene.world.open(node, &with_token("modest", line, "")));
        let awaited: Vec<_> =
            lines.iter().zip(&pipes).map(|(line, pipe)| (line.as_str(), pipe, OK)).collect();
        scene.await_texts(&awaited, TURNS_MAX);
    }

    let lines = [
        format!("PUT {KEY}m/news"),
        format!("GET {KEYS}?prefix=m/lock&count"),
        format!("GET {KEYS}?prefix=m/lock&limit=all"),
        format!("GET {KEY}m/news?wait=1m"),
    ];
    let pipes = lines.each_ref().map(|line| scene.world.begin("modest", line, ""));
    let awaited: Vec<_> = lines.iter().zip(&pipes).map(|(line, pipe)| (line.as_str(), pipe, OK)).collect();
    scene.await_texts(&awaited, WRITE_TURNS_MAX);
    scene.await_texts(&[("the watch", &watch, "m/news")], TURNS_MAX);

    let removal = scene.world.begin(&scene.world.root.clone(), "DELETE /v1/access/greedy", "");
    scene.await_texts(&[("the removal", &removal, OK)], WRITE_TURNS_MAX);
    assert!(watch.is_open() && !watch.output().contains("reset"), "the watch was interrupted");
    assert!(!watch.output().contains("expire"), "the lock was lost");
    let first = scene.flood[0].statuses();
    assert!(!first.iter().any(|status| [400, 403, 405, 413].contains(status)), "the row is wrong: {first:?}");
}
