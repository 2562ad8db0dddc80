//! A model of what a token may see, from the manual. Rights come and go at random, while keys change and the node restarts.
//!
//! - A token that may write a key sees the values that it has had since the token got that right.
//! - A token that may only read it sees the current value, and can watch the changes since it got that right.

use std::collections::{BTreeMap, BTreeSet};

use keva::common::config::Rights;
use proptest::prelude::*;
use proptest::sample::{select, subsequence};
use proptest::test_runner::RngSeed;
use serde_json::json;

use crate::callers::{ADMIN, Caller, context_with, events};
use crate::rights::rights;
use support::http::Client;
use support::pipe::Pipe;

const KEYS: [&str; 3] = ["a/1", "a/2", "b/1"];
const PREFIXES: [&str; 4] = ["", "a/", "a/1", "b/"];
/// The cluster stores the first two tokens. The last one is in keva.toml.
const TOKENS: [Caller; 3] = [Caller("ann"), Caller("bob"), Caller("file")];
const FILE_TOKEN: usize = 2;
/// The history keeps this many changes of a key.
const CHANGES_PER_KEY_MAX: usize = 10;

#[derive(Clone, Debug)]
enum Step {
    /// Stores the token with this number, or replaces its rights.
    ClientRights {
        token: usize,
        read: Vec<&'static str>,
        write: Vec<&'static str>,
    },
    Revoke {
        token: usize,
    },
    Put(&'static str),
    Delete(&'static str),
    /// `read` has the new rights of the token in keva.toml.
    Restart {
        from_snapshot: bool,
        read: Vec<&'static str>,
    },
}

fn step() -> impl Strategy<Value = Step> {
    let token = || 0..FILE_TOKEN;
    let write = prop_oneof![Just(Vec::new()), subsequence(&PREFIXES[..], 1)];
    prop_oneof![
        8 => (token(), subsequence(&PREFIXES[..], 0..=2), write)
            .prop_map(|(token, read, write)| Step::ClientRights { token, read, write }),
        1 => token().prop_map(|token| Step::Revoke { token }),
        8 => select(&KEYS[..]).prop_map(Step::Put),
        2 => select(&KEYS[..]).prop_map(Step::Delete),
        2 => (any::<bool>(), subsequence(&PREFIXES[..], 0..=2))
            .prop_map(|(from_snapshot, read)| Step::Restart { from_snapshot, read }),
    ]
}

/// A written value, which no other write has.
#[derive(Debug)]
struct Version {
    key: &'static str,
    text: String,
    revision: u64,
    /// The revision that has replaced or deleted it.
    ended_at: Option<u64>,
}

impl Version {
    fn is_current(&self) -> bool {
        self.ended_at.is_none()
    }
}

#[derive(Default, Debug)]
struct Token {
    read: Vec<&'static str>,
    write: Vec<&'static str>,
    /// For each prefix of `write`: the revision since which it, or a wider one, was a right without a gap.
    writes_since: Vec<u64>,
    changed_at: u64,
    /// For each key that it may read: the revision since which it has had that right without a gap.
    reads_since: BTreeMap<&'static str, u64>,
}

impl Token {
    fn may_write(&self, name: &str) -> bool {
        self.write.iter().any(|prefix| name.starts_with(prefix))
    }

    fn may_read(&self, name: &str) -> bool {
        self.may_write(name) || self.read.iter().any(|prefix| name.starts_with(prefix))
    }

    fn may_see(&self, version: &Version) -> bool {
        let Some(&since) = self.reads_since.get(version.key) else { return false };
        version.is_current() || version.revision > since || self.may_see_in_history(version)
    }

    fn may_see_in_history(&self, version: &Version) -> bool {
        self.may_write(version.key)
            && version.ended_at.is_none_or(|end| end > self.writable_since(version.key))
    }

    fn writable_since(&self, name: &str) -> u64 {
        let rights =
            self.write.iter().zip(&self.writes_since).filter(|(prefix, _)| name.starts_with(*prefix));
        rights.map(|(_, since)| *since).fold(u64::MAX, u64::min)
    }
}

#[derive(Default, Debug)]
struct Model {
    versions: Vec<Version>,
    /// How often each key was written or deleted.
    changes: BTreeMap<&'static str, usize>,
    tokens: [Option<Token>; TOKENS.len()],
    /// The node may not be able to replay the changes up to this revision.
    snapshot_at: u64,
}

impl Model {
    fn apply(&mut self, client: &mut Client, step: Step) {
        match step {
            Step::ClientRights { token: number, read, write } => {
                let body = json!({"sha256": TOKENS[number].hash().to_string(), "read": read, "write": write});
                let changed_at =
                    ADMIN.write(client, &format!("PUT /v1/access/{}", TOKENS[number].0), &body.to_string());
                self.set_rights(number, read, write, changed_at);
            }
            Step::Revoke { token } => {
                if self.tokens[token].take().is_some() {
                    ADMIN.write(client, &format!("DELETE /v1/access/{}", TOKENS[token].0), "");
                }
            }
            Step::Put(key) | Step::Delete(key) if self.changes.get(key) == Some(&CHANGES_PER_KEY_MAX) => {}
            Step::Put(key) => {
                let text = format!("value-{}-", self.versions.len());
                let revision = ADMIN.write(client, &format!("PUT key/{key}"), &text);
                self.replace(key, revision);
                self.versions.push(Version { key, text, revision, ended_at: None });
            }
            Step::Delete(key) => {
                let revision = ADMIN.write(client, &format!("DELETE key/{key}"), "");
                self.replace(key, revision);
            }
            Step::Restart { from_snapshot, read } => {
                // Its right to write other keys must reveal nothing.
                let tokens = [(ADMIN, Rights::all()), (TOKENS[FILE_TOKEN], rights(&read, &["other/"]))];
                client.restart(&context_with(tokens, None), from_snapshot);
                self.set_rights(FILE_TOKEN, read, Vec::new(), client.revision());
                if from_snapshot {
                    self.snapshot_at = client.revision();
                }
            }
        }
    }

    fn set_rights(
        &mut self,
        number: usize,
        read: Vec<&'static str>,
        write: Vec<&'static str>,
        changed_at: u64,
    ) {
        let before = self.tokens[number].take().unwrap_or_default();
        let writes_since = write.iter().map(|prefix| before.writable_since(prefix).min(changed_at)).collect();
        let mut token = Token { read, write, writes_since, changed_at, reads_since: BTreeMap::new() };
        let readable = KEYS.into_iter().filter(|key| token.may_read(key));
        token.reads_since =
            readable.map(|key| (key, *before.reads_since.get(key).unwrap_or(&changed_at))).collect();
        self.tokens[number] = Some(token);
    }

    fn replace(&mut self, key: &'static str, revision: u64) {
        *self.changes.entry(key).or_default() += 1;
        for version in self.versions.iter_mut().filter(|version| version.key == key) {
            version.ended_at.get_or_insert(revision);
        }
    }

    fn texts(&self, is_selected: impl Fn(&Version) -> bool) -> BTreeSet<&str> {
        self.versions.iter().filter(|version| is_selected(version)).map(|version| &*version.text).collect()
    }

    /// The values in an answer. Like a client that has asked for a watch, it reads what comes without a wait.
    fn shown(&self, client: &mut Client, caller: Caller, target: &str) -> BTreeSet<&str> {
        let pipe = caller.open(client, &format!("GET {target}"), "Accept: application/json\r\n", "");
        client.hang_up(&pipe);
        self.shown_in(&pipe)
    }

    fn shown_in(&self, pipe: &Pipe) -> BTreeSet<&str> {
        let output = pipe.output();
        self.texts(|version| output.contains(&version.text))
    }

    /// Checks that a watch names no key that was deleted before the token got its right.
    fn check_deletions(&self, client: &mut Client, number: usize, since: u64) {
        let Some(token) = &self.tokens[number] else { return };
        for prefix in &token.read {
            let watch = TOKENS[number].watch(client, &format!("keys?prefix={prefix}&watch&since={since}"));
            client.hang_up(&watch);
            for event in events(&watch).iter().filter(|event| event["event"] == "delete") {
                let key = event["key"].as_str().unwrap();
                assert!(event["revision"].as_u64().unwrap() > token.reads_since[key], "{event}");
            }
        }
    }

    /// Checks all that a token can ask for. `since` is where its watches begin.
    fn check(&self, client: &mut Client, number: usize, since: u64) {
        let no_rights = Token::default();
        let token = self.tokens[number].as_ref().unwrap_or(&no_rights);
        let visible = self.texts(|version| token.may_see(version));
        let mut shown = |target: String| self.shown(client, TOKENS[number], &target);

        for key in KEYS {
            let current =
                self.texts(|version| version.key == key && version.is_current() && token.may_read(key));
            assert_eq!(shown(format!("key/{key}")), current, "the value of {key}");
            assert!(
                shown(format!("key/{key}?wait=1m&since={since}")).is_subset(&current),
                "a wait for {key}"
            );
            let watched = shown(format!("key/{key}?watch&since={since}"));
            assert!(watched.is_subset(&visible), "a watch of {key} since {since} shows {watched:?}");
        }
        for version in &self.versions {
            let is_shown = !shown(format!("key/{}?rev={}", version.key, version.revision)).is_empty();
            assert_eq!(is_shown, token.may_see_in_history(version), "{version:?}");
        }
        let replaced = self.texts(|version| !version.is_current() && token.may_see_in_history(version));
        assert_eq!(shown(String::from("keys?history&values")), replaced, "the history");

        for prefix in PREFIXES {
            let is_below = |version: &Version| version.key.starts_with(prefix) && token.may_read(prefix);
            let current = self.texts(|version| is_below(version) && version.is_current());
            assert_eq!(shown(format!("keys?prefix={prefix}&values")), current, "the keys of {prefix:?}");

            let watched = shown(format!("keys?prefix={prefix}&watch&since={since}"));
            assert!(watched.is_subset(&visible), "a watch of {prefix:?} since {since} shows {watched:?}");
            if since >= token.changed_at.max(self.snapshot_at) {
                let changes = self.texts(|version| is_below(version) && version.revision > since);
                assert_eq!(watched, changes, "a watch of {prefix:?} since {since}");
            }
        }
    }
}

fn run(steps: Vec<Step>, starts: &[prop::sample::Index]) {
    let mut client = Client::with(context_with([(ADMIN, Rights::all())], None));
    let mut model = Model::default();
    let mut open_watches = Vec::new();
    for step in steps {
        let granted = if let Step::ClientRights { token, .. } = step { Some(token) } else { None };
        let is_put = matches!(step, Step::Put(_));
        model.apply(&mut client, step);

        if is_put
            && let Some(version) =
                model.versions.last().filter(|version| version.revision == client.revision())
        {
            for (number, watch) in &open_watches {
                let token: &Option<Token> = &model.tokens[*number];
                let may_read = token.as_ref().is_some_and(|token| token.may_read(version.key));
                assert!(
                    may_read || !model.shown_in(watch).contains(&*version.text),
                    "an open watch shows {version:?}"
                );
            }
        }
        if let Some(number) = granted {
            for prefix in &model.tokens[number].as_ref().unwrap().read {
                let line = format!("GET keys?prefix={prefix}&watch");
                open_watches.push((number, TOKENS[number].open(&mut client, &line, "", "")));
            }
        }
    }
    for number in 0..TOKENS.len() {
        for start in starts {
            let since = 1 + start.index(client.revision() as usize) as u64;
            model.check(&mut client, number, since);
            model.check_deletions(&mut client, number, since);
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 100,
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn a_token_sees_what_its_rights_have_allowed(
        steps in prop::collection::vec(step(), 1..30),
        starts in any::<[prop::sample::Index; 2]>(),
    ) {
        run(steps, &starts);
    }
}
