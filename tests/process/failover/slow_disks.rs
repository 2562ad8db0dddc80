//! `keva lock` on a node whose syncs take longer than the lock is safe.

use std::path::PathBuf;

use support::caller::{Caller, Running};
use support::cluster::{Cluster, ClusterOptions, wait_until};
use support::launch;
use support::preload::build_library;

/// Delays each sync while the file `$SLOW` exists.
const SLOW_SYNC: &str = r#"
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>
int fdatasync(int file) {
    if (access(getenv("SLOW"), F_OK) == 0) usleep(3000000);
    return syscall(SYS_fdatasync, file);
}
"#;

/// From its next start, the node's syncs are slow while the returned file exists.
pub(crate) fn prepare_slow_disk(cluster: &mut Cluster, node: usize) -> PathBuf {
    let library = build_library(cluster.directory(), SLOW_SYNC);
    let slow = cluster.directory().join(format!("slow{node}"));
    let launcher =
        vec!["env".into(), format!("LD_PRELOAD={}", library.display()), format!("SLOW={}", slow.display())];
    cluster.node(node).set_launcher(launcher);
    slow
}

#[test]
fn a_lock_is_granted_and_a_longer_time_to_live_is_named() {
    await_warning(
        "4s",
        "longer than a read, so the lock \"job\" would be lost if the leader fails; use --ttl",
    );
}

#[test]
fn a_lock_that_expires_during_its_write_is_explained() {
    await_warning("1s", "was gone when its grant arrived; trying again; if this lasts");
}

fn await_warning(ttl: &str, warning: &str) {
    let mut cluster = Cluster::create(&ClusterOptions::new(1));
    let slow = prepare_slow_disk(&mut cluster, 0);
    cluster.start_node(0);
    std::fs::write(slow, "").expect("it can be written");

    let caller = Caller::new(&cluster, "holder");
    let script = format!(
        "exec 2> log; export JOURNAL_STREAM=$(stat -c %d:%i log); exec keva lock job --ttl {ttl} -- sleep 600"
    );
    let mut shell = launch::command("sh");
    shell.args(["-c", &script]).current_dir(&caller.directory).env("KEVA_ENDPOINT", &caller.endpoints);
    let mut holder = Running(shell.spawn().expect("it starts"));
    wait_until("the warning", || {
        assert!(holder.is_running(), "{:?}", caller.file("log"));
        caller.file("log").is_some_and(|log| log.contains(warning))
    });
}
