//! The time of a renewal, compared with that of a linearizable read.

use std::path::Path;
use std::time::{Duration, Instant};

use super::Options;
use super::generator::percentile;
use super::lock_client::LockClient;
use super::store::{Links, Other, Store};
use super::table::{Table, microseconds};
use support::cluster::{Cluster, ClusterOptions};
use support::preload::build_library;

/// How long each row is measured.
const DURATION: Duration = Duration::from_secs(2);
const TTL_SECONDS: u64 = 30;
/// What a slow disk adds to each sync.
pub const SYNC_DELAY: Duration = Duration::from_millis(800);

/// A library that delays each sync while a file exists. It cannot do that for etcd, which does not use the C library.
const SLOW_SYNCS: &str = r#"
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>
static void delay(void) {
    if (access(getenv("SLOW_WHILE"), F_OK) == 0) usleep(1000 * atoi(getenv("SLOW_MS")));
}
int fsync(int file) { delay(); return syscall(SYS_fsync, file); }
int fdatasync(int file) { delay(); return syscall(SYS_fdatasync, file); }
"#;

pub fn renewals(options: &Options) {
    let title = format!(
        "Renewals of a held lock, alternating with linearizable reads of its key on one connection for {} s; median \
         and p99",
        DURATION.as_secs()
    );
    let columns = [
        "",
        "lock",
        "first renewal",
        "renewal",
        "p99",
        "read",
        "p99",
        "renewal / read",
        "renewals",
        "entries",
    ];
    let mut table = Table::new(&title, &columns);

    let parent_directory = options.directory.clone();
    let mut cluster = Cluster::create(&ClusterOptions { parent_directory, ..ClusterOptions::new(3) });
    let switch = cluster.directory().join("slow");
    preload_slow_syncs(&mut cluster, &switch);
    cluster.start_all();
    let mut keva = Store::keva(cluster);
    add_rows(&mut table, "Keva", &mut keva, Duration::ZERO);
    add_rows(&mut table, "etcd", &mut Store::start(Other::Etcd, Links::Plain, options), Duration::ZERO);

    std::fs::write(&switch, "").expect("a file in the scratch directory");
    add_rows(&mut table, &format!("Keva, syncs of {} ms", SYNC_DELAY.as_millis()), &mut keva, SYNC_DELAY);
    table.print();
    println!("  The last two columns count the renewals after the first, and the log entries during them.");
}

/// From their next start on, the nodes sync slowly while the file `switch` exists.
pub fn preload_slow_syncs(cluster: &mut Cluster, switch: &Path) {
    let library = build_library(cluster.directory(), SLOW_SYNCS);
    let launcher = vec![
        "env".to_owned(),
        format!("LD_PRELOAD={}", library.display()),
        format!("SLOW_WHILE={}", switch.display()),
        format!("SLOW_MS={}", SYNC_DELAY.as_millis()),
    ];
    for position in 0..cluster.len() {
        cluster.node(position).set_launcher(launcher.clone());
    }
}

/// Measures at the leader and at a follower. Each sync of the store takes at least `sync_delay`.
fn add_rows(table: &mut Table, name: &str, store: &mut Store, sync_delay: Duration) {
    for (role, offset) in [("leader", 0), ("follower", 1)] {
        let position = (store.leader() + offset) % store.nodes.len();
        let mut client = LockClient::new(store, position, role, TTL_SECONDS);
        let lock = time(|| {
            client.lock("holder");
        });
        assert!(lock >= sync_delay, "a write took {lock:?}, so the syncs are not slow");
        let first_renewal = time(|| client.renew());

        let index_before = store.commit_index();
        let mut renewals = Vec::new();
        let mut reads = Vec::new();
        let start = Instant::now();
        while start.elapsed() < DURATION {
            renewals.push(time(|| client.renew()));
            reads.push(time(|| client.read()));
        }
        let entries = store.commit_index() - index_before;
        client.unlock();

        renewals.sort_unstable();
        reads.sort_unstable();
        let renewal = percentile(&renewals, 0.5);
        let read = percentile(&reads, 0.5);
        let times =
            [lock, first_renewal, renewal, percentile(&renewals, 0.99), read, percentile(&reads, 0.99)];
        let mut row = vec![format!("{name}, {role}")];
        row.extend(times.map(microseconds));
        row.push(format!("{:.2}", renewal.div_duration_f64(read)));
        row.extend([renewals.len().to_string(), entries.to_string()]);
        table.row(row);
    }
}

fn time(request: impl FnOnce()) -> Duration {
    let start = Instant::now();
    request();
    start.elapsed()
}
