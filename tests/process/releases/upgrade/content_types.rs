//! Today's commands compare content types, although the last release does not list them.

use super::older_program;
use crate::program::outcome;
use support::caller::Caller;
use support::cluster::{Cluster, ClusterOptions};

#[test]
#[ignore = "scripts/check.sh upgrade builds the older program"]
fn an_undo_and_a_restore_see_content_types_at_an_older_node() {
    let mut cluster = Cluster::create(&ClusterOptions::new(1));
    cluster.node(0).set_program(&older_program());
    cluster.start_all();
    let caller = Caller::new(&cluster, "caller");
    let run = |line: &str| {
        let words: Vec<&str> = line.split(' ').chain(["--timeout", "4m"]).collect();
        let (code, output, errors) = outcome(&mut caller.keva(&words));
        assert_eq!(code, 0, "{line}: {errors}");
        output
    };
    let put_typed = |key: &str| {
        let target = format!("/v1/storage/key/{key}");
        let answer = cluster.client(0).ask("PUT", &target, &[("Content-Type", "text/css")], b"1");
        answer.header("keva-revision").expect("it is written").to_owned()
    };

    run("put p/changed 1");
    let revision = put_typed("p/same");
    run("backup saved");
    put_typed("p/changed");
    put_typed("p/same");
    assert_eq!(run("restore saved --merge --dry-run"), "overwrite p/changed\n");

    run(&format!("undo --prefix p/ --to-rev {revision}"));
    let undone = run("history --limit 2");
    assert_eq!(run("restore saved --merge --dry-run"), "");
    run(&format!("undo --prefix p/ --to-rev {revision}"));
    assert_eq!(run("history --limit 2"), undone);
}
