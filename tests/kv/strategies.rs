//! Random commands for property tests.

use keva::common::limits::{
    CONDITION_REVISIONS_MAX, COUNTER_MAX, SLOTS_MAX, TTL_MS_MAX, VALUE_BYTES_MAX, VERSIONS_BYTES_MAX,
};
use keva::node::kv::command::{
    Acquisition, Command, Condition, Matcher, Operation, RenewalTarget, Requirement, Transaction, Ttl,
};
use keva::node::kv::version::VersionLimits;
use keva::node::raft::types::{Incarnation, Index, NodeId};
use proptest::collection::vec;
use proptest::option::weighted;
use proptest::prelude::*;

use support::commands::{acquire, lock, put_token, remove_token, renewal, swap_rights};

/// What commands are made of.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Inputs {
    /// Few keys and small numbers, so that commands affect one another. Names begin alike, as `0/1` and `0/10` do.
    Colliding,
    /// The whole valid range of each field.
    Wide,
}

impl Inputs {
    fn pick<T>(self, colliding: T, wide: T) -> T {
        if self == Inputs::Colliding { colliding } else { wide }
    }
}

pub(crate) fn command(inputs: Inputs) -> BoxedStrategy<Command> {
    let key = || inputs.pick("[0-2]/[0-3]0?", ".{1,40}");
    let value = || {
        let colliding = prop_oneof![
            2 => (0..40usize, any::<u8>()).prop_map(|(len, byte)| vec![byte; len]),
            2 => (-9..99i64).prop_map(|number| format!("{number}\n").into_bytes()),
            1 => Just(i64::MAX.to_string().into_bytes()),
        ];
        inputs.pick(colliding.boxed(), vec(any::<u8>(), 0..300).boxed())
    };
    let content_type = || weighted(0.3, inputs.pick("[a-c]{0,3}", "[a-z/]{0,40}"));
    let ttl = || weighted(0.4, 1..=inputs.pick(49, TTL_MS_MAX));
    let write_ttl = || prop_oneof![4 => ttl().prop_map(Ttl::from), 1 => Just(Ttl::Keep)];
    let prefix = || inputs.pick("(|[0-2]|[0-2]/[0-4]?)", ".{0,40}");
    let by = || inputs.pick((-3..9i64).boxed(), any::<i64>().boxed());
    let revision = || inputs.pick((1..40u64).boxed(), any::<u64>().boxed()).prop_map(Index);
    let matcher = || {
        let list = vec(revision(), 0..=inputs.pick(8, CONDITION_REVISIONS_MAX)).prop_map(Matcher::Revisions);
        weighted(inputs.pick(0.15, 0.67), prop_oneof![Just(Matcher::Any), list])
    };
    let condition =
        || (matcher(), matcher()).prop_map(|(if_match, if_none_match)| Condition { if_match, if_none_match });
    let operation = prop_oneof![
        (key(), value(), content_type(), write_ttl())
            .prop_map(|(key, value, content_type, ttl)| { Operation::Put { key, value, content_type, ttl } }),
        (key(), by(), write_ttl()).prop_map(|(key, by, ttl)| Operation::Add { key, by, ttl }),
        key().prop_map(|key| Operation::Delete { key }),
        prefix().prop_map(|prefix| Operation::DeletePrefix { prefix }),
        key().prop_map(|key| Operation::Get { key }),
    ];
    let requirement = prop_oneof![
        revision().prop_map(Requirement::Revision),
        Just(Requirement::Absent),
        Just(Requirement::Exists),
        value().prop_map(Requirement::Value),
    ]
    .boxed();
    let target = prop_oneof![
        (key(), condition()).prop_map(|(key, condition)| RenewalTarget::Key { key, condition }),
        inputs.pick("[0-2]/?", ".{1,40}").prop_map(|prefix| RenewalTarget::Prefix { prefix }),
        // An empty value is often the present one.
        (key(), prop_oneof![Just(Vec::new()), value()], vec(requirement.clone(), 0..2))
            .prop_map(|(key, value, requirements)| RenewalTarget::Value { key, value, requirements }),
    ];
    // Some of these keys are below two prefixes.
    let contended_key = inputs.pick("0/[0-2]|0/0/[01]|1/[01]0?", ".{0,20}/.{0,20}");
    let slots = weighted(0.6, inputs.pick(2..=3, 1..=SLOTS_MAX));
    let acquisition =
        (contended_key, value(), content_type(), ttl(), slots, any::<bool>(), weighted(0.8, 1..9u64))
            .prop_map(|(key, value, content_type, ttl_ms, slots, if_absent, wait_ms)| match slots {
                Some(_) => Acquisition { key, value, content_type, ttl_ms, if_absent, slots, wait_ms },
                None => Acquisition { value, content_type, ttl_ms, ..lock(&key, "") },
            });
    // In an `Expire`, the upper half of the revisions encodes stored outcomes.
    let named_keys = || vec((key(), (0..=inputs.pick(40, COUNTER_MAX / 2)).prop_map(Index)), 1..9);
    let rare = prop_oneof![
        Just(Command::Upgrade),
        named_keys().prop_map(|keys| Command::ExpireLeases { keys }),
        (revision(), any::<bool>())
            .prop_map(|(seq, is_client_gone)| Command::Leave { seq: seq.0, is_client_gone }),
        (1..=3u64, 1..=inputs.pick(3, COUNTER_MAX)).prop_map(|(origin, incarnation)| {
            Command::DropWaiters { origin: NodeId(origin), incarnation: Incarnation(incarnation) }
        }),
    ];
    // The colliding keys take some thousand bytes of memory, and so do their versions.
    let memory_bytes = weighted(0.6, 0..=inputs.pick(12_000, u64::MAX));
    let about_versions = prop_oneof![
        2 => (key(), condition()).prop_map(|(key, condition)| Command::Forget { key, condition }),
        1 => prefix().prop_map(|prefix| Command::ForgetPrefix { prefix }),
        2 => (0..=inputs.pick(8_000, VERSIONS_BYTES_MAX)).prop_map(|bytes| Command::KeepVersions { bytes }),
        1 => (memory_bytes, proptest::option::weighted(0.3, 0..8_000_u64)).prop_map(|(memory_bytes, disk_bytes)| {
            Command::LimitVersions(VersionLimits { memory_bytes, disk_bytes })
        }),
    ];
    let operations = vec(operation, 0..inputs.pick(5, 6));
    let unchanged = (revision(), 0..inputs.pick(4, 2_000u64))
        .prop_map(|(revision, count)| Requirement::PrefixUnchanged { revision, count });
    let conditions =
        vec(prop_oneof![2 => (key(), requirement), 1 => (prefix(), unchanged)], 0..inputs.pick(2, 6));
    let transaction = (conditions, operations.clone(), prop::option::of(operations))
        .prop_map(|(conditions, then, otherwise)| Transaction { conditions, then, otherwise });
    // The model does not refuse appends because of their length.
    let bytes_max = inputs.pick(VALUE_BYTES_MAX as u64, 0)..=VALUE_BYTES_MAX as u64;
    prop_oneof![
        6 => (key(), value(), content_type(), condition(), write_ttl()).prop_map(
            |(key, value, content_type, condition, ttl)| {
                Command::Put { key, value: value.into(), content_type, condition, ttl }
            }
        ),
        3 => (key(), condition()).prop_map(|(key, condition)| Command::Delete { key, condition }),
        2 => (key(), value(), content_type(), condition(), write_ttl(), bytes_max).prop_map(
            |(key, value, content_type, condition, ttl, bytes_max)| {
                Command::Append { key, value, content_type, condition, ttl, bytes_max }
            }
        ),
        2 => (key(), by(), condition(), write_ttl())
            .prop_map(|(key, by, condition, ttl)| Command::Add { key, by, condition, ttl }),
        1 => prefix().prop_map(|prefix| Command::DeletePrefix { prefix }),
        4 => transaction.prop_map(Command::Transaction),
        1 => named_keys().prop_map(|keys| Command::Expire { keys, due_by: None }),
        1 => Just(Command::Tick),
        2 => ("a|ab|b", "[0-3]", prefix(), any::<bool>())
            .prop_map(|(name, token, prefix, replace)| put_token(&name, &token, &[&prefix], replace)),
        2 => ("a|ab|b", prefix(), prefix()).prop_map(|(name, old, new)| swap_rights(&name, &old, &new)),
        1 => "a|ab|b".prop_map(|name| remove_token(&name)),
        4 => (target, 1..=inputs.pick(49, TTL_MS_MAX)).prop_map(|(target, ttl_ms)| renewal(target, ttl_ms)),
        8 => acquisition.prop_map(acquire),
        1 => rare,
        2 => about_versions,
    ]
    .boxed()
}
