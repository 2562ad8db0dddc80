//! `keva restore` into a new cluster whose revisions are behind, and into a cluster that is in use.

use std::io::{BufReader, Write as _};
use std::net::TcpListener;
use std::process::Stdio;

use crate::program::{HOLDER, keva, outcome, read_request, write};
use crate::used::{Age, test_on_both_ages};
use support::cluster::{Cluster, ClusterOptions};
use support::disks::{empty_directory, put};
use support::http_client::Connection;
use support::launch;

/// Writes the backup `saved`, as an earlier release would have.
fn write_backup(cluster: &Cluster, revision: u64, lines: &[&str]) {
    let mut text = format!("{{\"keva_snapshot\":1,\"revision\":{revision},\"keys\":{}}}\n", lines.len());
    text.extend(lines.iter().flat_map(|line| [line, "\n"]));
    let checksum = crc32c::crc32c(text.as_bytes());
    write(cluster.directory().join("saved"), format!("{text}{{\"crc32c\":\"{checksum:08x}\"}}\n"));
}

/// Runs a command that must succeed. Returns its standard output and standard error.
#[track_caller]
fn run(cluster: &Cluster, line: &str) -> (String, String) {
    run_with_code(cluster, line, 0)
}

#[track_caller]
fn run_with_code(cluster: &Cluster, line: &str, expected_code: i32) -> (String, String) {
    let mut command = keva(cluster.directory());
    command.args(line.split(' ')).env("KEVA_ENDPOINT", cluster.client_address(0).to_string());
    let (code, output, errors) = outcome(&mut command);
    assert_eq!(code, expected_code, "{line}: {errors}");
    (output, errors)
}

/// The value of a key. It is empty if the key does not exist.
fn value(cluster: &Cluster, key: &str) -> String {
    cluster.client(0).ask("GET", &format!("/v1/storage/key/{key}"), &[], b"").text()
}

fn revision(cluster: &Cluster) -> u64 {
    cluster.client(0).ask("GET", "/v1/storage/keys", &[], b"").revision().expect("a revision")
}

fn syncs(cluster: &Cluster) -> u64 {
    let metrics = cluster.client(0).ask("GET", "/metrics", &[], b"").text();
    let count = metrics.lines().find_map(|line| line.strip_prefix("keva_sync_duration_seconds_count "));
    count.expect("the metric exists").parse().expect("a number")
}

#[test]
fn a_large_gap_of_revisions_only_warns() {
    for saved in [150_000, 1_000_000_000_000] {
        let cluster = Cluster::start(1);
        write_backup(&cluster, saved, &[r#"{"put":"a","value":"1"}"#]);
        let (count, errors) = run(&cluster, "restore --merge saved");
        assert_eq!((count.as_str(), value(&cluster, "a").as_str()), ("1\n", "1"));
        assert!(errors.contains("must read the keys again"), "{errors}");
    }
}

fn fencing_number(cluster: &Cluster) -> u64 {
    let (output, _) = run(cluster, "lock db --timeout 4m -- printenv KEVA_LOCK_REVISION");
    output.trim_end().parse().expect("a number")
}

#[test]
fn a_lock_that_was_taken_after_the_backup_is_outranked_or_the_restore_warns() {
    let lost = Cluster::start(1);
    run(&lost, "put a 1");
    run(&lost, "backup saved");
    let saved = lost.directory().join("saved");
    for _ in 0..20 {
        assert_eq!(put(&mut lost.client(0), "a", "2").status, 200);
    }
    let before = fencing_number(&lost);
    let merge = format!("restore --merge {}", saved.display());
    let warns = |cluster: &Cluster| run(cluster, &merge).1.contains("fencing numbers of locks can fall");
    assert!(!warns(&lost));

    let running = Cluster::start(1);
    assert!(warns(&running));
    assert!(fencing_number(&running) < before);
    assert!(warns(&running), "it has passed the backup, but not the lock");

    let mut founded = Cluster::create(&ClusterOptions::new(1));
    let directory = founded.node(0).working_directory().display().to_string();
    run(&lost, &format!("restore --working-directory {directory} --node-identity host1 saved"));
    founded.start_node(0);
    assert!(fencing_number(&founded) > before);
    assert!(!warns(&founded));
}

/// It would repeat fencing numbers, and accept a root token that the lost cluster had replaced.
#[test]
fn a_whole_backup_of_another_cluster_needs_merge() {
    let lost = Cluster::start(1);
    run(&lost, "put app/a 1");
    run(&lost, "backup saved");
    let saved = lost.directory().join("saved").display().to_string();

    let new = Cluster::start(1);
    for options in [&[][..], &["--dry-run"], &["--force"], &["--tokens"], &["--prefix=", "--force"]] {
        let words = [&["restore", &saved], options].concat();
        let (code, _, errors) = super::keva(new.directory(), new.client_address(0), &words);
        let advice = errors.split_once("--working-directory").map(|(_, rest)| rest);
        assert!(code == 1 && advice.is_some_and(|rest| rest.contains("--merge")), "{options:?}: {errors}");
    }
    assert_eq!(value(&new, "app/a"), "");
    assert_eq!(run(&new, &format!("restore --prefix app/ {saved}")).0, "1\n");
}

#[test]
fn a_small_gap_of_revisions_is_closed_with_few_syncs() {
    const GAP: u64 = 8_000;
    let cluster = Cluster::start(1);
    write_backup(&cluster, GAP, &[r#"{"put":"a","value":"1"}"#]);
    let before = syncs(&cluster);

    run(&cluster, "restore --merge saved");
    assert!(revision(&cluster) > GAP);
    let used = syncs(&cluster) - before;
    assert!(used < GAP / 20, "{used} syncs");
}

/// The node has fewer connections than a restore would use. The last line repeats the first key.
#[test]
fn many_batches_are_restored_and_reported_in_order() {
    let mut cluster =
        Cluster::start_with(&ClusterOptions::new(1).settings("[limits]\nclient_connections = 2\n"));
    assert_eq!(put(&mut cluster.client(0), "15?ttl=1h", HOLDER).status, 200);
    let long = "v".repeat(140_000);
    let mut lines: Vec<String> =
        (10..22).map(|key| format!(r#"{{"put":"{key}","value":"{long}"}}"#)).collect();
    lines.push(r#"{"put":"10","value":"last"}"#.to_owned());
    write_backup(&cluster, 1, &lines.iter().map(String::as_str).collect::<Vec<&str>>());

    let (plan, _) = run(&cluster, "restore --merge --dry-run saved");
    let keys: Vec<&str> = plan.lines().map(|line| &line[line.len() - 2..]).collect();
    assert_eq!(keys.join(" "), "10 11 12 13 14 15 16 17 18 19 20 21 10");

    assert_eq!(run(&cluster, "restore --merge saved").0, "12\n");

    // The connections of the command count towards the limit until the node has read their ends.
    cluster.node(0).kill();
    cluster.start_node(0);
    let mut client = cluster.client(0);
    let texts = ["key/10", "key/15", "keys?count"]
        .map(|path| client.ask("GET", &format!("/v1/storage/{path}"), &[], b"").text());
    assert_eq!(texts, ["last", HOLDER, "12\n"]);
}

/// Keys as a backup has them, keys as they are now, and whether a restore into the cluster in use writes them. A
/// client renews each key that has a time to live now.
const KEYS: [(&str, Option<&str>, bool); 17] = [
    ("app/config", Some(""), true),
    ("app/deleted", None, true),
    ("app/expired?ttl=1h", None, true),
    ("app/lock?ttl=1h", Some("?ttl=1h"), false),
    ("app/members/a?ttl=1h", Some("?ttl=1h"), false),
    ("app/now-a-lock", Some("?ttl=1h"), false),
    ("db/main/sync", Some(""), false),
    ("service/pg/leader?ttl=1h", None, false),
    ("service/pg/members/gone?ttl=1h", None, false),
    ("service/pg/sync", Some(""), false),
    ("service/pg2/config", Some(""), true),
    ("service/pg2/members/static", Some(""), true),
    ("terraform/a/lock", None, false),
    ("terraform/a/lock-id", None, false),
    ("terraform/a/state", Some(""), true),
    ("terraform/b/lock/state", None, true),
    ("terraform/lock", None, true),
];

fn without_query(target: &str) -> &str {
    target.split('?').next().expect("a key")
}

/// A cluster whose keys have changed since the backup `saved`, and in which two Patroni clusters run.
fn cluster_in_use(age: Age) -> Cluster {
    let cluster = age.start(1);
    let mut client = cluster.client(0);
    for (target, ..) in KEYS {
        assert_eq!(put(&mut client, target, "old").status, 200);
    }
    run(&cluster, "backup saved");
    assert_eq!(client.ask("DELETE", "/v1/storage/keys?all", &[], b"").status, 200);

    for (target, query, _) in KEYS {
        if let Some(query) = query {
            let key = without_query(target);
            assert_eq!(put(&mut client, &format!("{key}{query}"), "new").status, 200);
            if !query.is_empty() {
                assert_eq!(
                    client.ask("POST", &format!("/v1/storage/key/{key}{query}&renew"), &[], b"").status,
                    200
                );
            }
        }
    }
    assert_eq!(put(&mut client, "service/pg/members/host2?ttl=1h", "new").status, 200);
    assert_eq!(
        put(&mut client, "db/main/members/host2?ttl=1h", r#"{"conn_url":"postgres://h"}"#).status,
        200
    );
    cluster
}

fn locks_and_a_running_patroni_are_skipped_unless_the_cluster_is_empty(age: Age) {
    let cluster = cluster_in_use(age);
    let (count, errors) = run_with_code(&cluster, "restore --merge saved", 1);
    for (target, now, is_written) in KEYS {
        let key = without_query(target);
        let expected = if is_written { "old" } else { now.map_or("", |_| "new") };
        assert_eq!(value(&cluster, key), expected, "{key}");
    }
    assert_eq!(count, format!("{}\n", 8 + age.keys()));
    for name in ["in service/pg/:", "in db/main/:", "terraform/a/lock:", "app/lock:", "app/now-a-lock:"] {
        assert_eq!(errors.matches(name).count(), 1, "{name} {errors}");
    }
    assert_eq!(errors.matches("again, with a time to live").count(), 1, "{errors}");
    assert!(errors.contains("created app/expired again"), "{errors}");

    assert_eq!(cluster.client(0).ask("DELETE", "/v1/storage/keys?all", &[], b"").status, 200);
    let (count, errors) = run(&cluster, "restore --merge saved");
    assert_eq!(count, format!("{}\n", KEYS.len() + age.keys()));
    let is_about_pings_or_tokens =
        |line: &str| line.contains("the ping of a job") || line.contains("these tokens");
    match age {
        Age::New => assert_eq!(errors, ""),
        Age::Used => assert_eq!(errors.lines().find(|line| !is_about_pings_or_tokens(line)), None),
    }
}

fn a_dry_run_tells_what_a_restore_with_a_prefix_does(age: Age) {
    let cluster = cluster_in_use(age);
    let before = revision(&cluster);
    let (plan, _) = run_with_code(&cluster, "restore --merge --dry-run --prefix terraform/a/ saved", 1);
    assert_eq!(plan, "skip terraform/a/lock\nskip terraform/a/lock-id\noverwrite terraform/a/state\n");
    assert_eq!(run(&cluster, "restore --dry-run --prefix app/del saved").0, "create app/deleted\n");
    assert_eq!(revision(&cluster), before);

    assert_eq!(run_with_code(&cluster, "restore --merge --prefix terraform/a/ saved", 1).0, "1\n");
    assert_eq!(run(&cluster, "restore --prefix app/del saved").0, "1\n");
    // The members are outside of this prefix, and the cluster has no key inside of it.
    assert_eq!(run_with_code(&cluster, "restore --prefix service/pg/leader saved", 1).0, "0\n");
    let values = ["terraform/a/state", "app/deleted", "app/config"].map(|key| value(&cluster, key));
    assert_eq!(values, ["old", "old", "new"]);

    assert_eq!(
        run(&cluster, "restore --prefix app/ --working-directory new --node-identity a saved").0,
        "6\n"
    );
}

#[test]
fn a_key_after_many_pings_is_not_overwritten_without_merge() {
    let cluster = Age::Used.start(1);
    assert_eq!(put(&mut cluster.client(0), "colour", "new").status, 200);
    run(&cluster, "backup saved");

    let (code, _, errors) =
        super::keva(cluster.directory(), cluster.client_address(0), &["restore", "saved"]);
    assert!(code == 1 && errors.contains("has keys already"), "{errors}");
    assert_eq!(value(&cluster, "colour"), "new");
}

fn a_dry_run_names_some_keys_that_return_with_a_time_to_live(age: Age) {
    let cluster = age.start(1);
    assert_eq!(put(&mut cluster.client(0), "other", "1").status, 200);
    let lines: Vec<String> =
        (100..203).map(|key| format!(r#"{{"put":"{key}","value":"","ttl":"1h"}}"#)).collect();
    write_backup(&cluster, 1, &lines.iter().map(String::as_str).collect::<Vec<&str>>());

    let (plan, errors) = run(&cluster, "restore --merge --dry-run saved");
    assert_eq!(plan.matches("create ").count(), 103);
    assert_eq!(errors.matches("would create ").count(), 100, "{errors}");
    assert!(errors.contains(" 3 more keys"), "{errors}");
    assert_eq!(value(&cluster, "100"), "");
}

#[test]
fn a_lock_that_is_taken_during_the_restore_stays() {
    let cluster = Cluster::start(1);
    assert_eq!(put(&mut cluster.client(0), "other", "1").status, 200);
    let lines = ["a", "lock", "z"].map(|key| format!(r#"{{"put":"{key}","value":"old","ttl":"1h"}}"#));
    write_backup(&cluster, 1, &lines.each_ref().map(String::as_str));

    let proxy = TcpListener::bind("127.0.0.1:0").expect("a port");
    let endpoint = proxy.local_addr().expect("it listens").to_string();
    let mut restore = keva(cluster.directory());
    restore.args(["restore", "--merge", "saved", "--timeout", "4m", "--endpoint", &endpoint]);
    let restore = restore.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("it starts");

    let mut stream = BufReader::new(proxy.accept().expect("it connects").0);
    while let Some(request) = read_request(&mut stream) {
        if request.starts_with("POST") {
            assert_eq!(put(&mut cluster.client(0), "lock?ttl=1h", "new").status, 200);
        }
        let answer = Connection::raw(cluster.client_address(0), request).answer();
        let (status, body) = (answer.status, answer.text());
        let head = format!("HTTP/1.1 {status} x\r\nKeva-Revision: 1\r\nContent-Length: {}", body.len());
        write!(stream.get_mut(), "{head}\r\n\r\n{body}").expect("it waits");
    }

    let output = restore.wait_with_output().expect("it ends");
    assert_eq!(output.stdout, b"2\n", "{output:?}");
    assert_eq!(["a", "lock", "z"].map(|key| value(&cluster, key)), ["old", "new", "old"]);
}

/// The limit is half as much again as the data, with some MiB for the program.
#[test]
fn a_new_cluster_is_made_with_little_more_memory_than_its_data() {
    const DATA_MIB: usize = 32;
    let cluster = Cluster::create(&ClusterOptions::new(1));
    let value = "v".repeat(64 << 10);
    let lines: Vec<String> =
        (0..16 * DATA_MIB).map(|key| format!(r#"{{"put":"{key}","value":"{value}"}}"#)).collect();
    write_backup(&cluster, 1, &lines.iter().map(String::as_str).collect::<Vec<&str>>());

    let limit_kib = (DATA_MIB * 3 / 2 + 8) << 10;
    let script =
        format!("ulimit -d {limit_kib}; exec keva restore --working-directory new --node-identity a saved");
    let mut command = launch::command("sh");
    command.args(["-c", &script]).current_dir(cluster.directory());
    let output = command.output().expect("there is a shell");
    assert!(output.status.success(), "{output:?}");
}

#[cfg(feature = "tls")]
#[test]
fn a_dry_run_makes_no_revoked_token_valid() {
    let cluster = Age::Used.start(1);
    let run_as_root = |line: &str| run(&cluster, &format!("{line} --access-file root.access"));
    run_as_root("backup saved");
    run_as_root("access remove web");

    let (_, errors) = run_as_root("restore --merge --tokens --dry-run saved");
    assert!(errors.contains("would make these tokens valid again as in the backup: web"), "{errors}");
    assert!(!run_as_root("access list").0.contains("web"));
}

test_on_both_ages!(
    locks_and_a_running_patroni_are_skipped_unless_the_cluster_is_empty,
    a_dry_run_tells_what_a_restore_with_a_prefix_does,
    a_dry_run_names_some_keys_that_return_with_a_time_to_live,
);

#[test]
fn many_pings_are_counted_and_not_all_named() {
    let cluster = Cluster::start(1);
    let ping = |number| format!(r#"{{"put":"_services/job{number:03}/host","value":"26h"}}"#);
    let lines: Vec<String> = (0..150).map(ping).collect();
    write_backup(&cluster, 150, &lines.iter().map(String::as_str).collect::<Vec<_>>());
    for line in ["restore --merge saved", "restore --working-directory new saved"] {
        let (_, errors) = run(&cluster, line);
        assert_eq!(errors.matches("_services/job").count(), 100, "{errors}");
        assert!(errors.contains("50 more keys"), "{errors}");
    }
}

/// Replaces the stopped node's data with the backup `saved`, and starts the node.
fn restore_node(cluster: &mut Cluster) {
    cluster.node(0).kill();
    let directory = cluster.node(0).working_directory().to_owned();
    empty_directory(&directory);
    run(cluster, &format!("restore saved --node-identity host1 --working-directory {}", directory.display()));
    cluster.start_all();
}

/// Whether the history has the value of a key that was just deleted.
fn keeps_deleted_values(cluster: &Cluster) -> bool {
    let revision = put(&mut cluster.client(0), "password", "secret").revision().expect("a revision");
    run(cluster, "rm password");
    let words = ["get", "password", "--at", &revision.to_string()];
    super::keva(cluster.directory(), cluster.client_address(0), &words).1.contains("secret")
}

#[test]
fn a_second_restore_of_one_backup_repeats_no_revision() {
    let mut cluster = Cluster::start(1);
    run(&cluster, "backup saved");
    restore_node(&mut cluster);
    let first = fencing_number(&cluster);
    restore_node(&mut cluster);
    let second = fencing_number(&cluster);
    assert!(first < second, "{first} {second}");
    assert!(second < 1 << 48, "keva-scsi cannot reserve a disk for the revision {second}");
}

#[test]
fn a_restored_node_keeps_its_history_off() {
    let mut cluster = Cluster::start(1);
    assert!(keeps_deleted_values(&cluster));
    run(&cluster, "history --keep 0");
    run(&cluster, "backup saved");
    restore_node(&mut cluster);
    assert!(!keeps_deleted_values(&cluster));
}

#[test]
fn only_a_running_cluster_without_keys_takes_the_size_of_the_history() {
    let lost = Cluster::start(1);
    run(&lost, "put a 1");
    run(&lost, "history --keep 0");
    run(&lost, "backup saved");
    for has_keys in [false, true] {
        let cluster = Cluster::start(1);
        if has_keys {
            run(&cluster, "put own 1");
        }
        run(&cluster, &format!("restore --merge {}", lost.directory().join("saved").display()));
        assert_eq!(keeps_deleted_values(&cluster), has_keys);
    }
}
