//! The first bytes on a peer link, in both directions.
//!
//! ```text
//!  0       4          6      8     12    16
//!  | KEVA  | protocol | kind | len | crc | body: len bytes |      crc: CRC-32C over everything else
//! ```
//!
//! The dialling node sends a hello. The accepting node answers with a welcome, or with a refusal that gives
//! the reason. This layout and the refusal's body (text) are the same in all protocol versions, so that each
//! side can detect a version mismatch. The bodies of hello and welcome are MessagePack with field names, so
//! fields can be added.
//!
//! If the nodes share a secret, an opening and its answer come first, and everything after them is encrypted:
//! see [`seal`](super::seal).

use std::net::{IpAddr, SocketAddr};

use serde::{Deserialize, Serialize};

use crate::common::limits::levels::LEVEL_MIN;
use crate::common::limits::{COUNTER_MAX, GREETING_BYTES_MAX, GREETING_TEXT_BYTES_MAX};
use crate::common::secrets::Keyring;
use crate::common::util::bytes::{u16_at, u32_at};
use crate::common::util::pack::unpack_first;
use crate::node::raft::members::{Member, Membership};
use crate::node::raft::types::{Index, NodeId, ProcessId};
use crate::node::replica::cluster::bootstrap::PeerInfo;
use crate::node::replica::cluster::join_list::ListClaim;

/// The version of the link protocol. Nodes with different versions cannot talk to each other, so do not
/// change it. Add fields, which older nodes ignore, or tie a new feature to a
/// [`LEVEL`](crate::common::limits::levels::LEVEL).
pub(crate) const PROTOCOL_VERSION: u16 = 7;

const MAGIC: [u8; 4] = *b"KEVA";
const PREFIX_BYTES: usize = 16;
const KIND_HELLO: u16 = 1;
const KIND_WELCOME: u16 = 2;
const KIND_REFUSAL: u16 = 3;
const KIND_OPENING: u16 = 4;
const KIND_ANSWER: u16 = 5;

/// The body of a hello or welcome: the sender, and the node that it expects at the other end.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Hello {
    /// The sender's ID, and its name and address from its own configuration.
    pub member: Member,
    /// The expected receiver. `None`: any node.
    pub to: Option<NodeId>,
    /// The receiver's address, as the sender sees it.
    pub seen_at: IpAddr,
    /// The cluster that the sender's data belongs to, once that is certain.
    pub membership: Option<Membership>,
    /// The cluster's name in the sender's configuration, if any.
    pub cluster_name: Option<String>,
    /// A hash of the node names in the sender's configuration.
    pub digest: u64,
    /// The sender's `--join` list, while it has no cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub claim: Option<ListClaim>,
    /// The sender has moved damaged or outdated files from an earlier run out of use.
    pub has_lost_data: bool,
    /// The sender's program version, for display only.
    pub version: String,
    /// Another process with the receiver's ID that still answers. If it is set, this welcome is a refusal.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub living: Option<ProcessId>,
    /// The sender's files were deleted while it ran.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lost_files: bool,
    /// The path of the sender's working directory now leads to another directory than the one that it writes to.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub replaced_directory: bool,
    /// The sender would not start with its certificate files as they are now.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unusable_certificate: bool,
    /// The sender's disk has lost the end of its log, up to this committed entry.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lost_index: Option<Index>,
    /// The two processes that use the receiver's ID. Set only in a hello that checks whether the first of them still
    /// runs. A clone never dials its original, so this is the only way for the original to learn of the clone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub duplicate: Option<Duplicate>,
}

impl Hello {
    /// The fields of this greeting that a new node needs to found or join a cluster.
    #[must_use]
    pub fn peer_info(&self) -> PeerInfo {
        PeerInfo {
            member: self.member.clone(),
            seen_at: self.seen_at.to_canonical().to_string(),
            membership: self.membership,
            digest: self.digest,
            claim: self.claim,
            has_lost_data: self.has_lost_data,
        }
    }

    pub(super) fn file_faults(&self) -> FileFaults {
        FileFaults {
            has_lost_files: self.lost_files,
            is_directory_replaced: self.replaced_directory,
            has_unusable_certificate: self.unusable_certificate,
            lost_index: self.lost_index,
        }
    }
}

/// Two processes that use the ID of one node.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Duplicate {
    /// The process that was already connected when the second one appeared.
    pub(super) known: ProcessId,
    pub(super) known_address: SocketAddr,
    pub(super) newcomer_address: SocketAddr,
}

/// What is wrong with the files of a running node.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(crate) struct FileFaults {
    pub(crate) has_lost_files: bool,
    pub(crate) is_directory_replaced: bool,
    pub(crate) has_unusable_certificate: bool,
    /// The index of the committed entry that its log lacks: see [`lost_entry`](crate::node::raft::storage::lost_entry).
    pub(crate) lost_index: Option<Index>,
}

/// One greeting.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Greeting {
    /// The first greeting, from the node that dialled.
    Hello(Hello),
    /// From the node that accepted: the link is up.
    Welcome(Hello),
    /// From either node: the link will be closed for this reason.
    Refusal(String),
    /// From the node that dialled: starts the encryption handshake.
    Opening(Vec<u8>),
    /// From the node that accepted: completes the encryption handshake. Everything after it is encrypted.
    Answer(Vec<u8>),
}

/// Why the first bytes on a link are not a valid greeting.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum GreetingError {
    /// The other side uses another protocol. Most likely it is a browser, or the port is wrong.
    #[error(
        "the other side is not the keva_port of a Keva node; check address and keva_port in the nodes' \
         configuration"
    )]
    NotKeva,
    /// The other side's protocol has another version.
    #[error(
        "the two nodes run incompatible versions of Keva (protocol {0} and {PROTOCOL_VERSION}): update the \
         older one; keva help upgrade explains how to keep its keys"
    )]
    Protocol(u16),
    /// The greeting is damaged or too long.
    #[error("the greeting is damaged")]
    Malformed,
}

/// What a node sends in its own greetings, and compares other nodes' greetings with.
#[derive(Clone, Debug)]
pub struct Identity {
    /// This node.
    pub own: Member,
    /// The cluster that this node's data belongs to: see [`Hello::membership`].
    pub membership: Option<Membership>,
    /// The cluster's name in this node's configuration, if any.
    pub cluster_name: Option<String>,
    /// A hash of the node names in this node's configuration.
    pub digest: u64,
    /// This node's `--join` list, while it has no cluster.
    pub claim: Option<ListClaim>,
    /// This node has moved damaged or outdated files from an earlier run out of use.
    pub has_lost_data: bool,
    /// A peer must know one of these secrets, if there are any.
    pub secrets: Keyring,
}

impl Identity {
    /// This node's greeting to the node at `seen_at`. `peer` is the expected ID, if there is one.
    #[must_use]
    pub fn hello(&self, peer: Option<NodeId>, seen_at: IpAddr) -> Hello {
        Hello {
            member: self.own.clone(),
            to: peer,
            seen_at,
            membership: self.membership,
            cluster_name: self.cluster_name.clone(),
            digest: self.digest,
            claim: if self.membership.is_none() { self.claim } else { None },
            has_lost_data: self.has_lost_data,
            version: env!("KEVA_VERSION").into(),
            living: None,
            lost_files: false,
            replaced_directory: false,
            unusable_certificate: false,
            lost_index: None,
            duplicate: None,
        }
    }

    /// Checks that the sender of `hello` is compatible, does not belong to another cluster, and expects this
    /// node.
    ///
    /// # Errors
    /// The reason for the refusal, worded for the operators of both nodes.
    pub fn check(&self, hello: &Hello) -> Result<(), String> {
        let own = &self.own;
        let other = &hello.member;
        self.check_cluster_name(hello)?;
        self.check_membership(&other.name, hello.membership)?;
        check_level(self.membership, other)?;
        check_level(hello.membership, own)?;
        if other.id == own.id {
            return Err(format!(
                "{} and {} run on copies of one working directory: stop the new node, save its keys with keva backup \
                 --working-directory, and empty its directory",
                other.name, own.name
            ));
        }
        if let Some(to) = hello.to
            && to != own.id
        {
            return Err(format!(
                "{} answers here, but not with the expected working directory: either the address or \
                 keva_port belongs to another node, or this node is replacing one that lost its data",
                own.name
            ));
        }

        let is_valid_incarnation = (1..=COUNTER_MAX).contains(&other.process_id.incarnation.0);
        let is_valid_version = hello.version.len() <= GREETING_TEXT_BYTES_MAX;
        if !is_valid_incarnation || !is_valid_version || !other.is_sound() {
            return Err("the greeting has invalid values".into());
        }
        Ok(())
    }

    /// Checks that the cluster names match. A joining node may leave the name out.
    fn check_cluster_name(&self, hello: &Hello) -> Result<(), String> {
        let mine = &self.cluster_name;
        let theirs = &hello.cluster_name;
        let may_differ = match (self.membership, hello.membership) {
            (Some(own), Some(other)) => own.cluster == other.cluster,
            (Some(_), None) => theirs.is_none(),
            (None, Some(_)) => mine.is_none(),
            (None, None) => false,
        };
        if may_differ || mine == theirs {
            return Ok(());
        }

        let called = |name: &Option<String>| match name {
            Some(name) => format!("called '{name}'"),
            None => "unnamed".into(),
        };
        Err(format!(
            "{}'s cluster is {}, but {}'s cluster is {}: the configuration of one node has an address of \
             another cluster, or lacks the cluster's name",
            hello.member.name,
            called(theirs),
            self.own.name,
            called(mine)
        ))
    }

    /// Checks that the node `name` does not belong to another cluster. A node without a cluster passes,
    /// because it has no data that clients rely on.
    pub(super) fn check_membership(&self, name: &str, theirs: Option<Membership>) -> Result<(), String> {
        let Some(own) = self.membership else { return Ok(()) };
        let Some(other) = theirs else { return Ok(()) };
        if own.cluster == other.cluster {
            return Ok(());
        }

        let advice = "run keva status to see what to do";
        let reason = if own.before == Some(other.cluster) {
            format!("{}; {advice}", went_on_without(name))
        } else if other.before == Some(own.cluster) {
            format!("{}; {advice}", went_on_without(&self.own.name))
        } else if own.is_related(other) {
            format!(
                "keva recover has made two clusters of one, for {} and for {name}; {advice}",
                self.own.name
            )
        } else {
            format!(
                "the working directories of the two nodes belong to different clusters ({} and {}); nothing \
                 was changed in either. Start each node with the directory and configuration of its own \
                 cluster; a node that should join the other cluster needs an empty directory, so first save its \
                 keys with keva backup --working-directory",
                own.cluster, other.cluster
            )
        };
        Err(reason)
    }
}

/// Checks that `node` supports [`LEVEL_MIN`], and the format level of the cluster if there is one.
fn check_level(membership: Option<Membership>, node: &Member) -> Result<(), String> {
    let level = membership.map_or(LEVEL_MIN, |membership| membership.level.max(LEVEL_MIN));
    if level > node.level_max {
        return Err(format!(
            "the cluster needs format {level}, but Keva on {} supports only format {}: start a newer Keva \
             there",
            node.name, node.level_max
        ));
    }
    Ok(())
}

/// The start of the refusal for a node that `keva recover` has left out.
fn went_on_without(node: &str) -> String {
    format!("the cluster went on without {node} (keva recover)")
}

impl Greeting {
    /// Appends the greeting's bytes to `out`. A refusal's reason is cut to [`GREETING_TEXT_BYTES_MAX`].
    pub fn encode(&self, out: &mut Vec<u8>) {
        let (kind, body) = match self {
            Greeting::Hello(hello) => (KIND_HELLO, encode_hello(hello)),
            Greeting::Welcome(hello) => (KIND_WELCOME, encode_hello(hello)),
            Greeting::Refusal(reason) => {
                let end = reason.floor_char_boundary(GREETING_TEXT_BYTES_MAX);
                (KIND_REFUSAL, reason.as_bytes()[..end].to_vec())
            }
            Greeting::Opening(message) => (KIND_OPENING, message.clone()),
            Greeting::Answer(message) => (KIND_ANSWER, message.clone()),
        };
        assert!(body.len() <= GREETING_BYTES_MAX, "a greeting of {} bytes is over the limit", body.len());

        let start = out.len();
        out.extend_from_slice(&MAGIC);
        out.extend_from_slice(&PROTOCOL_VERSION.to_le_bytes());
        out.extend_from_slice(&kind.to_le_bytes());
        out.extend_from_slice(&(body.len() as u32).to_le_bytes());
        let crc = greeting_crc(&out[start..], &body);
        out.extend_from_slice(&crc.to_le_bytes());
        out.extend_from_slice(&body);
    }

    /// Decodes the greeting at the start of `bytes`. Returns it with its length, or `None` if it is
    /// incomplete.
    ///
    /// # Errors
    /// As soon as the bytes cannot be the start of a greeting that this version understands.
    pub fn decode(bytes: &[u8]) -> Result<Option<(Greeting, usize)>, GreetingError> {
        let seen = bytes.len().min(MAGIC.len());
        if bytes[..seen] != MAGIC[..seen] {
            return Err(GreetingError::NotKeva);
        }

        let Some(prefix) = bytes.get(..PREFIX_BYTES) else { return Ok(None) };
        let protocol = u16_at(prefix, 4);
        let kind = u16_at(prefix, 6);
        let len = u32_at(prefix, 8) as usize;
        let crc = u32_at(prefix, 12);
        if protocol != PROTOCOL_VERSION {
            return Err(GreetingError::Protocol(protocol));
        }
        if len > GREETING_BYTES_MAX {
            return Err(GreetingError::Malformed);
        }

        let Some(body) = bytes.get(PREFIX_BYTES..PREFIX_BYTES + len) else { return Ok(None) };
        if greeting_crc(&prefix[..12], body) != crc {
            return Err(GreetingError::Malformed);
        }

        let greeting = match kind {
            KIND_HELLO => Greeting::Hello(decode_hello(body)?),
            KIND_WELCOME => Greeting::Welcome(decode_hello(body)?),
            KIND_REFUSAL => Greeting::Refusal(printable(body)),
            KIND_OPENING => Greeting::Opening(body.to_vec()),
            KIND_ANSWER => Greeting::Answer(body.to_vec()),
            _ => return Err(GreetingError::Malformed),
        };
        Ok(Some((greeting, PREFIX_BYTES + len)))
    }
}

/// Converts bytes to text without control characters. The text of a refusal is untrusted, and may be shown on a
/// terminal.
fn printable(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len() * char::REPLACEMENT_CHARACTER.len_utf8());
    for chunk in bytes.utf8_chunks() {
        for character in chunk.valid().chars() {
            text.push(if character.is_control() { ' ' } else { character });
        }
        if !chunk.invalid().is_empty() {
            text.push(char::REPLACEMENT_CHARACTER);
        }
    }
    text
}

fn greeting_crc(prefix: &[u8], body: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(prefix), body)
}

fn encode_hello(hello: &Hello) -> Vec<u8> {
    rmp_serde::to_vec_named(hello).expect("a hello can always be encoded into a Vec")
}

fn decode_hello(body: &[u8]) -> Result<Hello, GreetingError> {
    unpack_first(body).map_err(|_| GreetingError::Malformed)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::raft::types::{ClusterId, Incarnation, Index, ProcessId};

    const HERE: IpAddr = IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);
    const CLUSTER: Membership = Membership {
        cluster: ClusterId(7),
        before: Some(ClusterId(6)),
        level: 1,
        listed: Index(1),
        list_crc: 5,
    };

    fn identity(node: u64) -> Identity {
        let own = Member {
            id: NodeId(node),
            name: format!("host{node}"),
            address: "here".into(),
            keva_port: 1,
            user_port: 2,
            wait_time_ms: 1000,
            votes: true,
            may_vote: true,
            leads: true,
            process_id: ProcessId { incarnation: Incarnation(5), process: 17 },
            level_max: LEVEL_MIN,
            level_automatic: 1,
            is_separate: false,
        };
        Identity {
            own,
            membership: Some(CLUSTER),
            cluster_name: Some("home".into()),
            digest: 11,
            claim: None,
            has_lost_data: false,
            secrets: Keyring::default(),
        }
    }

    fn bytes_of(greeting: &Greeting) -> Vec<u8> {
        let mut out = Vec::new();
        greeting.encode(&mut out);
        out
    }

    #[test]
    fn greetings_round_trip_and_leave_later_bytes_alone() {
        let hello = identity(1).hello(Some(NodeId(2)), HERE);
        let greetings =
            [Greeting::Hello(hello.clone()), Greeting::Welcome(hello), Greeting::Refusal("go away".into())];
        for greeting in greetings {
            let mut bytes = bytes_of(&greeting);
            let len = bytes.len();
            bytes.extend_from_slice(b"the first frame");
            assert_eq!(Greeting::decode(&bytes), Ok(Some((greeting.clone(), len))));
            for cut in 0..len {
                assert_eq!(Greeting::decode(&bytes[..cut]), Ok(None), "{greeting:?} cut at {cut}");
            }
        }
    }

    #[test]
    fn every_flipped_bit_is_detected() {
        let bytes = bytes_of(&Greeting::Hello(identity(1).hello(Some(NodeId(2)), HERE)));
        for bit in 0..bytes.len() * 8 {
            let mut damaged = bytes.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            let decoded = Greeting::decode(&damaged);
            assert!(!matches!(decoded, Ok(Some(_))), "bit {bit}: {decoded:?}");
        }
    }

    #[test]
    fn other_protocols_and_versions_are_told_apart() {
        assert_eq!(Greeting::decode(b"GET / HTTP/1.1\r\n"), Err(GreetingError::NotKeva));
        assert_eq!(Greeting::decode(b"H"), Err(GreetingError::NotKeva), "known after one byte");

        let mut newer = bytes_of(&Greeting::Hello(identity(1).hello(Some(NodeId(2)), HERE)));
        newer[4] = 9;
        assert_eq!(Greeting::decode(&newer), Err(GreetingError::Protocol(9)));

        let mut bomb = bytes_of(&Greeting::Refusal("x".into()));
        bomb[8..12].copy_from_slice(&u32::MAX.to_le_bytes());
        assert_eq!(
            Greeting::decode(&bomb),
            Err(GreetingError::Malformed),
            "rejected before the body arrives"
        );
    }

    /// A refusal must show its sender's protocol version, because a node without a cluster acts on that: see
    /// `Replica::handle_other_version`.
    #[test]
    fn a_refusal_shows_the_protocol_version_of_its_sender() {
        let refusal = |protocol: u8| {
            let mut bytes = [b"KEVA", &[protocol, 0, 3, 0][..], &[7, 0, 0, 0]].concat();
            let crc = greeting_crc(&bytes, b"go\x1baway");
            bytes.extend_from_slice(&crc.to_le_bytes());
            [&bytes[..], b"go\x1baway"].concat()
        };
        assert_eq!(Greeting::decode(&refusal(7)), Ok(Some((Greeting::Refusal("go away".into()), 23))));
        for protocol in [4, 9] {
            assert_eq!(Greeting::decode(&refusal(protocol)), Err(GreetingError::Protocol(protocol.into())));
        }
    }

    /// Only new nodes and nodes of the same cluster are accepted, and only if they expect this node.
    #[test]
    fn strangers_are_refused_with_a_reason() {
        let me = identity(2);
        let good = identity(1).hello(Some(NodeId(2)), HERE);
        assert_eq!(me.check(&good), Ok(()));

        let refused = |change: fn(&mut Hello), word: &str| {
            let mut hello = good.clone();
            change(&mut hello);
            let reason = me.check(&hello).expect_err(word);
            assert!(reason.contains(word), "{reason}");
        };
        let refused_cluster = |cluster: u64, before: Option<u64>, word: &str| {
            let membership =
                Membership { cluster: ClusterId(cluster), before: before.map(ClusterId), ..CLUSTER };
            let hello = Hello { membership: Some(membership), ..good.clone() };
            let reason = me.check(&hello).expect_err(word);
            assert!(reason.contains(word), "{reason}");
        };

        refused_cluster(8, None, "different clusters");
        refused_cluster(8, Some(6), "two clusters of one");
        // The text is the same on both sides, whichever node dials.
        refused_cluster(6, Some(6), "went on without host1");
        refused_cluster(8, Some(7), "went on without host2");
        refused(
            |hello| {
                hello.membership = None;
                hello.cluster_name = Some("away".into());
            },
            "is called 'away'",
        );

        // One of the nodes cannot read the cluster's format.
        refused(
            |hello| hello.membership = Some(Membership { level: 6, ..CLUSTER }),
            "Keva on host2 supports only format 5",
        );
        // The cluster is at level 1, and its next leader raises that.
        refused(
            |hello| hello.member.level_max = 3,
            "needs format 5, but Keva on host1 supports only format 3",
        );

        refused(|hello| hello.to = Some(NodeId(3)), "belongs to another node");
        refused(|hello| hello.member.id = NodeId(2), "copies of one working directory");
        assert_eq!(
            me.check(&Hello { membership: None, to: None, ..good.clone() }),
            Ok(()),
            "a new node is accepted"
        );

        refused(|hello| hello.member.wait_time_ms = 0, "invalid");
        refused(|hello| hello.member.name = String::new(), "invalid");
        refused(|hello| hello.member.process_id.incarnation = Incarnation(0), "invalid");
        refused(|hello| hello.member.process_id.incarnation = Incarnation(COUNTER_MAX + 1), "invalid");
    }

    #[test]
    fn a_long_reason_is_cut_between_characters() {
        let greeting = Greeting::Refusal("ä".repeat(GREETING_TEXT_BYTES_MAX));
        let (decoded, _) = Greeting::decode(&bytes_of(&greeting)).expect("valid").expect("whole");
        assert_eq!(decoded, Greeting::Refusal("ä".repeat(GREETING_TEXT_BYTES_MAX / 2)));

        let odd = Greeting::Refusal(format!("x{}", "ä".repeat(GREETING_TEXT_BYTES_MAX)));
        let (decoded, _) = Greeting::decode(&bytes_of(&odd)).expect("valid").expect("whole");
        assert_eq!(decoded, Greeting::Refusal(format!("x{}", "ä".repeat(GREETING_TEXT_BYTES_MAX / 2 - 1))));
    }
}
