//! The records, reports and pings of services. Any host can write them, and the poll loop reads them.

use std::collections::BTreeSet;

use keva::common::services::{Cluster, Fact, LockPosition, LockUse, ServiceKey, ServiceState, judge};
use keva::common::util::rng::Rng;

use crate::bytes::{input, one_in, pick};
use crate::driver::{bounded, drive};

const WORDS: [&[u8]; 8] = [
    b"null",
    b"[[[[",
    b"{\"a\":",
    b"18446744073709551615",
    b"\\ud800",
    b"\\u001b",
    b"\x1b[2J",
    b"999999999999d",
];
/// Flattened fields are buffered, and two brackets can cost a list of four values.
const COST_PER_BYTE: usize = 200;

const RECORD_KEY: &str = "_services/s/a";
const REPORT_KEY: &str = "_services/s/a:1:00000000000000000000000000000007";
const SAMPLES: [(&str, &str); 5] = [
    (RECORD_KEY, "26h 0"),
    (
        RECORD_KEY,
        r#"{"kind":"lock","open_run":{"process":"p"},"has_failed_start":true,"active_at":900,"failures":[901,902,903]}"#,
    ),
    (
        RECORD_KEY,
        r#"{"kind":"once","last_end":{"reason":"exited","code":3,"at":900,"ran_s":4,"revision":5,"process":"p","number":1},
            "has_failed_start":false,"failures":[],
            "job":{"limit_s":60,"first_call_at":1,"call":{"at":900,"period":"p"},"success":{"at":800,"period":"p"}}}"#,
    ),
    (REPORT_KEY, r#"{"kind":"pull","state":"outdated","reason":"change-failed","since":900}"#),
    (
        REPORT_KEY,
        r#"{"kind":"lock","state":"active","since":900,
            "lock":{"name":"l","has_slots":false,"value":"a:1:00000000000000000000000000000008"}}"#,
    ),
];

struct OneKey<'a>(ServiceKey<'a>);

impl Cluster for OneKey<'_> {
    fn now(&self) -> u64 {
        1000
    }

    fn node_name(&self) -> &'static str {
        "node"
    }

    fn keys(&self, _: &str, _: usize) -> Vec<ServiceKey<'_>> {
        vec![self.0.clone()]
    }

    fn position(&self, _: &LockUse) -> LockPosition {
        LockPosition::Holds
    }

    fn tolerates_failure(&self) -> bool {
        true
    }

    fn refuses_writes(&self) -> bool {
        false
    }

    fn is_degraded(&self) -> bool {
        false
    }
}

fn one_key(rng: &mut Rng) -> bool {
    let (key, sample) = *pick(rng, &SAMPLES);
    let mut key = key.to_owned();
    if one_in(rng, 8) {
        key = format!("_services/{}", String::from_utf8_lossy(&input(rng, &[b"s/a".to_vec()], &WORDS)));
    }
    let bytes = input(rng, &[sample.into()], &WORDS);
    let is_valid = bounded(bytes.len(), COST_PER_BYTE, 4096, || Fact::parse(&key, &bytes)).is_some();

    let cluster = OneKey(ServiceKey {
        key: &key,
        value: bytes.into(),
        revision: 1,
        written_at: Some(900),
        writer: None,
    });
    let overview = judge(&cluster, &BTreeSet::new());
    let [service] = &overview.services[..] else { panic!("a key is hidden: {overview:?}") };
    assert!(is_valid || service.state == ServiceState::Unknown);
    assert!(!service.survives, "it has one host");

    let text = overview.table() + &overview.problem_lines().concat() + &overview.metrics();
    assert!(text.bytes().all(|byte| byte == b'\n' || (b' '..=b'~').contains(&byte)), "{text}");
    assert_eq!(overview.table().lines().count(), 2);
    is_valid
}

/// What cannot be read is unknown, and all of it stays text.
#[test]
fn service_key() {
    drive("service_key", 1, one_key);
}
