//! A token sees no version, writer or deleted key outside its right to write. A forgotten value is gone for all.

use keva::common::config::Rights;
use serde_json::json;

use crate::callers::{
    ADMIN, ANONYMOUS, AUDITOR, Caller, DBA, EIGHT, NINE, NINE_S, OPS, READER, WEB, columns, context_with,
    event_columns, guarded,
};
use crate::rights::rights;
use support::http::Client;

/// A token that the cluster stores, and that is younger than some values.
const LATER: Caller = Caller("later");

/// Revision 2 creates three keys below different rights, and revision 3 deletes them.
fn with_deleted_keys(mut client: Client) -> Client {
    let keys = ["app/of-web", "db/of-dba", "vault/of-root"];
    let puts = keys.map(|key| json!({"put": key, "value": format!("value of {key}")}));
    ADMIN.write(&mut client, "POST txn", &json!({"then": puts}).to_string());
    ADMIN.write(&mut client, "DELETE keys?all", "");
    client
}

#[test]
fn a_write_that_spans_rights_is_shown_in_part() {
    let mut client = with_deleted_keys(guarded(None));
    for (caller, keys) in [
        (ADMIN, &["vault/of-root", "db/of-dba", "app/of-web"][..]),
        (OPS, &["db/of-dba", "app/of-web"]),
        (DBA, &["db/of-dba"]),
        (WEB, &["app/of-web"]),
        (AUDITOR, &["app/of-web"]),
    ] {
        for (query, revisions) in [("", &[3, 2][..]), ("&rev=2", &[2]), ("&rev=3&values", &[3])] {
            let page = caller.json(&mut client, &format!("keys?history{query}"));
            let expected: Vec<_> =
                revisions.iter().flat_map(|revision| keys.iter().map(move |key| (revision, key))).collect();
            assert_eq!(
                columns(&page["changes"], &["revision", "key"]),
                json!(expected),
                "{query} {caller:?}"
            );
        }
    }
}

#[test]
fn no_cursor_leads_outside_the_rights() {
    let mut client = with_deleted_keys(guarded(None));
    for cursor in ["2.0", "2.1", "2.2", "3.0", "3.1", "3.2", "3.3", "99.0"] {
        for query in ["values", "limit=1", "rev=3", "prefix=db/"] {
            let page = DBA.json(&mut client, &format!("keys?history&after={cursor}&{query}"));
            let text = page.to_string();
            assert!(!text.contains("of-web") && !text.contains("of-root"), "{cursor} {query}: {text}");
        }
    }
    let rest = DBA.json(&mut client, "keys?history&after=3.1");
    assert_eq!(columns(&rest["changes"], &["revision", "key"]), json!([[2, "db/of-dba"]]));
}

#[test]
fn prefixes_that_overlap_show_a_change_once() {
    let mut client = with_deleted_keys(guarded(Some(rights(&[], &["app/of", "app/"]))));
    for caller in [WEB, ANONYMOUS] {
        let page = caller.json(&mut client, "keys?history");
        assert_eq!(columns(&page["changes"], &["revision"]), json!([[3], [2]]), "{caller:?}");
    }
}

/// The refusal is the same whether the key has versions or not.
#[test]
fn the_right_to_read_shows_no_version() {
    let anonymous = || Some(rights(&[""], &[]));
    let mut clients = [with_deleted_keys(guarded(anonymous())), guarded(anonymous())];
    for line in [
        "GET key/db/of-dba?history",
        "GET key/db/of-dba?history&rev=3&consistency=stale",
        "GET key/db/of-dba?rev=2",
        "GET keys?history&prefix=db/",
        "GET keys?history&prefix=app",
        "DELETE key/db/of-dba?forget",
        "DELETE keys?prefix=db/&forget",
        "DELETE keys?all&forget",
    ] {
        for (caller, status) in [(READER, 403), (AUDITOR, 403), (WEB, 403), (ANONYMOUS, 401)] {
            let [with, without] = clients.each_mut().map(|client| caller.ask(client, line, "", ""));
            assert_eq!((with.status, &with), (status, &without), "{line} by {caller:?}");
        }
    }

    let [client, _] = &mut clients;
    assert_eq!(READER.get(client, "keys?history").status, 403);
    assert_eq!(ANONYMOUS.get(client, "keys?history").status, 401);
    assert_eq!(DBA.get(client, "key/db/of-dba?rev=2").text(), "value of db/of-dba", "nothing was forgotten");
}

#[test]
fn only_root_sets_how_much_is_kept() {
    let mut client = guarded(None);
    let almost_root = Caller("almost-root");
    let token = json!({"sha256": almost_root.hash().to_string(), "write": [""]});
    ADMIN.write(&mut client, "PUT /v1/access/almost-root", &token.to_string());
    for (caller, status, keep) in [(almost_root, 403, 8 << 20), (OPS, 403, 8 << 20), (ADMIN, 200, 0)] {
        assert_eq!(caller.ask(&mut client, "POST /v1/cluster/history?keep=0", "", "").status, status);
        assert_eq!(client.store().versions().keep_bytes(), keep, "{caller:?}");
    }
}

/// `app/password` gets two secrets, at the revisions 2 and 4. `db/k` is written at 3 and 5.
fn with_secrets() -> Client {
    let mut client = guarded(None);
    for number in 1..=2 {
        WEB.write(&mut client, "PUT key/app/password", &format!("secret {number}"));
        DBA.write(&mut client, "PUT key/db/k", &format!("plain {number}"));
    }
    client
}

/// All that reads, histories and new watches send about `app/password`.
fn all_that_can_be_read(client: &mut Client) -> String {
    let mut text = String::new();
    for target in ["keys?values", "keys?history&values", "key/app/password?history&values"] {
        text += &ADMIN.json(client, target).to_string();
    }
    text += ADMIN.get(client, "key/app/password").text();

    for revision in 0..=client.revision() {
        text += ADMIN.get(client, &format!("key/app/password?rev={revision}")).text();
        for target in ["key/app/password?watch", "keys?watch", "keys?watch&consistency=stale"] {
            let watch = ADMIN.watch(client, &format!("{target}&since={revision}"));
            text += &watch.output();
            client.hang_up(&watch);
        }
        let patroni = format!("GET /v2/keys/app/password?wait=true&waitIndex={revision}");
        let wait = ADMIN.open(client, &patroni, "", "");
        text += &wait.output();
        client.hang_up(&wait);
    }
    text
}

#[test]
fn no_read_history_or_watch_returns_a_forgotten_value() {
    for line in [
        "DELETE key/app/password?forget",
        "POST key/app/password?delete&forget",
        "DELETE keys?prefix=app/&forget",
        "DELETE keys?all&forget",
    ] {
        for is_deleted in [false, true] {
            let mut client = with_secrets();
            if is_deleted {
                WEB.write(&mut client, "DELETE key/app/password", "");
            }
            let before = all_that_can_be_read(&mut client);
            assert!(before.contains("secret 1") && before.contains("secret 2"));

            ADMIN.write(&mut client, line, "");
            let after = all_that_can_be_read(&mut client);
            assert!(!after.contains("secret"), "{line}: {after}");
            let other = DBA.get(&mut client, "key/db/k?rev=3");
            assert_eq!(other.status, if line.contains("all") { 410 } else { 200 }, "{line}");
        }
    }
}

/// Such a value has no version, but watches remember it.
#[test]
fn a_value_that_has_expired_can_be_forgotten() {
    for line in ["DELETE key/app/password?forget", "DELETE keys?prefix=app/&forget"] {
        let mut client = guarded(None);
        WEB.write(&mut client, "PUT key/app/password?ttl=1s", "secret");
        client.pass(1_100);
        assert_eq!(WEB.get(&mut client, "key/app/password").status, 204);
        assert!(all_that_can_be_read(&mut client).contains("secret"));

        WEB.write(&mut client, line, "");
        assert!(!all_that_can_be_read(&mut client).contains("secret"), "{line}");
    }
}

#[test]
fn who_wrote_and_who_forgot_stays() {
    let mut client = with_secrets();
    client.context.set_date(NINE_S);
    OPS.write(&mut client, "DELETE key/app/password?forget", "");
    let history = WEB.json(&mut client, "key/app/password?history&values");
    let expected = json!([
        [6, "delete", "ops", NINE, null, {"revision": 4, "kept": false}],
        [4, "put", "web", EIGHT, false, {"revision": 2, "kept": false}],
        [2, "put", "web", EIGHT, false, null],
    ]);
    let names = ["revision", "event", "writer", "written", "kept", "previous"];
    assert_eq!(columns(&history["changes"], &names), expected);
}

#[test]
fn a_forget_is_answered_like_a_delete() {
    for (line, forgetting) in [
        ("DELETE key/app/password", "?forget"),
        ("DELETE key/app/missing", "?forget"),
        ("DELETE key/app/password?if_rev=4", "&forget"),
        ("DELETE key/app/password?if_rev=2", "&forget"),
        ("POST key/app/password?delete", "&forget"),
        ("DELETE keys?prefix=app/", "&forget"),
        ("DELETE keys?all", "&forget"),
    ] {
        let deleted = ADMIN.ask(&mut with_secrets(), line, "", "");
        assert_eq!(ADMIN.ask(&mut with_secrets(), &format!("{line}{forgetting}"), "", ""), deleted, "{line}");
    }
}

#[test]
fn a_failed_condition_forgets_nothing() {
    let mut client = with_secrets();
    assert_eq!(WEB.ask(&mut client, "DELETE key/app/password?forget&if_rev=2", "", "").status, 412);
    assert_eq!(WEB.get(&mut client, "key/app/password?rev=2").text(), "secret 1");
    let watch = WEB.watch(&mut client, "key/app/password?watch&since=1");
    assert_eq!(event_columns(&watch, &["value"]), json!([["secret 1"], ["secret 2"]]));
}

#[test]
fn a_retry_does_not_forget_what_was_written_since() {
    let mut client = with_secrets();
    let forget = |client: &mut Client| {
        WEB.ask(client, "DELETE key/app/password?forget", "Idempotency-Key: once\r\n", "").status
    };
    assert_eq!(forget(&mut client), 200);
    let revision = WEB.write(&mut client, "PUT key/app/password", "new");
    WEB.write(&mut client, "PUT key/app/password", "newer");
    assert_eq!(forget(&mut client), 200);
    assert_eq!(WEB.get(&mut client, &format!("key/app/password?rev={revision}")).text(), "new");
}

#[test]
fn only_a_watch_from_before_the_forgotten_value_is_reset() {
    let mut client = with_secrets();
    let of_the_key = WEB.watch(&mut client, "key/app/password?watch");
    let of_others = DBA.watch(&mut client, "keys?prefix=db/&watch");
    WEB.write(&mut client, "DELETE key/app/password?forget", "");
    DBA.write(&mut client, "PUT key/db/k", "plain 3");

    let names = ["event", "revision"];
    assert_eq!(event_columns(&of_the_key, &names), json!([["delete", 6]]));
    assert_eq!(event_columns(&of_others, &names), json!([["put", 7]]));
    let after_the_put = ADMIN.watch(&mut client, "keys?watch&since=4");
    assert_eq!(event_columns(&after_the_put, &names), json!([["put", 5], ["delete", 6], ["put", 7]]));
    let before_the_put = ADMIN.watch(&mut client, "keys?watch&since=3");
    assert_eq!(event_columns(&before_the_put, &names), json!([["reset", 7], ["put", 7], ["sync", 7]]));
}

#[test]
fn a_retry_gets_no_forgotten_value_and_is_not_executed() {
    let mut client = guarded(None);
    ADMIN.write(&mut client, "PUT key/app/db", "secret");
    let body = json!({"then": [{"get": "app/db"}, {"add": "app/runs", "by": 1}]}).to_string();
    let run = |client: &mut Client| ADMIN.ask(client, "POST txn", "Idempotency-Key: once\r\n", &body).json();
    let first = run(&mut client);
    assert_eq!(first["results"][0]["value"], "secret");

    ADMIN.write(&mut client, "DELETE key/app/db?forget", "");
    let retry = run(&mut client);
    assert_eq!(retry["revision"], first["revision"]);
    assert_eq!(
        retry["results"],
        json!([{"get": "app/db", "forgotten": true}, {"add": "app/runs", "value": 1}])
    );
    assert_eq!(ADMIN.get(&mut client, "key/app/runs").text(), "1");
}

/// Stores a token that may write `app/`, after `app/password` was written at revision 2 and deleted at 3.
fn with_later_token(anonymous: Option<Rights>) -> Client {
    let mut client = guarded(anonymous);
    WEB.write(&mut client, "PUT key/app/password", "secret");
    WEB.write(&mut client, "DELETE key/app/password", "");
    let token = json!({"sha256": LATER.hash().to_string(), "write": ["app/"]});
    ADMIN.write(&mut client, "PUT /v1/access/later", &token.to_string());
    client
}

/// With `null` as the previous value, an undo would delete the key.
#[test]
fn a_value_from_before_a_token_is_not_kept_for_it() {
    let mut client = with_later_token(None);
    for target in ["key/app/password?history&values", "keys?history&values"] {
        let history = LATER.json(&mut client, target);
        let expected = json!([[3, null, {"revision": 2, "kept": false}], [2, false, null]]);
        assert_eq!(columns(&history["changes"], &["revision", "kept", "previous"]), expected, "{target}");
    }
    assert_eq!(LATER.get(&mut client, "key/app/password?rev=2").problem(), (410, "version-gone".into()));
}

#[test]
fn a_stored_root_token_sees_older_values() {
    let mut client = with_later_token(None);
    let new_root = Caller("new-root");
    let token = json!({"sha256": new_root.hash().to_string()});
    ADMIN.write(&mut client, "PUT /v1/access/root?replace", &token.to_string());
    assert_eq!(new_root.get(&mut client, "key/app/password?rev=2").text(), "secret");
}

#[test]
fn a_token_sees_the_older_values_that_need_no_token() {
    let mut client = with_later_token(Some(rights(&[], &["app/"])));
    assert_eq!(LATER.get(&mut client, "key/app/password?rev=2").text(), "secret");
}

#[test]
fn a_token_sees_an_older_value_that_was_only_written_again() {
    let mut client = guarded(None);
    for _ in 0..2 {
        WEB.write(&mut client, "PUT key/app/colour", "blue");
    }
    let token = json!({"sha256": LATER.hash().to_string(), "write": ["app/"]});
    ADMIN.write(&mut client, "PUT /v1/access/later", &token.to_string());
    assert_eq!(LATER.get(&mut client, "key/app/colour?rev=2").text(), "blue");
}

#[test]
fn a_prefix_that_needs_no_token_reveals_no_other_one() {
    let mut client = with_later_token(Some(rights(&[], &["public/"])));
    let history = LATER.json(&mut client, "keys?history&values").to_string();
    assert!(history.contains("app/password") && !history.contains("secret"), "{history}");
}

#[test]
fn a_new_right_shows_no_older_value_even_after_a_snapshot() {
    let mut client = guarded(None);
    let token = |write: &[&str]| json!({"sha256": LATER.hash().to_string(), "write": write}).to_string();
    ADMIN.write(&mut client, "PUT /v1/access/later", &token(&["app/"]));
    let written = ["app/k", "db/k"].map(|key| ADMIN.write(&mut client, &format!("PUT key/{key}"), "old"));
    ADMIN.write(&mut client, "DELETE keys?all", "");
    ADMIN.write(&mut client, "PUT /v1/access/later", &token(&["app/", "db/"]));

    let context = context_with([(ADMIN, Rights::all())], None);
    client.restart(&context, true);
    assert_eq!(LATER.get(&mut client, &format!("key/app/k?rev={}", written[0])).text(), "old");
    assert_eq!(LATER.get(&mut client, &format!("key/db/k?rev={}", written[1])).status, 410);
    let history = LATER.json(&mut client, "keys?history&values&limit=2");
    assert_eq!(columns(&history["changes"], &["key"]), json!([["db/k"], ["app/k"]]));
    assert_eq!([0, 1].map(|position| &history["changes"][position]["previous"]["kept"]), [false, true]);
}
