//! Only the leader's folder reads the leader's fields, and only one file there appends commands.

use crate::rules::Violation;
use crate::tokens::{tokens, without_tests};

/// It declares `Leader` and `Leadership`. The compiler lets only this folder use their private fields.
pub(crate) const LEADER_FILE: &str = "src/node/replica/leader/mod.rs";
const APPENDING_FILE: &str = "src/node/replica/leader/appending.rs";

pub(crate) fn check(file: &str, source: &str) -> Vec<Violation> {
    let mut violations = Vec::new();
    for window in tokens(without_tests(source)).windows(3) {
        let rule = match [0, 1, 2].map(|at| window[at].text.as_str()) {
            // A parenthesis before a field ends its visibility.
            ["pub" | ")", _, ":"] if file == LEADER_FILE => "the leader's fields must be private".to_owned(),
            ["raft", ".", "propose" | "propose_large" | "raise_level"] if file != APPENDING_FILE => {
                format!("commands enter the log only in {APPENDING_FILE}")
            }
            _ => continue,
        };
        violations.push(Violation::new(file, window[0].line, rule));
    }
    violations
}
