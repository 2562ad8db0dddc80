//! What a host must have shown before it counts as a reserve.

use support::cluster::wait_until;

use super::host::BootedHost;

const REPLACE_MACHINE: &str = "echo 0123456789abcdef0123456789abcdef > /etc/machine-id";

#[test]
#[ignore = "boots systemd, as root: scripts/check.sh install"]
fn a_run_proves_neither_another_user_nor_another_machine() {
    let Some(host) = BootedHost::start() else { return };
    let install = |user: &str| format!("keva service install web --user {user} -- sleep infinity");
    // Both users get the same command line, which differs from that of root.
    host.run("echo other:x:98:99::/:/bin/false >> /etc/passwd");
    let is_unproved = || host.run("keva services").contains("unproved");
    for (change, user, loses_proof) in
        [("true", "worker", false), (REPLACE_MACHINE, "worker", true), ("true", "other", true)]
    {
        host.run(&format!("keva rm web/lock; {}", install("worker")));
        host.run("systemctl stop keva-web; keva put web/lock other --ttl 1h");
        assert!(host.run(&format!("{change}; {}", install(user))).ends_with("host1 is ready\n"));
        assert_eq!(is_unproved(), loses_proof, "{change}, {user}");
    }
}

/// A record of 0.9.0 names no machine.
#[test]
#[ignore = "boots systemd, as root: scripts/check.sh install"]
fn an_earlier_proof_lasts_only_where_the_unit_still_exists() {
    let Some(host) = BootedHost::start() else { return };
    let install = "keva service install web -- sleep infinity";
    host.run(install);
    host.run("systemctl stop keva-web; keva put web/lock other --ttl 1h");
    for (change, loses_proof) in [("true", false), ("rm /etc/systemd/system/keva-web.service", true)] {
        host.run(
            r#"systemctl stop keva-web
               keva get _services/web/host1 | sed 's/"runner_checksum":[0-9]*,//' | keva put _services/web/host1"#,
        );
        host.run(&format!("{change}; {install}"));
        assert_eq!(host.run("keva services").contains("unproved"), loses_proof, "{change}");
    }
}

#[test]
#[ignore = "boots systemd, as root: scripts/check.sh install"]
fn a_call_proves_no_other_user_machine_or_command() {
    let Some(host) = BootedHost::start() else { return };
    for (change, user, command, loses_proof) in [
        ("true", "root", "true", true),
        ("true", "root", "true", false),
        ("true", "root", "echo", true),
        ("true", "worker", "echo", true),
        (REPLACE_MACHINE, "worker", "echo", true),
    ] {
        let job = "--at 2199-01-01 once web/runs --every 366d";
        host.run(&format!("{change}; keva service install web --user {user} {job} -- {command}"));
        assert_eq!(
            host.run("keva services --strict").contains("unproved"),
            loses_proof,
            "{change}, {user}, {command}"
        );
        host.run("systemctl start keva-web");
    }
}

#[test]
#[ignore = "boots systemd, as root: scripts/check.sh install"]
fn a_standby_is_sick_while_it_lacks_a_unit() {
    let Some(host) = BootedHost::start() else { return };
    let unit = "[Service]\nExecStart=sleep infinity\n";
    host.add_unit("own.service", unit);
    host.run("keva put web/lock other --ttl 1h; keva service install web --unit own");

    host.run("rm /etc/systemd/system/own.service; systemctl daemon-reload");
    wait_until("the host is sick", || {
        host.outcome("keva services").2.contains("a unit of the group is missing")
    });
    host.add_unit("own.service", unit);
    host.run("systemctl daemon-reload");
    wait_until("the host is ready", || host.run("keva services").contains(" ready"));
}
