//! Contenders that release a lock as soon as they have it, and join the line again: Keva and etcd in turn.

use std::net::SocketAddr;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;
use std::time::{Duration, Instant};

use super::Options;
use super::lock_client::LockClient;
use super::protocol::Protocol;
use super::store::{Links, Other, Store};
use super::table::Table;
use support::http_client::HttpClient;
use support::http_message::Answer;

const CONTENDERS: [usize; 2] = [20, 200];
/// Turns of each store for each number of contenders. An odd number has a median.
const ROUNDS: usize = 3;
/// Unmeasured time before each turn, in which the line fills.
const WARM_UP: Duration = Duration::from_secs(1);
const LOCK: &str = "lock";
/// So long that no lock or lease needs a renewal, or expires during a later turn.
const TTL_SECONDS: u64 = 3_600;
/// Between two listings of Keva's line.
const LISTING_PAUSE: Duration = Duration::from_millis(50);

/// One time that a contender got the lock.
struct Grant {
    /// Unique in the turn.
    value: String,
    /// Only with Keva.
    revision: Option<u64>,
    at: Instant,
    /// Grants to other contenders between the request and its response.
    others_before: u64,
}

/// What one turn of one store has shown.
struct Turn {
    rate: f64,
    grants: usize,
    entries: u64,
    others_before_max: u64,
    /// Grants that were compared with the order of joining.
    checked: usize,
}

pub fn hand_overs(options: &Options) {
    for contenders in CONTENDERS {
        let keva = Store::keva(options.cluster(3, ""));
        let etcd = Store::start(Other::Etcd, Links::Plain, options);
        let mut keva_turns = Vec::new();
        let mut etcd_turns = Vec::new();
        for _ in 0..ROUNDS {
            keva_turns.push(turn(&keva, contenders, options));
            etcd_turns.push(turn(&etcd, contenders, options));
        }

        let title = format!(
            "Hand-overs of one lock: {contenders} contenders over all nodes that do no work; medians of {ROUNDS} \
             rounds of {} s",
            options.seconds
        );
        let columns = [
            "",
            "per second",
            "Keva / this",
            "lowest ratio",
            "highest ratio",
            "entries each",
            "longest wait",
        ];
        let mut table = Table::new(&title, &columns);
        table.row(row(keva.name, &keva_turns, &keva_turns));
        table.row(row(etcd.name, &etcd_turns, &keva_turns));
        table.print();

        let checked: usize = keva_turns.iter().map(|turn| turn.checked).sum();
        let grants: usize = keva_turns.iter().map(|turn| turn.grants).sum();
        println!(
            "  Keva: PUT ?if_absent&ttl&wait, DELETE. etcd: Lock and Unlock of its Lock service, one lease for each \
             contender.\n  The longest wait is in grants to others, from a request to its response.\n  Order of \
             joining: {checked} of Keva's {grants} grants were seen waiting in ?waiters, and none was overtaken."
        );
    }
}

fn row(name: &str, turns: &[Turn], keva_turns: &[Turn]) -> Vec<String> {
    let mut rates: Vec<f64> = turns.iter().map(|turn| turn.rate).collect();
    rates.sort_by(f64::total_cmp);
    let mut ratios: Vec<f64> =
        keva_turns.iter().zip(turns).map(|(keva, turn)| keva.rate / turn.rate).collect();
    ratios.sort_by(f64::total_cmp);
    let entries: u64 = turns.iter().map(|turn| turn.entries).sum();
    let grants: usize = turns.iter().map(|turn| turn.grants).sum();
    let longest_wait = turns.iter().map(|turn| turn.others_before_max).max().unwrap_or(0);

    let mut row = vec![name.to_owned(), format!("{:.0}", rates[ROUNDS / 2])];
    row.extend([ROUNDS / 2, 0, ROUNDS - 1].map(|rank| format!("{:.2}", ratios[rank])));
    row.push(format!("{:.2}", entries as f64 / grants as f64));
    row.push(longest_wait.to_string());
    row
}

fn turn(store: &Store, contenders: usize, options: &Options) -> Turn {
    let connect = |number: usize| LockClient::new(store, number % store.nodes.len(), LOCK, TTL_SECONDS);
    let clients: Vec<LockClient> = (0..contenders).map(connect).collect();
    let index_before = store.commit_index();
    let start = Instant::now() + WARM_UP;
    let end = start + Duration::from_secs(options.seconds);

    let granted = AtomicU64::new(0);
    let mut grants: Vec<Grant> = Vec::new();
    let mut listings: Vec<Answer> = Vec::new();
    std::thread::scope(|scope| {
        let granted = &granted;
        let mut threads = Vec::new();
        for (number, client) in clients.into_iter().enumerate() {
            threads.push(scope.spawn(move || contend(client, number, granted, end)));
        }
        if store.protocol == Protocol::Keva {
            listings = list_waiters(store.nodes[0], end);
        }
        for thread in threads {
            grants.extend(thread.join().expect("every request of a contender succeeds"));
        }
    });
    let entries = store.commit_index() - index_before;

    let mut checked = 0;
    if store.protocol == Protocol::Keva {
        grants.sort_by_key(|grant| grant.revision);
        checked = check_order(&grants, &listings);
    }
    let measured = grants.iter().filter(|grant| (start..end).contains(&grant.at)).count();
    Turn {
        rate: measured as f64 / options.seconds as f64,
        grants: grants.len(),
        entries,
        others_before_max: grants.iter().map(|grant| grant.others_before).max().unwrap_or(0),
        checked,
    }
}

/// `granted` counts the grants to all contenders.
fn contend(mut client: LockClient, number: usize, granted: &AtomicU64, end: Instant) -> Vec<Grant> {
    let mut grants = Vec::new();
    while Instant::now() < end {
        let value = format!("{number}-{}", grants.len());
        let granted_before = granted.load(SeqCst);
        let revision = client.lock(&value);
        let others_before = granted.fetch_add(1, SeqCst) - granted_before;
        grants.push(Grant { value, revision, at: Instant::now(), others_before });
        client.unlock();
    }
    grants
}

/// Lists the line again and again. The responses are parsed later, to leave the processor to the nodes.
fn list_waiters(node: SocketAddr, end: Instant) -> Vec<Answer> {
    let mut client = HttpClient::new(node);
    let target = format!("/v1/storage/key/{LOCK}?waiters");
    let mut listings = Vec::new();
    while Instant::now() < end {
        listings.push(client.ask("GET", &target, &[("Accept", "application/json")], b""));
        std::thread::sleep(LISTING_PAUSE);
    }
    listings
}

/// Panics unless the grants that follow each listing went to its waiters, in the order of their revisions of joining.
/// `grants` are sorted by revision. Returns how many of them were compared.
fn check_order(grants: &[Grant], listings: &[Answer]) -> usize {
    let mut is_checked = vec![false; grants.len()];
    for listing in listings {
        assert_eq!(listing.status, 200, "?waiters: {}", listing.text());
        let json = listing.json();
        let revision = json["revision"].as_u64().expect("a listing has a revision");
        let mut waiters = json["waiters"].as_array().expect("a listing has waiters").clone();
        waiters.sort_by_key(|waiter| waiter["joined"].as_u64().expect("a waiter has joined"));
        let joined: Vec<&str> =
            waiters.iter().map(|waiter| waiter["value"].as_str().expect("a waiter has a value")).collect();

        let next = grants.partition_point(|grant| grant.revision <= Some(revision));
        let granted: Vec<&str> =
            grants[next..].iter().take(joined.len()).map(|grant| grant.value.as_str()).collect();
        assert_eq!(granted, joined, "the grants after revision {revision} are not in the order of joining");
        is_checked[next..next + joined.len()].fill(true);
    }

    let checked = is_checked.iter().filter(|is_checked| **is_checked).count();
    assert!(checked > 0, "no contender was seen waiting, so the order is not checked");
    checked
}
