//! A client that takes, renews and releases a lock in the way of its store. A failed request panics.

use super::etcd::{EtcdClient, Lease};
use super::protocol::Protocol;
use super::store::Store;
use support::http_client::HttpClient;
use support::http_message::Answer;

/// Keeps one connection to one node.
pub enum LockClient {
    Keva {
        client: HttpClient,
        path: String,
        ttl_seconds: u64,
        /// Of the last grant.
        revision: u64,
    },
    Etcd {
        client: EtcdClient,
        name: String,
        lease: Lease,
        /// Of the last grant.
        key: Vec<u8>,
    },
}

impl LockClient {
    /// With etcd, this also grants the lease for all later locks of the client.
    pub fn new(store: &Store, position: usize, name: &str, ttl_seconds: u64) -> LockClient {
        let node = store.nodes[position];
        if store.protocol == Protocol::Keva {
            let path = format!("/v1/storage/key/{name}");
            return LockClient::Keva { client: HttpClient::new(node), path, ttl_seconds, revision: 0 };
        }

        let mut client = EtcdClient::connect(node);
        let lease = client.grant(ttl_seconds);
        LockClient::Etcd { client, name: name.to_owned(), lease, key: Vec::new() }
    }

    /// Waits in line for the lock. With Keva, it gets this value, and the result is the revision of the grant.
    pub fn lock(&mut self, value: &str) -> Option<u64> {
        match self {
            LockClient::Keva { client, path, ttl_seconds, revision } => {
                let target = format!("{path}?if_absent&ttl={ttl_seconds}s&wait=1m");
                *revision = succeed(client, "PUT", &target, value).etag().expect("a grant has an ETag");
                Some(*revision)
            }
            LockClient::Etcd { client, name, lease, key } => {
                *key = client.lock(name, *lease);
                None
            }
        }
    }

    pub fn renew(&mut self) {
        match self {
            LockClient::Keva { client, path, ttl_seconds, revision } => {
                succeed(client, "POST", &format!("{path}?renew&ttl={ttl_seconds}s&if_rev={revision}"), "");
            }
            LockClient::Etcd { client, lease, .. } => client.keep_alive(*lease),
        }
    }

    /// A linearizable read of the key that holds the lock.
    pub fn read(&mut self) {
        match self {
            LockClient::Keva { client, path, .. } => {
                succeed(client, "GET", path, "");
            }
            LockClient::Etcd { client, key, .. } => {
                let count = client.range(key, b"");
                assert_eq!(count, 1, "the key of a held lock exists");
            }
        }
    }

    pub fn unlock(&mut self) {
        match self {
            LockClient::Keva { client, path, revision, .. } => {
                succeed(client, "DELETE", &format!("{path}?if_rev={revision}"), "");
            }
            LockClient::Etcd { client, key, .. } => client.unlock(key),
        }
    }
}

fn succeed(client: &mut HttpClient, method: &str, target: &str, body: &str) -> Answer {
    let answer = client.ask(method, target, &[], body.as_bytes());
    assert_eq!(answer.status, 200, "{method} {target}: {}", answer.text());
    answer
}
