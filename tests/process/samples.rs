//! Compares the manual's sample output with what a command prints.
//!
//! A sample is real output. The fields that differ from run to run are masked on both sides, and all other text must
//! be equal.

use std::sync::LazyLock;

use regex::Regex;

/// Each pattern with its replacement. They are applied to a line in this order.
const MASKS: [(&str, &str); 17] = [
    // The widths of a table's columns depend on the other fields.
    (r" {2,}", "  "),
    // Times.
    (r"\d{4}-\d\d-\d\dT\d\d:?\d\d:?\d\dZ", "TIME"),
    (r#""ttl":\d+"#, r#""ttl":SECONDS"#),
    (r"^\d+ seconds left$", "SECONDS seconds left"),
    // Revisions.
    (r#"("revision":|"joined":|\brevision |--at |--rev |^id: )\d+"#, "${1}REVISION"),
    (r"^\d+( +TIME )", "REVISION$1"),
    // The IDs of a cluster, of its key, and of a process that holds a slot.
    (r#""cluster":"[0-9a-f]{16}""#, r#""cluster":"ID""#),
    (r"sha256//[A-Za-z0-9+/]{43}=", "sha256//ID"),
    (r"/[^/ ]+:\d+:[0-9a-f]{32}$", "/ID"),
    // The name of this host in a rollout, and the addresses of the test's nodes.
    (r"^\S+(  (current|failed)\b)", "HOST$1"),
    (r"\b\d+\.\d+\.\d+\.\d+:8380\b", "ADDRESS"),
    // Any node can win the election.
    (r"^(leader: |seen by: |)host\d$", "${1}NODE"),
    (r"^term: \d+$", "term: NUMBER"),
    (r"^(host\d)  (leader|follower)  voter  \S+  \d+  \d+  up  \d+  \S+  \S+$", "$1 is up"),
    // Measurements.
    (r"^(keva_\w+_count) \d+$", "$1 NUMBER"),
    (r"\d+ per second", "NUMBER per second"),
    (r"\d+\.\d+ ms", "NUMBER ms"),
];

static PATTERNS: LazyLock<[Regex; MASKS.len()]> =
    LazyLock::new(|| MASKS.map(|(pattern, _)| Regex::new(pattern).expect("a valid pattern")));

/// The line without the fields that differ from run to run.
pub(crate) fn mask(line: &str) -> String {
    let mut masked = line.to_owned();
    for (pattern, (_, replacement)) in PATTERNS.iter().zip(MASKS) {
        masked = pattern.replace_all(&masked, replacement).into_owned();
    }
    masked
}

#[test]
fn times_ids_and_revisions_may_differ() {
    let pairs = [
        (
            "9   2026-12-30T18:24:57Z  web  put  revision 7, 5 bytes",
            "10  2027-01-02T03:04:05Z  web  put  revision 8, 5 bytes",
        ),
        (r#"{"revision":2,"cluster":"77a2a478a117c5e3"}"#, r#"{"revision":31,"cluster":"0123456789abcdef"}"#),
        ("leader: host1", "leader: host3"),
    ];
    for (sample, printed) in pairs {
        assert_eq!(mask(sample), mask(printed));
    }
}

#[test]
fn values_sizes_and_states_must_be_equal() {
    let pairs = [
        ("2", "3"),
        ("revision 7, 5 bytes", "revision 7, 6 bytes"),
        (r#"{"revision":2,"value":"blue"}"#, r#"{"revision":2,"value":"red"}"#),
        (r#"{"revision":...}"#, r#"{"revision":2}"#),
        ("web1  current", "web1  failed"),
        (
            "host1  follower  voter  localhost  8370  8380  up  0  8ms  0.5.0",
            "host1  follower  voter  localhost  8370  8380  down  0  8ms  0.5.0",
        ),
    ];
    for (sample, printed) in pairs {
        assert_ne!(mask(sample), mask(printed));
    }
}
