//! `keva upgrade`, and the locks of an earlier release beside today's, before and after it.

use std::fs::File;

use super::{SETTINGS, Script, older_program, start, start_older_nodes, switch};
use crate::lines::waiters;
use crate::program::write;
use crate::renewals::{key_revision, renewals};
use support::caller::{Caller, check_end};
use support::cluster::{Cluster, wait_until};
use support::launch;

/// What a holder does. It fails if there is a second one.
const WORK: &str = "mkdir ../inside; sleep 0.01; rmdir ../inside; echo x >> turns";

/// The pause lets the line run empty, because clients that do not join it get the lock only then.
const WITH_KEVA: &str = r#"until [ -e ../stop ]; do
    keva lock shared --ttl 10m --timeout 10m -- sh -ec "$work"
    sleep 0.05
done"#;

/// The lock recipe of the earlier releases. The idempotency keys let curl retry while a node restarts.
const WITH_CURL: &str = r#"lock=${KEVA_ENDPOINT%%,*}/v1/storage/key/shared n=0
ask() { curl -s -o /dev/null --retry 200 --retry-delay 1 --retry-all-errors -H "Idempotency-Key: $n" "$@"; }
take() { ask -w '%header{keva-revision} %{http_code}' -d curl "$lock?ttl=10m&$1"; }
until [ -e ../stop ]; do
    n=$((n + 1)); set -- $(take if_absent)
    if [ "$2" = 200 ]; then
        n=$((n + 1)); set -- $(take "if_rev=$1"); expect 200 "$2"
        sh -ec "$work"
        n=$((n + 1)); expect 200 "$(ask -w '%{http_code}' -X DELETE "$lock?if_rev=$1")"
    fi
    sleep 0.02
done"#;

/// Waits until each of the contenders has had the lock again.
fn wait_turns(cluster: &Cluster, contenders: &mut [Script]) {
    let turns =
        |name: &str| std::fs::read(cluster.directory().join(name).join("turns")).unwrap_or_default().len();
    let names: Vec<String> = contenders.iter().map(|contender| contender.name.clone()).collect();
    for name in names {
        let before = turns(&name);
        wait_until(&name, || {
            contenders.iter_mut().for_each(|contender| contender.assert_running(cluster));
            turns(&name) > before + 4
        });
    }
}

/// Asserts that all commands which need level 3 fail, and say what to do.
fn assert_needs_upgrade(caller: &Caller) {
    caller.check(&["lock", "pool", "--slots", "2", "--", "true"], 125, "", "keva upgrade");
    caller.check(&["put", "k", "x", "--if-absent", "--wait", "1h"], 1, "", "keva upgrade");
    caller.check(&["renew", "k", "--ttl", "1h"], 1, "", "keva upgrade");
    caller.check(&["renew", "--prefix", "k", "--ttl", "1h"], 1, "", "keva upgrade");
}

#[test]
#[ignore = "scripts/check.sh upgrade builds the older program"]
fn old_and_new_clients_share_a_lock_before_and_after_the_upgrade() {
    let older = older_program();
    let today = launch::program();
    let mut cluster = start_older_nodes(SETTINGS);
    let caller = Caller::new(&cluster, "operator");
    start(&cluster, &today, "token", 0, "keva token --secret-file ../keva.secret root root.access")
        .finish(&cluster);
    let upgrade = ["upgrade", "--access-file", "../token/root.access", "--timeout", "4m"];

    let mut contenders = Vec::new();
    for (node, (name, program, script)) in
        [("older", &older, WITH_KEVA), ("today", &today, WITH_KEVA), ("curl", &older, WITH_CURL)]
            .into_iter()
            .enumerate()
    {
        contenders.push(start(&cluster, program, name, node, &format!("work='{WORK}'\n{script}")));
    }
    wait_turns(&cluster, &mut contenders);
    assert_needs_upgrade(&caller);
    caller.check(&upgrade, 1, "", "update all nodes");

    switch(&mut cluster, &[1], &today);
    wait_turns(&cluster, &mut contenders);
    assert_needs_upgrade(&caller);
    caller.check(&upgrade, 1, "", "host1, host3");

    switch(&mut cluster, &[0, 2], &today);
    wait_turns(&cluster, &mut contenders);
    assert_needs_upgrade(&caller);

    // Nothing so far has raised the level.
    switch(&mut cluster, &[0, 1, 2], &older);
    wait_turns(&cluster, &mut contenders);

    switch(&mut cluster, &[0, 1, 2], &today);
    wait_until("the note", || {
        let (code, status, _) = caller.start(&["status", "--strict"]).end();
        code == Some(0) && status.contains("keva upgrade")
    });
    caller.check(&["upgrade"], 1, "", "root");
    for _ in 0..2 {
        let (code, output, errors) = caller.start(&upgrade).end();
        assert!(code == Some(0) && output.starts_with("the cluster has format level 4"), "{output}{errors}");
    }
    wait_turns(&cluster, &mut contenders);
    caller.check(&["lock", "pool", "--slots", "2", "--", "true"], 0, "", "");

    File::create(cluster.directory().join("stop")).expect("a new file");
    for mut contender in contenders {
        contender.finish(&cluster);
    }
}

#[test]
#[ignore = "scripts/check.sh upgrade builds the older program"]
fn running_commands_change_their_way_at_the_upgrade() {
    let today = launch::program();
    let mut cluster = start_older_nodes(SETTINGS);
    switch(&mut cluster, &[0, 1, 2], &today);
    let caller = Caller::new(&cluster, "operator");
    wait_until("the note", || caller.start(&["status"]).end().1.contains("keva upgrade"));

    let script = "echo $KEVA_LOCK_REVISION > $0; until test -e go; do sleep 0.01; done";
    let lock = caller.start(&["lock", "lock", "--ttl", "15s", "--", "sh", "-c", script, "first"]);
    let hold = caller.start(&["hold", "held", "x", "--ttl", "15s", "--", "sh", "-c", script, "hold"]);
    let fence: u64 = caller.wait_file("first").trim().parse().expect("a number");
    let waiter = caller.start(&["lock", "lock", "--ttl", "1h", "--", "sh", "-c", script, "second"]);
    caller.wait_file("hold");
    let revisions = || ["lock", "held"].map(|key| key_revision(&caller, key).expect("it is kept"));
    let first = revisions();
    wait_until("a write of each key", || revisions().iter().zip(first).all(|(now, first)| *now > first));

    let upgrade =
        "keva token --secret-file ../keva.secret root root.access; keva upgrade --access-file root.access";
    start(&cluster, &today, "upgrade", 0, upgrade).finish(&cluster);
    let mut nodes = [0, 1, 2].map(|node| cluster.client(node));
    wait_until("a renewal of each key", || nodes.iter_mut().map(renewals).sum::<f64>() >= 2.0);
    wait_until("the waiter in line", || waiters(&caller, "lock").len() == 1);

    write(caller.directory.join("go"), "");
    for child in [lock, hold, waiter] {
        check_end(child, 0, "", "");
    }
    assert!(caller.wait_file("second").trim().parse::<u64>().expect("a number") > fence);
}
