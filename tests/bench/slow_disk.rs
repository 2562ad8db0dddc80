//! Writes and reads while each sync of each node is slow. `strace` adds the delay, because etcd does not use the C library.

use std::process::{Child, Command, Stdio};
use std::time::Duration;

use super::Options;
use super::beside::ROUNDS;
use super::generator::{Keys, Kind, Plan, run_with};
use super::store::{Links, Other, Store};
use super::table::{Table, milliseconds};
use support::cluster::wait_until;

const SYNC_DELAY: Duration = Duration::from_millis(500);
const KEYS: usize = 100;

/// Delays the syncs of some processes until it is dropped.
struct SlowSyncs(Child);

impl SlowSyncs {
    fn start(pids: &[u32]) -> SlowSyncs {
        let mut command = Command::new("strace");
        command.args(["-f", "-e", "trace=fsync,fdatasync", "-e"]);
        command.arg(format!("inject=fsync,fdatasync:delay_enter={}", SYNC_DELAY.as_micros()));
        command.args(pids.iter().map(|pid| format!("--attach={pid}")));
        let strace = SlowSyncs(command.stderr(Stdio::null()).spawn().expect("strace is installed"));

        let tracer = format!("TracerPid:\t{}\n", strace.0.id());
        let is_traced = |pid| {
            std::fs::read_to_string(format!("/proc/{pid}/status")).is_ok_and(|text| text.contains(&tracer))
        };
        wait_until("strace has attached, which may need root", || pids.iter().all(is_traced));
        strace
    }
}

impl Drop for SlowSyncs {
    fn drop(&mut self) {
        // It may have ended by itself.
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

pub fn slow_disk(options: &Options) {
    let mut stores = [Store::keva(options.cluster(3, "")), Store::start(Other::Etcd, Links::Plain, options)];
    for store in &stores {
        let fill = options.plan(store.nodes.clone(), Kind::Write, Keys::Each(KEYS));
        store.run(&Plan { duration: Duration::MAX, ..fill });
    }
    let rounds = Vec::from_iter((0..ROUNDS).map(|_| stores.each_mut().map(|store| turn(store, options))));

    let title = format!(
        "Each sync takes {} longer. One writer and one reader at a follower; mean time of a request in {ROUNDS} rounds \
         of {} s",
        milliseconds(SYNC_DELAY),
        options.seconds
    );
    let mut table = Table::new(&title, &["", "median", "lowest", "highest"]);
    for (position, store) in stores.iter().enumerate() {
        for (kind, name) in ["a write", "a linearizable read"].into_iter().enumerate() {
            let mut times = Vec::from_iter(rounds.iter().map(|round| round[position][kind]));
            times.sort_unstable();
            let mut row = vec![format!("{}, {name}", store.name)];
            row.extend([ROUNDS / 2, 0, ROUNDS - 1].map(|rank| milliseconds(times[rank])));
            table.row(row);
        }
    }
    table.print();
}

/// The time for each successful write, and for each successful read meanwhile.
fn turn(store: &mut Store, options: &Options) -> [Duration; 2] {
    let position = (store.leader() + 1) % store.nodes.len();
    let follower = store.nodes[position];
    let protocol = store.protocol;
    let mean_time = |kind| {
        let plan = Plan { connections: 1, ..options.plan(vec![follower], kind, Keys::Shared(KEYS)) };
        let outcome = run_with(protocol, None, &plan).expect("the store answers");
        assert!(!outcome.latencies.is_empty(), "all requests were refused: {:?}", outcome.refused);
        outcome.elapsed.div_f64(outcome.latencies.len() as f64)
    };

    let _slow_syncs = SlowSyncs::start(&store.pids);
    std::thread::scope(|scope| {
        let reader = scope.spawn(|| mean_time(Kind::Read));
        let write_time = mean_time(Kind::Write);
        assert!(write_time >= SYNC_DELAY, "a write took {write_time:?}, so the syncs are not slow");
        [write_time, reader.join().expect("the reader has not failed")]
    })
}
