//! A trial is interrupted at each of its file operations. The next pull, without the cluster, leaves all old files or all
//! new ones.

use std::process::Command;

use super::{change, expect_warning, set, sorted_names, start};
use crate::node::disks::SmallDisk;
use crate::program::{outcome, read};
use support::caller::Caller;
use support::cluster::{Cluster, report};
use support::launch;

/// Each call that changes the directory, or makes that durable.
const CALLS: [&str; 7] = ["mkdirat", "linkat", "/^renameat", "unlinkat", "fsync", "setxattr", "fchown"];

/// The keys replace a file, add one, delete a folder and a link, and turn a file into a folder and a folder into a file.
const FUNCTIONS: &str = r#"
    set -e
    prepare() {
        mkdir -p "$1" && cd "$1" && rm -rf out && mkdir -p out/gone/inner out/folder out/same
        for file in changed file folder/a gone/inner/a same/a same/changed; do echo old > out/$file; done
        ln -s changed out/link
        chmod 640 out/changed out/gone/inner/a
        chmod 750 out/gone out/folder
        sync -f .
    }
    pull() { "$@" "$KEVA" pull app/ out --delete --timeout 4m --validate "$VALIDATE" >/dev/null 2>&1 || true; }
    interrupt() { pull strace -o "$TRACE" -e "trace=${FAULT%%:*}" -e "inject=$FAULT"; }
    recover() { "$KEVA" pull app/ out --endpoint 127.0.0.1:1 --timeout 1ms 2>/dev/null || true; }
    show() {
        find out -name '.keva-pull-[0-9]*' -prune -o -printf '%p %y %m %l\n' -type f -exec grep -H '' {} + | sort
    }
"#;

const ON_THIS_DISK: &str = "prepare work; interrupt; recover; show";
/// The copy has only what ext4 has written to its device.
const WITH_POWER_CUT: &str = "
    top=$PWD; mkdir -p before after; cp empty.img before.img; mount -o loop,commit=600 before.img before
    prepare before; interrupt
    cd $top; cp before.img after.img; mount -o loop after.img after
    cd after; recover; show";

struct Bench {
    caller: Caller,
    _cluster: Cluster,
}

impl Bench {
    fn new() -> Option<Bench> {
        if !Command::new("strace")
            .args(["-o", "/dev/null", "true"])
            .status()
            .is_ok_and(|status| status.success())
        {
            report("\n!!!! SKIPPED interruptions of a trial: they need strace !!!!\n");
            return None;
        }
        let (cluster, caller) = start();
        let keys = ["app/changed", "app/file/a", "app/folder", "app/new/inner/a", "app/same/changed"];
        change(&caller, &keys.map(|key| (key, Some("new\n"))));
        set(&caller, "app/same/a", "old\n");
        Some(Bench { caller, _cluster: cluster })
    }

    #[track_caller]
    fn run(&self, shell: &[&str], script: &str, validate: &str, fault: &str) -> String {
        let mut command = launch::command(shell[0]);
        command
            .args(&shell[1..])
            .args(["-c", &format!("{FUNCTIONS}{script}")])
            .current_dir(&self.caller.directory);
        command.env("KEVA_ENDPOINT", &self.caller.endpoints);
        command
            .env("VALIDATE", validate)
            .env("FAULT", fault)
            .env("TRACE", self.caller.directory.join("trace"));
        let (code, output, errors) = outcome(&mut command);
        assert_eq!(code, 0, "{fault}: {errors}");
        output
    }

    /// Creates the empty file system that [`WITH_POWER_CUT`] needs.
    fn create_image(&self) {
        let script = "truncate -s 4M empty.img; PATH=$PATH:/usr/sbin mkfs.ext4 -q -b 1024 -j empty.img";
        self.run(&["sh"], script, "", "");
    }

    /// `fault` has `#` for the number of the call.
    fn try_each_call(&self, shell: &[&str], script: &str, fault: &str) {
        let old = self.run(&["sh"], "prepare work; show", "", "");
        let new = self.run(&["sh"], "prepare work; pull; show", "true", "");
        assert_ne!(old, new);

        for validate in ["true", "false"] {
            let mut interruptions = 0;
            for call in CALLS {
                for number in 1.. {
                    let fault = format!("{call}:{}", fault.replace('#', &number.to_string()));
                    let found = self.run(shell, script, validate, &fault);
                    let trace = read(self.caller.directory.join("trace"));
                    let was_interrupted = trace.contains("(INJECTED)") || trace.contains("killed by SIGKILL");
                    let is_kept = validate == "true" && (found == new || !was_interrupted);
                    assert_eq!(found, *if is_kept { &new } else { &old }, "{fault}, --validate {validate}");
                    if !was_interrupted {
                        break;
                    }
                    interruptions += 1;
                }
            }
            assert!(interruptions > 40, "only {interruptions} calls were found");
        }
    }
}

#[test]
fn a_kill_leaves_all_old_files_or_all_new_ones() {
    let Some(bench) = Bench::new() else { return };
    bench.try_each_call(&["sh"], ON_THIS_DISK, "signal=KILL:when=#");
}

#[test]
fn a_disk_that_begins_to_fail_leaves_all_old_files_or_all_new_ones() {
    let Some(bench) = Bench::new() else { return };
    bench.try_each_call(&["sh"], ON_THIS_DISK, "error=ENOSPC:when=#+");
}

#[test]
#[ignore = "needs root, loop devices and ext4: scripts/check.sh powercut runs it"]
fn a_power_cut_leaves_all_old_files_or_all_new_ones() {
    let Some(bench) = Bench::new() else { return };
    bench.create_image();
    bench.try_each_call(&["unshare", "--mount", "sh"], WITH_POWER_CUT, "signal=KILL:when=#");
}

/// Several threads write and sync so many files.
#[test]
#[ignore = "needs root, loop devices and ext4: scripts/check.sh powercut runs it"]
fn a_power_cut_after_a_large_pull_loses_no_file() {
    let Some(bench) = Bench::new() else { return };
    let keys = Vec::from_iter((0..300).map(|number| format!("app/many/{}/{number}", number % 20)));
    change(&bench.caller, &Vec::from_iter(keys.iter().map(|key| (key.as_str(), Some("new\n")))));
    bench.create_image();

    let new = bench.run(&["sh"], "prepare work; pull; show", "true", "");
    let no_fault = "fsync:delay_exit=1";
    assert_eq!(bench.run(&["unshare", "--mount", "sh"], WITH_POWER_CUT, "true", no_fault), new);
}

#[test]
fn without_hard_links_the_old_files_are_copied() {
    let Some(bench) = Bench::new() else { return };
    let old = bench.run(&["sh"], "prepare work; show", "", "");
    let script = "prepare work; interrupt; rm validated; show";
    assert_eq!(bench.run(&["sh"], script, "touch validated; false", "linkat:error=EPERM"), old);
}

/// Otherwise it would stay among the old files, in the way of each later trial.
#[test]
fn a_folder_that_cannot_be_deleted_is_refused_at_once() {
    let Some(bench) = Bench::new() else { return };
    let old = bench.run(&["sh"], "prepare work; show", "", "");
    assert_eq!(bench.run(&["sh"], "prepare work; interrupt; show", "true", "/access:error=EACCES"), old);
}

#[test]
fn the_way_back_needs_no_space() {
    let (_cluster, caller) = start();
    let Some(_disk) = SmallDisk::mount(&caller.directory.join("disk"), "1m") else { return };
    let large = "x".repeat(200 << 10);
    change(&caller, &[("app/a", Some(&large)), ("app/b", Some(&large))]);
    assert_eq!(caller.start(&["pull", "app/", "disk/out"]).end().0, Some(0));

    change(&caller, &[("app/a", Some("small")), ("app/b", None)]);
    let mut pull =
        caller.start(&["pull", "app/", "disk/out", "--delete", "--validate", "cat /dev/zero > disk/filler"]);
    expect_warning(&mut pull, "--validate failed");
    assert_eq!(pull.end().0, Some(1));
    let out = caller.directory.join("disk/out");
    assert_eq!(sorted_names(&caller, "disk/out"), ["a", "b"]);
    assert!(read(out.join("a")) == large && read(out.join("b")) == large);
}
