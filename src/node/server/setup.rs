//! The parameters that a node starts with, and the errors that can end it.

use std::collections::BTreeMap;
use std::io;

use rustix::io::fcntl_dupfd_cloexec;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::common::config::{AccessSettings, Config, NodeConfig, ROOT, Rights, host_and_port};
use crate::common::limits::{
    ADDRESS_UNKNOWN, BACKUP_PIECE_BYTES, CLIENTS_REFUSED_MAX, RECENT_CHANGES_BYTES_MIN, SNAPSHOT_SLICE_BYTES,
};
use crate::common::secrets::Token;
use crate::common::util::hash::fnv1a_64;
use crate::common::util::rng::Rng;
use crate::node::api::auth::access::Access;
use crate::node::api::request::hosts::HostNames;
use crate::node::peer::greeting::Identity;
use crate::node::raft::members::Member;
use crate::node::raft::types::{ClusterId, NodeId, ProcessId};
use crate::node::replica::cluster::bootstrap::BootstrapConfig;
use crate::node::replica::cluster::join_list::ListClaim;
use crate::node::replica::io::{RaftConfig, StorageError};
use crate::node::replica::replica::ReplicaConfig;
use crate::node::server::client::ClientContext;
use crate::node::server::system::memory::recent_changes_bytes;

/// Milliseconds for which the leader delays announcing a new commit index, in the hope of sending it along with new
/// entries: see [`Config`](crate::node::raft::raft::Config). Under load this saves most commit-only messages, and the turns
/// that peers spend on them.
pub const COMMIT_NEWS_PAUSE_MS: u64 = 2;
/// The maximum number of keys that one turn deletes by prefix, counts, or restores from a received snapshot. That takes
/// 1 to 2 ms.
pub(crate) const KEYS_PER_TURN_MAX: usize = 2048;
/// File descriptors reserved for log files, peer links and listening sockets.
pub(crate) const DESCRIPTORS_RESERVED: u64 = 128;
/// Milliseconds that a new node waits before it bootstraps a cluster with read-only nodes on other hosts, if it is the
/// only voter in its keva.toml. The node may be a member that has lost its data, and the wait lets its former peers
/// connect to it first.
pub const LONE_PAUSE_MS: u64 = 2_000;
/// How many election timeouts the new nodes of a `--join` list wait before they bootstrap a cluster, so that an
/// existing cluster can dial them first. They wait at least [`LONE_PAUSE_MS`]. By default the wait exceeds
/// [`ADDRESS_TIMEOUT_MS`](crate::common::limits::ADDRESS_TIMEOUT_MS), so that such a cluster has time to try each address.
pub const LIST_PAUSE_TIMEOUTS: u64 = 5;

/// What the operator can do if a node would serve the keys of a cluster that checks tokens to every client.
pub(crate) const NEEDS_TOKENS_ADVICE: &str = "give this node a secret with --secret-file or secret_file. If it is \
    the only node, a new secret will do: keva secret keva.secret. See keva help 'When nodes check tokens'";

/// The parameters that a node starts with.
#[derive(Debug)]
pub struct NodeSetup<'a, S> {
    /// The whole configuration.
    pub config: &'a Config,
    /// This node's part of the configuration.
    pub node: &'a NodeConfig,
    /// The storage, after recovery.
    pub storage: S,
    /// This node's ID, from the storage.
    pub id: NodeId,
    /// Identifies this run of the node: the count of its starts, from the storage, and a number that differs at every
    /// start.
    pub process_id: ProcessId,
    /// Damaged or outdated files from an earlier run were moved out of use.
    pub has_lost_data: bool,
    /// Seeds election timeouts and backoff. It must differ at every start.
    pub seed: u64,
    /// Batch sizes for long-running work.
    pub batch_sizes: BatchSizes,
}

/// How much long-running work a node does in one turn.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct BatchSizes {
    /// Keys removed by one log entry.
    pub keys: usize,
    /// Bytes of a backup or a streamed listing for a client.
    pub backup_bytes: usize,
    /// Bytes of the node's own snapshot.
    pub snapshot_bytes: usize,
}

impl Default for BatchSizes {
    fn default() -> BatchSizes {
        BatchSizes {
            keys: KEYS_PER_TURN_MAX,
            backup_bytes: BACKUP_PIECE_BYTES,
            snapshot_bytes: SNAPSHOT_SLICE_BYTES,
        }
    }
}

/// Why a node ended without a clean shutdown.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    /// The storage failed. Nothing was sent after the failure.
    #[error("{}", explain(.0))]
    Storage(#[from] StorageError),
    /// An essential system call failed.
    #[error("cannot {action}: {source}")]
    System {
        /// What was tried.
        action: &'static str,
        /// The operating system's error.
        source: io::Error,
    },
    /// A second signal arrived before the clean shutdown was complete.
    #[error("stopped at once by a second signal")]
    Forced,
}

fn explain(error: &StorageError) -> String {
    match error {
        _ if error.is_disk_full() => {
            format!("{error}; the node stops at once, because it can no longer store writes safely")
        }
        // These errors already say what to do.
        StorageError::Damaged { .. } => {
            format!("the node stops at once, so that the damaged data is not used: {error}")
        }
        StorageError::Refused(_) | StorageError::Removed | StorageError::StartOver(_) => error.to_string(),
        StorageError::Io { .. } => format!(
            "{error}; the node stops at once, because the contents of the disk are unknown: check the disk, \
             then start the node again"
        ),
    }
}

impl<S> NodeSetup<'_, S> {
    pub(super) fn replica_config(&self) -> ReplicaConfig {
        let limits = &self.config.limits;
        // The largest value must fit, or watchers would have to start from scratch after it.
        let recent_changes_bytes_min = limits.value_bytes_max + RECENT_CHANGES_BYTES_MIN;
        ReplicaConfig {
            raft: RaftConfig {
                id: self.id,
                election_timeout_ms: self.node.wait_time_ms,
                seed: self.seed,
                commit_delay_ms: COMMIT_NEWS_PAUSE_MS,
                founders: None,
                is_founding_unanimous: !self.config.is_one_host(),
                may_suspect: self.node.may_suspect,
            },
            bootstrap: self.bootstrap_config(),
            digest: self.digest(),
            snapshot_log_bytes: self.config.storage.snapshot_log_bytes,
            keys_per_turn: self.batch_sizes.keys,
            recent_changes_bytes: recent_changes_bytes(limits).max(recent_changes_bytes_min),
        }
    }

    fn bootstrap_config(&self) -> BootstrapConfig {
        let (others, read_only): (Vec<Member>, Vec<Member>) =
            self.others().into_iter().partition(|other| other.may_vote);
        BootstrapConfig {
            own: self.node.member(self.id, self.process_id),
            others,
            read_only: read_only.into_iter().map(|other| other.name).collect(),
            join_list: self.join_list(),
            cluster_name: self.config.cluster.clone(),
            cluster: ClusterId(Rng::new(self.seed).range(1, u64::MAX)),
            pause_ms: self.founding_pause_ms(),
            has_lost_data: self.has_lost_data,
        }
    }

    /// How long a new node waits for others before it bootstraps a cluster.
    fn founding_pause_ms(&self) -> u64 {
        if !self.config.contacts.is_empty() {
            return LONE_PAUSE_MS.max(LIST_PAUSE_TIMEOUTS * self.node.wait_time_ms);
        }

        if !self.config.is_one_host() {
            LONE_PAUSE_MS
        } else if self.config.nodes.len() > 1 {
            self.node.wait_time_ms
        } else {
            0
        }
    }

    /// The other nodes of the configuration, with placeholder IDs.
    pub(super) fn others(&self) -> Vec<Member> {
        let mut rng = Rng::new(self.seed.wrapping_add(2));
        let mut others = Vec::new();
        for node in &self.config.nodes {
            if node.identity != self.node.identity {
                let placeholder_id = NodeId(rng.range(1, u64::MAX));
                others.push(node.member(placeholder_id, ProcessId::default()));
            }
        }
        others
    }

    /// The nodes and addresses to dial until the log provides the membership.
    pub(super) fn dial_targets(&self) -> Vec<Member> {
        let mut rng = Rng::new(self.seed.wrapping_add(3));
        let mut targets = self.others();
        for (name, (host, port)) in self.contacts() {
            let placeholder_id = NodeId(rng.range(1, u64::MAX));
            let placeholder = self.node.member(placeholder_id, ProcessId::default());
            targets.push(Member { name, address: host.clone(), keva_port: *port, ..placeholder });
        }
        targets
    }

    /// The hosts from `--join`, by `host:port`. Their order, case and repetition on the command line do not
    /// matter.
    fn contacts(&self) -> BTreeMap<String, &(String, u16)> {
        let mut contacts = BTreeMap::new();
        for contact in &self.config.contacts {
            let (host, port) = contact;
            contacts.insert(format!("{}:{port}", host.to_ascii_lowercase()), contact);
        }
        contacts
    }

    fn join_list(&self) -> Vec<String> {
        self.contacts().into_keys().collect()
    }

    /// The hash by which new nodes compare their configurations: see
    /// [`PeerInfo::digest`](crate::node::replica::cluster::bootstrap::PeerInfo::digest).
    fn digest(&self) -> u64 {
        let may_bootstrap = self.config.contacts.is_empty() && self.node.votes;
        if may_bootstrap { digest(&self.config.nodes) } else { 0 }
    }

    pub(super) fn identity(&self) -> Identity {
        Identity {
            own: self.node.member(self.id, self.process_id),
            membership: None,
            cluster_name: self.config.cluster.clone(),
            digest: self.digest(),
            claim: ListClaim::new(&self.join_list()),
            has_lost_data: self.has_lost_data,
            secrets: self.config.secrets.clone(),
        }
    }

    pub(super) fn client_context(&self) -> ClientContext {
        // A node that listens only on loopback answers only to localhost: an attacker in the network could
        // control what other names resolve to.
        let nodes = if self.node.is_open_to_clients() { self.config.node_names() } else { Vec::new() };
        let nodes: Vec<&str> = nodes.iter().map(String::as_str).collect();
        let hosts = HostNames::new(&nodes, &self.config.access.host_names);
        ClientContext { limits: self.config.limits, hosts, access: self.access(), ..ClientContext::default() }
    }

    fn access(&self) -> Access {
        if !self.config.checks_tokens() {
            return Access::default();
        }

        let AccessSettings { tokens, anonymous, allows_plain_http, .. } = self.config.access.clone();
        let secrets = &self.config.secrets;
        let file_tokens = tokens.into_iter().map(|token| (token.sha256, token.name, token.rights));
        let root_tokens =
            secrets.iter().map(|secret| (Token::root(secret).hash(), ROOT.to_owned(), Rights::all()));
        let secret_hashes = secrets.iter().map(|secret| Token::of_secret(secret).hash());

        // A node without a `[[node]]` table does not know its address, but it is named after its host.
        let has_address = self.node.address != ADDRESS_UNKNOWN;
        let host = if has_address { &self.node.address } else { &self.node.identity };
        let https_address =
            if allows_plain_http { None } else { Some(host_and_port(host, self.node.user_port)) };
        Access::guarded(file_tokens.chain(root_tokens), anonymous, https_address)
            .with_secrets(secret_hashes)
            .with_trust(self.config.trust())
    }
}

/// A hash that is equal on nodes whose configurations list the same identities and the same voters, in any
/// order.
fn digest(nodes: &[NodeConfig]) -> u64 {
    let mut names = Vec::new();
    for node in nodes {
        if node.votes {
            names.push(node.identity.clone());
        } else {
            names.push(format!("({})", node.identity));
        }
    }
    names.sort_unstable();
    fnv1a_64(names.join("\n").as_bytes())
}

/// Raises the limit of open files for `wanted` client connections, as far as the system allows. Returns how
/// many connections fit.
pub(super) fn reserve_descriptors(wanted: usize) -> usize {
    let reserved = DESCRIPTORS_RESERVED + CLIENTS_REFUSED_MAX as u64;
    let capacity = raise_descriptor_limit(wanted, reserved);
    // Linux doubles the descriptor table on demand. Once there is a second thread, each doubling stalls
    // `accept` for up to 25 ms, so grow the table now. A failure here only costs that time later.
    if let Ok(highest) = i32::try_from(capacity as u64 + reserved - 1) {
        let _ = fcntl_dupfd_cloexec(io::stderr(), highest);
    }
    capacity
}

fn raise_descriptor_limit(wanted: usize, reserved: u64) -> usize {
    let needed = wanted as u64 + reserved;
    let limit = getrlimit(Resource::Nofile);
    if limit.current.is_none_or(|current| current >= needed) {
        return wanted;
    }

    let raised = match limit.maximum {
        Some(maximum) => needed.min(maximum),
        None => needed,
    };
    let target = Rlimit { current: Some(raised), maximum: limit.maximum };
    let current = match setrlimit(Resource::Nofile, target) {
        Ok(()) => raised,
        Err(_) => limit.current.unwrap_or(needed),
    };

    let available = current.saturating_sub(reserved);
    let capacity = usize::try_from(available).unwrap_or(wanted).clamp(1, wanted);
    if capacity < wanted {
        log::warn!(
            "the limit of {current} open files allows only {capacity} client connections instead of \
             {wanted}; raise it (ulimit -n, LimitNOFILE=) or lower client_connections in keva.toml"
        );
    }
    capacity
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::common::config::Config;

    #[test]
    fn a_full_disk_and_a_failing_disk_get_different_advice() {
        let text = |number: i32| {
            let source = io::Error::from_raw_os_error(number);
            RunError::Storage(StorageError::Io { action: "cannot write f".into(), source }).to_string()
        };
        let failing = 5;
        let no_addresses = 12;
        let full = 28;
        let over_quota = 122;

        assert!(text(failing).contains("check the disk"), "{}", text(failing));
        for number in [full, over_quota] {
            let text = text(number);
            assert!(text.contains("make space on that disk, then start the node again"), "{text}");
            assert!(!text.contains("check the disk"), "{text}");
        }
        assert!(text(no_addresses).contains("no addresses left"), "{}", text(no_addresses));
        assert!(!text(no_addresses).contains("disk"), "{}", text(no_addresses));
    }

    /// Storage errors about damage or a refusal already say what to do, so no advice is added.
    #[test]
    fn damage_gets_no_extra_advice() {
        let detail = "wrong. Start the node again: it repairs it.".into();
        let damaged = StorageError::Damaged { file: "d/f".into(), offset: 7, detail };
        assert_eq!(
            RunError::Storage(damaged).to_string(),
            "the node stops at once, so that the damaged data is not used: d/f is damaged at byte 7: wrong. \
             Start the node again: it repairs it."
        );
        let refused = RunError::Storage(StorageError::Refused("too new: start a newer Keva".into()));
        assert_eq!(refused.to_string(), "too new: start a newer Keva");
    }

    #[test]
    fn the_digest_depends_on_the_members_but_not_their_order() {
        let node = |identity: &str| Config::one_node(identity).expect("a good identity").nodes[0].clone();
        let one = node("host1");
        let two = node("host2");
        let three = node("host3");

        let both = digest(&[one.clone(), two.clone()]);
        assert_eq!(both, digest(&[two.clone(), one.clone()]));
        assert_ne!(both, digest(&[one.clone(), three.clone()]));
        assert_ne!(both, digest(&[one.clone(), NodeConfig { votes: false, ..two.clone() }]));
        assert_ne!(both, digest(&[one, two, three]));
    }
}
