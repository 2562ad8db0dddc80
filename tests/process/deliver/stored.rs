//! Today's commands go on from what those of an earlier release have stored. The release itself wrote each sample:
//!
//! | in `../stored` | what it is |
//! |---|---|
//! | `RELEASE-pull` | the directory of a `keva pull --delete` that was killed during its `--validate` |
//! | `RELEASE-rollout.json` | all keys at three moments of a rollout of `app/` to the hosts web1 and web2 |

use std::collections::BTreeMap;

use super::{set, skip_to_warning, start, wait_text};
use crate::program::{keva, outcome, read, write};
use support::caller::Caller;
use support::cluster::Cluster;
use support::launch;

const PULL: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/process/releases/stored/ae888d8-pull");
const ROLLOUT: &str = include_str!("../releases/stored/ae888d8-rollout.json");

/// The pull has replaced, added and deleted files, and turned a file into a folder and a folder into a file.
#[test]
fn an_unfinished_pull_of_a_release_is_rolled_back() {
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let out = scratch.path().join("out");
    launch::output_of(launch::command("cp").args(["-R", PULL]).arg(&out));
    assert_eq!(read(out.join("changed")), "new\n");

    // It reaches no node.
    let (code, _, errors) = outcome(keva(scratch.path()).args(["pull", "app/", "out", "--timeout", "1ms"]));
    assert_eq!(code, 1, "{errors}");
    let list = "find . -mindepth 1 -printf '%P\n' | sort | xargs";
    let paths = launch::output_of(launch::command("sh").args(["-c", list]).current_dir(&out));
    assert_eq!(paths, "changed file folder folder/a gone gone/a same\n", "{errors}");
    for file in ["changed", "file", "folder/a", "gone/a", "same"] {
        assert_eq!(read(out.join(file)), format!("old {file}\n"));
    }
}

/// A cluster with the keys of one moment. None of them expires.
fn start_at(moment: &str) -> (Cluster, Caller) {
    let moments: BTreeMap<String, BTreeMap<String, String>> = serde_json::from_str(ROLLOUT).expect("JSON");
    let (cluster, caller) = start();
    for (key, value) in &moments[moment] {
        set(&caller, key, value);
    }
    (cluster, caller)
}

#[test]
fn the_reports_of_a_release_are_read() {
    for (moment, code, expected) in [
        ("complete", 0, "web1  current\nweb2  current\n"),
        ("trial", 124, "web1  waiting  has not had its turn\nweb2  trying   has the turn\n"),
        (
            "failed",
            1,
            "web2  failed   --validate failed with exit code 1; the old files are back\n    bad\nweb1  stopped  has not tried the change\n",
        ),
    ] {
        let (_cluster, caller) = start_at(moment);
        let (ended, output, errors) =
            caller.start(&["rollout", "app/", "--wait=0s", "--timeout=4m", "--show-output"]).end();
        assert_eq!((ended, output.as_str()), (Some(code), expected), "{moment}: {errors}");
    }
}

#[test]
fn the_stop_of_a_release_holds_for_its_change_only() {
    let (_cluster, caller) = start_at("failed");
    std::fs::create_dir(caller.directory.join("out")).expect("there is space");
    write(caller.directory.join("out/site"), "good\n");
    let mut pull =
        caller.start(&["pull", "app/", "out", "--watch", "--rollout", "--validate=true", "--timeout=4m"]);
    skip_to_warning(&mut pull, "the rollout is stopped");
    assert_eq!(read(caller.directory.join("out/site")), "good\n");

    set(&caller, "app/site", "better\n");
    wait_text(&caller, "out/site", "better\n");
}
