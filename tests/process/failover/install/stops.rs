//! When a member of a group counts as stopped, or as dead.

use support::cluster::wait_until;

use super::host::BootedHost;

/// A service whose stop ends only its main process. Its worker is the script `/worker`.
const SERVER: &str = "[Service]\nExecStart=sh -c 'sh /worker & exec sleep infinity'\nKillMode=process\n";
/// The settings that systemd generates for an init script.
const INIT_SCRIPT: &str = "[Service]\nType=forking\nKillMode=process\nGuessMainPID=no\nRemainAfterExit=yes\n";
const DAEMON: &str = "ExecStart=sh -c 'sleep infinity & echo $! >/daemon.pid'\n";
const ONESHOT: &str = "[Service]\nType=oneshot\nRemainAfterExit=yes\n";
const LOG_TO_FILE: &str = "[Service]\nStandardError=append:/log\n";

/// Installs a group of `app` and `own`, which has this text. The wrapper logs to `/log`.
fn install(host: &BootedHost, text: &str) {
    host.add_unit("own.service", text);
    host.add_unit("keva-web.service.d/log.conf", LOG_TO_FILE);
    host.run("keva service install web --ttl 1h --unit app --unit own");
}

fn await_success(host: &BootedHost, script: &str) {
    wait_until(script, || host.outcome(script).0 == 0);
}

fn is_held(host: &BootedHost) -> bool {
    host.outcome("keva get web/lock").0 == 0
}

/// Installs a oneshot whose `ExecStop=` fails, and asks the wrapper to stop.
fn begin_failing_stop(host: &BootedHost) {
    install(host, &format!("{ONESHOT}ExecStart=true\nExecStop=false\n"));
    host.run("systemctl kill --kill-whom=main keva-web");
    await_success(host, "grep \"reset-failed 'own.service'\" /log");
}

#[test]
#[ignore = "boots systemd, as root: scripts/check.sh install"]
fn a_leftover_worker_gets_time_to_save_before_the_lock_is_released() {
    let Some(host) = BootedHost::start() else { return };
    // The trap starts no process, because systemd's signal also reaches those that appear while it sends it.
    host.add_unit(
        "/worker",
        "trap ': >/saving; read done </saved; exit' TERM; touch /working; sleep infinity & wait",
    );
    host.run("mkfifo /saved");
    install(&host, SERVER);
    await_success(&host, "test -e /working");

    host.run("systemctl stop --no-block keva-web");
    await_success(&host, "test -e /saving || ! keva get web/lock");
    assert!(is_held(&host));
    host.run("echo >/saved; systemctl stop keva-web; ! grep SIGKILL /log");
    assert!(!is_held(&host));
}

#[test]
#[ignore = "boots systemd, as root: scripts/check.sh install"]
fn a_leftover_worker_that_ignores_sigterm_is_killed() {
    let Some(host) = BootedHost::start() else { return };
    host.add_unit("/worker", "trap '' TERM; echo $$ >/worker.pid; exec sleep infinity");
    install(&host, &format!("{SERVER}TimeoutStopSec=1\n"));
    await_success(&host, "test -s /worker.pid");
    host.run("systemctl stop keva-web; ! test -e /proc/$(cat /worker.pid)/cwd");
    assert!(!is_held(&host));
}

#[test]
#[ignore = "boots systemd, as root: scripts/check.sh install"]
fn a_failed_stop_of_a_oneshot_keeps_the_lock_until_it_is_reset() {
    let Some(host) = BootedHost::start() else { return };
    begin_failing_stop(&host);
    host.run("systemctl is-active app");
    assert!(is_held(&host));
    host.run("systemctl stop --no-block keva-web; systemctl reset-failed own; systemctl stop keva-web");
    assert!(!is_held(&host));
}

#[test]
#[ignore = "boots systemd, as root: scripts/check.sh install"]
fn a_failed_stop_outlasts_a_reload_and_a_killed_wrapper() {
    let Some(host) = BootedHost::start() else { return };
    begin_failing_stop(&host);
    host.run("systemctl daemon-reload; systemctl kill --kill-whom=main --signal=KILL keva-web; keva rm web/lock --force");
    await_success(&host, "test $(systemctl show --value --property NRestarts keva-web) -ge 2");
    // The kill has stopped the earlier member too.
    host.run("systemctl is-failed own; ! systemctl is-active app");
    assert!(!is_held(&host));

    host.run("systemctl reset-failed own");
    await_success(&host, "systemctl is-active own");
    assert!(is_held(&host));
}

#[test]
#[ignore = "boots systemd, as root: scripts/check.sh install"]
fn other_failures_of_a_stop_do_not_keep_the_lock() {
    let Some(host) = BootedHost::start() else { return };
    for text in [
        format!("{ONESHOT}ExecStart=true\nExecStop=-false\n"),
        format!("{ONESHOT}ExecStart=true\nExecStop=true\nExecStop=-false\nExecStopPost=false\n"),
        String::from("[Service]\nExecStart=sleep infinity\nExecStop=false\n"),
    ] {
        install(&host, &text);
        host.run("systemctl stop keva-web; systemctl daemon-reload");
        assert!(!is_held(&host), "{text}");
    }
}

#[test]
#[ignore = "boots systemd, as root: scripts/check.sh install"]
fn the_crash_of_the_server_of_a_oneshot_does_not_keep_the_lock() {
    let Some(host) = BootedHost::start() else { return };
    install(&host, &format!("{ONESHOT}{DAEMON}ExecStop=sh -c 'kill $(cat /daemon.pid)'\n"));
    host.run("kill -9 $(cat /daemon.pid)");
    await_success(&host, "! test -e /proc/$(cat /daemon.pid)");
    host.run("systemctl stop --no-block keva-web");
    await_success(&host, "grep reset-failed /log || systemctl is-active keva-web | grep -x inactive");
    assert!(!is_held(&host));
}

#[test]
#[ignore = "boots systemd, as root: scripts/check.sh install"]
fn a_failed_start_of_a_oneshot_does_not_keep_the_lock() {
    let Some(host) = BootedHost::start() else { return };
    install(&host, &format!("{ONESHOT}ExecStart=test ! -e /broken\nExecStop=true\n"));
    host.run("touch /broken; systemctl restart keva-web");
    await_success(&host, "grep 'own.service did not start' /log");
    host.run("systemctl stop keva-web; ! grep reset-failed /log");
    assert!(!is_held(&host));
}

#[test]
#[ignore = "boots systemd, as root: scripts/check.sh install"]
fn the_death_of_the_daemon_of_an_init_script_ends_the_group() {
    let Some(host) = BootedHost::start() else { return };
    install(&host, &format!("{INIT_SCRIPT}{DAEMON}"));
    host.run("kill -9 $(cat /daemon.pid)");
    await_success(&host, "grep 'own.service has lost its daemon' /log");
}

#[test]
#[ignore = "boots systemd, as root: scripts/check.sh install"]
fn units_that_never_had_a_daemon_do_not_end_the_group() {
    let Some(host) = BootedHost::start() else { return };
    host.add_unit("rules.service", &format!("{INIT_SCRIPT}ExecStart=true\n"));
    host.add_unit("setup.service", "[Service]\nRemainAfterExit=yes\nExecStart=sleep infinity\n");
    host.add_unit("own.service", &format!("{INIT_SCRIPT}{DAEMON}"));
    host.add_unit("keva-web.service.d/log.conf", LOG_TO_FILE);
    host.run("keva service install web --unit rules --unit setup --unit own");

    // The runner names the first member that it takes for dead.
    host.run("systemctl kill setup; kill -9 $(cat /daemon.pid)");
    await_success(&host, "grep 'has lost its daemon' /log");
    assert!(host.run("grep 'has lost its daemon' /log").starts_with("keva: own.service"));
}
