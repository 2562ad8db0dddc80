//! The memory that many keys take in Keva and in Redis.

use std::fmt::Write as _;
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use super::Options;
use super::beside::ROUNDS;
use super::report::wait_while_making;
use super::store::{Links, Other, Store};
use super::table::{Table, mebibytes};
use super::usage::Usage;
use support::http_client::HttpClient;

/// Keys in one transaction of Keva, and in one pipeline of Redis.
const BATCH_KEYS: usize = 1_000;
/// Time for the followers to apply the last batch, and for each node to free its buffers.
const SETTLING: Duration = Duration::from_secs(2);
const TTL_SECONDS: u64 = 86_400;

/// How the keys are written.
#[derive(Clone, Copy)]
struct Filling {
    name: &'static str,
    is_shuffled: bool,
    has_ttl: bool,
}

const FILLINGS: [Filling; 3] = [
    Filling { name: "in order", is_shuffled: false, has_ttl: false },
    Filling { name: "at random", is_shuffled: true, has_ttl: false },
    Filling { name: "at random, each with a TTL", is_shuffled: true, has_ttl: true },
];

/// Each turn has a new store.
pub fn memory(options: &Options) {
    let title = format!(
        "Memory of {} keys with 14 + {} bytes, without mapped files; {ROUNDS} rounds. For Keva: the largest of three nodes",
        options.keys, options.key_value_bytes
    );
    let mut table = Table::new(&title, &["", "median", "lowest", "highest"]);
    let value = "v".repeat(options.key_value_bytes);
    for filling in FILLINGS {
        let mut keys: Vec<String> = (0..options.keys).map(|number| format!("bench/{number:08}")).collect();
        let mut keva = Vec::new();
        let mut redis = Vec::new();
        for _ in 0..ROUNDS {
            if filling.is_shuffled {
                fastrand::shuffle(&mut keys);
            }

            let store = Store::keva(options.cluster(3, ""));
            fill_keva(store.nodes[0], &keys, &value, filling);
            keva.push(largest_node(store));

            let store = Store::start(Other::Redis, Links::Plain, options);
            fill_redis(store.nodes[0], &keys, &value, filling);
            redis.push(largest_node(store));
        }

        for (name, mut sizes) in [("Keva", keva), ("Redis", redis)] {
            sizes.sort_unstable();
            let mut row = vec![format!("{name}, {}", filling.name)];
            row.extend([ROUNDS / 2, 0, ROUNDS - 1].map(|rank| mebibytes(sizes[rank])));
            table.row(row);
        }
    }
    table.print();
}

fn largest_node(store: Store) -> u64 {
    std::thread::sleep(SETTLING);
    store.pids.iter().map(|pid| Usage::of(*pid).anonymous_bytes).max().expect("a store has nodes")
}

fn fill_keva(node: SocketAddr, keys: &[String], value: &str, filling: Filling) {
    let ttl = if filling.has_ttl { format!(r#","ttl":"{TTL_SECONDS}s""#) } else { String::new() };
    let mut client = HttpClient::new(node);
    for batch in keys.chunks(BATCH_KEYS) {
        let puts =
            Vec::from_iter(batch.iter().map(|key| format!(r#"{{"put":"{key}","value":"{value}"{ttl}}}"#)));
        let body = format!(r#"{{"then":[{}]}}"#, puts.join(","));
        let answer = client.ask("POST", "/v1/storage/txn", &[], body.as_bytes());
        assert_eq!(answer.status, 200, "{}", answer.text());
    }
    wait_while_making(node);
}

fn fill_redis(node: SocketAddr, keys: &[String], value: &str, filling: Filling) {
    let ttl = if filling.has_ttl { format!(" EX {TTL_SECONDS}") } else { String::new() };
    let mut stream = TcpStream::connect(node).expect("Redis listens");
    for batch in keys.chunks(BATCH_KEYS) {
        let mut commands = String::new();
        for key in batch {
            write!(commands, "SET {key} \"{value}\"{ttl}\r\n").expect("writing to memory");
        }
        stream.write_all(commands.as_bytes()).expect("Redis reads");

        let expected = "+OK\r\n".repeat(batch.len());
        let mut answers = vec![0; expected.len()];
        stream.read_exact(&mut answers).expect("Redis answers");
        assert_eq!(String::from_utf8_lossy(&answers), expected);
    }
}
