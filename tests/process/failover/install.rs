//! `keva service install` and `uninstall`, with a real systemd in namespaces.

mod containers;
mod disks;
mod earlier_units;
mod host;
mod jobs;
mod mistakes;
mod own_units;
mod proofs;
mod schedules;
mod stops;
mod used_addresses;

use std::cell::Cell;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::{Config, TestRunner};
use support::cluster::wait_until;
use support::launch;

use self::host::BootedHost;

const ADD_NETWORK: &str = "ip link add eth0 up type veth peer cable; ip link set cable up
    ip address add 192.0.2.11/24 dev eth0";

#[test]
#[ignore = "boots systemd, as root: scripts/check.sh install"]
fn each_kind_is_verified_started_and_removed() {
    let Some(host) = BootedHost::start() else { return };
    host.run(ADD_NETWORK);
    host.run("keva put web/title Hello");
    let before = host.files();
    for (purpose, words, proof) in [
        ("pull", "pull web/ /srv/a --watch", "grep Hello /srv/a/title"),
        (
            "pull",
            "--before app pull web/ /srv/b --watch --rollout",
            "systemctl show keva-web | grep Type=notify",
        ),
        (
            "env",
            "--user worker env web/ --restart --cache /var/lib/keva-web/cache -- sleep infinity",
            "test -s /var/lib/keva-web/cache",
        ),
        ("hold", "hold web/host up -- sleep infinity", "keva get web/host"),
        ("lock", "--address 192.0.2.100", "ip address | grep 192.0.2.100"),
        (
            "lock",
            "--address 192.0.2.100 --ttl 1m --user worker -- sh -c 'cat /proc/self/status >/tmp/own; sleep infinity'",
            "grep '^Uid:.99' /tmp/own && grep -x 'CapPrm:.0*' /tmp/own",
        ),
        (
            "lock",
            "--stop 'echo $SERVICE_RESULT >/stopped' -- sleep infinity",
            "systemctl stop keva-web; grep success /stopped",
        ),
        (
            "lock",
            "--address 192.0.2.100 --user worker --stop 'cat /proc/self/status >/tmp/stop' -- sleep infinity",
            // The stop command has only CAP_KILL.
            "systemctl stop keva-web; grep -x 'CapPrm:.0*20' /tmp/stop",
        ),
        ("once", "--at '*:*:*' once web/runs --every 1d --until-success -- touch /ran", "test -e /ran"),
    ] {
        host.run(&format!("keva access add web --for {purpose} --force; keva service install web {words}"));
        assert_eq!(host.run("systemd-analyze verify /etc/systemd/system/keva-web.* 2>&1"), "", "{words}");
        assert_eq!(host.run("stat -c %a /etc/keva-web.access"), "600\n");
        host.run("ls /etc/systemd/system/*.wants/keva-web.*");
        wait_until(proof, || host.outcome(proof).0 == 0);

        assert_eq!(host.run("keva service uninstall web"), "uninstalled keva-web.service\n");
        assert_eq!(host.files(), before, "{words}");
        assert_eq!(host.outcome("keva get _services/web/host1").0, 1, "{words}");
        assert_eq!(host.run("systemctl list-units --no-legend 'keva-*'"), "", "{words}");
    }
    assert_eq!(host.run("keva service uninstall web 2>&1"), "unchanged: keva-web.service is not installed\n");
}

#[test]
#[ignore = "boots systemd, as root: scripts/check.sh install"]
fn a_rollout_no_longer_expects_an_uninstalled_host() {
    let Some(host) = BootedHost::start() else { return };
    host.run("keva put web/title Hello; keva put rollout/web/expected/host2:web {}");
    host.run(
        "keva access add web --for pull --force; keva service install web pull web/ /srv/a --watch --rollout",
    );
    wait_until("the record", || host.outcome("keva get rollout/web/expected/host1:web").0 == 0);
    host.run("keva service uninstall web");
    assert_eq!(host.run("keva keys rollout/web/expected/"), "rollout/web/expected/host2:web\n");
}

#[test]
#[ignore = "boots systemd, as root: scripts/check.sh install"]
fn the_user_learns_that_pulled_files_will_be_private() {
    let Some(host) = BootedHost::start() else { return };
    host.run("keva put web/title Hello");
    let (code, _, errors) = host.outcome("keva service install web pull web/ /srv/web --watch");
    assert!(code == 0 && errors.contains("add --mode 644"), "{errors}");
    assert_eq!(host.run("stat -c %a /srv/web/title"), "600\n");
}

#[test]
#[ignore = "boots systemd, as root: scripts/check.sh install"]
fn only_a_change_restarts_the_service() {
    let Some(host) = BootedHost::start() else { return };
    host.run("keva service install web pull web/ /srv --watch --allow-empty");
    let first = host.wrapper_id();
    let install = "keva service install web pull --allow-empty --watch web/ /srv";
    for (step, verb) in [
        ("true", "unchanged"),
        ("rm web.access", "unchanged"),
        ("systemctl --quiet disable keva-web", "installed"),
    ] {
        assert_eq!(
            host.run(&format!("{step}; {install} 2>&1")),
            format!("{verb} keva-web.service; host1 is active\n")
        );
        assert_eq!(host.wrapper_id(), first, "{step}");
        host.run("systemctl is-enabled keva-web");
    }
    assert!(host.run(&format!("systemctl stop keva-web; {install}")).starts_with("installed"));

    let output =
        host.run(&format!("chmod 644 /etc/keva-web.access; {install}; stat -c %a /etc/keva-web.access"));
    assert!(output.ends_with("\n600\n"), "{output}");

    host.run("keva access add new --write web/ --write _services/web/");
    for option in ["--access-file new.access", "--stale"] {
        let old = host.wrapper_id();
        assert_eq!(host.run(&format!("{install} {option}")), "installed keva-web.service; host1 is active\n");
        assert_ne!(host.wrapper_id(), old, "{option}");
        host.run("cmp new.access /etc/keva-web.access");
    }

    host.run("keva access remove new");
    assert!(
        host.run("keva service uninstall web 2>&1").contains("later, run: keva rm _services/web/host1\n")
    );
}

#[test]
#[ignore = "boots systemd, as root: scripts/check.sh install"]
fn a_group_is_announced_and_its_guards_stay() {
    let Some(host) = BootedHost::start() else { return };
    host.run("systemctl enable --now app");
    let output = host.run("keva service install web --unit /my-data --unit alias 2>&1");
    for part in ["if processes use /my-data", "stopping app.service", "host1 is active"] {
        assert!(output.contains(part), "{output}");
    }
    assert_eq!(host.run("systemd-analyze verify /etc/systemd/system/keva-web.service 2>&1"), "");
    host.run("mountpoint /my-data; systemctl is-active app; test ! -L /etc/systemd/system/multi-user.target.wants/app.service");
    let output = host.run("keva service install web --unit /my-data --unit app 2>&1");
    assert_eq!(output, "unchanged keva-web.service; host1 is active\n");

    host.run("systemctl stop keva-web; mount -t tmpfs tmpfs /my-data");
    let (code, _, errors) = host.outcome("keva service uninstall web");
    assert!(code == 1 && errors.contains("data.mount is still active"), "{errors}");
    host.run("umount /my-data; keva service install web --unit /my-data --unit app");

    let (_, _, advice) = host.outcome("keva service uninstall web");
    host.run("systemctl start app /my-data; ! mountpoint /my-data && ! systemctl is-active app");
    host.run(advice.split_once("run as root: ").expect("it says how to free the units").1);
    host.run("systemctl start app /my-data; mountpoint /my-data; systemctl is-active app");
}

#[test]
#[ignore = "boots systemd, as root: scripts/check.sh install"]
fn a_failed_start_names_the_way_back_and_a_correction_is_healthy_at_once() {
    let Some(host) = BootedHost::start() else { return };
    let (code, output, errors) = host.outcome("keva service install web --check false -- false");
    assert_eq!((code, output.as_str()), (1, ""), "{errors}");
    assert!(errors.contains("has exited") && errors.contains("keva service uninstall web"), "{errors}");

    wait_until("the service flaps", || host.run("keva services web").contains("flapping"));
    host.run("keva service install web -- sleep infinity; keva services --strict web");
}

#[test]
#[ignore = "boots systemd, as root: scripts/check.sh install"]
fn an_equal_installation_does_not_hide_a_failed_start_and_its_advice_works() {
    let Some(host) = BootedHost::start() else { return };
    let install = "keva service install web -- sh -c 'test -e /repaired && exec sleep infinity'";
    assert_eq!(host.outcome(install).0, 1);
    wait_until("the service flaps", || host.run("keva services web").contains("flapping"));
    host.run("keva put web/lock other --if-absent --wait 1m");
    let node = host.cluster.client_address(0);
    let read_queue = format!("curl -sSfK root.access '{node}/v1/storage/key/web/lock?waiters'");
    wait_until("the host waits", || host.run(&read_queue).contains("host1"));
    host.run("touch /repaired");

    let wrapper = host.wrapper_id();
    let (code, _, errors) = host.outcome(install);
    assert!(code == 1 && errors.contains("host1 failed at its last start"), "{errors}");
    assert!(errors.contains("run: systemctl restart keva-web."), "{errors}");
    assert_eq!(host.wrapper_id(), wrapper);
    // A new order does not hide it either.
    let (_, _, errors) =
        host.outcome(&format!("sed -i /^After=/d /etc/systemd/system/keva-web.service; {install}"));
    assert!(errors.contains("host1 failed at its last start"), "{errors}");
    let output = host.run(&format!("systemctl restart keva-web; {install}"));
    assert_eq!(output, "unchanged keva-web.service; host1 is ready\n");
}

#[test]
fn a_unit_allows_the_time_of_a_long_grace() {
    for (words, setting) in [
        ("--grace 5m", Some("330")),
        ("--grace 1s", Some("90")),
        ("env web/ --restart", None),
        ("--grace 5m --stop true", Some("infinity")),
        ("hold web/host up --grace 2m", Some("150")),
        ("env web/ --restart --grace 2m", Some("150")),
        ("--at 04:30 once web/runs --every 1d --grace 1h", Some("3630")),
    ] {
        let mut command = crate::program::keva(&std::env::temp_dir());
        command.args(["service", "install", "web", "--print"]).args(words.split(' ')).args(["--", "true"]);
        let text = launch::output_of(&mut command);
        assert_eq!(text.lines().find_map(|line| line.strip_prefix("TimeoutStopSec=")), setting, "{words}");
    }
}

#[test]
fn help_can_follow_the_options_of_the_wrapper() {
    let output =
        launch::output_of(launch::keva().args(["service", "install", "web", "--ttl", "5s", "--help"]));
    assert!(output.starts_with("Usage: keva service install"), "{output}");
}

/// Kills `command` before each program that it starts, and before each change of a file's name. Calls `prepare` before
/// each of these runs, and `check` after the command was repeated.
fn interrupt_each_step(host: &BootedHost, prepare: &str, command: &str, check: impl Fn(&str)) {
    let mut kills = 0;
    for call in ["/^(clone|fork)$", "/^rename", "/^unlink"] {
        for number in 1.. {
            host.run(prepare);
            let injection = format!("inject={call}:signal=KILL:when={number}");
            let (code, _, errors) =
                host.outcome(&format!("strace -o /dev/null -e '{injection}' {command}; exit"));
            if code == 0 {
                break;
            }
            assert_eq!(code, 137, "{errors}");
            kills += 1;
            host.run(command);
            check(&injection);
        }
    }
    assert!(kills >= 10, "{kills}");
}

#[test]
#[ignore = "boots systemd, as root: scripts/check.sh install"]
fn an_interrupted_change_can_be_repeated() {
    let Some(host) = BootedHost::start() else { return };
    let install = "keva service install web --unit app --ttl 77s";
    // On a standby, the command does not wait for the service to settle.
    host.run(&format!("systemctl enable app; keva put web/lock other; {install}"));
    let complete = host.files();
    let prepare = "rm -r /etc/systemd/system/app.service.d; systemctl enable app
        keva service install web --user worker -- true";
    interrupt_each_step(&host, prepare, &format!("{install} --user root"), |step| {
        assert_eq!(host.files(), complete, "{step}");
        host.run(&format!("grep 77s /proc/{}/cmdline", host.wrapper_id()));
    });
}

#[test]
#[ignore = "boots systemd, as root: scripts/check.sh install"]
fn an_interrupted_first_installation_or_removal_can_be_repeated() {
    let Some(host) = BootedHost::start() else { return };
    let install = "keva service install web --at 2199-01-01 once web/runs --every 1d -- true";
    let uninstall = "keva service uninstall web";
    let empty = host.files();
    host.run(install);
    let complete = host.files();
    interrupt_each_step(&host, uninstall, install, |step| {
        assert_eq!(host.files(), complete, "{step}");
        host.run("systemctl is-active keva-web.timer");
    });
    interrupt_each_step(&host, &format!("{install}; systemctl start keva-web"), uninstall, |step| {
        assert_eq!(host.files(), empty, "{step}");
        assert_eq!(host.outcome("keva get _services/web/host1").0, 1, "{step}");
    });
}

#[test]
#[ignore = "boots systemd, as root: scripts/check.sh install"]
fn a_full_disk_leaves_no_stray_file_and_no_silent_stop() {
    let Some(host) = BootedHost::start() else { return };
    host.run("keva put web/lock other; keva service install web -- true");
    let files = host.files();
    let wrapper = host.wrapper_id();
    let change = "keva service install web --ttl 77s -- true";

    // The token's copy is ready when the unit fails.
    let (code, _, errors) =
        host.outcome(&format!("strace -o /dev/null -e inject=fchown:error=ENOSPC:when=2 {change}"));
    assert_eq!(code, 1, "{errors}");
    assert_eq!((host.files(), host.wrapper_id()), (files, wrapper));

    let (_, _, errors) =
        host.outcome(&format!("strace -o /dev/null -e inject=/^rename:error=ENOSPC {change}"));
    assert!(errors.contains("web may stay stopped on this host"), "{errors}");
    host.run(change);

    // systemd does not reload with so little space.
    host.run("mount -o remount,size=4M /run");
    host.outcome("keva service uninstall web");
    assert_eq!(host.wrapper_id(), "0");
}

/// Text that means something to systemd, to a shell or to `keva`.
const SPECIAL_WORDS: [&str; 22] = [
    "",
    " ",
    ";",
    "\\;",
    "\\",
    "\\x41",
    "\"",
    "'",
    "\n",
    "#",
    "%",
    "%n",
    "$",
    "$$",
    "$HOME",
    "${HOME}",
    "--",
    "--help",
    "--print",
    "--service",
    "[\"/cron.sh\"]",
    "é\u{ffff}",
];

#[test]
#[ignore = "boots systemd, as root: scripts/check.sh install"]
fn any_argument_reaches_the_program_unchanged() {
    let Some(host) = BootedHost::start() else { return };
    let runs = Cell::new(0);
    let check = |arguments: Vec<Vec<u8>>| {
        let run = runs.replace(runs.get() + 1);
        let mut command = host.shell(&format!(
            r#"keva service install web --at 2199-01-01 once web/{run} --every 1d \
                   -- sh -c 'printf "%s\0" "$@" >/{run}' sh "$@" >&2
               systemctl start keva-web; cat /{run}"#
        ));
        let output = command.args(arguments.iter().map(|word| OsStr::from_bytes(word))).output()?;
        let mut expected = arguments.join(&0);
        expected.push(0);
        prop_assert_eq!(output.stdout, expected, "{}", String::from_utf8_lossy(&output.stderr));
        Ok(())
    };

    let special = SPECIAL_WORDS.map(Vec::from).to_vec();
    check(special.clone()).expect("each special word arrives");
    let piece = prop_oneof![select(special), vec(1..=u8::MAX, 0..4)];
    let argument = vec(piece, 0..5).prop_map(|pieces| pieces.concat());
    let mut runner = TestRunner::new(Config { cases: 16, failure_persistence: None, ..Config::default() });
    runner.run(&vec(argument, 1..200), check).expect("all arguments arrive");
}
