//! `keva edit FOLDER/`.

use support::caller::Caller;
use support::cluster::Cluster;

use crate::bulk::{fields, put, revisions, start, values};
use crate::program::{outcome, read, write};

fn with_folder() -> (Cluster, Caller) {
    let (cluster, caller) =
        start(&[("app/a", "1"), ("app/b", "NO"), ("app/db/url", "x"), ("app/session?ttl=1h", "s")]);
    let puts = r#"{"then":[{"put":"app/logo","value_base64":"/w=="},{"put":"app/a","value":"1","content_type":"a/b"}]}"#;
    assert_eq!(caller.ask("POST", "/v1/storage/txn", puts).0, 200);
    (cluster, caller)
}

/// Edits `app/` with a script, which gets the file as `$1`.
fn edit(caller: &Caller, script: &str) -> (i32, String, String) {
    write(caller.directory.join("editor"), script);
    let mut command = caller.keva(&["edit", "app/", "--timeout", "4m"]);
    outcome(command.env("VISUAL", "sh editor").env("TMPDIR", &caller.directory))
}

/// The text that a failed edit has kept.
fn kept_text(errors: &str) -> String {
    let (_, rest) = errors.split_once("your text is in ").expect(errors);
    read(rest.split_once(';').expect(errors).0)
}

#[test]
fn an_edit_is_one_write_and_keeps_the_keys_that_it_does_not_show() {
    let (_cluster, caller) = with_folder();
    let script =
        "cp \"$1\" shown; sed -i 's/^a: 1/a: 1.10/; /^b:/d' \"$1\"; printf 'db:\\n  port: 5432\\n' >> \"$1\"";
    let (code, output, errors) = edit(&caller, script);
    assert_eq!((code, errors.as_str()), (0, ""));
    assert!(output.starts_with("changed  app/a\ncreated  app/db/port\ndeleted  app/b\n4 keys: "), "{output}");

    let shown = read(caller.directory.join("shown"));
    assert!(shown.ends_with("2 keys (app/logo, app/session)\na: 1\nb: \"NO\"\ndb/url: x\n"), "{shown}");
    assert_eq!(values(&caller, "app/"), "a=1.10 db/port=5432 db/url=x logo=null session=s");
    assert_eq!(fields(&caller, "app/a", "content_type"), "=a/b");
    assert_eq!(revisions(&caller, "app/a"), revisions(&caller, "app/db/port"));
    assert_eq!(support::disks::file_names(&caller.directory).len(), 2, "the draft is gone");
}

#[test]
fn any_change_of_a_shown_key_and_any_new_one_keeps_the_text_and_writes_nothing() {
    for (other_write, key) in [("put app/b 2", "app/b"), ("rm app/b", "app/b"), ("put app/c 1", "app/c")] {
        let (_cluster, caller) = with_folder();
        let (code, _, errors) =
            edit(&caller, &format!("keva {other_write}; sed -i 's/^a: 1/a: mine/' \"$1\""));
        assert!(
            code == 1 && errors.contains(&format!("another client has changed {key} meanwhile")),
            "{errors}"
        );
        assert!(kept_text(&errors).contains("a: mine\n"));
        assert_eq!(values(&caller, "app/a"), "=1");
    }
}

#[test]
fn expiring_keys_may_change_during_an_edit_unless_the_text_has_them() {
    let (_cluster, caller) = with_folder();
    let renewals = "keva put app/session t --ttl 1h; keva put app/new 1 --ttl 1h";
    assert_eq!(edit(&caller, &format!("{renewals}; echo 'c: 1' >> \"$1\"")).0, 0);

    let (code, _, errors) = edit(&caller, "keva put app/d theirs --ttl 1h; echo 'd: mine' >> \"$1\"");
    assert!(code == 1 && errors.contains("has changed app/d"), "{errors}");
    assert_eq!(values(&caller, "app/"), "a=1 b=NO c=1 d=theirs db/url=x logo=null new=1 session=t");
}

#[test]
fn a_mistake_keeps_the_text_and_writes_nothing() {
    let (_cluster, caller) = with_folder();
    put(caller.node, "other", "1");
    let before = revisions(&caller, "app/");
    for (script, problem) in [
        ("echo 'c: [1' >> \"$1\"", "it is not valid YAML"),
        ("echo 'db: {url: y}' >> \"$1\"", "the name db/url occurs twice"),
        ("echo 'logo: y' >> \"$1\"", "app/logo is binary or expiring"),
        ("echo 'c: #fff' >> \"$1\"", "c has no value"),
        ("echo '# nothing' > \"$1\"", "the text has no keys"),
        ("echo 'c: 1' >> \"$1\"; false", "the command failed"),
    ] {
        let (code, _, errors) = edit(&caller, script);
        assert!(
            code != 0 && errors.contains(problem) && kept_text(&errors).starts_with('#'),
            "{script}: {errors}"
        );
    }
    assert_eq!(edit(&caller, "true").0, 0);
    assert_eq!(revisions(&caller, "app/"), before);
}
