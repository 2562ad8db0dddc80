//! Restoring and listing many keys at a follower, while the nodes are far from each other.

use std::fmt::Write as _;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use super::Options;
use super::beside::ROUNDS;
use super::delay_line::Delay;
use super::etcd::EtcdClient;
use super::report::wait_while_making;
use super::store::{Links, Other, Store};
use super::table::{Table, milliseconds};
use support::http_client::HttpClient;
use support::launch;

const ROUND_TRIP: Duration = Duration::from_millis(30);
const LINKS: Links = Links::Slow(Delay { round_trip: ROUND_TRIP, jitter: Duration::ZERO });
const VALUE_BYTES: usize = 100;
/// The most operations that etcd allows in a transaction by default.
const ETCD_BATCH_KEYS: usize = 128;
/// As many as `keva restore` uses.
const ETCD_CONNECTIONS: usize = 16;

/// The times of one round.
struct Round {
    keva: Turn,
    /// A restore that first raises the cluster's revision by one for each key.
    keva_restore_with_gap: Duration,
    etcd: Turn,
}

/// The times of one store in one round.
struct Turn {
    restore: Duration,
    keys: Duration,
    values: Duration,
}

/// Each turn has a new cluster, and only one cluster runs at a time.
pub fn slow_link(options: &Options) {
    let keys: Vec<String> = (0..options.slow_link_keys).map(|number| format!("bench/{number:08}")).collect();
    let directory = tempfile::tempdir_in(&options.directory).expect("a scratch directory");
    let backup = directory.path().join("backup");
    let later_backup = directory.path().join("later-backup");
    write_backup(&backup, 1, &keys);
    write_backup(&later_backup, keys.len(), &keys);

    let mut rounds = Vec::new();
    for _ in 0..ROUNDS {
        let keva = keva_turn(options, &backup);
        let etcd = etcd_turn(options, &keys);
        let (_store, follower) = start_keva(options);
        let keva_restore_with_gap = restore(follower, &later_backup, keys.len());
        rounds.push(Round { keva, keva_restore_with_gap, etcd });
    }
    print(&rounds, keys.len());
}

fn print(rounds: &[Round], key_count: usize) {
    let title = format!(
        "{key_count} keys with {VALUE_BYTES}-byte values at a follower, {} from one node to another and back; {ROUNDS} \
         rounds",
        milliseconds(ROUND_TRIP)
    );
    let mut table = Table::new(&title, &["", "median", "lowest", "highest"]);
    let mut add_row = |name: &str, figure: fn(&Round) -> Duration| {
        let mut times: Vec<Duration> = rounds.iter().map(figure).collect();
        times.sort_unstable();
        let mut row = vec![name.to_owned()];
        row.extend([ROUNDS / 2, 0, ROUNDS - 1].map(|rank| milliseconds(times[rank])));
        table.row(row);
    };

    add_row("keva keys", |round| round.keva.keys);
    add_row("etcd, a range of keys", |round| round.etcd.keys);
    add_row("keva get --prefix", |round| round.keva.values);
    add_row("etcd, a range with values", |round| round.etcd.values);
    add_row("keva restore", |round| round.keva.restore);
    add_row(&format!("keva restore, {key_count} revisions behind"), |round| round.keva_restore_with_gap);
    add_row(&format!("etcd, {ETCD_CONNECTIONS} transactions of {ETCD_BATCH_KEYS} at a time"), |round| {
        round.etcd.restore
    });
    table.print();
    println!("  Keva's times include the start of its command and the output. etcd's keys are only counted.");
}

fn write_backup(file: &Path, revision: usize, keys: &[String]) {
    let value = "v".repeat(VALUE_BYTES);
    let mut text = format!("{{\"keva_snapshot\":1,\"revision\":{revision},\"keys\":{}}}\n", keys.len());
    for key in keys {
        writeln!(text, "{{\"put\":\"{key}\",\"value\":\"{value}\"}}").expect("writing to memory");
    }
    let checksum = crc32c::crc32c(text.as_bytes());
    writeln!(text, "{{\"crc32c\":\"{checksum:08x}\"}}").expect("writing to memory");
    std::fs::write(file, text).expect("a file in the scratch directory");
}

fn follower_of(store: &mut Store) -> SocketAddr {
    let position = (store.leader() + 1) % store.nodes.len();
    store.nodes[position]
}

fn start_keva(options: &Options) -> (Store, SocketAddr) {
    let mut store = Store::start_keva(&launch::program(), LINKS, options);
    let follower = follower_of(&mut store);
    assert_far(|| {
        HttpClient::new(follower).ask("GET", "/v1/storage/key/none", &[], b"");
    });
    (store, follower)
}

/// A linearizable read at a follower needs the leader, so it shows whether the delay is in effect.
fn assert_far(read: impl FnOnce()) {
    let took = time(read);
    assert!(took >= ROUND_TRIP, "a read took {took:?}, so the links are not slow");
}

fn keva_turn(options: &Options, backup: &Path) -> Turn {
    let key_count = options.slow_link_keys;
    let (store, follower) = start_keva(options);
    let restore = restore(follower, backup, key_count);
    for node in &store.nodes {
        wait_while_making(*node);
    }

    let list = |words: &[&str]| {
        let (output, took) = run_keva(follower, launch::keva().args(words));
        assert_eq!(output.lines().count(), key_count, "{words:?}");
        took
    };
    Turn { restore, keys: list(&["keys", "bench/"]), values: list(&["get", "--prefix", "bench/"]) }
}

fn restore(node: SocketAddr, backup: &Path, key_count: usize) -> Duration {
    let (output, took) = run_keva(node, launch::keva().args(["restore", "--merge"]).arg(backup));
    assert_eq!(output, format!("{key_count}\n"));
    took
}

/// Runs a client command. Returns its output, and how long it took.
fn run_keva(node: SocketAddr, command: &mut Command) -> (String, Duration) {
    command.env("KEVA_ENDPOINT", node.to_string());
    let start = Instant::now();
    let output = command.output().expect("keva starts");
    let took = start.elapsed();

    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    (String::from_utf8(output.stdout).expect("it is text"), took)
}

fn etcd_turn(options: &Options, keys: &[String]) -> Turn {
    let mut store = Store::start(Other::Etcd, LINKS, options);
    let follower = follower_of(&mut store);
    assert_far(|| {
        EtcdClient::connect(follower).range(b"none", b"");
    });

    let restore = time(|| fill_etcd(follower, keys));
    let list = |with_values: bool| {
        time(|| assert_eq!(EtcdClient::connect(follower).list(b"bench/", b"bench0", with_values), keys.len()))
    };
    Turn { restore, keys: list(false), values: list(true) }
}

/// etcd cannot restore a backup into a running cluster, so this writes the keys as `keva restore` does.
fn fill_etcd(node: SocketAddr, keys: &[String]) {
    let value = &"v".repeat(VALUE_BYTES);
    std::thread::scope(|scope| {
        for number in 0..ETCD_CONNECTIONS {
            scope.spawn(move || {
                let mut client = EtcdClient::connect(node);
                for batch in keys.chunks(ETCD_BATCH_KEYS).skip(number).step_by(ETCD_CONNECTIONS) {
                    client.put_all(batch, value);
                }
            });
        }
    });
}

fn time(work: impl FnOnce()) -> Duration {
    let start = Instant::now();
    work();
    start.elapsed()
}
