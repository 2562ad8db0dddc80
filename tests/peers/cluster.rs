//! A whole node in this process, with its loop in a thread and its disk in memory. Requests come over real sockets.

use std::io::Read;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::thread;
use std::time::Duration;

use keva::common::config::Config;
use keva::common::util::uptime::uptime;
use keva::node::raft::types::{Incarnation, NodeId, ProcessId};
use keva::node::server::system::clock::Clock;
use keva::node::server::system::listeners::Listeners;
use keva::node::server::system::signals::Signals;
use keva::node::server::{BatchSizes, NodeSetup, run};

use support::cluster::wait_until;
use support::http_client::{Connection, HttpClient, Request};
use support::loopback::LoopbackAddress;
use support::memory_storage::MemoryStorage;

/// Signals reach every loop in this process, so the tests take turns.
static ALONE: Mutex<()> = Mutex::new(());

/// Runs `check` with the client address of a node that is ready.
fn with_node(limits: &str, storage: MemoryStorage, clock: fn() -> Clock, check: impl FnOnce(SocketAddr)) {
    let _alone = ALONE.lock().unwrap_or_else(PoisonError::into_inner);
    let address = LoopbackAddress::take();
    let (ip, keva_port, user_port) = (address.ip(), address.keva_port(0), address.user_port(0));
    let node =
        format!("identity = 'host0'\naddress = '{ip}'\nkeva_port = {keva_port}\nuser_port = {user_port}");
    let config = &Config::parse(&format!("[[node]]\n{node}\n{limits}"), Path::new("keva.toml")).unwrap();
    let node = &config.nodes[0];
    let setup = NodeSetup {
        config,
        node,
        storage,
        id: NodeId(1),
        process_id: ProcessId { incarnation: Incarnation(1), process: 7 },
        has_lost_data: false,
        seed: 0,
        batch_sizes: BatchSizes::default(),
    };
    thread::scope(|scope| {
        scope.spawn(|| {
            run(setup, Listeners::bind(config, node).unwrap(), Signals::take_over().unwrap(), clock())
                .unwrap();
        });
        let _stop = StopNodes;
        wait_until("the node", || status((ip, user_port).into(), "/readyz") == Some(200));
        check((ip, user_port).into());
    });
}

/// The status of the answer to a GET on a connection of its own.
fn status(address: SocketAddr, path: &str) -> Option<u16> {
    Some(HttpClient::new(address).request("GET", path, &[("Connection", "close")], b"").ok()?.status)
}

/// Stops the node even if a check fails, because the test cannot end before its thread does.
struct StopNodes;

impl Drop for StopNodes {
    fn drop(&mut self) {
        rustix::process::kill_process(rustix::process::getpid(), rustix::process::Signal::TERM).unwrap();
    }
}

/// At the connection limit, an idle connection is closed for a new one. If none is idle, the new one gets 503, except for
/// health checks and metrics.
#[test]
fn connections_are_limited() {
    with_node("[limits]\nclient_connections = 2\n", MemoryStorage::default(), Clock::start, |address| {
        let status = |path: &str| status(address, path);
        let hold = |path: &str| {
            let mut stream = Connection::raw(address, Request::new("GET", path, &[], b"").bytes()).stream;
            let mut answer = [0; 1024];
            let count = stream.read(&mut answer).unwrap();
            answer[..count].starts_with(b"HTTP/1.1 200 ").then_some(stream)
        };
        let key = "/v1/storage/key/k";

        let mut idle = hold("/livez").unwrap();
        let mut watching = Vec::new();
        wait_until("two watchers", || {
            watching.extend(hold("/v1/storage/keys?watch"));
            watching.len() == 2
        });
        assert_eq!(idle.read(&mut [0; 1]).unwrap(), 0, "the idle connection was closed");
        assert_eq!(status(key), Some(204), "a short request uses the reserve");
        assert_eq!(status("/v1/storage/keys?watch"), Some(503));
        for path in ["/livez", "/readyz", "/metrics", "/v1/cluster"] {
            assert_eq!(status(path), Some(200), "{path}");
        }
        watching.pop();
        wait_until("a free connection", || hold("/v1/storage/keys?watch").is_some());
    });
}

/// How often the node has asked its disk whether it is full. That is its first step when it accepts a write.
static LOOKS: OnceLock<Arc<AtomicU64>> = OnceLock::new();
/// The clock jumps once, after that many questions, as if the process had been paused.
static STANDS_STILL_AFTER: AtomicU64 = AtomicU64::new(u64::MAX);
static STOOD_STILL_S: AtomicU64 = AtomicU64::new(0);
/// Shorter than the idle timeout of a connection.
const STANDSTILL_S: u64 = 100;

fn interrupted_time() -> Duration {
    let looks = LOOKS.get().map_or(0, |looks| looks.load(Ordering::SeqCst));
    if looks > STANDS_STILL_AFTER.load(Ordering::SeqCst) {
        STANDS_STILL_AFTER.store(u64::MAX, Ordering::SeqCst);
        STOOD_STILL_S.fetch_add(STANDSTILL_S, Ordering::SeqCst);
    }
    uptime() + Duration::from_secs(STOOD_STILL_S.load(Ordering::SeqCst))
}

/// A TTL does not start before its request, even if the process is paused between reading the clock and writing.
#[test]
fn a_ttl_does_not_start_before_its_request() {
    let storage = MemoryStorage::default();
    let looks = Arc::clone(LOOKS.get_or_init(|| Arc::clone(&storage.looks)));
    with_node(
        "",
        storage,
        || Clock::reading(interrupted_time),
        |address| {
            let mut client = HttpClient::new(address);
            let mut ask = |method: &str, target: &str| client.ask(method, target, &[], b"").status;
            // Sometimes the node is busy with something else, and the pause falls into another turn than the write.
            for round in 0..30 {
                assert_eq!(ask("GET", "/livez"), 200);
                STANDS_STILL_AFTER.store(looks.load(Ordering::SeqCst), Ordering::SeqCst);
                let key = format!("/v1/storage/key/k{round}");
                assert_eq!(ask("POST", &format!("{key}?add=1&timeout=5m&ttl={}s", STANDSTILL_S / 2)), 200);
                assert_eq!(ask("GET", &key), 200, "round {round}");
            }
        },
    );
}
