//! The bounds of the stored tokens, and their part of a snapshot.

use keva::common::limits::{TOKEN_PREFIX_BYTES_MAX, TOKEN_PREFIXES_MAX, TOKENS_MAX};
use keva::node::kv::command::CommandError;
use keva::node::kv::outcome::{Applied, Refusal};
use keva::node::kv::store::Store;

use crate::snapshots::snapshot;
use crate::writes::{Machine, applied};
use support::commands::{put, put_token, remove_token};

#[test]
fn rights_are_bounded_and_root_stays_whole() {
    let long = "p".repeat(TOKEN_PREFIX_BYTES_MAX);
    let check = |prefixes: &[&str]| put_token("web", "t", prefixes, false).check();
    assert_eq!([check(&[&long]), check(&["p"; TOKEN_PREFIXES_MAX])], [Ok(()); 2]);
    let root = [put_token("root", "t", &["p"], true).check(), remove_token("root").check()];
    let others = [check(&[&long, "p"]), check(&["p"; TOKEN_PREFIXES_MAX + 1]), remove_token("").check()];
    assert_eq!([&root[..], &others].concat(), [Err(CommandError::Token); 5]);
}

#[test]
fn a_full_table_takes_only_root_and_replacements() {
    let numbered = |number: usize| put_token(&number.to_string(), &number.to_string(), &[], false);
    let mut state = Machine::after((0..TOKENS_MAX).map(numbered).collect());
    assert_eq!(state.run(numbered(TOKENS_MAX)), Applied::Refused(Refusal::TooManyTokens));
    for name in ["root", "7"] {
        assert_eq!(state.run(put_token(name, &format!("new {name}"), &[], true)), Applied::Written);
    }
    assert_eq!(Store::restore(&snapshot(&mut state.store)), Ok(state.store));
}

/// Only a snapshot with tokens has the new version, and its hash covers them.
#[test]
fn tokens_are_part_of_a_snapshot() {
    let [without, with] = [put("k", "v"), put_token("web", "t", &["app/"], false)]
        .map(|command| snapshot(&mut applied(vec![command])));
    assert_eq!((without[8], with[8]), (3, 4));
    for at in 0..with.len() {
        let mut damaged = with.clone();
        damaged[at] ^= 1;
        assert!(Store::restore(&damaged).is_err() && Store::restore(&with[..at]).is_err(), "byte {at}");
    }
}
