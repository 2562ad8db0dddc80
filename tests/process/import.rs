//! `keva import`: files of Keva, Consul and etcd, and `.env` files.

use std::fs::File;

use serde_json::{Value, json};

use crate::program::{HOLDER, outcome, write};
use crate::used::{Age, test_on_both_ages};
use support::caller::{Caller, Running};
use support::cluster::{Cluster, ClusterOptions};
use support::launch;

const CONSUL: &str = r#"[
	{"key": "app/", "flags": 0, "value": ""},
	{"key": "app/logo", "flags": 7, "value": "/wAK"},
	{"key": "app/lock", "flags": 3304740253564472344, "value": ""}
]
"#;
/// The keys `/app/logo`, `/app/empty` and `/app/lock`.
const ETCD: &str = concat!(
    r#"{"header":{"cluster_id":1,"member_id":2,"revision":4,"raft_term":2},"kvs":["#,
    r#"{"key":"L2FwcC9sb2dv","create_revision":2,"mod_revision":2,"version":1,"value":"/wAK"},"#,
    r#"{"key":"L2FwcC9lbXB0eQ==","create_revision":3,"mod_revision":3,"version":1},"#,
    r#"{"key":"L2FwcC9sb2Nr","create_revision":4,"mod_revision":4,"version":1,"value":"bWU=","lease":9}"#,
    r#"],"count":3}"#,
);

/// Runs `keva import file` with these options, for a file with this content.
#[track_caller]
fn import(caller: &Caller, content: impl AsRef<[u8]>, options: &str) -> (i32, String, String) {
    write(caller.directory.join("file"), content);
    let mut words = vec!["import", "file", "--timeout", "4m"];
    words.extend(options.split_whitespace());
    outcome(&mut caller.keva(&words))
}

fn export(caller: &Caller, prefix: &str) -> String {
    let (code, output, errors) = outcome(&mut caller.keva(&["get", "--prefix", prefix, "--timeout", "4m"]));
    assert_eq!((code, errors.as_str()), (0, ""));
    output
}

/// The user's keys without the prefix, each with its value and whether it has a time to live.
fn keys(caller: &Caller, prefix: &str) -> Vec<(String, Value, bool)> {
    let parse = |line: &str| {
        let json: Value = serde_json::from_str(line).expect("JSON");
        let key = json["key"].as_str().expect("a key")[prefix.len()..].to_owned();
        let value = json.get("value").cloned().unwrap_or_else(|| json!({"base64": json["value_base64"]}));
        (key, value, json.get("ttl").is_some())
    };
    export(caller, prefix).lines().filter(|line| !line.contains("\"_services/")).map(parse).collect()
}

fn consul_and_etcd_arrive_with_a_word_about_what_is_lost(age: Age) {
    let cluster = age.start(1);
    let caller = Caller::new(&cluster, "caller");
    let logo = (String::from("logo"), json!({"base64": "/wAK"}), false);
    let empty = |key: &str| (key.to_owned(), json!(""), false);

    let (code, output, errors) = import(&caller, CONSUL, "");
    assert_eq!((code, output.as_str(), errors.lines().count()), (2, "", 2), "{errors}");
    assert!(errors.contains("1 key (app/lock) had a lease or a session, which cannot be"), "{errors}");
    assert!(errors.contains("1 key (app/logo) had flags"), "{errors}");
    assert_eq!(import(&caller, CONSUL, "--force"), (0, "3\n".into(), String::new()));
    assert_eq!(keys(&caller, "app/"), [empty(""), empty("lock"), logo.clone()]);

    // The user follows the advice, and imports again.
    assert!(import(&caller, ETCD, "").2.contains("--lease-ttl TIME"));
    let (code, output, errors) = import(&caller, ETCD, "--lease-ttl 1h");
    assert!(code == 0 && output == "3\n" && errors.contains("(/app/lock) had a lease"), "{errors}");
    assert_eq!(keys(&caller, "/app/"), [empty("empty"), ("lock".into(), json!("me"), true), logo.clone()]);

    let (code, output, errors) = import(&caller, ETCD, "--skip-leased --strip-prefix /app/ --prefix new/");
    assert!(code == 0 && output == "2\n" && errors.contains("left out"), "{errors}");
    assert_eq!(keys(&caller, "new/"), [empty("empty"), logo]);
}

#[test]
fn a_listing_of_version_2_of_etcd_gives_its_keys() {
    let cluster = Cluster::start(1);
    let caller = Caller::new(&cluster, "caller");
    let colour = json!({"key": "/app/colour", "value": "blue", "modifiedIndex": 4});
    let hosts = json!({"key": "/app/hosts", "dir": true, "ttl": 3600, "nodes": [{"key": "/app/hosts/a", "value": ""}]});
    let listing = |node: Value| json!({"action": "get", "node": node}).to_string();
    let expected = [("colour".into(), json!("blue"), false), ("hosts/a".into(), json!(""), true)];

    let whole =
        listing(json!({"dir": true, "nodes": [{"key": "/app", "dir": true, "nodes": [colour, hosts]}]}));
    for (prefix, format) in [("a", ""), ("b", "--format etcd")] {
        let (code, _, errors) = import(&caller, &whole, &format!("--prefix {prefix} {format}"));
        assert_eq!(code, 0, "{errors}");
        assert_eq!(keys(&caller, &format!("{prefix}/app/")), expected);
    }

    let shallow = listing(json!({"dir": true, "nodes": [colour, {"key": "/db", "dir": true}]}));
    let (code, output, errors) = import(&caller, shallow, "");
    assert!(code == 2 && output.is_empty() && errors.contains("1 folder (/db) had no keys"), "{errors}");
    let recursive = listing(json!({"dir": true, "nodes": [hosts, {"key": "/db", "dir": true}]}));
    assert_eq!(import(&caller, recursive, "--prefix d --allow-empty").1, "1\n", "that folder is empty");
    let error = r#"{"errorCode":100,"message":"Key not found","cause":"/ap","index":4}"#;
    assert_eq!(import(&caller, error, "").0, 2);

    assert_eq!(import(&caller, listing(json!({"name": "a"})), "--prefix c/").1, "2\n", "these are settings");
}

/// Each batch has a thread, and the allocator of glibc likes to reserve 64 MiB for each thread.
#[test]
fn many_batches_fit_into_a_small_address_space() {
    let cluster = Cluster::start(1);
    let caller = Caller::new(&cluster, "caller");
    let lines: Vec<String> =
        (0..100_000).map(|number| format!("KEY_{number}=value number {number:08}")).collect();
    write(caller.directory.join("file"), lines.join("\n"));

    let mut command = launch::command("sh");
    command.args(["-c", "ulimit -c 0; ulimit -v 262144; exec keva import file --timeout 4m"]);
    command.current_dir(&caller.directory).env("KEVA_ENDPOINT", &caller.endpoints);
    let output = command.output().expect("there is a shell");
    assert!(output.status.success() && output.stdout == b"100000\n", "{output:?}");
}

#[test]
fn an_export_of_many_batches_is_copied_through_a_pipe_while_a_node_is_down() {
    let mut cluster = Cluster::start(3);
    let caller = Caller::new(&cluster, "caller");
    cluster.node(0).kill();

    let mut lines = vec![
        json!({"key": "a/../\"$(x)\"\n\0//", "value": "$(x) 'y'\r\n"}),
        json!({"key": "a/../large", "value_base64": "////".repeat(300_000), "ttl": 3600}),
    ];
    lines.extend((0..1100).map(|number| json!({"key": format!("a/{number}"), "value": number.to_string()})));
    let file: Vec<String> = lines.iter().map(Value::to_string).collect();
    let (code, output, errors) = import(&caller, file.join("\n"), "--format keva");
    assert_eq!((code, output.as_str()), (0, "1102\n"));
    assert!(errors.lines().count() == 2 && errors.contains("created a/../large again"), "{errors}");
    assert!(errors.contains("the import took several revisions"), "{errors}");
    let original = keys(&caller, "a/");
    assert_eq!(original[0], ("../\"$(x)\"\n\0//".into(), json!("$(x) 'y'\r\n"), false));
    assert!(original[1] == ("../large".into(), json!({"base64": "////".repeat(300_000)}), true));

    write(caller.directory.join("export"), export(&caller, "a/"));
    let mut copy = caller.keva(&["import", "-", "--strip-prefix", "a/", "--prefix", "b/", "--timeout", "4m"]);
    copy.stdin(File::open(caller.directory.join("export")).expect("it was written"));
    let (code, output, errors) = Running(copy.spawn().expect("it starts")).end();
    assert_eq!((code, output.as_str()), (Some(0), "1102\n"), "{errors}");
    assert!(errors.lines().count() == 2 && errors.contains("created b/../large again"), "{errors}");
    assert!(errors.contains("to take all of it back: keva undo --to-rev"), "{errors}");
    assert!(original.len() == 1102 && keys(&caller, "b/") == original);
}

#[test]
fn an_env_file_gives_the_same_keys_however_it_was_saved() {
    let cluster = Cluster::start(1);
    let caller = Caller::new(&cluster, "caller");
    let clean = "DB_URL=postgres://db/app?a=b#c\nEMPTY=\nGREETING='gr\u{fc}\u{df} dich\nzweimal'\n";
    let edited = "\u{feff}# the app\r\nexport DB_URL = \"postgres://db/app?a=b#c\" # main\r\n\r\n\
                  EMPTY= # later\r\n  GREETING=\"gr\u{fc}\u{df} dich\r\nzweimal\"";
    let utf16: Vec<u8> = edited.encode_utf16().flat_map(u16::to_le_bytes).collect();

    let expected =
        [("DB_URL", "postgres://db/app?a=b#c"), ("EMPTY", ""), ("GREETING", "gr\u{fc}\u{df} dich\nzweimal")]
            .map(|(key, value)| (key.to_owned(), json!(value), false));
    for (prefix, content) in [("a/", clean.as_bytes()), ("b/", edited.as_bytes()), ("c/", &utf16)] {
        assert_eq!(import(&caller, content, &format!("--prefix {prefix}")), (0, "3\n".into(), String::new()));
        assert_eq!(keys(&caller, prefix), expected, "{prefix}");
    }

    assert_eq!(import(&caller, "A=$(touch ran)", "--prefix d/ --force").0, 0);
    assert_eq!(keys(&caller, "d/"), [("A".into(), json!("$(touch ran)"), false)]);
}

fn a_refused_file_changes_no_key(age: Age) {
    let cluster = age.start_with(&ClusterOptions::new(1).settings("[limits]\nmax_value_size = '4KiB'\n"));
    let caller = Caller::new(&cluster, "caller");
    caller.check(&["put", "Z", "old", "--timeout", "4m"], 0, "", "");
    let before = export(&caller, "");

    // More than one batch comes before each mistake.
    let good = (0..1001).map(|number| format!("A{number}=1\n")).collect::<Vec<_>>().concat().into_bytes();
    let after_good = |line: &[u8]| [&good, line].concat();
    let rows = [
        (after_good(b"B='open"), 2, "cannot import file: line 1002: the value of B lacks"),
        (after_good(b"B=M\xfcller"), 2, "line 1002: it is not UTF-8"),
        (
            after_good(format!("B={}", "v".repeat(4097)).as_bytes()),
            1,
            "cannot write B: its value has 4097 bytes",
        ),
        (after_good(b"Z=new"), 1, "1 key (Z) exists already; add --overwrite"),
        (ETCD.as_bytes()[..200].to_vec(), 2, "it ends in the middle"),
        (b"\x1f\x8b\x08".to_vec(), 2, "gunzip"),
        (b"[]\n".to_vec(), 2, "it has no keys"),
        (Vec::new(), 2, "it has no keys"),
        (b"A=\nB=\n".to_vec(), 2, "all its values are empty"),
    ];
    for (content, expected_code, reason) in rows {
        let (code, output, errors) = import(&caller, content, "");
        assert!(code == expected_code && output.is_empty() && errors.contains(reason), "{reason}: {errors}");
    }
    assert_eq!(import(&caller, "", "--allow-empty"), (0, "0\n".into(), String::new()));

    let (code, output, errors) = import(&caller, "Z=new\nA=1", "--overwrite --dry-run");
    assert_eq!(code, 0, "{errors}");
    assert_eq!(output, "create A\noverwrite Z\n");
    assert_eq!(export(&caller, ""), before);
}

fn overwriting_spares_a_held_lock(age: Age) {
    let cluster = age.start(1);
    let caller = Caller::new(&cluster, "caller");
    caller.check(&["put", "LOCK", HOLDER, "--ttl", "1h", "--timeout", "4m"], 0, "", "");
    caller.check(&["put", "A", "old", "--timeout", "4m"], 0, "", "");

    let (code, output, errors) = import(&caller, "A=new\nLOCK=thief", "--overwrite");
    assert!(
        code == 1 && output == "1\n" && errors.contains("To import it, first stop its client, and delete it"),
        "{errors}"
    );
    assert_eq!(keys(&caller, ""), [("A".into(), json!("new"), false), ("LOCK".into(), json!(HOLDER), true)]);
}

fn a_key_that_returns_with_a_time_to_live_is_named(age: Age) {
    let cluster = age.start(1);
    let caller = Caller::new(&cluster, "caller");
    caller.check(&["put", "existing", "old", "--timeout", "4m"], 0, "", "");

    let line = |key: &str| json!({"key": key, "revision": 1, "value": "new", "ttl": 3600}).to_string();
    let (code, output, errors) = import(&caller, line("existing") + &line("lock"), "--overwrite");
    assert_eq!((code, output.as_str()), (0, "2\n"), "{errors}");
    assert!(errors.contains("created lock again") && errors.contains("let it expire"), "{errors}");
    assert_eq!(
        keys(&caller, ""),
        [("existing".into(), json!("new"), true), ("lock".into(), json!("new"), true)]
    );
}

#[cfg(feature = "tls")]
#[test]
fn a_missing_right_for_the_first_or_the_last_key_is_found_before_any_write() {
    use crate::admin::access::{assert_fails, start, succeed};

    let cluster = start(ClusterOptions::new(1));
    succeed(&cluster, "access add web --read= --write M_");
    for key in ["A", "Z"] {
        write(cluster.directory().join("file"), format!("M_=longest\n{key}=1"));
        let reason = format!("nothing was imported: cannot write {key}");
        assert_fails(&cluster, "import file --access-file web.access --timeout 4m", 1, &reason);
    }
}

#[test]
fn a_named_format_gives_the_keys_of_the_detected_one() {
    let cluster = Cluster::start(1);
    let caller = Caller::new(&cluster, "caller");
    for (format, content) in
        [("consul", CONSUL), ("etcd", ETCD), ("env", "A='b c'"), ("json", r#"{"a": "b"}"#)]
    {
        assert_eq!(import(&caller, content, &format!("--prefix detected/{format}/ --force")).0, 0);
        assert_eq!(
            import(&caller, content, &format!("--prefix named/{format}/ --format {format} --force")).0,
            0
        );
    }
    let named = keys(&caller, "named/");
    assert_eq!(named.len(), 8, "{named:?}");
    assert_eq!(named, keys(&caller, "detected/"));
}

#[test]
fn properties_in_latin_1_need_their_encoding() {
    let cluster = Cluster::start(1);
    let caller = Caller::new(&cluster, "caller");
    let content = b"menu=caf\xe9\\n\\r\\f\r";
    let (code, _, errors) = import(&caller, content, "--format properties");
    assert!(code == 2 && errors.contains("--encoding latin1"), "{errors}");

    let imported = import(&caller, content, "--format properties --encoding latin1");
    assert_eq!(imported, (0, "1\n".into(), String::new()));
    assert_eq!(keys(&caller, ""), [(String::from("menu"), json!("caf\u{e9}\n\r\u{c}"), false)]);
}

#[test]
fn another_encoding_is_not_read_as_latin_1() {
    let cluster = Cluster::start(1);
    let caller = Caller::new(&cluster, "caller");
    for (content, cause) in [("MENU=caf\u{e9}".as_bytes(), "valid UTF-8"), (b"PRICE=5 \x80", "CP1252")] {
        let (code, _, errors) = import(&caller, content, "--format properties --encoding latin1");
        assert!(code == 2 && errors.contains(cause), "{errors}");
    }
    assert_eq!(keys(&caller, ""), []);
}

#[test]
fn a_byte_order_mark_overrules_the_named_encoding() {
    let cluster = Cluster::start(1);
    let caller = Caller::new(&cluster, "caller");
    assert_eq!(import(&caller, "\u{feff}MENU=caf\u{e9}", "--encoding latin1").0, 0);
    assert_eq!(keys(&caller, ""), [(String::from("MENU"), json!("caf\u{e9}"), false)]);
}

#[test]
fn half_a_character_in_json_imports_nothing() {
    let cluster = Cluster::start(1);
    let caller = Caller::new(&cluster, "caller");
    let (code, _, errors) = import(&caller, r#"{"a": "whole", "b": "\ud83d"}"#, "");
    assert!(code != 0 && errors.contains("incomplete Unicode character"), "{errors}");
    assert_eq!(keys(&caller, ""), []);
}

test_on_both_ages!(
    consul_and_etcd_arrive_with_a_word_about_what_is_lost,
    a_refused_file_changes_no_key,
    overwriting_spares_a_held_lock,
    a_key_that_returns_with_a_time_to_live_is_named,
);
