//! Turns the command line into runs, and reports their results.
//!
//! | files | what they do |
//! |---|---|
//! | `arguments`, `run`, `range`, `failure`, `shrink` | run one seed or many, report a failure, and reduce it |
//! | `suite`, `corpus` | the named tests of `cargo test`; a seed for each situation that once showed a bug |
//! | `plan`, `classes`, `overrides` | what a seed decides: nodes, load, kinds of faults; the options that change that |
//! | `marks`, `situations` | counters of rare events, which show what the runs have covered; the observers that count the corpus's events |

pub(crate) mod arguments;
pub(crate) mod classes;
pub(crate) mod corpus;
pub(crate) mod failure;
pub(crate) mod marks;
mod overrides;
pub(crate) mod plan;
pub(crate) mod range;
pub(crate) mod run;
pub(crate) mod shrink;
pub(crate) mod situations;
pub(crate) mod suite;
