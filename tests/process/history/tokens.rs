//! The history of a cluster that checks tokens: a token's name is the writer, and its rights bound an undo.

use serde_json::json;

use super::assert_lines;
use crate::admin::access::{assert_fails, start, succeed};
use crate::program::write;
use support::cluster::ClusterOptions;

#[test]
fn a_token_is_the_writer_and_undoes_what_it_may_write() {
    let cluster = start(ClusterOptions::new(1));
    succeed(&cluster, "access add root");
    succeed(&cluster, "access add web --write app/a/ --write app/b/");
    succeed(&cluster, "access add reader --read app/");
    let run = |token: &str, words: &str| succeed(&cluster, &format!("{words} --access-file {token}.access"));

    run("web", "put app/a/db good");
    run("root", "put app/a/db bad");
    let rows = ["REVISION...", "...Z root put 3 ...", "...Z web create 4 ...", "to see...", "to undo..."];
    assert_lines(&run("web", "history app/a/db"), &rows);
    assert!(run("web", "undo app/a/db").contains("(by root at "));
    assert_eq!(run("web", "get app/a/db"), "good");

    assert_lines(&run("root", "keys --writers"), &["2...Z web app/a/db"]);
    assert_lines(&run("reader", "keys app/ --writers"), &["2...Z - app/a/db"]);
    for words in
        ["history app/a/db", "history", "undo app/a/db", "get app/a/db --at 1", "rm app/a/db --forget"]
    {
        assert_fails(&cluster, &format!("{words} --access-file reader.access"), 1, "write");
    }
    assert_fails(&cluster, "history --keep 0 --access-file web.access", 1, "web");
    assert_fails(&cluster, "history --keep 0", 1, "--keep needs the root token");

    // The token may not list what its two prefixes have in common.
    let keys = (0..10).flat_map(|number| ["a", "b", "hidden"].map(|part| format!("app/{part}/{number}")));
    let puts: Vec<_> = keys.map(|key| json!({"put": key, "value": "v"})).collect();
    write(cluster.directory().join("puts"), json!({ "then": puts }).to_string());
    run("root", "txn puts");
    run("root", "rm --prefix app/");
    let table = run("web", "history");
    let (_, command) = table.split_once("keva ").expect("an undo is suggested");
    let report = run("web", command.trim_end().trim_end_matches(" --dry-run"));
    assert!(report.contains("21 keys: 21 restored\n"), "{report}");
    assert!(!table.contains("hidden") && !report.contains("hidden"), "{table}{report}");
    assert_eq!(run("root", "keys --count"), "21\n");

    let good = run("web", "get app/a/db --revision");
    for words in ["put app/a/db 1", "put app/a/new 1", "put app/a/new 2"] {
        run("web", &format!("{words} --if-changed"));
    }
    let undo = format!("undo --to-rev {} --prefix", good.trim());
    assert_fails(&cluster, &format!("{undo} app/ --access-file web.access"), 1, "write");
    assert!(run("web", &format!("{undo} app/a/")).contains("2 keys: 1 restored, 1 deleted\n"));
}
