//! The checkers of client histories accept correct histories and find planted errors.

use support::history::{Action, History, Operation, Outcome, Version};
use support::{linearizability, witness};

/// A sequential history on one key, each operation 10 ns after the one before.
fn sequential(steps: &[(Action, Outcome, u64)]) -> History {
    let operations = steps.iter().zip(0..).map(|((action, outcome, revision), position)| Operation {
        client: 1,
        key: 7,
        call: 10 * position,
        end: 10 * position + 5,
        action: *action,
        outcome: *outcome,
        revision: (*revision != 0).then_some(*revision),
    });
    History { operations: operations.collect() }
}

fn version(value: u64, revision: u64) -> Version {
    Version { value, revision }
}

fn put(value: u64, revision: u64) -> (Action, Outcome, u64) {
    (Action::Put { value }, Outcome::Done, revision)
}

fn get(value: u64, written_at: u64, revision: u64) -> (Action, Outcome, u64) {
    (Action::Get, Outcome::Found(version(value, written_at)), revision)
}

fn missing(revision: u64) -> (Action, Outcome, u64) {
    (Action::Get, Outcome::Missing, revision)
}

fn compare_and_set(expected: Version, value: u64, outcome: Outcome, revision: u64) -> (Action, Outcome, u64) {
    (Action::CompareAndSet { expected, value }, outcome, revision)
}

#[track_caller]
fn assert_both_find(history: &History, complaint: &str) {
    linearizability::check(history).expect_err("the search must find it");
    assert_witness_finds(history, complaint);
}

#[track_caller]
fn assert_witness_finds(history: &History, complaint: &str) {
    let error = witness::check(history).expect_err("the witness check must find it");
    assert!(error.contains(complaint), "found something else: {error}");
}

#[test]
fn correct_histories_pass() {
    let unknown_put = (Action::Put { value: 11 }, Outcome::Unknown, 0);
    let unknown_swap = compare_and_set(version(10, 2), 11, Outcome::Unknown, 0);
    for steps in [
        vec![put(10, 2), unknown_put, get(10, 2, 2), get(11, 3, 3)],
        vec![put(10, 2), unknown_swap, compare_and_set(version(10, 2), 12, Outcome::Done, 3)],
        vec![put(10, 2), (Action::Delete, Outcome::Unknown, 0), missing(3)],
    ] {
        linearizability::check(&sequential(&steps)).expect("linearizable");
        witness::check(&sequential(&steps)).expect("in order");
    }
}

/// One planted error for each rule.
#[test]
fn planted_errors_are_found() {
    let swap = |outcome, revision| compare_and_set(version(10, 2), 11, outcome, revision);
    let put_11 = |outcome| (Action::Put { value: 11 }, outcome, 0);
    let create = (Action::Create { value: 11 }, Outcome::ConditionFailed(None), 3);
    for (steps, complaint) in [
        (vec![put(10, 2), missing(1)], "went back in time"),
        (vec![put(10, 2), missing(3)], "was found absent"),
        (vec![put(10, 2), put(11, 3), get(10, 2, 4)], "at index 4 the key was at"),
        (vec![put(10, 2), put(12, 3), swap(Outcome::Done, 4)], "at index 3 the key was at"),
        (vec![put(10, 2), put_11(Outcome::NotApplied), get(11, 3, 3)], "had no effect"),
        (vec![put(10, 2), swap(Outcome::ConditionFailed(Some(2)), 3)], "the condition held"),
        (vec![put(10, 2), swap(Outcome::ConditionFailed(Some(3)), 4)], "refused because of revision 3"),
        (vec![put(10, 2), swap(Outcome::Mismatch, 3)], "refused because of another value"),
        (vec![create], "absent, and yet not created"),
        (vec![get(99, 1, 1)], "no client wrote this value"),
        (vec![get(11, 3, 3), put_11(Outcome::Unknown)], "before it was sent"),
    ] {
        assert_both_find(&sequential(&steps), complaint);
    }
    // The values are right here, so only the revisions show the error.
    assert_witness_finds(&sequential(&[put(10, 2), get(10, 3, 3)]), "at another revision");
    assert_witness_finds(&sequential(&[put(10, 0)]), "without Keva-Revision");
    let mut history = sequential(&[put(10, 2), put(11, 2)]);
    history.operations[1].call = 3;
    assert_witness_finds(&history, "two writes at revision 2");
}

/// There are too many concurrent writes to try all their orders.
#[test]
fn revisions_decide_when_the_search_is_too_long() {
    let mut steps: Vec<_> = (1..=40).map(|value| put(value, 100 - value)).collect();
    steps.push(get(1, 99, 99));
    let mut history = sequential(&steps);
    history.operations.iter_mut().take(40).for_each(|write| (write.call, write.end) = (1, 300));
    linearizability::check(&history).expect("the first one was the last to take effect");
    history.operations[40].outcome = Outcome::Found(version(2, 98));
    assert_both_find(&history, "");
}
