//! Transactions: the bounds on results.

use keva::common::limits::{IDEMPOTENT_OUTCOME_BYTES_MAX, TRANSACTION_READ_BYTES_MAX};
use keva::node::kv::outcome::{Applied, OperationResult, Refusal};

use crate::writes::Machine;
use support::commands::{op_get, op_put, typed, when};

fn results(applied: Applied) -> Vec<OperationResult> {
    match applied {
        Applied::Transaction(result) => result.results,
        other => panic!("{other:?}"),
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
        assert_eq!(again, Applied::Retry { revision, first });
    }
    assert!((970..1000).contains(&count), "{count}");
    // The longest keys alone are not too long.
    let puts = (0..1000).map(|n| op_put(&format!("{n:01024}"), "1")).collect();
    assert_eq!(results(state.run_once(0, "puts", when(vec![], puts))).len(), 1000);
}
