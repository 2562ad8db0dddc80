//! Two servers that may be among a client's endpoints: a real node of a second cluster, and a web server that answers
//! every request alike. They answer at once, on the client's thread.
//!
//! If the second cluster accepts a request, its reply is lost. So the client never switches, and all that it reports
//! can still be compared with the log of the first cluster.

use std::cell::RefCell;
use std::mem::take;
use std::net::Ipv4Addr;

use keva::common::limits::revisions::RECOVERY_LEAP;
use support::http::Client as LoneNode;

use super::host::SimHost;
use crate::runner::marks::Mark;
use crate::workloads::response::Head;

pub(super) const FOREIGN_STATUSES: [u16; 6] = [200, 204, 302, 404, 503, 524];

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Stranger {
    OtherCluster,
    WebServer,
}

/// What a process has done, and so what it may do at another cluster. Times are true microseconds.
#[derive(Debug, Default)]
pub(super) struct StrangerState {
    /// The status of the web server.
    pub(super) status: u16,
    /// Half of its timeout.
    pub(super) patience: u64,
    /// Its start, or the end of its last successful read or write.
    pub(super) served_at: u64,
    pub(super) has_lock: bool,
    /// Whether the second cluster claims the revisions of a restored one.
    pub(super) is_restored: bool,
    /// Nothing protects a client before it knows its cluster, so the second one starts only then.
    pub(super) knows_cluster: bool,
}

thread_local! {
    static SECOND_CLUSTER: RefCell<LoneNode> = RefCell::new(LoneNode::new());
}

/// Whether the bytes begin a request that names a cluster.
pub(super) fn names_cluster(request: &[u8]) -> bool {
    let text = String::from_utf8_lossy(request);
    text.lines().any(|line| line.strip_prefix("Keva-Cluster: ").is_some_and(|value| value != "?1"))
}

impl Stranger {
    pub(super) const ALL: [Stranger; 2] = [Stranger::OtherCluster, Stranger::WebServer];

    pub(super) fn address(self) -> Ipv4Addr {
        Ipv4Addr::new(127, 100, 0, 1 + self as u8)
    }

    /// The bytes that it sends back.
    pub(super) fn answer(self, host: &SimHost, request: &[u8]) -> Vec<u8> {
        match self {
            Stranger::OtherCluster => ask_second_cluster(host, request),
            Stranger::WebServer => {
                host.mark(Mark::ClientMetWebServer);
                let status = host.state.lock().strangers.status;
                format!("HTTP/1.1 {status} x\r\nContent-Length: 0\r\n\r\n").into_bytes()
            }
        }
    }
}

fn ask_second_cluster(host: &SimHost, request: &[u8]) -> Vec<u8> {
    let response = SECOND_CLUSTER.with_borrow_mut(|node| {
        node.reconnect();
        node.feed(request).end();
        take(&mut node.sent)
    });
    if Head::parse(&response).is_some_and(|head| head.status == 421) {
        host.mark(Mark::ClientRefusedByOtherCluster);
        if !host.state.lock().strangers.is_restored {
            return response;
        }
        let restored = format!("Keva-Revision: {RECOVERY_LEAP}\r\n");
        return String::from_utf8_lossy(&response).replace("Keva-Revision: 1\r\n", &restored).into_bytes();
    }

    host.mark(Mark::ClientTriedLastResort);
    let state = host.state.lock();
    let StrangerState { patience, served_at, has_lock, is_restored, .. } = state.strangers;
    let text = String::from_utf8_lossy(request);
    assert!(is_restored, "an empty cluster accepts {text:?}");
    assert!(!has_lock, "another cluster accepts a request of a lock's holder: {text:?}");
    assert!(served_at + patience <= state.now, "another cluster is no last resort for {text:?}");
    Vec::new()
}
