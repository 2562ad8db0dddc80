//! The real host, with a clock that a step can advance. It has no cache, which the cases would share.

use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use keva::client::host::{BootTime, Host, NodeIdentity, Socket};
use keva::client::system::System;
use keva::common::secrets::AccessFile;

#[derive(Debug, Default)]
pub(crate) struct SuspendableHost {
    system: System,
    suspended_seconds: AtomicU64,
}

impl SuspendableHost {
    pub(crate) fn suspend(&self, seconds: u64) {
        self.suspended_seconds.fetch_add(seconds, Ordering::SeqCst);
    }
}

impl Host for SuspendableHost {
    fn now(&self) -> BootTime {
        self.system.now() + Duration::from_secs(self.suspended_seconds.load(Ordering::SeqCst))
    }

    fn random(&self) -> u128 {
        self.system.random()
    }

    fn name(&self) -> String {
        self.system.name()
    }

    fn process_id(&self) -> u32 {
        self.system.process_id()
    }

    fn look_up(&self, name: &str, port: u16, timeout: Duration) -> io::Result<Vec<SocketAddr>> {
        self.system.look_up(name, port, timeout)
    }

    fn await_lookup(&self, name: &str, port: u16, timeout: Duration) -> bool {
        self.system.await_lookup(name, port, timeout)
    }

    fn dial(&self, address: SocketAddr, identity: Option<NodeIdentity<'_>>) -> io::Result<Box<dyn Socket>> {
        self.system.dial(address, identity)
    }

    fn wait_for_input(&self, sockets: &[&dyn Socket], timeout: Duration) {
        self.system.wait_for_input(sockets, timeout);
    }

    fn sleep(&self, time: Duration) {
        self.system.sleep(time);
    }

    fn read_access_file(&self, path: &Path) -> Option<AccessFile> {
        self.system.read_access_file(path)
    }
}
