//! The client follows its cluster, on a host whose nodes, names and cache the test controls.

use std::collections::BTreeMap;
use std::io::{self, Cursor, ErrorKind, Read, Write};
use std::net::SocketAddr;
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use crate::client::call::{Client, ClientSetup};
use crate::client::error::{Error, Refusal};
use crate::client::host::{BootTime, Host, NodeIdentity, Socket};
use crate::client::watch::Watched;
use crate::secrets::{AccessFile, Pin};

const A: &str = "192.0.2.1:80";
const B: &str = "192.0.2.2:80";
const C: &str = "192.0.2.3:80";
const DEFAULT: &str = "127.0.0.1:8380";

#[derive(Debug, Default)]
struct World {
    now: Duration,
    /// What the node at each address replies. All other hosts are switched off.
    replies: BTreeMap<String, String>,
    /// This node has another key, with a certificate that the system trusts.
    stranger: &'static str,
    names: BTreeMap<&'static str, &'static str>,
    file: String,
    cache: BTreeMap<String, String>,
    cache_writes: usize,
    /// The names that were looked up, and the addresses that were dialled.
    asked: Vec<String>,
}

#[derive(Debug, Default)]
struct TestHost(Mutex<World>);

#[derive(Debug)]
struct Replying(Cursor<String>);

impl Read for Replying {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        self.0.read(out)
    }
}

impl Write for Replying {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Socket for Replying {
    fn set_timeout(&mut self, _: Duration) -> io::Result<()> {
        Ok(())
    }
}

impl Host for TestHost {
    fn now(&self) -> BootTime {
        BootTime(self.world().now)
    }

    fn random(&self) -> u128 {
        unreachable!("these tests only read")
    }

    fn name(&self) -> String {
        unreachable!("these tests take no lock")
    }

    fn process_id(&self) -> u32 {
        unreachable!("these tests take no lock")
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

    fn connect(
        &self,
        address: SocketAddr,
        identity: Option<NodeIdentity<'_>>,
        timeout: Duration,
    ) -> io::Result<Box<dyn Socket>> {
        let mut world = self.world();
        let address = address.to_string();
        let reply = world.replies.get(&address).cloned();
        let is_probe = address == DEFAULT && identity.is_none();
        if !is_probe {
            world.asked.push(address.clone());
            if reply.is_none() {
                world.now += timeout;
            }
        }
        if address == world.stranger && identity.is_some_and(|identity| !identity.pins.is_empty()) {
            return Err(ErrorKind::InvalidData.into());
        }
        Ok(Box::new(Replying(Cursor::new(reply.ok_or(ErrorKind::TimedOut)?))))
    }

    fn wait_for_input(&self, sockets: &[&dyn Socket], timeout: Duration) {
        if sockets.is_empty() {
            self.sleep(timeout);
        }
    }

    fn sleep(&self, time: Duration) {
        self.world().now += time;
    }

    fn read_access_file(&self, _: &Path) -> Option<AccessFile> {
        AccessFile::parse(&format!("oauth2-bearer = keva_test\n{}", self.world().file)).ok()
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

fn named(address: &str, name: &str) -> String {
    format!("{address}={name}")
}

fn pinned(keys: &[&str], nodes: &str) -> String {
    let pins: Vec<String> = keys.iter().map(|key| Pin::of(key.as_bytes()).to_string()).collect();
    format!("pinnedpubkey = \"{}\"\n# keva-nodes: {nodes}\n", pins.join(";"))
}

impl TestHost {
    fn with_file(file: String) -> Arc<TestHost> {
        Arc::new(TestHost(Mutex::new(World { file, ..World::default() })))
    }

    fn listing(nodes: &[&str]) -> Arc<TestHost> {
        TestHost::with_file(pinned(&["key"], &nodes.join(",")))
    }

    fn world(&self) -> MutexGuard<'_, World> {
        self.0.lock().expect("no panic")
    }

    /// From now on only these nodes run.
    fn reply(&self, running: &[&str], reply: &str) {
        self.world().replies = running.iter().map(|node| (node.to_string(), reply.to_owned())).collect();
    }

    fn run(&self, running: &[&str], revision: u64, members: &[&str]) {
        let members = members.join(",");
        self.reply(running, &format!("HTTP/1.1 200 OK\r\nKeva-Members: 7 {revision} {members}\r\n\r\n"));
    }

    fn client(self: &Arc<Self>, endpoints: &[&str]) -> Client {
        let setup = ClientSetup {
            endpoints: endpoints.iter().map(ToString::to_string).collect(),
            access: self.read_access_file(Path::new("")),
            access_path: Some("file".into()),
            timeout: Duration::from_secs(15),
        };
        Client::new(Arc::<TestHost>::clone(self), setup).expect("a valid file")
    }

    /// Reads a key in a new process, and returns what that has asked.
    #[track_caller]
    fn get(self: &Arc<Self>) -> Vec<String> {
        self.world().asked.clear();
        self.client(&[]).call().get("k").expect("a node answers");
        self.world().asked.clone()
    }

    fn order(self: &Arc<Self>) -> Vec<String> {
        self.client(&[]).nodes.endpoints().iter().map(ToString::to_string).collect()
    }
}

#[test]
fn later_commands_go_straight_to_the_members_and_write_only_changes() {
    let host = TestHost::listing(&[A]);
    host.run(&[A], 1, &[A]);
    assert_eq!(host.get(), [A]);
    assert_eq!(host.world().cache_writes, 1);

    host.run(&[A, B, C], 2, &[B, A, C]);
    assert_eq!(host.get(), [A]);
    host.run(&[B, C], 3, &[B, C]);
    assert_eq!(host.get(), [A, B]);
    host.run(&[B, C], 4, &[B, C]);
    assert_eq!(host.get(), [B]);
    assert_eq!(host.world().cache_writes, 3);
}

#[test]
fn a_former_member_is_asked_only_when_the_members_fail() {
    for member_status in [None, Some(503), Some(401), Some(421)] {
        let host = TestHost::listing(&[A, B]);
        host.run(&[A], 1, &[A, B]);
        host.get();
        host.run(&[A], 1, &[A]);
        host.get();
        host.reply(&[A], "HTTP/1.1 507 x\r\n\r\n");
        assert!(host.client(&[]).call().get("k").is_err_and(|error| error.is_refused(Refusal::Full)));
        assert_eq!(host.world().asked, [A, A]);

        host.run(&[B], 2, &[B]);
        if let Some(status) = member_status {
            host.world().replies.insert(A.into(), format!("HTTP/1.1 {status} x\r\n\r\n"));
        }
        host.get();
        assert_eq!(host.get(), [B]);
    }
}

#[test]
fn a_running_client_learns_without_the_cache_or_from_it() {
    let host = TestHost::listing(&[A]);
    let mut asking = host.client(&[]);
    let mut idle = host.client(&[]);
    host.run(&[A], 1, &[A, B]);
    asking.call().get("k").expect("A answers");

    host.run(&[B], 2, &[B]);
    idle.call().get("k").expect("the cache has B");
    host.world().cache.clear();
    asking.call().get("k").expect("it knows B");
}

#[test]
fn a_running_client_takes_the_nodes_of_a_new_file() {
    let host = TestHost::listing(&[A]);
    let mut client = host.client(&[]);
    host.run(&[A], 1, &[A, B]);
    client.call().get("k").expect("A answers");

    host.run(&[B, C], 1, &[C]);
    host.world().file = pinned(&["key"], C);
    client.call().get("k").expect("C answers");
    assert_eq!(host.world().asked, [A, A, C]);
}

#[test]
fn a_watch_learns_the_members_from_its_stream() {
    let host = TestHost::listing(&[A]);
    let head = "HTTP/1.1 200 OK\r\nKeva-Revision: 1\r\n\r\n";
    let put = |revision: u64| format!("{{\"event\":\"put\",\"revision\":{revision}}}\n");
    host.reply(&[A], &format!("{head}{{\"event\":\"members\",\"members\":\"7 2 {A},{B}\"}}\n{}", put(3)));

    let mut revisions = Vec::new();
    let watched = host.client(&[]).call().watch::<Error>(Watched::Key("k"), None, |event| {
        revisions.push(event.decode()?.revision);
        host.reply(&[B], &format!("{head}{}", put(4)));
        Ok(if revisions.len() < 2 { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
    });
    assert_eq!((watched, revisions), (Ok(()), vec![3, 4]));
}

#[test]
fn a_name_is_looked_up_only_when_its_address_fails() {
    let host = TestHost::listing(&[&named(A, "a"), &named(B, "b")]);
    host.world().names = [("a", A), ("b", B)].into();
    host.run(&[A, B], 1, &[A, B]);
    assert_eq!(host.get(), [A]);
    host.run(&[B], 1, &[A, B]);
    assert_eq!(host.get(), [A, "a", B], "the name leads to the host that has just failed");

    host.world().names.insert("a", C);
    host.run(&[C], 2, &[&named(C, "a")]);
    assert_eq!(host.get(), [A, "a", "a", C]);
    assert_eq!(host.get(), [C]);
}

/// A node that is down would make the client wait for it, because it may have space.
#[test]
fn a_name_that_does_not_resolve_is_no_node() {
    let host = TestHost::listing(&[&named(A, "a")]);
    host.reply(&[A], "HTTP/1.1 507 x\r\n\r\n");
    assert!(host.client(&[]).call().get("k").is_err_and(|error| error.is_refused(Refusal::Full)));
}

#[test]
fn a_node_that_is_behind_takes_no_member_away() {
    let host = TestHost::listing(&[A]);
    let mut earlier = host.client(&[]);
    host.run(&[A], 9, &[A, B]);
    let mut later = host.client(&[]);
    later.call().get("k").expect("A answers");

    host.run(&[A], 8, &[A, C]);
    earlier.call().get("k").expect("A answers");
    later.call().get("k").expect("A answers");
    assert_eq!(host.order(), [A, B]);
    host.world().cache.clear();
    host.run(&[B], 9, &[A, B]);
    later.call().get("k").expect("it still knows B");
}

#[test]
fn a_restored_cluster_may_have_lower_revisions() {
    let host = TestHost::listing(&[A]);
    host.run(&[A], 9, &[A, B]);
    host.get();
    host.reply(&[A], &format!("HTTP/1.1 200 OK\r\nKeva-Members: 8 1 {A},{C}\r\n\r\n"));
    host.get();
    assert_eq!(host.order(), [A, C]);
}

#[test]
fn a_proxy_stays_first_and_loopback_members_of_another_host_are_ignored() {
    let host = TestHost::listing(&[C, A]);
    host.run(&[C], 1, &["127.0.0.2:80", A, B]);
    host.get();
    assert_eq!(host.order(), [C, A, B]);

    host.run(&[A], 2, &[A, B]);
    host.get();
    assert_eq!(host.order(), [C, A, B], "it was down only for a moment");
}

#[test]
fn nothing_is_learned_without_a_key_or_against_the_users_list() {
    let rows: [(String, &[&str]); 4] = [
        (pinned(&["key"], A), &[A]),
        (pinned(&["key"], A) + &format!("# keva-endpoint: {A}"), &[]),
        (pinned(&["key"], &format!("http://{A}")), &[]),
        (format!("# keva-nodes: {A}"), &[]),
    ];
    for (file, endpoints) in rows {
        let host = TestHost::listing(&[A]);
        host.run(&[A], 1, &[A, B]);
        host.get();

        host.world().file.clone_from(&file);
        let mut client = host.client(endpoints);
        client.call().get("k").expect("A answers");
        host.run(&[B], 2, &[B]);
        assert!(client.call().get("k").is_err(), "{file}");
        assert!(host.world().asked.iter().all(|node| node == A), "{file}");
    }
}

#[test]
fn a_learned_node_must_prove_the_pin_or_the_ca() {
    let authority = format!("# keva-nodes: {A}\n# keva-ca: {}= AAAA", "A".repeat(43));
    for file in [pinned(&["key"], A), authority] {
        let host = TestHost::with_file(file);
        host.world().stranger = B;
        host.run(&[A], 1, &[A, B, C]);
        host.get();
        host.run(&[B, C], 1, &[A, B, C]);
        assert_eq!(host.get(), [A, B, C]);
    }
}

#[test]
fn the_cache_outlasts_a_rotation_but_not_a_new_list() {
    let host = TestHost::listing(&[A]);
    host.run(&[A], 1, &[A, B]);
    host.get();
    for keys in [&["new", "key"][..], &["new"]] {
        host.world().file = pinned(keys, A);
        assert_eq!(host.order(), [A, B]);
    }
    for (key, node) in [("new", C), ("other", A)] {
        host.world().file = pinned(&[key], node);
        assert_eq!(host.order(), [node]);
    }
}

#[test]
fn a_damaged_cache_counts_as_none() {
    let host = TestHost::listing(&[A]);
    host.run(&[A], 1, &[A, B]);
    let too_long = format!("7 1 {}\n\n", [B; 100].join(","));
    for text in ["", "\0\0\n", "7 1 192.0.2.2:8", "7 1 http://192.0.2.2:80\n\n", "7 1 ,\n\n", &too_long] {
        host.get();
        assert_eq!(host.order(), [A, B]);
        host.world().cache.values_mut().for_each(|cached| *cached = text.to_owned());
        assert_eq!(host.order(), [A], "{text}");
    }
}

#[test]
fn a_listener_on_the_default_port_is_always_tried() {
    let local = "127.0.0.1:9480";
    let rows: [(&[&str], &[&str]); 3] = [
        (&[A, B], &[DEFAULT, A, B]),
        (&[local, A], &[local, A, DEFAULT]),
        (&[A, "http://127.0.0.1:8380"], &[A, DEFAULT]),
    ];
    for (listed, expected) in rows {
        let host = TestHost::listing(listed);
        assert_eq!(host.order().len(), listed.len());
        host.run(&[DEFAULT], 1, &[A]);
        assert_eq!(host.order(), expected);
        host.world().file += &format!("# keva-endpoint: {}", listed.join(","));
        assert_eq!(host.order().len(), listed.len());
    }
}

#[test]
fn another_cluster_with_the_same_secret_does_not_keep_the_client() {
    for (stranger, its_member) in [(DEFAULT, C), (B, B)] {
        let host = TestHost::listing(&[A, B]);
        host.run(&[A], 1, &[A, B]);
        host.get();
        host.reply(&[stranger], &format!("HTTP/1.1 200 OK\r\nKeva-Members: 8 9 {its_member}\r\n\r\n"));
        host.get();
        host.get();
        host.run(&[A], 1, &[A]);
        assert_eq!(host.order(), [A, B]);
    }
}

#[test]
fn a_moved_node_is_found_within_a_short_timeout_even_if_it_lists_its_old_address() {
    let host = TestHost::listing(&[&named(A, "a")]);
    host.world().names.insert("a", B);
    host.run(&[B], 1, &[&named(A, "a")]);
    host.client(&[]).call().within(Duration::from_secs(1)).get("k").expect("the name works");
    assert_eq!(host.get(), ["a", B]);
    assert_eq!(host.get(), ["a", B]);
}

#[test]
fn a_restored_copy_on_a_former_member_is_a_last_resort_and_teaches_nothing() {
    let host = TestHost::listing(&[A]);
    for members in [A, B] {
        host.run(&[A], 1, &[members]);
        host.get();
    }
    host.reply(&[A], &format!("HTTP/1.1 200 OK\r\nKeva-Members: 8 9 {A}\r\n\r\n"));
    assert_eq!(host.get(), [B, B, B, B, A]);
    assert_eq!(host.order(), [B, A]);
}

#[test]
fn a_file_with_only_a_proxy_learns_no_member() {
    let host = TestHost::listing(&[C]);
    host.run(&[C], 1, &[A, B]);
    host.get();
    assert_eq!(host.order(), [C]);
}

#[test]
fn a_damaged_name_counts_as_none() {
    assert_eq!(TestHost::listing(&[&named(A, "")]).order(), [A]);
}
