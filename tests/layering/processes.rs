//! One file starts and reaps child processes, and one in `tools` starts threads.

use crate::tokens::{tokens, without_tests};

const CHILDREN_FILE: &str = "src/tools/process/children.rs";
const WORKER_FILE: &str = "src/tools/process/worker.rs";
/// It uses `waitid` only to look.
const TREE_FILE: &str = "src/tools/process/tree.rs";
/// A node starts no process. It only reaps the orphans that it inherits as process 1.
const NODE_FILE: &str = "src/node/server/system/signals.rs";

/// The broken rules of a Rust file, each with its line. The POSIX back end waits for its own `ps` and its own shell,
/// through their handles. No file in `tools` can get such a handle.
pub(crate) fn check(file: &str, source: &str) -> Vec<(usize, String)> {
    let is_in_tools = file.starts_with("src/tools/");
    let tokens = tokens(without_tests(source));
    let knows_commands = tokens.iter().any(|token| token.text == "Command");
    let mut rules = Vec::new();
    for window in tokens.windows(3) {
        let home = match [0, 1, 2].map(|at| window[at].text.as_str()) {
            ["WaitOptions", ..] if file == NODE_FILE => continue,
            ["waitid", ..] if file == TREE_FILE => continue,
            ["WaitOptions" | "waitpid" | "waitid" | "wait4" | "try_wait", ..] => CHILDREN_FILE,
            ["spawn" | "fork", "(", ")"] if is_in_tools => CHILDREN_FILE,
            ["output" | "status", "(", ")"] if is_in_tools && knows_commands => CHILDREN_FILE,
            ["spawn" | "spawn_scoped", ..] if is_in_tools => WORKER_FILE,
            _ => continue,
        };
        if file != home {
            rules.push((window[0].line, format!("{} belongs into {home}", window[0].text)));
        }
    }
    rules
}
