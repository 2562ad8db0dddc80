//! The traffic and the disk writes of clusters without clients, or with one `keva lock`, for one or two programs.

use std::path::Path;
use std::thread::sleep;
use std::time::Duration;

use super::Options;
use super::running_command::RunningCommand;
use super::store::{Links, Store};
use super::table::Table;
use super::threads::side_by_side;
use super::usage::{Usage, peer_total};
use support::launch;

/// It includes the first renewal of a lock, which is always logged.
const WARM_UP: Duration = Duration::from_secs(20);
/// No lock, the default TTL, and a short one.
const LOCK_TTLS: [Option<&str>; 3] = [None, Some("30s"), Some("3s")];

/// Totals of one cluster since its start. They come from the kernel, because a request could cause traffic.
struct Totals {
    packets: u64,
    sent_bytes: u64,
    /// For each node.
    written_bytes: Vec<u64>,
}

impl Totals {
    fn of(store: &Store) -> Totals {
        let total = |counter| peer_total(&store.peers, counter).expect("ss (iproute2) is installed");
        Totals {
            packets: total("segs_out:"),
            sent_bytes: total("bytes_sent:"),
            written_bytes: store.pids.iter().map(|pid| Usage::of(*pid).dirtied_bytes).collect(),
        }
    }
}

pub fn background(options: &Options) {
    let mut programs = vec![("Keva", launch::program())];
    if let Some(program) = &options.beside_keva {
        programs.push(("the other Keva", program.clone()));
    }
    let mut cases = Vec::new();
    for lock_ttl in LOCK_TTLS {
        for links in [Links::Plain, Links::Encrypted] {
            cases.extend(programs.iter().map(|program| (lock_ttl, links, program)));
        }
    }

    let rows = side_by_side(cases, |(lock_ttl, links, (name, program))| {
        let load = match lock_ttl {
            Some(ttl) => format!("keva lock --ttl {ttl}"),
            None => "no clients".to_owned(),
        };
        let mut row = vec![format!("{load}, {}", links.name()), (*name).to_owned()];
        row.extend(measure(program, links, lock_ttl, options));
        row
    });
    let title = format!("Traffic between three nodes, and their disk writes, in {} s", options.wear_seconds);
    let columns = ["", "program", "packets/s", "payload bytes/s", "entries", "bytes written by each node"];
    let mut table = Table::new(&title, &columns);
    for row in rows {
        table.row(row);
    }
    table.print();
}

fn measure(program: &Path, links: Links, lock_ttl: Option<&str>, options: &Options) -> [String; 4] {
    let mut store = Store::start_keva(program, links, options);
    let follower = (store.leader() + 1) % store.nodes.len();
    let holder = lock_ttl.map(|ttl| RunningCommand::hold_lock(store.command(follower), "bench/lock", ttl));
    sleep(WARM_UP);

    let first_index = store.commit_index();
    let before = Totals::of(&store);
    sleep(Duration::from_secs(options.wear_seconds));
    let after = Totals::of(&store);
    if let Some(mut holder) = holder {
        assert!(!holder.has_ended(), "the lock was lost: {}", holder.errors());
    }

    let rate = |first: u64, last: u64| {
        let count = last.checked_sub(first).expect("the links between the nodes have stayed up");
        format!("{:.1}", count as f64 / options.wear_seconds as f64)
    };
    let written = before.written_bytes.iter().zip(&after.written_bytes);
    [
        rate(before.packets, after.packets),
        rate(before.sent_bytes, after.sent_bytes),
        (store.commit_index() - first_index).to_string(),
        Vec::from_iter(written.map(|(first, last)| (last - first).to_string())).join(" / "),
    ]
}
