//! A host whose time, nodes, names and cache a test controls.

use std::any::Any;
use std::collections::{BTreeMap, VecDeque};
use std::io::{self, ErrorKind, Read, Write};
use std::net::SocketAddr;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use crate::client::call::{Client, ClientSetup};
use crate::client::host::{BootTime, ConnectStage, Host, NodeIdentity, Socket};
use crate::client::transport::endpoint::ENDPOINT_DEFAULT;
use crate::common::secrets::AccessFile;

pub(crate) const A: &str = "192.0.2.1:80";
pub(crate) const B: &str = "192.0.2.2:80";
pub(crate) const C: &str = "192.0.2.3:80";
pub(crate) const HOUR: Duration = Duration::from_secs(3600);

/// The scripted reply and delays of one connection.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ScriptedReply {
    /// The HTTP status of the reply. With zero, the connection ends without a reply.
    pub(crate) status: u16,
    pub(crate) body: &'static str,
    pub(crate) connect_after: Duration,
    pub(crate) reply_after: Duration,
    /// Replaces `reply_after` for a health check, and for a read of a lock's queue.
    pub(crate) check_after: Duration,
    /// The time from the end of the reply until the connection ends.
    pub(crate) close_after: Duration,
    /// How long the host is suspended while it connects, and when it has sent the request.
    pub(crate) sleep_before: Duration,
    pub(crate) sleep_after: Duration,
}

impl ScriptedReply {
    pub(crate) const fn reply(status: u16, body: &'static str) -> ScriptedReply {
        let zero = Duration::ZERO;
        ScriptedReply {
            status,
            body,
            connect_after: zero,
            reply_after: zero,
            check_after: zero,
            close_after: zero,
            sleep_before: zero,
            sleep_after: zero,
        }
    }
}

/// The state of a `FakeHost`: what the test has scripted, and what the client has done.
#[derive(Debug, Default)]
pub(crate) struct World {
    pub(crate) now: BootTime,
    random: u128,
    /// The scripts for the next connections to the default node. Once they are used up, the node refuses connections.
    pub(crate) steps: VecDeque<ScriptedReply>,
    /// What the node at each address replies. All other hosts are switched off.
    pub(crate) replies: BTreeMap<String, String>,
    /// The nodes that refuse requests meant for another cluster, by address: each node's cluster ID, and the headers of
    /// its refusal.
    pub(crate) clusters: BTreeMap<&'static str, (u64, String)>,
    /// The delays of slow nodes, by address.
    pub(crate) delays: BTreeMap<&'static str, ScriptedReply>,
    /// Replaces the nodes' replies to `/readyz`.
    pub(crate) check_reply: Option<&'static str>,
    /// The node at this address loses power at this time.
    pub(crate) power_cut: Option<(&'static str, BootTime)>,
    /// The address of a node whose TLS key is not the pinned one, but whose certificate the system trusts.
    pub(crate) stranger: &'static str,
    pub(crate) names: BTreeMap<&'static str, &'static str>,
    /// The lookup of this name never ends.
    pub(crate) hanging_name: &'static str,
    pub(crate) file: String,
    pub(crate) cache: BTreeMap<String, String>,
    pub(crate) cache_writes: usize,
    /// The names that were looked up, and the addresses that were dialled.
    pub(crate) asked: Vec<String>,
    pub(crate) requests: Vec<String>,
}

/// A `Host` for tests, with virtual time and scripted nodes.
#[derive(Clone, Debug, Default)]
pub(crate) struct FakeHost(Arc<Mutex<World>>);

impl FakeHost {
    pub(crate) fn world(&self) -> MutexGuard<'_, World> {
        self.0.lock().expect("there is one thread")
    }

    /// Makes the `running` nodes answer with `reply`, and switches all others off.
    pub(crate) fn reply(&self, running: &[&str], reply: &str) {
        self.world().replies = running.iter().map(|node| (node.to_string(), reply.to_owned())).collect();
    }

    pub(crate) fn client(&self, endpoints: &[&str]) -> Client {
        let access = self.read_access_file(Path::new(""));
        let setup = ClientSetup {
            endpoints: endpoints.iter().map(ToString::to_string).collect(),
            access_path: access.as_ref().map(|_| "file".into()),
            access,
            timeout: Duration::from_secs(15),
        };
        Client::new(Arc::new(self.clone()), setup).expect("valid endpoints")
    }
}

impl Host for FakeHost {
    fn now(&self) -> BootTime {
        self.world().now
    }

    fn unix_millis(&self) -> Option<u64> {
        self.now().0.as_millis().try_into().ok()
    }

    fn random(&self) -> u128 {
        self.world().random += 1;
        self.world().random
    }

    fn name(&self) -> String {
        String::from("host")
    }

    fn process_id(&self) -> u32 {
        1
    }

    fn look_up(&self, name: &str, port: u16, _: Duration) -> io::Result<Vec<SocketAddr>> {
        if let Ok(ip) = name.parse() {
            return Ok(vec![SocketAddr::new(ip, port)]);
        }
        let mut world = self.world();
        world.asked.push(name.to_owned());
        let address = world.names.get(name).ok_or(ErrorKind::NotFound)?;
        Ok(vec![address.parse().expect("an address")])
    }

    fn await_lookup(&self, name: &str, _: u16, timeout: Duration) -> bool {
        let hangs = name == self.world().hanging_name;
        if hangs {
            self.sleep(timeout);
        }
        !hangs
    }

    fn dial(&self, address: SocketAddr, identity: Option<NodeIdentity<'_>>) -> io::Result<Box<dyn Socket>> {
        let mut world = self.world();
        let address = address.to_string();
        let is_default = address == ENDPOINT_DEFAULT && identity.is_none();
        if !is_default {
            world.asked.push(address.clone());
        }
        if address == world.stranger && identity.is_some_and(|identity| !identity.pins.is_empty()) {
            return Err(ErrorKind::InvalidData.into());
        }

        let mut step = world.delays.get(address.as_str()).copied().unwrap_or_default();
        let mut reply = String::new();
        if let Some(known) = world.replies.get(&address) {
            reply.clone_from(known);
        } else if is_default {
            step = world.steps.pop_front().ok_or(ErrorKind::ConnectionRefused)?;
            if step.status > 0 {
                reply = format!(
                    "HTTP/1.1 {} x\r\nConnection: close\r\nKeva-Revision: 1\r\n\r\n{}",
                    step.status, step.body
                );
            }
        } else {
            step.connect_after = HOUR;
        }

        world.now = world.now + step.sleep_before;
        let power_cut = world.power_cut.filter(|(node, _)| *node == address);
        Ok(Box::new(FakeSocket {
            host: self.clone(),
            cluster: world.clusters.get(address.as_str()).cloned(),
            step,
            reply,
            input: VecDeque::new(),
            timeout: Duration::ZERO,
            stays_open: false,
            event_at: world.now + step.connect_after,
            silent_from: power_cut.map_or(BootTime::NEVER, |(_, at)| at),
        }))
    }

    fn wait_for_input(&self, sockets: &[&dyn Socket], timeout: Duration) {
        let mut wait = timeout;
        for &socket in sockets {
            let socket: &dyn Any = socket;
            wait =
                wait.min(socket.downcast_ref::<FakeSocket>().expect("this host has made it").time_to_event());
        }
        self.sleep(wait);
    }

    fn sleep(&self, time: Duration) {
        let mut world = self.world();
        world.now = world.now + time;
    }

    fn read_access_file(&self, _: &Path) -> Option<AccessFile> {
        let file = &self.world().file;
        if file.is_empty() {
            return None;
        }
        AccessFile::parse(&format!("oauth2-bearer = keva_test\n{file}")).ok()
    }

    fn read_cache(&self, name: &str) -> Option<String> {
        self.world().cache.get(name).cloned()
    }

    fn write_cache(&self, name: &str, text: &str) {
        let mut world = self.world();
        world.cache.insert(name.to_owned(), text.to_owned());
        world.cache_writes += 1;
    }
}

/// A connection to a scripted node of a `FakeHost`.
#[derive(Debug)]
struct FakeSocket {
    host: FakeHost,
    cluster: Option<(u64, String)>,
    step: ScriptedReply,
    reply: String,
    input: VecDeque<u8>,
    timeout: Duration,
    stays_open: bool,
    /// The time of the socket's next event: the connect completes, `input` arrives, or the connection ends.
    event_at: BootTime,
    silent_from: BootTime,
}

impl FakeSocket {
    /// The reply to a request that names another cluster.
    fn refusal(&self, request: &str) -> Option<String> {
        let (id, headers) = self.cluster.as_ref()?;
        let expected = request.lines().find_map(|line| line.strip_prefix("Keva-Cluster: "))?;
        if expected == "?1" || expected == format!("{id:016x}") {
            return None;
        }
        Some(format!("HTTP/1.1 421 x\r\n{headers}\r\n{{\"code\":\"other-cluster\"}}"))
    }

    fn time_to_event(&self) -> Duration {
        if self.silent_from <= self.event_at { HOUR } else { self.event_at.since(self.host.now()) }
    }
}

impl Socket for FakeSocket {
    fn advance_connect(&mut self) -> io::Result<ConnectStage> {
        Ok(if self.time_to_event().is_zero() { ConnectStage::Connected } else { ConnectStage::Tcp })
    }

    fn set_timeout(&mut self, timeout: Duration) -> io::Result<()> {
        self.timeout = timeout;
        Ok(())
    }
}

impl Read for FakeSocket {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        self.host.sleep(self.time_to_event().min(self.timeout));
        if !self.time_to_event().is_zero() {
            return Err(ErrorKind::WouldBlock.into());
        }
        let count = self.input.read(into)?;
        if count > 0 && self.input.is_empty() {
            self.event_at =
                if self.stays_open { BootTime::NEVER } else { self.event_at + self.step.close_after };
        }
        Ok(count)
    }
}

impl Write for FakeSocket {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        const READY: &str =
            "HTTP/1.1 200 OK\r\nKeva-Node: checked\r\nKeva-Heartbeat: ?1\r\nContent-Length: 0\r\n\r\n";
        let request = String::from_utf8_lossy(bytes).into_owned();
        let refusal = self.refusal(&request);
        self.stays_open = request.starts_with("GET /readyz") && refusal.is_none();
        self.input.extend(if self.stays_open {
            self.host.world().check_reply.unwrap_or(READY).bytes()
        } else {
            refusal.as_ref().unwrap_or(&self.reply).bytes()
        });
        let is_check = self.stays_open || request.contains("?waiters");
        self.event_at =
            self.host.now() + if is_check { self.step.check_after } else { self.step.reply_after };
        self.host.world().requests.push(request);
        self.host.sleep(self.step.sleep_after);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
