//! The requests of three idle Patronis, one at each node. The first is the primary. A failed request panics.

use std::net::SocketAddr;
use std::time::Duration;

use super::etcd::{EtcdClient, Lease};
use support::http_client::{HttpClient, Request};
use support::http_message::Answer;

const TTL_SECONDS: u64 = 30;
const DIRECTORY: &str = "service/demo";
/// About as long as what Patroni writes about a member.
const MEMBER_VALUE_BYTES: usize = 200;
/// How long a standby's wait may last after the primary's renewal.
const WAIT_TIMEOUT: Duration = Duration::from_secs(2);

/// Patronis that use Keva's `/v2/`.
pub struct KevaPatronis {
    members: Vec<HttpClient>,
    /// Each standby's second connection, on which it waits for the leader key.
    standbys: Vec<HttpClient>,
    /// What the standbys have sent.
    wait: Option<Request>,
}

impl KevaPatronis {
    pub fn start(nodes: &[SocketAddr]) -> KevaPatronis {
        let mut members: Vec<HttpClient> = nodes.iter().map(|node| HttpClient::new(*node)).collect();
        put(&mut members[0], "leader", "value=host0&prevExist=false");
        let standbys =
            nodes[1..].iter().map(|node| HttpClient::new(*node).with_timeout(WAIT_TIMEOUT)).collect();
        KevaPatronis { members, standbys, wait: None }
    }

    /// One pass of each Patroni's loop.
    pub fn cycle(&mut self) {
        let leader = put(&mut self.members[0], "leader", "value=host0&prevValue=host0");
        if let Some(wait) = &self.wait {
            for standby in &mut self.standbys {
                let answer = standby.finish(wait).expect("the primary's renewal ends a standby's wait");
                assert_eq!(answer.json()["action"], "set", "a standby's wait: {}", answer.text());
            }
        }

        for (number, member) in self.members.iter_mut().enumerate() {
            let answer = member.ask("GET", &format!("/v2/keys/{DIRECTORY}/?recursive=true"), &[], b"");
            assert_eq!(answer.status, 200, "Patroni's read: {}", answer.text());
            put(member, &format!("members/host{number}"), &format!("value={}", member_value()));
        }

        let index = leader.json()["node"]["modifiedIndex"].as_u64().expect("a key has an index");
        let target = format!("/v2/keys/{DIRECTORY}/leader?wait=true&waitIndex={}", index + 1);
        let wait = Request::new("GET", &target, &[], b"");
        for standby in &mut self.standbys {
            standby.start(&wait).expect("the node takes a wait");
        }
        self.wait = Some(wait);
    }
}

fn put(client: &mut HttpClient, key: &str, form: &str) -> Answer {
    let headers = [("Content-Type", "application/x-www-form-urlencoded")];
    let form = format!("{form}&ttl={TTL_SECONDS}");
    let answer = client.ask("PUT", &format!("/v2/keys/{DIRECTORY}/{key}"), &headers, form.as_bytes());
    assert_eq!(answer.status, 200, "Patroni's PUT of {key}: {}", answer.text());
    answer
}

fn member_value() -> String {
    "m".repeat(MEMBER_VALUE_BYTES)
}

/// Patronis that use etcd's API v3: each has one lease for its keys.
pub struct EtcdPatronis {
    members: Vec<(EtcdClient, Lease)>,
}

impl EtcdPatronis {
    pub fn start(nodes: &[SocketAddr]) -> EtcdPatronis {
        let mut members = Vec::new();
        for (number, node) in nodes.iter().enumerate() {
            let mut client = EtcdClient::connect(*node);
            let lease = client.grant(TTL_SECONDS);
            client.put(&format!("{DIRECTORY}/members/host{number}"), &member_value(), lease);
            if number == 0 {
                client.put(&format!("{DIRECTORY}/leader"), "host0", lease);
            }
            members.push((client, lease));
        }
        EtcdPatronis { members }
    }

    /// One pass of each Patroni's loop.
    pub fn cycle(&mut self) {
        let keys = self.members.len() as u64 + 1;
        // `0` is the character after the slash.
        let start = format!("{DIRECTORY}/");
        let end = format!("{DIRECTORY}0");
        for (client, lease) in &mut self.members {
            client.keep_alive(*lease);
            let found = client.range(start.as_bytes(), end.as_bytes());
            assert_eq!(found, keys, "the keys of the members and of the leader exist");
        }
    }
}
