//! Transactions: each kind of requirement, and the bounds on results.

use keva::kv::command::Requirement;
use keva::kv::outcome::{Applied, OperationResult, Refusal, TransactionResult};
use keva::limits::{IDEMPOTENT_OUTCOME_BYTES_MAX, TRANSACTION_READ_BYTES_MAX};
use keva::raft::types::Index;

use crate::writes::{Machine, op_get, op_put, put, typed, when};

fn results(applied: Applied) -> Vec<OperationResult> {
    match applied {
        Applied::Transaction(result) => result.results,
        other => panic!("{other:?}"),
    }
}

/// Each requirement, for an absent key and for the key at revision 1 with the value "x".
#[test]
fn requirements_are_judged_when_applied() {
    let value = |value: &str| Requirement::Value(value.into());
    let table = [
        (Requirement::Absent, true, false),
        (Requirement::Exists, false, true),
        (Requirement::Revision(Index(1)), false, true),
        (Requirement::Revision(Index(2)), false, false),
        (Requirement::Revision(Index(0)), false, false),
        (value("x"), false, true),
        (value("xy"), false, false),
        (value(""), false, false),
    ];
    for (requirement, absent, present) in table {
        for (key, current, holds) in [("absent", None, absent), ("k", Some(Index(1)), present)] {
            let mut state = Machine::after(vec![put("k", "x")]);
            let conditions = vec![("k", Requirement::Exists), (key, requirement.clone())];
            let outcome = state.run(when(conditions, vec![op_put("new", "1")]));
            let expected = if holds {
                let results = vec![OperationResult::Put { key: "new".into() }];
                Applied::Transaction(TransactionResult { succeeded: true, results })
            } else {
                Applied::RequirementFailed { position: 1, current }
            };
            assert_eq!(outcome, expected, "{requirement:?} of {key}");
            assert_eq!(state.value("new").is_some(), holds);
            assert_eq!(state.store.take_changes().expect("without a bound").len(), usize::from(holds));
        }
    }
}

/// What a transaction reads has a bound, even when it reads the same key again and again.
#[test]
fn reads_have_a_bound() {
    let bytes = TRANSACTION_READ_BYTES_MAX / 4;
    let mut state = Machine::after(vec![typed("k", &vec![1; bytes], None)]);
    assert_eq!(results(state.run(when(vec![], vec![op_get("k"); 4]))).len(), 4);
    let mut operations = vec![op_put("new", "1")];
    operations.extend(vec![op_get("k"); 4]);
    operations.extend([op_put("one", "1"), op_get("one")]);
    let outcome = state.run(when(vec![], operations));
    assert_eq!(outcome, Applied::Refused(Refusal::ResultTooLong));
    assert_eq!(state.store.key_count(), 1);
}

/// An outcome that is kept for an idempotency key has a smaller bound. Its keys count towards that bound too.
#[test]
fn remembered_outcomes_have_a_bound() {
    let long = "k".repeat(1024);
    let value = vec![1; IDEMPOTENT_OUTCOME_BYTES_MAX / 2];
    let mut state = Machine::after(vec![typed("k", &value, None)]);
    let too_long = Applied::Refused(Refusal::ResultTooLong);
    assert_eq!(state.run_once(0, "1", when(vec![], vec![op_get("k"); 2])), too_long);
    assert_eq!(results(state.run_once(0, "2", when(vec![], vec![op_get("k")]))).len(), 1);
    assert_eq!(results(state.run(when(vec![], vec![op_get("k"); 2]))).len(), 2, "it is not remembered");
    // Even the largest accepted outcome is remembered.
    let mut count = 0;
    for operations in 950..=1000 {
        let mut reads = vec![op_get("k")];
        reads.extend(vec![op_get(&long); operations - 1]);
        let command = when(vec![], reads);
        let outcome = state.run_once(0, &format!("n{operations}"), command.clone());
        if outcome == too_long {
            break;
        }
        count = operations;
        let revision = state.store.applied_index();
        let first = Box::new(outcome);
        let again = state.run_once(0, &format!("n{operations}"), command);
        assert_eq!(again, Applied::Repeated { revision, first });
    }
    assert!((970..1000).contains(&count), "{count}");
    // The longest keys alone are not too long.
    let puts = (0..1000).map(|n| op_put(&format!("{n:01024}"), "1")).collect();
    assert_eq!(results(state.run_once(0, "puts", when(vec![], puts))).len(), 1000);
}
