//! `keva history --since` and `--writer`.

use serde_json::Value;

use super::{LOCAL, assert_lines, set, start};
use crate::keys::commands::Shell;
use support::cluster::wait_until;

/// The second of the newest change.
fn last_written(shell: &Shell) -> String {
    let change: Value =
        serde_json::from_str(&shell.run(&["history", "--json", "--limit", "1"])).expect("JSON");
    change["written"].as_str().expect("it has a time").to_owned()
}

#[test]
fn changes_are_selected_by_their_time() {
    let (cluster, shell) = start();
    shell.fail(&["history", "--since", "1d"], 1, "the history is empty");
    set(&cluster, "old", "1");
    let first = last_written(&shell);
    // Changes are dated in whole seconds.
    wait_until("the next second", || {
        set(&cluster, "tick", "1");
        last_written(&shell) != first
    });
    set(&cluster, "new", "1");
    let since = last_written(&shell);

    let table = shell.run(&["history", "--since", &since]);
    assert!(table.contains(" new\n") && !table.contains(" old\n"), "{table}");
    let diff = shell.run(&["history", "--since", &first, "--writer", LOCAL, "--prefix", "o", "--diff"]);
    assert_lines(&diff, &["revision ... create old", "@@ ...", "+1"]);
    shell.fail(&["history", "old", "--since", &since], 1, &format!("no change of \"old\" since {since}\n"));

    let outcome = shell.run_with(&["history", "old", "--since", "1d", "--json"], b"");
    assert_eq!(outcome.stderr, format!("keva: the history reaches back only to {first}\n"));
    assert_eq!(outcome.code, 0);
    assert!(shell.run(&["history", "--since", "1d", "--limit", "1"]).contains(" new\n"));

    shell.fail(&["history", "--since", "2999-01-01T00:00Z"], 2, "is in the future");
    shell.fail(&["history", "--writer", "127.0.0.2"], 1, "by 127.0.0.2; did you mean 127.0.0.1?");
}

#[test]
fn a_key_that_has_pushed_its_own_changes_out_is_named() {
    let (cluster, shell) = start();
    set(&cluster, "quiet", "1");
    let first = last_written(&shell);
    for number in 0..57 {
        set(&cluster, "busy", &number.to_string());
    }

    let outcome = shell.run_with(&["history", "--since", &first], b"");
    assert!(outcome.stderr.ends_with("so it may lack earlier ones of busy\n"), "{outcome:?}");
    assert_eq!(outcome.code, 0);
}

#[cfg(feature = "tls")]
#[test]
fn the_limit_counts_the_changes_of_the_writer_across_pages() {
    use serde_json::json;

    use crate::admin::access::{assert_fails, start, succeed};
    use crate::program::write;
    use support::cluster::ClusterOptions;

    let cluster = start(ClusterOptions::new(1));
    succeed(&cluster, "access add root");
    succeed(&cluster, "access add deploy --write app/");
    let run = |token: &str, words: &str| succeed(&cluster, &format!("{words} --access-file {token}.access"));

    // Each change by deploy is followed by a whole page of others.
    for round in 0..3 {
        run("deploy", &format!("put app/{round} 1"));
        let puts = (0..1000).map(|number| json!({ "put": format!("app/{round}/{number}"), "value": "v" }));
        write(cluster.directory().join("puts"), json!({ "then": Vec::from_iter(puts) }).to_string());
        run("root", "txn puts");
    }

    let rows = ["REVISION...", "... deploy create ... app/2", "... deploy create ... app/1", "to preview..."];
    assert_lines(&run("deploy", "history --writer deploy --limit 2"), &rows);
    assert_eq!(run("root", "history --writer deploy --json").lines().count(), 3);
    assert_eq!(run("root", "history --writer root --since 1d --json --limit 1500").lines().count(), 1500);
    assert_fails(
        &cluster,
        "history --writer ann --access-file root.access",
        1,
        "it has changes by deploy, root",
    );
}
