//! The reports and the key `stop` of a rollout. Any host can write them.

use std::collections::BTreeMap;

use keva::client::watch::Values;
use keva::common::util::rng::Rng;
use keva::tools::deliver::rules::{
    Rollout, RolloutChange, RolloutReport, RolloutVerdict, Stop, StopScope, Survey,
};
use serde_json::Value;

use crate::bytes::input;
use crate::driver::{bounded, drive};

const WORDS: [&[u8]; 8] = [
    b"null",
    b"[[[[",
    b"{\"a\":",
    b"1e999",
    b"\\ud800",
    b"\\u0000",
    b"\"state\":\"current\",",
    b"\"hash\":\"\",",
];
/// Flattened fields are buffered, and two brackets can cost a list of four values.
const COST_PER_BYTE: usize = 200;

/// The values that a release wrote into the keys with this prefix.
fn corpus(prefix: &str) -> Vec<Vec<u8>> {
    let sample = include_str!("../process/releases/stored/ae888d8-rollout.json");
    let moments: BTreeMap<String, BTreeMap<String, String>> = serde_json::from_str(sample).expect("JSON");
    let keys = moments.into_values().flatten();
    keys.filter(|(key, _)| key.starts_with(prefix)).map(|(_, value)| value.into_bytes()).collect()
}

/// The text of a field, read without the types under test.
fn field(bytes: &[u8], name: &str) -> Option<String> {
    let json: Value = serde_json::from_slice(bytes).ok()?;
    json[name].as_str().map(String::from)
}

fn one_report(rng: &mut Rng, corpus: &[Vec<u8>]) -> bool {
    let bytes = input(rng, corpus, &WORDS);
    let rollout = Rollout::new("app/").expect("a valid prefix");
    let content_hash = field(&bytes, "content_hash").unwrap_or_default();
    let change = RolloutChange { content_hash, ..RolloutChange::default() };
    let key = format!("{}web1:1:{:032x}", rollout.report_folder(), 1);
    let values = Values::from([(key, bytes.as_slice().into())]);

    let survey = bounded(bytes.len(), COST_PER_BYTE, 4096, || Survey::new(&rollout, &change, &values));
    assert_eq!(survey.hosts.len(), 1, "no report hides its host");
    if survey.verdict(1) == RolloutVerdict::Complete {
        assert_eq!(field(&bytes, "state").as_deref(), Some("current"));
    }
    let Ok(report) = serde_json::from_slice::<RolloutReport>(&bytes) else {
        assert_eq!(survey.verdict(1), RolloutVerdict::Open);
        return false;
    };
    assert_eq!(serde_json::from_str::<RolloutReport>(&report.to_json()).ok(), Some(report));
    true
}

/// Only a report that says so completes a rollout.
#[test]
fn rollout_report() {
    let corpus = corpus("rollout/app/hosts/");
    drive("rollout_report", 1, |rng| one_report(rng, &corpus));
}

fn one_stop(rng: &mut Rng, corpus: &[Vec<u8>]) -> bool {
    let bytes = input(rng, corpus, &WORDS);
    let stop = bounded(bytes.len(), COST_PER_BYTE, 4096, || Stop::parse(&bytes));
    let holds_for = |hash: &str| {
        stop.scope(&RolloutChange { hash: hash.to_owned(), ..RolloutChange::default() }) == StopScope::Holds
    };
    let Some(writer) = stop.owner() else {
        assert!(holds_for("any change"));
        return false;
    };
    assert_eq!(Some(&writer.host), field(&bytes, "host").as_ref());
    let hash = field(&bytes, "hash").expect("a trial names its change");
    assert!(holds_for(&hash) && !holds_for(&format!("not {hash}")));
    true
}

/// A host's stop holds for its change, and any other value for all changes.
#[test]
fn rollout_stop() {
    let mut corpus = corpus("rollout/app/stop");
    corpus.push(br#"{"host":"a","path":"/","hash":"h","turn":"t","suspects":{"keys":["k"],"hash":"s"},"templates":"j"}"#.into());
    drive("rollout_stop", 1, |rng| one_stop(rng, &corpus));
}
