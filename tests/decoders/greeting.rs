//! The first bytes on a peer link.

use std::net::{IpAddr, Ipv4Addr};

use keva::common::limits::{GREETING_BYTES_MAX, GREETING_TEXT_BYTES_MAX};
use keva::common::secrets::Keyring;
use keva::common::util::rng::Rng;
use keva::node::peer::greeting::{Greeting, Hello, Identity};
use keva::node::raft::members::Member;
use keva::node::raft::types::{ClusterId, NodeId};

use crate::bytes::{input, number, one_in, put_u32, u32_at};
use crate::driver::{bounded, drive};
use support::members::{member, membership};

const HERE: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
const PREFIX_BYTES: usize = 16;

fn identity(node: u64) -> Identity {
    Identity {
        own: member(NodeId(node), 1_000),
        membership: membership(7),
        cluster_name: Some("home".into()),
        digest: 11,
        claim: None,
        has_lost_data: false,
        secrets: Keyring::default(),
    }
}

pub(crate) fn corpus() -> Vec<Vec<u8>> {
    let own = Member { name: "n".repeat(64), address: "a".repeat(255), ..member(NodeId(3), 1_000) };
    let long = Identity { own, cluster_name: None, ..identity(3) };
    [
        Greeting::Hello(identity(1).hello(Some(NodeId(2)), HERE)),
        Greeting::Welcome(identity(3).hello(Some(NodeId(2)), HERE)),
        Greeting::Welcome(Hello { version: "v".repeat(500), ..long.hello(None, HERE) }),
        Greeting::Refusal(String::new()),
        Greeting::Opening(vec![1; 56]),
        Greeting::Answer(vec![2; 48]),
        Greeting::Refusal("it is \u{e4} reason".repeat(20)),
    ]
    .iter()
    .map(|greeting| {
        let mut bytes = Vec::new();
        greeting.encode(&mut bytes);
        bytes
    })
    .collect()
}

/// Repairs the length and the checksum.
pub(crate) fn reseal(bytes: &mut [u8]) {
    if bytes.len() < PREFIX_BYTES {
        return;
    }
    let len = (bytes.len() - PREFIX_BYTES).min(GREETING_BYTES_MAX);
    put_u32(bytes, 8, len as u32);
    let body = &bytes[PREFIX_BYTES..PREFIX_BYTES + len];
    let crc = crc32c::crc32c_append(crc32c::crc32c(&bytes[..12]), body);
    put_u32(bytes, 12, crc);
}

fn one(rng: &mut Rng, corpus: &[Vec<u8>]) -> bool {
    let mut bytes = input(rng, corpus, &[b"version", b"cluster", b"\xc4\xff", b"\xdb\xff\xff\xff\xff"]);
    if one_in(rng, 16) && bytes.len() >= PREFIX_BYTES {
        put_u32(&mut bytes, 8, number(rng) as u32);
    } else if !one_in(rng, 3) {
        reseal(&mut bytes);
    }
    let decoded = bounded(bytes.len(), 4, 4096, || Greeting::decode(&bytes));
    match decoded {
        Ok(Some((greeting, len))) => {
            assert!(len <= bytes.len() && len <= PREFIX_BYTES + GREETING_BYTES_MAX);
            assert_eq!(len, PREFIX_BYTES + u32_at(&bytes, 8).expect("it has a prefix") as usize);
            assert_eq!(Greeting::decode(&bytes[..len]), Ok(Some((greeting.clone(), len))), "it ends there");
            assert_eq!(Greeting::decode(&bytes[..len - 1]), Ok(None), "and not earlier");
            check(greeting);
            true
        }
        Ok(None) => {
            assert!(bytes.len() < PREFIX_BYTES + GREETING_BYTES_MAX, "it would wait forever");
            false
        }
        Err(error) => {
            assert!(!error.to_string().is_empty());
            false
        }
    }
}

fn check(greeting: Greeting) {
    let again = |greeting: &Greeting| {
        let mut bytes = Vec::new();
        greeting.encode(&mut bytes);
        Greeting::decode(&bytes).expect("it was just encoded").expect("all of it").0
    };
    match &greeting {
        Greeting::Hello(hello) | Greeting::Welcome(hello) => match identity(2).check(hello) {
            Ok(()) => {
                assert!(hello.to.is_none_or(|to| to == NodeId(2)) && hello.member.id != NodeId(2));
                assert!(hello.membership.is_none_or(|its| its.cluster == ClusterId(7)));
                assert_eq!(again(&greeting), greeting);
            }
            Err(reason) => assert!(reason.len() <= GREETING_TEXT_BYTES_MAX, "it must fit in a refusal"),
        },
        Greeting::Refusal(reason) if reason.len() <= GREETING_TEXT_BYTES_MAX => {
            assert_eq!(again(&greeting), greeting);
        }
        Greeting::Refusal(_) => {}
        Greeting::Opening(_) | Greeting::Answer(_) => assert_eq!(again(&greeting), greeting),
    }
}

/// Whatever comes first on a link, it is a whole greeting, the beginning of one, or refused in bounded memory.
#[test]
fn greeting() {
    let corpus = corpus();
    drive("greeting", 16, |rng| one(rng, &corpus));
}

#[test]
fn a_refusal_that_is_not_text_needs_bounded_memory() {
    let mut bytes = Vec::new();
    Greeting::Refusal(String::new()).encode(&mut bytes);
    bytes.extend([0xff; 1800]);
    reseal(&mut bytes);

    let decoded = bounded(bytes.len(), 4, 4096, || Greeting::decode(&bytes));
    assert_eq!(decoded, Ok(Some((Greeting::Refusal("\u{fffd}".repeat(1800)), bytes.len()))));
}
