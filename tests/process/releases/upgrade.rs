//! Nodes and commands of two versions in one cluster: today's, and those of the last release. `scripts/check.sh upgrade`
//! builds that release, and says in `KEVA_OLDER_BIN` where it is.

mod old_levels;
#[cfg(feature = "tls")]
mod states;

use std::fs::File;
use std::os::unix::fs::symlink;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};

use rustix::process::{Pid, Signal, kill_process_group};
use serde_json::Value;

use support::cluster::{Cluster, ClusterOptions, wait_for};
use support::disks::stop;
use support::launch;
use support::workload::{Writer, assert_all_there};

/// The nodes share a secret, and clients need not show one.
const SETTINGS: &str = "secret_file = 'keva.secret'\n[anonymous]\nwrite = ['']\n";

/// Every command that asks nodes, on keys of its own.
const COMMANDS: &str = r#"
keva put a/x one
[ "$(keva get a/x)" = one ]
revision=$(keva get a/x --revision)
keva put a/x two --if-rev "$revision"
if keva put a/x three --if-rev "$revision"; then exit 1; fi
keva set a/y ' more' --append --ttl 1h
[ "$(keva put a/n --add 5)" = 5 ]
[ "$(keva get a/n --wait 1m)" = 5 ]
keva edit a/x -- tr a-z A-Z
keva get --prefix a/ | grep TWO
[ "$(keva keys a/ --count)" = 3 ]
[ "$(keva ls a/ --long | wc -l)" = 3 ]
echo '{"if":[{"key":"a/x","value":"TWO"}],"then":[{"put":"a/z","value":"1"},{"get":"a/x"}]}' | keva txn | grep TWO
keva watch a/x --since 0 | sed /sync/q | grep TWO
keva watch a/x -- sh -c 'cat > seen; kill $PPID' || [ "$(cat seen)" = TWO ]
keva lock a/lock -- sh -c '[ "$(keva get a/lock)" = "$KEVA_LOCK_VALUE" ]'
keva once a/once -- touch once
keva once a/once -- rm once
[ -e once ]
keva hold a/held here -- sh -c '[ "$(keva get a/held --wait 1m)" = here ]'
keva bench --seconds 1 --connections 3
keva token --secret-file ../keva.secret root root.access
keva backup saved --access-file root.access
keva rm a/once
keva delete --prefix a/
keva restore --merge saved
[ "$(keva get a/x)" = TWO ]
keva rm a/x
keva rm a/once
keva delete --prefix a/
keva status --json | grep summary
keva status --strict
mkdir in
printf one > in/name
keva push in files/
keva pull files/ out
cmp in/name out/name
[ "$(keva env files/ -- printenv NAME)" = one ]
keva watch --prefix files/ --all | grep -m 1 one
keva delete --prefix files/
"#;

/// What goes on all the time, under names that begin with `$0`. None of it may fail, and no number is lost or comes twice.
const JOBS: [(&str, &str); 4] = [
    (
        "sum",
        r#"n=0; until [ -e ../stop ]; do n=$((n + 1)); expect $n "$(keva put "$0" --add 1 --timeout 10m)"; done"#,
    ),
    (
        "edit",
        r#"n=0; keva put "$0" 0
        until [ -e ../stop ]; do
            n=$((n + 1))
            keva edit "$0" --timeout 10m -- sh -c 'echo $(($(cat) + 1))'
            expect $n "$(keva get "$0" --timeout 10m)"
        done"#,
    ),
    (
        "lock",
        r"until [ -e ../stop ]; do
            keva lock lock --timeout 10m -- sh -ec 'mkdir ../inside; rmdir ../inside'
            keva put locked --add 1 --timeout 10m
        done",
    ),
    ("watch", r#"exec keva watch "${0%watch}sum" --since 0 --timeout 10m"#),
];

/// Says what is wrong, and ends the script.
const EXPECT: &str = r#"expect() { [ "$1" = "$2" ] || { echo "expected $1, and got '$2'" >&2; exit 1; }; }"#;

/// A script and all that it has started, which end with the test.
struct Script {
    name: String,
    shell: Child,
}

impl Drop for Script {
    fn drop(&mut self) {
        // It has ended, if all went well.
        let _ = kill_process_group(Pid::from_child(&self.shell), Signal::KILL);
    }
}

/// Runs a script in a directory of its own. `keva` is this program there, and asks the nodes from `first` on.
fn start(cluster: &Cluster, program: &Path, name: &str, first: usize, script: &str) -> Script {
    let directory = cluster.directory().join(name);
    std::fs::create_dir(&directory).expect("a new directory");
    symlink(program, directory.join("keva")).expect("a new link");
    let nodes =
        (0..cluster.len()).map(|node| cluster.client_address((first + node) % cluster.len()).to_string());
    let mut command = launch::command("sh");
    command.process_group(0);
    command.args(["-euc", &format!("{EXPECT}\n{script}"), name]).current_dir(&directory);
    command.env("PATH", format!("{}:{}", directory.display(), std::env::var("PATH").expect("there is one")));
    command.env("KEVA_ENDPOINT", nodes.collect::<Vec<String>>().join(","));
    let file = |name: &str| File::create(directory.join(name)).expect("a new file");
    command.stdin(Stdio::null()).stdout(file("output")).stderr(file("errors"));
    Script { name: name.to_owned(), shell: command.spawn().expect("there is a shell") }
}

impl Script {
    fn assert_running(&mut self, cluster: &Cluster) {
        let end = self.shell.try_wait().expect("it is a child");
        assert!(end.is_none(), "{} ends too early: {}", self.name, self.said(cluster, "errors"));
    }

    fn finish(&mut self, cluster: &Cluster) {
        let status = self.shell.wait().expect("it is a child");
        assert!(status.success(), "{} ends with {status}: {}", self.name, self.said(cluster, "errors"));
    }

    fn said(&self, cluster: &Cluster, file: &str) -> String {
        std::fs::read_to_string(cluster.directory().join(&self.name).join(file)).expect("text")
    }
}

/// What a watch has seen of a sum: every number once and in order, with revisions that rise. Gives the last one. After a reset
/// comes what there is.
fn check_changes(changes: &str) -> u64 {
    let (mut revision, mut sum, mut is_reset) = (0, 0, false);
    for line in changes.lines() {
        let event: Value = serde_json::from_str(line).expect("JSON");
        match event["event"].as_str() {
            Some("put") => {
                let next = event["value"].as_str().and_then(|value| value.parse().ok()).expect("a number");
                let rises = event["revision"].as_u64() > Some(revision) && next == sum + 1;
                assert!(rises || is_reset && next >= sum, "{sum} at {revision}, then {line}");
                (revision, sum) = (event["revision"].as_u64().expect("a number"), next);
            }
            kind => is_reset = kind == Some("reset"),
        }
    }
    sum
}

pub(crate) fn older_program() -> PathBuf {
    std::env::var_os("KEVA_OLDER_BIN").expect("scripts/check.sh upgrade sets it").into()
}

#[cfg(feature = "tls")]
fn switch(cluster: &mut Cluster, nodes: &[usize], program: &Path) {
    for &node in nodes {
        stop(cluster, node);
        cluster.node(node).set_program(program);
        cluster.start_node(node);
    }
}

fn start_older_nodes(settings: &str) -> Cluster {
    let mut cluster = Cluster::create(&ClusterOptions::new(3).settings(settings));
    let secret = cluster.directory().join("keva.secret");
    assert!(
        launch::command(older_program()).arg("secret").arg(secret).status().expect("it starts").success()
    );
    (0..3).for_each(|node| cluster.node(node).set_program(&older_program()));
    cluster.start_all();
    cluster
}

/// Three nodes of the older program become three of today's, one by one and under load; then two go back. A client of the
/// nodes that stay sees no error, even one that tries nothing twice.
#[test]
#[ignore = "scripts/check.sh upgrade builds the older program"]
fn nodes_are_upgraded_one_by_one_and_go_back() {
    let (older, today) = (older_program(), launch::program());
    let mut cluster = start_older_nodes(SETTINGS);
    #[cfg(feature = "tls")]
    {
        let add = "keva access add web --write app/ --secret-file ../keva.secret --timeout 4m";
        start(&cluster, &older, "older-stores-a-token", 0, add).finish(&cluster);
    }
    start(&cluster, &today, "today-with-older-nodes", 0, COMMANDS).finish(&cluster);

    let mut jobs = Vec::new();
    for (version, program) in [("older", &older), ("today", &today)] {
        for (number, (job, script)) in JOBS.iter().enumerate() {
            jobs.push(start(&cluster, program, &format!("{version}-{job}"), number, script));
        }
    }
    let number = |cluster: &Cluster, key: &str| {
        let answer = cluster.client(1).request("GET", &format!("/v1/storage/key/{key}"), &[], b"").ok()?;
        answer.text().trim().parse::<u64>().ok()
    };
    let mut promises = Vec::new();
    for (step, (node, program)) in
        [(0, &today), (1, &today), (2, &today), (0, &older), (2, &older)].into_iter().enumerate()
    {
        let writers = cluster.others(node).into_iter().map(|other| {
            (other, Writer::start(cluster.client_address(other), format!("written/{step}/{other}")))
        });
        let writers: Vec<(usize, Writer)> = writers.collect();
        stop(&mut cluster, node);
        cluster.node(node).set_program(program);
        cluster.start_node(node);
        for key in ["older-sum", "today-sum", "older-edit", "today-edit", "locked"] {
            let before = wait_for(key, || number(&cluster, key));
            wait_for(key, || {
                jobs.iter_mut().for_each(|job| job.assert_running(&cluster));
                number(&cluster, key).filter(|now| *now > before + 1)
            });
        }
        for (other, writer) in writers {
            let seen = writer.stop();
            assert!(
                seen.failed_writes.is_empty(),
                "step {step}, host{}: {:?}",
                other + 1,
                seen.failed_writes
            );
            assert_all_there(&mut cluster.client(node), &seen.acknowledged);
            promises.extend(seen.acknowledged);
        }
    }
    File::create(cluster.directory().join("stop")).expect("a new file");
    for mut job in jobs {
        if let Some(version) = job.name.strip_suffix("watch") {
            let sum = number(&cluster, &format!("{version}sum"));
            let seen = || Some(job.said(&cluster, "output")).filter(|changes| changes.ends_with('\n'));
            wait_for(&job.name, || seen().filter(|changes| Some(check_changes(changes)) == sum));
        } else {
            job.finish(&cluster);
        }
    }
    for node in 0..3 {
        assert_all_there(&mut cluster.client(node), &promises);
    }
    // They restore a backup, and so have to be alone.
    start(&cluster, &today, "today-asks-an-older-node", 0, COMMANDS).finish(&cluster);
    start(&cluster, &older, "older-asks-a-node-of-today", 1, COMMANDS).finish(&cluster);
}

/// The older nodes take smaller transactions, and must apply the larger ones of today's.
#[test]
#[ignore = "scripts/check.sh upgrade builds the older program"]
fn large_changes_are_written_and_undone_in_a_mixed_cluster() {
    let script = r#"
    mkdir in
    seq 3000 | split -l 1 -a 4 - in/
    keva push in "$0/" --timeout 4m
    keva put "$0/aaaa" first --timeout 4m
    before=$(keva get "$0/aaaa" --revision --timeout 4m)
    seq -f %1000g 3000 | split -l 1 -a 4 - in/
    keva push in "$0/" --timeout 4m
    keva pull "$0/" out --timeout 4m
    diff -x '.*' in out
    keva put "$0/session" open --ttl 1h --timeout 4m
    keva rm "$0/session" --timeout 4m
    keva undo --prefix "$0/" --to-rev "$before" --timeout 4m
    expect first "$(keva get "$0/aaaa" --timeout 4m)"
    expect 3000 "$(keva keys "$0/" --count --timeout 4m)"
    "#;
    let mut cluster = start_older_nodes(SETTINGS);
    stop(&mut cluster, 1);
    cluster.node(1).set_program(&launch::program());
    cluster.start_node(1);
    for (name, node) in [("through-older", 0), ("through-today", 1)] {
        start(&cluster, &launch::program(), name, node, script).finish(&cluster);
    }
    assert_eq!([0, 1, 2].map(|node| super::stored_clusters::level_of(&cluster, node)), [5; 3]);
}

/// Each program manages tokens while either one leads, and reads the other's access files. Nodes of both programs get the
/// tokens from a snapshot of the other.
#[cfg(feature = "tls")]
#[test]
#[ignore = "scripts/check.sh upgrade builds the older program"]
fn tokens_work_in_a_mixed_cluster() {
    use crate::admin::access::{assert_refused, bearer, wait_accepted};
    use support::disks::{SMALL_FILES, empty_directory, file_names, put};
    use support::failover::make_leader;

    let programs = [older_program(), launch::program()];
    let mut cluster = start_older_nodes(&format!("{SETTINGS}{SMALL_FILES}"));
    switch(&mut cluster, &[1], &programs[1]);

    let mut refused = Vec::new();
    for (leader, other) in [(0, 1), (1, 0)] {
        make_leader(&cluster, leader);
        let add = "keva access add web ../web.access --write app/ --replace --secret-file ../keva.secret --timeout 4m";
        for (writer, reader) in [(0, 1), (1, 0)] {
            let _ = std::fs::remove_file(cluster.directory().join("web.access"));
            start(&cluster, &programs[writer], &format!("add-{leader}-{writer}"), other, add)
                .finish(&cluster);
            let token = bearer(&cluster, "web.access");
            (0..3).for_each(|node| wait_accepted(&cluster, node, &token));
            let put = "keva put app/a 1 --access-file ../web.access --timeout 4m";
            start(&cluster, &programs[reader], &format!("put-{leader}-{reader}"), other, put)
                .finish(&cluster);
            refused.push(token);
        }

        let valid = refused.pop().expect("a token was just added");
        let directory = cluster.node(leader).working_directory().to_owned();
        let snapshot = || file_names(&directory).into_iter().filter(|name| name.ends_with(".snap")).max();
        // The log keeps a margin before the newest snapshot.
        for _ in 0..3 {
            let before = snapshot();
            wait_for("a snapshot", || {
                assert_eq!(put(&mut cluster.client(leader), "filler", &"x".repeat(500_000)).status, 200);
                snapshot().filter(|newest| Some(newest) != before.as_ref())
            });
        }
        stop(&mut cluster, other);
        empty_directory(cluster.node(other).working_directory());
        cluster.start_node(other);

        for node in 0..3 {
            wait_accepted(&cluster, node, &valid);
            refused.iter().for_each(|token| assert_refused(&cluster, node, token));
        }
        refused.push(valid);
    }

    let valid = refused.pop().expect("the last token was not replaced");
    for program in programs.iter().rev() {
        switch(&mut cluster, &[0, 1, 2], program);
        for node in 0..3 {
            wait_accepted(&cluster, node, &valid);
            assert_refused(&cluster, node, &refused[0]);
        }
    }
}
