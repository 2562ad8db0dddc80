//! The keys of the site, and the hosts through which the real reporters reach them.

use std::collections::{BTreeMap, VecDeque};
use std::io::{self, Read, Write};
use std::net::SocketAddr;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use keva::client::host::{BootTime, ConnectStage, Host, NodeIdentity, Socket};
use keva::common::secrets::AccessFile;
use keva::common::services::{Cluster, LockPosition, LockUse, ServiceKey};
use serde_json::{Value, json};

/// The date at the start, in seconds since 1970.
const START: u64 = 1_800_000_000;

/// What the cluster stores. It answers only the requests of reporters.
#[derive(Debug, Default)]
pub(super) struct Store {
    /// Seconds since the start.
    pub(super) now: u64,
    /// By how many seconds the node's clock is behind.
    pub(super) clock_lag: u64,
    pub(super) is_full: bool,
    pub(super) revision: u64,
    /// The value and the revision of each key.
    pub(super) keys: BTreeMap<String, (String, u64)>,
    /// The values of each lock's holder and waiters, in order.
    pub(super) queues: BTreeMap<String, Vec<String>>,
    random: u128,
}

#[derive(Clone, Debug, Default)]
pub(super) struct SharedStore(Arc<Mutex<Store>>);

impl SharedStore {
    pub(super) fn get(&self) -> MutexGuard<'_, Store> {
        self.0.lock().expect("there is one thread")
    }
}

impl Store {
    fn answer(&mut self, request: &str) -> String {
        let (head, body) = request.split_once("\r\n\r\n").expect("the request is whole");
        let mut answer = json!({});
        if let Some((_, rest)) = head.split_once("prefix=") {
            let prefix = rest.split(['&', ' ']).next().unwrap_or_default().replace("%2F", "/");
            let listed = self.keys.iter().filter(|(key, _)| key.starts_with(&prefix));
            let keys = listed
                .map(|(key, (value, revision))| json!({"key": key, "value": value, "revision": revision}));
            answer = json!({"revision": self.revision, "keys": Vec::from_iter(keys)});
        } else if !body.is_empty() {
            self.apply(&serde_json::from_str(body).expect("a transaction"));
        }

        let date = jiff::Timestamp::from_second(Cluster::now(self).cast_signed()).expect("a valid time");
        let date = date.strftime("%a, %d %b %Y %H:%M:%S GMT");
        let revision = self.revision;
        format!(
            "HTTP/1.1 200 OK\r\nConnection: close\r\nKeva-Revision: {revision}\r\nETag: \"{revision}\"\r\n\
             Date: {date}\r\n\r\n{answer}"
        )
    }

    /// Each reporter reads and writes in one step, so its condition always holds.
    fn apply(&mut self, transaction: &Value) {
        self.revision += 1;
        for operation in transaction["then"].as_array().expect("a list") {
            let text = |field: &str| operation[field].as_str().expect("text").to_owned();
            if operation["put"].is_string() {
                self.keys.insert(text("put"), (text("value"), self.revision));
            } else {
                self.keys.remove(&text("delete"));
            }
        }
    }
}

impl Cluster for Store {
    fn now(&self) -> u64 {
        START + self.now - self.clock_lag
    }

    fn node_name(&self) -> &'static str {
        "node"
    }

    fn keys(&self, prefix: &str, _: usize) -> Vec<ServiceKey<'_>> {
        let mut keys = Vec::new();
        for (key, (value, revision)) in self.keys.iter().filter(|(key, _)| key.starts_with(prefix)) {
            keys.push(ServiceKey {
                key,
                value: value.as_bytes().into(),
                revision: *revision,
                written_at: None,
                writer: None,
            });
        }
        keys
    }

    fn position(&self, lock: &LockUse) -> LockPosition {
        match self.queues[&lock.name].iter().position(|value| *value == lock.value) {
            Some(0) => LockPosition::Holds,
            Some(_) => LockPosition::Waits,
            None => LockPosition::Absent,
        }
    }

    fn tolerates_failure(&self) -> bool {
        true
    }

    fn is_degraded(&self) -> bool {
        false
    }

    fn refuses_writes(&self) -> bool {
        self.is_full
    }
}

/// The system as one process sees it. Its requests take no time.
#[derive(Debug)]
pub(super) struct System {
    pub(super) store: SharedStore,
    pub(super) host: usize,
    pub(super) process_id: u32,
}

impl Host for System {
    fn now(&self) -> BootTime {
        BootTime(Duration::from_secs(self.store.get().now))
    }

    fn random(&self) -> u128 {
        self.store.get().random += 1;
        self.store.get().random
    }

    fn name(&self) -> String {
        format!("host{}", self.host)
    }

    fn process_id(&self) -> u32 {
        self.process_id
    }

    fn look_up(&self, name: &str, port: u16, _: Duration) -> io::Result<Vec<SocketAddr>> {
        Ok(vec![SocketAddr::new(name.parse().expect("an address"), port)])
    }

    fn dial(&self, _: SocketAddr, _: Option<NodeIdentity<'_>>) -> io::Result<Box<dyn Socket>> {
        Ok(Box::new(Connection { store: self.store.clone(), request: Vec::new(), reply: VecDeque::new() }))
    }

    fn wait_for_input(&self, _: &[&dyn Socket], _: Duration) {}

    fn sleep(&self, _: Duration) {
        panic!("a request has failed");
    }

    fn read_access_file(&self, _: &Path) -> Option<AccessFile> {
        None
    }
}

#[derive(Debug)]
struct Connection {
    store: SharedStore,
    request: Vec<u8>,
    reply: VecDeque<u8>,
}

impl Socket for Connection {
    fn advance_connect(&mut self) -> io::Result<ConnectStage> {
        Ok(ConnectStage::Connected)
    }

    fn set_timeout(&mut self, _: Duration) -> io::Result<()> {
        Ok(())
    }
}

impl Read for Connection {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        if !self.request.is_empty() {
            let request = String::from_utf8(std::mem::take(&mut self.request)).expect("text");
            self.reply.extend(self.store.get().answer(&request).bytes());
        }
        self.reply.read(into)
    }
}

impl Write for Connection {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.request.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
