//! Programs that compete with the stores for the processors or for the disk.

use std::fs;
use std::io::{Seek, Write};
use std::path::Path;
use std::process::{Child, Command};
use std::time::Duration;

use super::threads::Repeater;

/// It ends with the benchmark, even in a session of its own, which Ctrl-C does not reach.
const BUSY_LOOP: &str = "while kill -0 $PPID 2>/dev/null; do :; done";
const BUSY_LOOPS: usize = 2;
const BLOCK_BYTES: usize = 1 << 20;
const LARGE_FILE_BYTES: u64 = 1 << 30;

/// What else runs on the host.
#[derive(Clone, Copy, PartialEq, Eq, Debug, clap::ValueEnum)]
pub enum Neighbor {
    None,
    /// Busy loops in the scheduling group of the nodes.
    SameGroup,
    /// Busy loops that each have a scheduling group.
    OwnGroups,
    /// A program that writes a large file to the disk of the nodes.
    LargeFile,
}

/// A neighbor that runs until this is dropped.
#[derive(Default)]
pub struct RunningNeighbor {
    loops: Vec<Child>,
    writers: Vec<Repeater<()>>,
}

impl Neighbor {
    pub fn describe(self) -> &'static str {
        match self {
            Neighbor::None => "On an idle host",
            Neighbor::SameGroup => "Beside two busy loops in the nodes' scheduling group",
            Neighbor::OwnGroups => "Beside two busy loops, each in its own scheduling group",
            Neighbor::LargeFile => "Beside a program that writes a large file to the same disk",
        }
    }

    /// Whether this system can run the neighbor as described. A session is a scheduling group only with autogroup.
    pub fn is_possible(self) -> bool {
        let autogroup = fs::read_to_string("/proc/sys/kernel/sched_autogroup_enabled").unwrap_or_default();
        self != Neighbor::OwnGroups || autogroup.trim() == "1"
    }

    pub fn start(self, directory: &Path) -> RunningNeighbor {
        let mut running = RunningNeighbor::default();
        match self {
            Neighbor::None => {}
            Neighbor::SameGroup => running.loops = start_loops("env"),
            Neighbor::OwnGroups => running.loops = start_loops("setsid"),
            Neighbor::LargeFile => running.writers.push(start_writer(directory)),
        }
        running
    }
}

impl Drop for RunningNeighbor {
    fn drop(&mut self) {
        for child in &mut self.loops {
            child.kill().and_then(|()| child.wait()).expect("the loop ends");
        }
        Repeater::stop_all(std::mem::take(&mut self.writers));
    }
}

fn start_loops(launcher: &str) -> Vec<Child> {
    let start = |_| Command::new(launcher).args(["sh", "-c", BUSY_LOOP]).spawn().expect("the loop starts");
    (0..BUSY_LOOPS).map(start).collect()
}

/// Writes as fast as it can, and syncs only when the file is complete, as a copy does. Then it starts over.
fn start_writer(directory: &Path) -> Repeater<()> {
    let mut file = tempfile::tempfile_in(directory).expect("a file in the scratch directory");
    let mut block = vec![0; BLOCK_BYTES];
    fastrand::fill(&mut block);
    Repeater::start(Duration::ZERO, move || {
        file.write_all(&block).expect("the disk has space for the large file");
        if file.stream_position().expect("a file has a position") >= LARGE_FILE_BYTES {
            file.sync_all().expect("the disk works");
            file.set_len(0).and_then(|()| file.rewind()).expect("the disk works");
        }
    })
}
