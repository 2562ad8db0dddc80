//! `--dry-run --diff` of `keva push` and `keva import`.

use std::fs;

use crate::program::{HOLDER, outcome, write};
use support::caller::Caller;
use support::cluster::Cluster;

fn start(keys: &[(&str, &str)]) -> (Cluster, Caller) {
    let cluster = Cluster::start(1);
    let caller = Caller::new(&cluster, "caller");
    for (key, value) in keys {
        let (code, _, errors) = outcome(&mut caller.keva(&["put", key, value]));
        assert_eq!(code, 0, "{errors}");
    }
    (cluster, caller)
}

#[test]
fn a_push_shows_the_lines_that_would_change() {
    let (_cluster, caller) =
        start(&[("p/site", "a\nb\n"), ("p/same", "1"), ("p/logo", "1"), ("p/old", "gone")]);
    let directory = caller.directory.join("in");
    fs::create_dir(&directory).expect("there is space");
    write(directory.join("site"), "a\nc\x1b[2J\n");
    write(directory.join("same"), "1");
    write(directory.join("logo"), b"\xff\0");
    write(directory.join("new"), "here\n");

    let expected = "\
to change  p/logo
(binary: 1 byte before, 2 after)
to create  p/new
@@ -0,0 +1 @@
+here
to change  p/site
@@ -1,2 +1,2 @@
 a
-b
+c\\u{1b}[2J
to delete  p/old
@@ -1 +0,0 @@
-gone
5 keys: 1 to create, 2 to change, 1 to delete, 1 unchanged
";
    caller.check(&["push", "in", "p/", "--delete", "--dry-run", "--diff"], 0, expected, "");
    caller.check(&["keys"], 0, "p/logo\np/old\np/same\np/site\n", "");
}

#[test]
fn an_import_shows_only_the_keys_that_differ() {
    let (_cluster, caller) = start(&[("p/CHANGED", "1"), ("p/SAME", "1"), ("p/HELD", "holder")]);
    assert_eq!(outcome(&mut caller.keva(&["put", "p/HELD", HOLDER, "--ttl", "1h"])).0, 0);
    write(caller.directory.join("file"), "CHANGED=2\nHELD=2\nNEW=2\nSAME=1\n");

    let expected = "\
overwrite p/CHANGED
@@ -1 +1 @@
-1
+2
skip p/HELD
create p/NEW
@@ -0,0 +1 @@
+2
";
    let words = ["import", "file", "--prefix", "p/", "--overwrite", "--dry-run", "--diff"];
    let (code, output, errors) = outcome(&mut caller.keva(&words));
    assert_eq!((code, output.as_str()), (1, expected), "{errors}");
    caller.check(&["keys"], 0, "p/CHANGED\np/HELD\np/SAME\n", "");
}
