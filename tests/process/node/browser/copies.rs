//! The views Rename, Copy and Compare.

use serde_json::json;

use super::{Console, HOSTILE, get, header_of, put, put_many, url};
use crate::program::{keva, outcome};
use support::cluster::Cluster;
use support::http_client::HttpClient;

const HOLDER: &str = "host1:42:0123456789abcdef0123456789abcdef";
const EXCLUDE_FIELD: &str = "Exclude (one pattern on each line)";

fn names(client: &mut HttpClient, prefix: &str) -> Vec<String> {
    let listing = client.ask("GET", &format!("/v1/storage/keys?prefix={prefix}"), &[], b"").text();
    listing.lines().map(String::from).collect()
}

/// A node with the folders `staging/` and `prod/`. Each has a lock.
fn environments() -> (Cluster, HttpClient) {
    let cluster = Cluster::start(1);
    let mut client = cluster.client(0);
    for (key, value) in [
        ("staging/DB_URL", "db-test"),
        ("staging/WORKERS", "eight"),
        ("staging/mail/from", HOSTILE),
        ("staging/same", "1"),
        ("staging/lock?ttl=1d", HOLDER),
        ("prod/DB_URL", "db-prod"),
        ("prod/WORKERS", "two"),
        ("prod/DEBUG", "1"),
        ("prod/same", "1"),
        ("prod/leader?ttl=1d", HOLDER),
    ] {
        put(&mut client, key, value);
    }
    (cluster, client)
}

/// Sends the form of Rename or Copy, and expects a refusal.
fn check_refusal(console: &mut Console, view: &str, from: &str, to: &str, reason: &str) {
    console.go(&format!("{view}?from={from}&to={to}"));
    console.browser.run("document.querySelector('form').requestSubmit()");
    console.sees(reason);
}

#[test]
#[ignore = "needs a browser: apt-get install chromium"]
fn a_folder_and_a_key_are_renamed_with_their_types_and_times_to_live() {
    let cluster = Cluster::start(1);
    let mut client = cluster.client(0);
    let typed = [("Content-Type", "image/png")];
    assert_eq!(client.ask("PUT", "/v1/storage/key/a/b/logo?ttl=1d", &typed, b"\xff").status, 200);
    put(&mut client, "a/b/b/x", "1");
    let Some(mut console) = Console::open(&format!("{}#/keys?prefix=a/b/", url(&cluster, 0))) else { return };
    console.sees("logo");
    console.check_view();

    console.click("Rename");
    console.fill("New name", "a/");
    console.check_view();
    console.click("Rename");
    console.sees("move a/b/b/x move a/b/logo");
    put(&mut client, "a/b/b/x", "2");
    console.answer("Rename a/b/ to a/?", "Rename 2 keys");
    console.sees("a/b/ → a/ Renamed 2 keys");
    assert_eq!(names(&mut client, ""), ["a/b/x", "a/logo"]);
    assert_eq!(get(&mut client, "a/b/x"), "2");

    console.click("logo");
    console.sees("image/png");
    console.check_view();
    console.click("Rename");
    console.fill("New name", "icon");
    console.click("Rename");
    console.answer("Rename a/logo to icon?", "Rename 1 key");
    console.sees("Renamed 1 key");
    console.go("key?key=a/b/x");
    console.click("Undo");
    console.sees("That write has also deleted a/b/logo, which stays deleted.");
    assert_eq!(client.ask("GET", "/v1/storage/key/icon", &[], b"").body, b"\xff");
    assert_eq!(header_of(&mut client, "icon", "content-type").as_deref(), Some("image/png"));
    assert!(header_of(&mut client, "icon", "keva-ttl").is_some());
}

#[test]
#[ignore = "needs a browser: apt-get install chromium"]
fn a_rename_or_a_copy_that_is_refused_writes_nothing() {
    let (cluster, mut client) = environments();
    put_many(&mut client, "many/", 1000, "v");
    put(&mut client, "many/more", "v");
    put(&mut client, "apps/shop/same", "v");
    put(&mut client, "terraform/home/state", "{}");
    put(&mut client, "half/deep/a", "v");
    put(&mut client, "a/b/b/x", "v");
    put(&mut client, "pg/main/members/one?ttl=1d", r#"{"conn_url": "postgres://one"}"#);
    put(&mut client, "pg/main/config", "{}");
    let mark = keva::common::mark::content_type(1);
    assert_eq!(client.ask("PUT", "/v1/storage/key/half/", &[("Content-Type", &mark)], b"").status, 200);
    let before = names(&mut client, "");
    let Some(mut console) = Console::open(&url(&cluster, 0)) else { return };

    for (view, from, to, reason) in [
        ("rename", "staging/", "prod/", "prod/ has keys"),
        ("rename", "staging/same", "prod/same", "prod/same exists"),
        ("rename", "staging/", "new/", "staging/lock is a held lock"),
        ("rename", "staging/", "new", "only one name ends with a slash"),
        ("rename", "none/", "new/", "there is no key in none/"),
        ("rename", "many/", "new/", "stop its writers and run keva copy many/ new/"),
        ("rename", "terraform/home/", "new/", "Run keva rename terraform/home/ new/"),
        ("rename", "pg/main/config", "new", "Run keva rename pg/main/config new"),
        ("rename", "half/", "new/", "half/ is in the middle of a large change"),
        ("copy", "half/deep/", "new/", "half/ is in the middle of a large change"),
        ("copy", "staging/", "prod/", "prod/DB_URL exists already"),
        ("copy", "staging/", "staging/old/", "each copy would copy the last one"),
        ("copy", "a/b/", "a/", "the copy a/b/x would be in the source"),
        ("copy", "staging/lock", "new", "its copy would have no holder"),
        ("copy", "staging/same", "prod/leader", "a client holds or renews prod/leader"),
        ("copy", "staging/", "new/&exclude=*_url", "the pattern *_url matches no key"),
        ("copy", "many/", "new/", "it does not fit one transaction; run keva copy many/ new/"),
    ] {
        check_refusal(&mut console, view, from, to, reason);
    }
    console.go("copy?from=staging/&to=apps/");
    console.click("Delete keys that the source lacks");
    console.click("Copy");
    console.sees("apps/ has none of the new keys, and the copy would empty apps/shop/");
    assert_eq!(names(&mut client, ""), before);
}

#[test]
#[ignore = "needs a browser: apt-get install chromium"]
fn two_folders_are_compared_and_one_is_promoted() {
    let (cluster, mut client) = environments();
    put(&mut client, "prod/run?ttl=1d", &format!("once {HOLDER}"));
    let Some(mut console) = Console::open(&format!("{}#/keys?prefix=staging/", url(&cluster, 0))) else {
        return;
    };
    console.click("Compare");
    console.fill("Second folder", "prod/");
    console.fill(EXCLUDE_FIELD, "*_URL");
    console.click("Compare");
    console.sees("3 differences in 4 keys");
    console.sees("DEBUG only in prod/ Show values WORKERS differs Show values mail/from only in staging/");
    assert_eq!(console.browser.run("document.getElementById('view').innerHTML.includes('eight')"), false);
    console.click("Show values of WORKERS");
    console.click("Show values of mail/from");
    console.sees("- eight + two");
    put(&mut client, "prod/WORKERS", "three");
    console.sees("- eight + three");
    console.check_view();

    console.click("Copy staging/ to prod/");
    console.click("Overwrite keys that exist");
    console.click("Delete keys that the source lacks");
    console.check_view();
    console.click("Copy");
    console.sees("delete prod/DEBUG overwrite prod/WORKERS create prod/mail/from Cancel");
    console.check_view();
    put(&mut client, "prod/WORKERS", "four");
    console.answer("Copy staging/ to prod/?", "Change 3 keys");
    console.sees("Not copied: the keys were changed meanwhile");
    assert_eq!(get(&mut client, "prod/DEBUG"), "1");

    console.click("Copy");
    console.answer("Copy staging/ to prod/?", "Change 3 keys");
    console.sees("Changed 3 keys at revision");
    assert_eq!(
        names(&mut client, "prod/"),
        ["prod/DB_URL", "prod/WORKERS", "prod/leader", "prod/mail/from", "prod/run", "prod/same"]
    );
    assert_eq!([get(&mut client, "prod/DB_URL"), get(&mut client, "prod/WORKERS")], ["db-prod", "eight"]);
    console.go("compare?from=staging/&to=prod/&exclude=*_URL");
    console.sees("No differences");
}

#[test]
#[ignore = "needs a browser: apt-get install chromium"]
fn a_comparison_names_the_same_keys_as_keva_diff() {
    let cluster = Cluster::start(1);
    let mut client = cluster.client(0);
    for name in
        ["DB_URL", "db/url", "db/deep/url", "mail/DB_URL", "mail/db/port", "a1", "a-", "b.c", "bxc", "kept"]
    {
        put(&mut client, &format!("a/{name}"), "v");
    }
    put(&mut client, "a/folder/", "");
    put(&mut client, "a/lock?ttl=1d", HOLDER);
    put(&mut client, "a/named", HOLDER);
    put(&mut client, "a/job.running", HOLDER);
    put(&mut client, "a/run?ttl=1d", &format!("once {HOLDER}"));
    put(&mut client, "a/session?ttl=1d", "v");
    let Some(mut console) = Console::open(&url(&cluster, 0)) else { return };

    let endpoint = cluster.client_address(0).to_string();
    for pattern in
        ["*_URL", "db", "db/", "db/url", "/db", "db/*", "**/url", "db/**", "a[0-9]", "a[!0-9]", "b?c", "b.c"]
    {
        let mut command = keva(cluster.directory());
        command.args(["diff", "a/", "b/", "--exclude", pattern, "--endpoint", &endpoint, "--timeout", "4m"]);
        let (_, printed, _) = outcome(&mut command);
        let expected: Vec<&str> =
            printed.lines().filter_map(|line| line.strip_prefix("only in a/: ")).collect();

        console.go(&format!("compare?from=a/&to=b/&exclude={pattern}"));
        console.sees("kept only in a/");
        let shown = console
            .browser
            .run("[...document.querySelectorAll('.differences .name')].map((name) => name.textContent)");
        assert_eq!(shown, json!(expected), "{pattern}");
    }
}

#[test]
#[ignore = "needs a browser: apt-get install chromium"]
fn a_rename_takes_along_what_is_written_just_before_its_transaction() {
    let cluster = Cluster::start(1);
    let mut client = cluster.client(0);
    put(&mut client, "a/x", "old");
    let Some(mut console) = Console::open(&format!("{}#/rename?from=a/&to=b/", url(&cluster, 0))) else {
        return;
    };

    console.click("Rename");
    console.browser.run("holdWritesAfter(0)");
    console.answer("Rename a/ to b/?", "Rename 1 key");
    console.browser.wait("'releaseWrite' in window");
    put(&mut client, "a/x", "new");
    console.browser.run("releaseWrite()");
    console.sees("Renamed 1 key");
    assert_eq!(get(&mut client, "b/x"), "new");
}

#[test]
#[ignore = "needs a browser: apt-get install chromium"]
fn a_users_key_in_the_folder_of_rollouts_is_compared() {
    let cluster = Cluster::start(1);
    put(&mut cluster.client(0), "rollout/flags/beta?ttl=1d", "on");
    let address = format!("{}#/compare?from=rollout/flags/&to=b/", url(&cluster, 0));
    let Some(mut console) = Console::open(&address) else { return };
    console.sees("beta only in rollout/flags/");
}

#[test]
#[ignore = "needs a browser: apt-get install chromium"]
fn a_copy_deletes_no_key_whose_name_is_a_lock_in_the_source() {
    let cluster = Cluster::start(1);
    let mut client = cluster.client(0);
    for (key, value) in [("a/new", "1"), ("a/leader?ttl=1d", HOLDER), ("b/leader", "host2"), ("b/old", "1")] {
        put(&mut client, key, value);
    }
    let Some(mut console) = Console::open(&format!("{}#/copy?from=a/&to=b/", url(&cluster, 0))) else {
        return;
    };
    console.click("Delete keys that the source lacks");
    console.click("Copy");
    console.answer("Copy a/ to b/?", "Change 2 keys");
    console.sees("Changed 2 keys");
    assert_eq!(names(&mut client, "b/"), ["b/leader", "b/new"]);
}
