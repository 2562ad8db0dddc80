//! `keva diff`.

use super::with_environments;
use crate::bulk::{put, run, start, succeed};
use crate::program::write;

fn differs(output: &str) -> (i32, String, String) {
    (1, output.to_owned(), String::new())
}

#[test]
fn a_diff_names_keys_and_shows_values_only_on_request() {
    let (_cluster, caller) = with_environments();
    let names = "differs: DB_URL\nonly in staging/: NEW\nonly in prod/: OLD\ndiffers: web/workers\n";
    assert_eq!(run(&caller, "diff staging prod/"), differs(names));

    let line = "diff staging/ prod/ --values --exclude *_URL --exclude NEW --exclude OLD";
    assert_eq!(run(&caller, line), differs("differs: web/workers\n@@ -1 +1 @@\n-8\n+2\n"));
    assert_eq!(succeed(&caller, &format!("{line} --exclude web")), "");
}

#[test]
fn differences_give_1_even_if_the_reader_has_left() {
    let (_cluster, caller) = with_environments();
    let (reader, writer) = std::io::pipe().expect("a pipe");
    drop(reader);
    let status = caller.keva(&["diff", "staging/", "prod/"]).stdout(writer).status().expect("it runs");
    assert_eq!(status.code(), Some(1));
}

#[test]
fn one_side_can_be_an_earlier_revision() {
    let (_cluster, caller) = with_environments();
    let revision = succeed(&caller, "get prod/web/workers --revision");
    let revision = revision.trim();
    assert_eq!(succeed(&caller, &format!("diff prod/ --at {revision}")), "");

    succeed(&caller, "rm prod/OLD");
    put(caller.node, "prod/same", "2");
    put(caller.node, "prod/session?ttl=1h", "1");
    let (code, output, errors) = run(&caller, &format!("diff prod/ --at {revision}"));
    assert_eq!((code, output), (1, format!("only in prod/ at revision {revision}: OLD\ndiffers: same\n")));
    assert!(errors.contains("(prod/session) with a time to live; they are not compared"), "{errors}");
}

#[test]
fn one_side_can_be_a_file() {
    let (_cluster, caller) = with_environments();
    write(caller.directory.join("prod.yml"), "DB_URL: db-prod\nsame: 1\nweb:\n  workers: 3\n");
    assert_eq!(
        run(&caller, "diff prod/ --file prod.yml"),
        differs("only in prod/: OLD\ndiffers: web/workers\n")
    );

    write(caller.directory.join("export"), succeed(&caller, "get --prefix staging/"));
    assert_eq!(succeed(&caller, "diff staging/ --file export --strip-prefix staging/"), "", "it has a lock");
}

#[test]
fn one_side_can_be_another_cluster() {
    let (_cluster, caller) = start(&[("app/a", "1"), ("app/b", "1")]);
    let (_other_cluster, other) = start(&[("app/a", "1"), ("app/c", "1")]);
    let found = run(&caller, &format!("diff app/ --other-endpoint {}", other.endpoints));
    assert_eq!(found, differs("only in app/: b\nonly in app/ of the other cluster: c\n"));
}
