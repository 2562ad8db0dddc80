//! The views Keys and Help, and the view of one key.

use super::{Console, HOSTILE, get, put, url};
use support::cluster::Cluster;

#[test]
#[ignore = "needs a browser: apt-get install chromium"]
fn keys_are_browsed_searched_uploaded_and_downloaded() {
    let cluster = Cluster::start(1);
    let mut client = cluster.client(0);
    let Some(mut console) = Console::open(&url(&cluster, 0)) else { return };
    console.sees("No keys here yet");

    for (key, value) in
        [("app/colour", "blue"), ("app/deep/Colours", "1"), ("%3Cimg%3E%2F%3Cimg%3E", HOSTILE)]
    {
        put(&mut client, key, value);
    }
    console.sees("<img>/ 1 key app/ 2 keys");
    console.click("<img>/");
    console.sees(&format!("<img> {HOSTILE} {} B 127.0.0.1", HOSTILE.len()));
    console.check_view();
    console.click("<img>");
    console.has_value("Value", HOSTILE);
    console.sees("127.0.0.1 created it");
    console.check_view();

    console.click("Keys");
    console.fill("Search names", "COLOUR");
    console.sees("app/deep/Colours 1 1 B");
    assert!(console.shows("app/colour blue 4 B") && !console.shows("<img>"));

    // A bookmark.
    console.browser.run("location.hash = '#/keys?prefix=app/'");
    console.sees("deep/ 1 key colour blue");
    console.browser.run("upload('logo.png', [0, 255, 1], 'image/png')");
    console.sees("logo.png binary 3 B");
    console.browser.run("upload('colour', [65], '')");
    console.sees("colour: not uploaded: the key exists");

    console.click("logo.png");
    console.sees("000000 00 ff 01");
    console.browser.run("upload('new.png', [0, 2], 'image/png')");
    console.answer("Replace the value of app/logo.png?", "Replace");
    console.sees("2 B image/png");
    assert_eq!(console.download("Download"), [0, 2]);
    assert_eq!(get(&mut client, "app/colour"), "blue");

    let puts = Vec::from_iter((0..250).map(|number| format!(r#"{{"put":"many/{number:03}/k","value":""}}"#)));
    let body = format!(r#"{{"then":[{}]}}"#, puts.join(","));
    assert_eq!(client.ask("POST", "/v1/storage/txn", &[], body.as_bytes()).status, 200);
    console.click("Keys");
    console.click("many/");
    console.sees("199/ 1 key Show more");
    console.click("Show more");
    console.sees("199/ 1 key 200/ 1 key");
}

#[test]
#[ignore = "needs a browser: apt-get install chromium"]
fn an_edit_overwrites_no_other_change() {
    let cluster = Cluster::start(1);
    let mut client = cluster.client(0);
    put(&mut client, "a", "one\r\ntwo\r\n");
    let Some(mut console) = Console::open(&format!("{}#/key?key=a", url(&cluster, 0))) else { return };

    console.has_value("Value", "one\ntwo\n");
    put(&mut client, "a", "one\r\n2\r\n");
    console.has_value("Value", "one\n2\n");

    // The other client is faster than the page learns of it.
    console.fill("Value", "mine\n2\n");
    put(&mut client, "a", "theirs\r\n2\r\n");
    console.click("Save");
    console.sees("Not saved: the key was changed meanwhile.");
    console.sees("changed by 127.0.0.1 while you were editing");
    console.sees("like this: - theirs + mine 2");
    console.check_view();
    assert_eq!(get(&mut client, "a"), "theirs\r\n2\r\n");

    // The edit survives a visit to another view.
    console.click("Locks");
    console.sees("Nothing is held");
    console.browser.run("history.back()");
    console.has_value("Value", "mine\n2\n");
    console.click("Save my text anyway");
    console.sees("Saved.");
    assert_eq!(get(&mut client, "a"), "mine\r\n2\r\n");

    console.sees("Undo - theirs + mine");
    console.click("Undo");
    console.answer("a gets its earlier value", "Undo");
    console.has_value("Value", "theirs\n2\n");

    // A double click saves once, and the button shows that it is busy.
    console.fill("Value", "[{\"n\": 12345678901234567890}]");
    console.sees("Valid JSON");
    console.click("Indent JSON");
    console.browser.run("holdWritesAfter(0), click('Save'), click('Save')");
    console.browser.wait("'releaseWrite' in window");
    assert_eq!(console.browser.run("getComputedStyle(control('Save')).cursor"), "progress");
    console.browser.run("releaseWrite()");
    console.sees("Saved.");
    assert_eq!(get(&mut client, "a"), "[\r\n  {\r\n    \"n\": 12345678901234567890\r\n  }\r\n]");

    console.fill("Value", "{\"n\": }");
    console.sees("Not valid JSON");
    console.click("Save");
    console.answer("This is not valid JSON.", "Cancel");
    console.click("Delete");
    console.answer("Delete a?", "Delete");
    console.sees("This key was deleted while you were editing");
    console.click("Discard my text");
    console.has_value("Value", "");
    assert_eq!(get(&mut client, "a"), "");

    // A text field would change these line ends.
    put(&mut client, "a", "mixed\r\nline\nends");
    console.sees("mixed line ends");
    assert!(!console.offers("Save"));
}

#[test]
#[ignore = "needs a browser: apt-get install chromium"]
fn drafts_are_kept_and_saved_with_the_latest_type_and_time_to_live() {
    let cluster = Cluster::start(1);
    let mut client = cluster.client(0);
    put(&mut client, "a?ttl=5d", "1");
    let Some(mut console) = Console::open(&format!("{}#/key?key=a", url(&cluster, 0))) else { return };
    console.has_value("Value", "1");
    console.fill("Value", "mine");

    console.click("Keys");
    console.click("New key");
    console.fill("Key", "b");
    console.fill("Time to live", "1h");
    console.click("Keys");
    // The value stays, so the new type is meant for it. A node would guess another.
    let json = "application/json; charset=utf-8";
    assert_eq!(client.ask("PUT", "/v1/storage/key/a", &[("Content-Type", json)], b"1").status, 200);
    console.click("a");
    console.has_value("Value", "mine");
    console.click("Save my text anyway");
    console.sees("Saved.");
    let saved = client.ask("GET", "/v1/storage/key/a", &[], b"");
    assert_eq!(
        (saved.text().as_str(), saved.header("content-type"), saved.header("keva-ttl")),
        ("mine", Some(json), None)
    );

    console.click("Keys");
    console.click("New key");
    console.has_value("Key", "b");
    console.has_value("Time to live", "1h");
}

#[test]
#[ignore = "needs a browser: apt-get install chromium"]
fn the_keyboard_is_enough() {
    let cluster = Cluster::start(1);
    let mut client = cluster.client(0);
    let Some(mut console) = Console::open(&url(&cluster, 0)) else { return };

    console.enter("New key");
    console.browser.wait("document.activeElement === control('Key')");
    console.browser.type_text("b/typed");
    console.tab_to("Value");
    console.browser.type_text("text");
    console.tab_to("Time to live");
    console.browser.type_text("5h");
    console.check_view();
    console.enter("Save");
    console.sees("expires in");
    assert_eq!(get(&mut client, "b/typed"), "text");

    // The focus stays on its key while others come.
    console.enter("b/");
    console.tab_to("typed");
    put(&mut client, "b/first", "1");
    console.sees("first 1");
    assert_eq!(console.browser.run("document.activeElement === control('typed')"), true);
    console.browser.press("/");
    console.browser.type_text("fir");
    console.browser.wait("control('typed') === undefined");

    console.enter("first");
    console.enter("Delete");
    console.sees("Delete b/first?");
    console.check_view();
    console.browser.press("Escape");
    console.browser.wait("document.activeElement === control('Delete') && !document.querySelector('dialog')");
    console.browser.press("Enter");
    console.sees("Delete b/first?");
    console.enter("Delete");
    console.sees("Deleted.");
    console.browser.wait("document.activeElement.matches('h1')");

    console.enter("Help");
    console.enter("Hidden values");
    console.browser.wait("document.activeElement.id === 'help-hidden-values'");
    console.check_view();
}

#[test]
#[ignore = "needs a browser: apt-get install chromium"]
fn a_value_that_is_forgotten_during_the_dialog_is_not_restored() {
    let cluster = Cluster::start(1);
    let mut client = cluster.client(0);
    let written = client.ask("PUT", "/v1/storage/key/a", &[], b"secret");
    let revision = written.revision().expect("a write has one");
    let restore = format!("Restore revision {revision}");
    let Some(mut console) = Console::open(&url(&cluster, 0)) else { return };
    console.click("a");
    console.sees("created it");
    client.ask("DELETE", "/v1/storage/key/a", &[], b"");
    console.sees("deleted it");

    console.click(&restore);
    console.sees(&format!("{restore}?"));
    client.ask("DELETE", "/v1/storage/key/a?forget", &[], b"");
    console.answer(&restore, "Restore");
    console.sees("the history no longer has that value");
    assert_eq!(get(&mut client, "a"), "");
}

#[test]
#[ignore = "needs a browser: apt-get install chromium"]
fn any_listed_version_is_restored() {
    let cluster = Cluster::start(1);
    let mut client = cluster.client(0);
    let first = client.ask("PUT", "/v1/storage/key/a", &[("Content-Type", "image/png")], b"\xff");
    let restore = format!("Restore revision {}", first.revision().expect("a write has one"));
    put(&mut client, "a", "second");
    put(&mut client, "a", "third");
    let Some(mut console) = Console::open(&url(&cluster, 0)) else { return };
    console.click("a");

    console.click(&restore);
    console.sees("a gets its earlier value");
    put(&mut client, "a", "theirs");
    console.answer(&restore, "Restore");
    console.sees("Not restored: the key was changed meanwhile.");
    assert_eq!(get(&mut client, "a"), "theirs");
    console.check_view();

    client.ask("DELETE", "/v1/storage/key/a", &[], b"");
    console.sees("deleted it");
    console.click(&restore);
    console.answer(&restore, "Restore");
    console.sees("Restored.");
    let restored = client.ask("GET", "/v1/storage/key/a", &[], b"");
    assert!(restored.body == b"\xff" && restored.header("content-type") == Some("image/png"));

    put(&mut client, "a?ttl=1h", "held");
    console.has_value("Value", "held");
    assert!(!console.offers(&restore));
}

#[test]
#[ignore = "needs a browser: apt-get install chromium"]
fn a_list_hides_secrets_until_the_viewer_asks() {
    let cluster = Cluster::start(1);
    let mut client = cluster.client(0);
    let long_url = format!("postgres://app:s3cr3t/{}@db/app", "0".repeat(200));
    let secrets = [
        ("long", long_url.as_str()),
        ("repository", "https://s3cr3t@git/app"),
        ("MASTERKEY", "s3cr3t"),
        ("DB_PASSWORD", "s3cr3t-1"),
        ("apiKey", "s3cr3t-2"),
        ("server.key", "s3cr3t-3"),
        ("url", "postgres://app:s3cr3t-4@db/app"),
        ("settings", r#"{"user": "app", "password": "s3cr3t-5"}"#),
    ];
    let plain = [("keyboard", "german"), ("a%20b", "one"), ("a%20%20b", "two"), ("site", "http://db:80/a@b")];
    for (key, value) in secrets.into_iter().chain(plain) {
        put(&mut client, key, value);
    }
    let Some(mut console) = Console::open(&url(&cluster, 0)) else { return };
    console.sees("DB_PASSWORD Show hidden");
    assert!(console.shows("keyboard german") && console.shows("site http://db:80/a@b"));
    assert_eq!(console.browser.run("document.body.innerHTML.includes('s3cr3t')"), false);
    assert_eq!(console.browser.run("document.body.innerText.includes('a  b')"), true);
    console.check_view();

    console.enter("Show the value of DB_PASSWORD");
    console.sees("DB_PASSWORD Hide s3cr3t-1");
    assert!(!console.shows("s3cr3t-2"));
    console.click("Locks");
    console.browser.wait("document.title === 'Locks – Keva: host1'");
    console.click("Keys");
    console.sees("DB_PASSWORD Show hidden");

    let overwrite = client.ask("PUT", "/v1/storage/key/DB_PASSWORD", &[], b"other");
    console.click("Changes");
    console.click(&format!("Undo revision {}", overwrite.revision().expect("a write has one")));
    console.sees("DB_PASSWORD gets its earlier value");
    assert!(!console.shows("s3cr3t"));
}

#[test]
#[ignore = "needs a browser: apt-get install chromium"]
fn a_hidden_tab_gives_its_connection_back() {
    let cluster = Cluster::start(1);
    let mut client = cluster.client(0);
    let Some(mut console) = Console::open(&url(&cluster, 0)) else { return };
    console.browser.run(
        "window.waits = []; const send = fetch;
         window.fetch = (url, options) => {
           if (url.includes('wait=')) waits.push(options.signal);
           return send(url, options);
         }; null",
    );
    put(&mut client, "a", "1");
    console.sees("a 1");
    console.browser.wait("waits.some((signal) => !signal.aborted)");

    let show = |is_shown: bool| {
        format!(
            "Object.defineProperty(document, 'hidden', {{ value: !{is_shown}, configurable: true }});
             document.dispatchEvent(new Event('visibilitychange')); waits.every((signal) => signal.aborted)"
        )
    };
    assert_eq!(console.browser.run(&show(false)), true);
    put(&mut client, "b", "2");
    console.browser.run(&show(true));
    console.sees("b 2");
}

#[test]
#[ignore = "needs a browser: apt-get install chromium"]
fn a_key_can_be_deleted_before_the_page_has_read_its_own_save() {
    let cluster = Cluster::start(1);
    let mut client = cluster.client(0);
    put(&mut client, "a", "one");
    let Some(mut console) = Console::open(&format!("{}#/key?key=a", url(&cluster, 0))) else { return };
    console.has_value("Value", "one");

    console.browser.run("stallReads()");
    console.fill("Value", "two");
    console.click("Save");
    console.sees("Saved.");
    console.click("Delete");
    console.answer("Delete a?", "Delete");
    console.sees("Deleted.");
    assert_eq!(get(&mut client, "a"), "");
}
