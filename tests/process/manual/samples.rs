//! Compares the manual's sample output with what a command prints.
//!
//! A sample is real output. The fields that differ from run to run are masked on both sides, and all other text must
//! be equal. Revisions differ too, because an election takes one, but those of one page must fit together.

use std::sync::LazyLock;

use regex::{Captures, Regex};

/// Each pattern with its replacement. They are applied to a line in this order.
const MASKS: [(&str, &str); 16] = [
    // The widths of a table's columns depend on the other fields.
    (r" {2,}", "  "),
    // Times.
    (r"\d{4}-\d\d-\d\dT\d\d:?\d\d:?\d\dZ", "TIME"),
    (r#""ttl":\d+"#, r#""ttl":SECONDS"#),
    (r"^\d+ seconds left$", "SECONDS seconds left"),
    (r"continue after \d{14}\.", "continue after TIME."),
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

/// The revision of the whole store or of a write, after its label, or before the time in a row of the history.
static REVISION: LazyLock<Regex> = LazyLock::new(|| {
    let store = r#"(\{|"reset",|"sync",|"keva_snapshot":1,)"revision":|(after |\()revision |--at |^id: "#;
    let write = r#""revision":|"joined":|revision |--rev "#;
    let labelled = format!("((?<store>{store})|(?<write>{write}))(?<number>[0-9]+)");
    Regex::new(&format!("{labelled}|^(?<row>[0-9]+)(?<time> +[0-9]{{4}}-)")).expect("a valid pattern")
});

/// A revision in a sample, and the one that was printed in its place.
#[derive(Clone, Copy)]
struct Revision {
    sample: u64,
    printed: u64,
    /// The revision of the store can rise without a write.
    is_of_store: bool,
}

impl Revision {
    fn fits(self, other: Revision) -> bool {
        if self.sample == other.sample && (self.is_of_store || other.is_of_store) {
            return true;
        }
        self.sample.cmp(&other.sample) == self.printed.cmp(&other.printed)
    }
}

/// The revisions of one page. They must have the same order in the samples as in the output.
#[derive(Default)]
pub(crate) struct Revisions {
    seen: Vec<Revision>,
}

impl Revisions {
    /// Takes two lines that are equal after [`mask`].
    pub(crate) fn compare(&mut self, sample: &str, printed: &str) -> Result<(), String> {
        for (sample, printed) in REVISION.captures_iter(sample).zip(REVISION.captures_iter(printed)) {
            let is_of_store = sample.name("store").is_some();
            let new = Revision { sample: number_in(&sample), printed: number_in(&printed), is_of_store };
            if let Some(old) = self.seen.iter().find(|old| !old.fits(new)) {
                return Err(format!(
                    "revision {} was printed as {}, but {} as {}",
                    old.sample, old.printed, new.sample, new.printed
                ));
            }
            self.seen.push(new);
        }
        Ok(())
    }
}

fn number_in(revision: &Captures<'_>) -> u64 {
    let digits = revision.name("number").or(revision.name("row")).expect("the pattern has one of them");
    digits.as_str().parse().expect("a revision")
}

/// The line without the fields that differ from run to run.
pub(crate) fn mask(line: &str) -> String {
    let mut masked = REVISION.replace_all(line, "${store}${write}REVISION${time}").into_owned();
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
            "host1  follower  voter  localhost  8370  8380  up  0  8ms  0.9.0",
            "host1  follower  voter  localhost  8370  8380  down  0  8ms  0.9.0",
        ),
    ];
    for (sample, printed) in pairs {
        assert_ne!(mask(sample), mask(printed));
    }
}

#[test]
fn the_revisions_of_a_page_must_fit_together() {
    for (sample, printed, fits) in [
        ("undo --rev 3", "undo --rev 5", true),
        ("undo --rev 3", "undo --rev 6", false),
        ("undo --rev 4", "undo --rev 5", false),
        ("get --at 2", "get --at 4", true),
        ("get --at 4", "get --at 4", false),
        (r#"{"revision":3}"#, r#"{"revision":6}"#, true),
    ] {
        let mut revisions = Revisions::default();
        assert_eq!(revisions.compare("3  2026-12-30T18:24:57Z", "5  2026-12-30T18:24:57Z"), Ok(()));
        assert_eq!(revisions.compare(sample, printed).is_ok(), fits, "{sample}, {printed}");
    }
}
