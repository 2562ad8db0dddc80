//! Equal keys are neither written nor shown, and finding them costs little.

use std::sync::atomic::Ordering;

use crate::bulk::proxy::Proxy;
use crate::bulk::{fields, put, put_many, revisions, start, succeed, values};
use crate::program::write;
use support::cluster::Cluster;

fn put_typed(cluster: &Cluster, key: &str, content_type: &str) {
    let target = format!("/v1/storage/key/{key}");
    assert_eq!(cluster.client(0).ask("PUT", &target, &[("Content-Type", content_type)], b"1").status, 200);
}

#[test]
fn an_import_counts_equal_keys_and_does_not_write_them() {
    let long = "v".repeat(500);
    let (_cluster, caller) = start(&[("p/LONG", &long), ("p/SHORT", "1")]);
    let before = revisions(&caller, "p/");
    write(caller.directory.join("file"), format!("LONG={long}\nSHORT=1\n"));
    assert_eq!(succeed(&caller, "import file --prefix p/ --overwrite"), "2\n");
    assert_eq!(revisions(&caller, "p/"), before);
}

#[test]
fn an_import_writes_a_long_value_that_differs_only_at_its_end() {
    let long = "v".repeat(500);
    let (_cluster, caller) = start(&[("p/A", &format!("{long}1"))]);
    write(caller.directory.join("file"), format!("A={long}2\n"));
    succeed(&caller, "import file --prefix p/ --overwrite");
    assert_eq!(values(&caller, "p/"), format!("A={long}2"));
}

#[test]
fn an_import_makes_an_expiring_key_with_an_equal_value_permanent() {
    let (_cluster, caller) = start(&[("p/A?ttl=100h", "1")]);
    write(caller.directory.join("file"), "A=1\n");
    succeed(&caller, "import file --prefix p/ --overwrite");
    assert_eq!(fields(&caller, "p/", "ttl"), "A=null");
}

#[test]
fn a_restore_shows_only_what_differs_from_the_backup() {
    let keys =
        [("changed", "old"), ("expiring?ttl=1h", "1"), ("lost", "1"), ("rewritten", "1"), ("same", "1")];
    let (_cluster, caller) = start(&keys);
    succeed(&caller, "backup saved");
    put(caller.node, "changed", "new");
    put(caller.node, "rewritten", "1");
    succeed(&caller, "rm lost");

    let expected = "overwrite changed\n@@ -1 +1 @@\n-new\n+old\ncreate lost\n@@ -0,0 +1 @@\n+1\n";
    assert_eq!(succeed(&caller, "restore --merge --dry-run --diff saved"), expected);
}

#[test]
fn a_second_restore_writes_nothing() {
    let (cluster, caller) = start(&[("p/plain", "1")]);
    put_typed(&cluster, "p/typed", "text/css");
    succeed(&caller, "backup saved");
    succeed(&caller, "rm --prefix p/");
    succeed(&caller, "restore saved");

    let before = revisions(&caller, "p/");
    assert_eq!(succeed(&caller, "restore --merge saved"), "2\n");
    assert_eq!(revisions(&caller, "p/"), before);
}

#[test]
fn a_restore_writes_a_key_that_differs_only_in_its_content_type() {
    let (cluster, caller) = start(&[("plain", "1")]);
    put_typed(&cluster, "typed", "text/css");
    succeed(&caller, "backup saved");
    put_typed(&cluster, "plain", "text/html");
    put(caller.node, "typed", "1");
    assert_eq!(succeed(&caller, "restore --merge --dry-run saved"), "overwrite plain\noverwrite typed\n");
}

#[test]
fn a_restore_compares_content_types_without_a_request_for_each_key() {
    let (cluster, caller) = start(&[]);
    let put_all = || (0..40).for_each(|number| put_typed(&cluster, &format!("p/{number}"), "text/css"));
    put_all();
    succeed(&caller, "backup saved");
    put_all();

    let (counted, proxy) = Proxy::start(&caller, |_, _| None);
    assert_eq!(succeed(&counted, "restore --merge --dry-run saved"), "");
    let requests = proxy.requests.load(Ordering::SeqCst);
    assert!(requests < 20, "{requests} requests");
}

#[test]
fn a_diff_needs_no_request_for_each_key() {
    let (_cluster, caller) = start(&[]);
    put_many(&caller, "p/", 2000, &"a".repeat(400));
    write(caller.directory.join("file"), succeed(&caller, "get --prefix p/"));
    put_many(&caller, "p/", 2000, &"b".repeat(400));

    let (counted, proxy) = Proxy::start(&caller, |_, _| None);
    let diff = succeed(&counted, "import file --overwrite --dry-run --diff");
    assert_eq!(diff.matches("\n-bbb").count(), 2000);
    let requests = proxy.requests.load(Ordering::SeqCst);
    assert!(requests < 30, "{requests} requests");
}

#[test]
fn two_distant_keys_are_compared_without_the_keys_between_them() {
    let long = "v".repeat(500);
    let (_cluster, caller) = start(&[("app/x", &long), ("zone/y", &long)]);
    write(caller.directory.join("file"), succeed(&caller, "get --prefix="));
    succeed(&caller, "backup saved");
    put_many(&caller, "m/", 10_000, "1");

    for line in ["import file --overwrite", "restore --merge saved"] {
        let (counted, proxy) = Proxy::start(&caller, |_, _| None);
        assert_eq!(succeed(&counted, line), "2\n");
        let bytes = proxy.reply_bytes.load(Ordering::SeqCst);
        assert!(bytes < 100_000, "{line}: {bytes} bytes");
    }
}

#[test]
fn an_import_gives_each_key_the_content_type_of_its_export() {
    let (cluster, caller) = start(&[("staging/lost", "1"), ("prod/gained", "1")]);
    for key in ["staging/gained", "staging/new", "staging/same", "prod/lost", "prod/same"] {
        put_typed(&cluster, key, "text/css");
    }
    write(caller.directory.join("file"), succeed(&caller, "get --prefix staging/"));

    let import = "import file --strip-prefix staging/ --prefix prod/ --overwrite";
    let preview = succeed(&caller, &format!("{import} --dry-run"));
    assert_eq!(preview, "overwrite prod/gained\noverwrite prod/lost\ncreate prod/new\n");
    succeed(&caller, import);
    let types = fields(&caller, "prod/", "content_type");
    assert_eq!(types, "gained=text/css lost=null new=text/css same=text/css");
}

#[test]
fn an_import_of_settings_leaves_the_content_type_of_an_equal_key() {
    let (cluster, caller) = start(&[]);
    put_typed(&cluster, "p/A", "text/css");
    write(caller.directory.join("file"), "A=1\n");
    succeed(&caller, "import file --prefix p/ --overwrite");
    assert_eq!(fields(&caller, "p/", "content_type"), "A=text/css");
}
