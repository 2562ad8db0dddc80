//! `keva import --delete`.

use crate::bulk::{run, start, succeed, values};
use crate::program::{HOLDER, write};
use support::caller::Caller;

const KEYS: [(&str, &str); 6] = [
    ("staging/changed", "new"),
    ("staging/same", "1"),
    ("prod/changed", "old"),
    ("prod/same", "1"),
    ("prod/surplus", "1"),
    ("production", "1"),
];
const PROMOTE: &str = "import file --strip-prefix staging/ --prefix prod/ --overwrite --delete";

fn export(caller: &Caller, options: &str) -> String {
    let text = succeed(caller, &format!("get {options}"));
    write(caller.directory.join("file"), &text);
    text
}

/// Checks that a command is refused as a mistake, and changes nothing.
#[track_caller]
fn check_refused(caller: &Caller, line: &str, reason: &str) {
    let before = values(caller, "prod");
    let (code, _, errors) = run(caller, line);
    assert!(code == 2 && errors.contains(reason), "{errors}");
    assert_eq!(values(caller, "prod"), before);
}

#[test]
fn production_becomes_equal_to_staging() {
    let (_cluster, caller) = start(&KEYS);
    export(&caller, "--prefix staging/ --with-count");
    assert_eq!(succeed(&caller, PROMOTE), "2\n");
    assert_eq!(values(&caller, "prod"), "/changed=new /same=1 uction=1");
}

#[test]
fn a_diff_shows_the_key_that_only_the_cluster_has() {
    let (_cluster, caller) = start(&KEYS);
    export(&caller, "--prefix staging/ --with-count");
    let expected =
        "overwrite prod/changed\n@@ -1 +1 @@\n-old\n+new\ndelete prod/surplus\n@@ -1 +0,0 @@\n-1\n";
    assert_eq!(succeed(&caller, &format!("{PROMOTE} --dry-run --diff")), expected);
    assert_eq!(values(&caller, "prod/"), "changed=old same=1 surplus=1");
}

#[test]
fn one_undo_takes_back_the_writes_and_the_deletions() {
    let (_cluster, caller) = start(&KEYS);
    export(&caller, "--prefix staging/ --with-count");
    succeed(&caller, PROMOTE);
    let revision = succeed(&caller, "get prod/changed --revision");
    succeed(&caller, &format!("undo --rev {}", revision.trim_end()));
    assert_eq!(values(&caller, "prod/"), "changed=old same=1 surplus=1");
}

#[test]
fn an_export_that_is_cut_off_after_any_line_is_refused_even_with_force() {
    let (_cluster, caller) = start(&KEYS);
    let whole = export(&caller, "--prefix staging/ --with-count");
    for (end, _) in whole.trim_end().match_indices('\n') {
        write(caller.directory.join("file"), &whole[..=end]);
        check_refused(&caller, &format!("{PROMOTE} --force"), "no closing count");
    }
}

#[test]
fn an_empty_input_is_refused_even_if_it_is_allowed() {
    let (_cluster, caller) = start(&KEYS);
    let line = "import - --prefix prod/ --delete --allow-empty --force";
    check_refused(&caller, line, "does not show whether its end was cut off");
}

#[test]
fn the_export_of_a_mistyped_prefix_is_refused() {
    let (_cluster, caller) = start(&KEYS);
    export(&caller, "--prefix stagign/ --with-count");
    check_refused(&caller, PROMOTE, "it has no keys");
}

#[test]
fn the_export_of_a_part_of_the_folder_is_refused() {
    let (_cluster, caller) = start(&KEYS);
    export(&caller, "--prefix staging/s --with-count");
    check_refused(&caller, PROMOTE, "it has only the keys that begin with staging/s");
}

#[test]
fn a_folder_may_get_all_new_names() {
    let (_cluster, caller) = start(&KEYS);
    write(caller.directory.join("file"), "OTHER=1\n");
    succeed(&caller, "import file --prefix prod/ --delete");
    assert_eq!(values(&caller, "prod/"), "OTHER=1");
}

#[test]
fn a_prefix_that_is_no_folder_is_refused() {
    let (_cluster, caller) = start(&KEYS);
    write(caller.directory.join("file"), r#"{"/same": "1"}"#);
    check_refused(&caller, "import file --overwrite --delete --force --prefix prod", "ends with a slash");
    check_refused(&caller, "import file --overwrite --delete --force --prefix=", "is a variable empty?");
    check_refused(&caller, "import file --overwrite --delete --force", "--prefix");
}

#[test]
fn a_lock_stays_and_a_key_that_only_expires_soon_goes() {
    let (_cluster, caller) = start(&[("p/A", "1"), ("p/cache?ttl=9m", "1"), ("p/lock?ttl=9m", HOLDER)]);
    write(caller.directory.join("file"), "A=1\n");
    let (code, _, errors) = run(&caller, "import file --prefix p/ --overwrite --delete");
    assert!(code == 0 && errors.contains("leaving p/lock as it is"), "{errors}");
    assert_eq!(values(&caller, "p/"), format!("A=1 lock={HOLDER}"));
}

#[test]
fn a_locked_state_of_terraform_stays_even_with_force() {
    let (_cluster, caller) = start(&[("terraform/a/lock", "run"), ("terraform/a/state", "1")]);
    write(caller.directory.join("file"), "A=1\n");
    assert_eq!(run(&caller, "import file --prefix terraform/ --delete --force").0, 1);
    assert_eq!(values(&caller, "terraform/"), "A=1 a/lock=run a/state=1");
}

#[test]
fn the_directory_of_a_running_patroni_stays() {
    let (_cluster, caller) = start(&[("service/pg/config", "1"), ("service/pg/members/a?ttl=1h", "1")]);
    write(caller.directory.join("file"), "A=1\n");
    assert_eq!(run(&caller, "import file --prefix service/ --delete").0, 1);
    assert_eq!(values(&caller, "service/"), "A=1 pg/config=1 pg/members/a=1");
}

#[test]
fn a_key_that_is_left_out_for_its_lease_stays() {
    let (_cluster, caller) = start(&[("p/a", "1"), ("p/leased", "mine")]);
    let consul = r#"[{"Key":"a","Flags":0,"Value":"MQ=="},{"Key":"leased","Flags":0,"Session":"id"}]"#;
    write(caller.directory.join("file"), consul);
    succeed(&caller, "import file --prefix p/ --overwrite --delete --skip-leased");
    assert_eq!(values(&caller, "p/"), "a=1 leased=mine");
}
