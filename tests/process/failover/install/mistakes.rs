//! Each mistake gets its own error, and changes neither the host nor a service that runs.

use std::net::Ipv4Addr;

use support::cluster::{node_table, wait_until};

use super::ADD_NETWORK;
use super::host::BootedHost;
use crate::program::{keva, outcome};

#[track_caller]
fn assert_refused(host: &BootedHost, script: &str, reason: &str) {
    let before = (host.files(), host.wrapper_id());
    let (code, output, errors) = host.outcome(script);
    assert!(
        matches!(code, 1 | 2) && output.is_empty() && errors.contains(reason),
        "{script}: {code} {errors}"
    );
    assert_eq!((host.files(), host.wrapper_id()), before, "{script}");
}

#[test]
fn a_wrong_command_line_is_refused() {
    for (words, reason) in [
        ("web", "nothing to install"),
        ("a/b -- true", "the name of a service"),
        ("web.service -- true", "not that of a unit"),
        ("web server", "put -- before the program"),
        ("web --adress 192.0.2.100", "'--address'"),
        ("web --service other -- true", "omit --service"),
        ("web --wait 1m -- true", "omit --wait"),
        ("web --user a --ttl 5s --user b -- true", "--user is given twice"),
        ("web --user a\nUser=root -- true", "the name of one user"),
        ("web --user worker --unit app", "omit --user"),
        ("web --before app --unit app", "--before does not work with --unit"),
        ("web -- ./server", "./server is a relative path"),
        ("web pull web/ conf --watch", "conf is a relative path"),
        ("web pull web/ /srv --watch --template a.j2", "a.j2 is a relative path"),
        ("web env web/ --restart --cache cache -- true", "cache is a relative path"),
        ("web pull web/ /srv", "--watch"),
        ("web env web/ -- true", "--restart"),
        ("web --at 04:30 once web/runs -- true", "--every"),
        ("web once web/runs --every 1d -- true", "such as --at 04:30"),
        ("web --at 04:30 -- true", "only for a job"),
    ] {
        let mut command = keva(&std::env::temp_dir());
        let (code, output, errors) =
            outcome(command.args(["service", "install", "--print"]).args(words.split(' ')));
        assert!(code == 2 && output.is_empty() && errors.contains(reason), "{words}: {errors}");
    }
}

#[test]
#[ignore = "boots systemd, as root: scripts/check.sh install"]
fn a_service_that_cannot_work_is_refused() {
    let Some(host) = BootedHost::start() else { return };
    host.run(
        "keva service install web pull web/ /srv --watch --allow-empty; install -m 700 /bin/true /private",
    );
    for (words, reason) in [
        ("web --user missing -- true", "useradd"),
        ("web -- missing", "would not find the program 'missing'"),
        ("web --user worker -- /private", "worker cannot execute /private"),
        ("web --before missing -- true", "no unit missing.service"),
        ("web --unit missing", "missing.service"),
        ("web --address 192.0.2.100", "no Ethernet interface has a subnet"),
        ("web --address 192.0.2.100 --ttl 1s", "--ttl must be at least"),
        ("web --access-file missing -- true", "cannot use the access file missing"),
        ("web --access-file /etc/group -- true", "/etc/group: "),
        ("web lock other/lock -- true", "a token with --write other/lock --force;"),
        ("web pull web/ /srv --watch --rollout", "a token with --write rollout/web/;"),
        ("web pull other/ /srv --watch", "may not read other/"),
        ("web pull web/ /srv --watch", "no key begins with web/"),
        ("web lock web/ -- true", "is a variable empty?"),
        ("web pull web/ /srv --watch --template /missing.j2", "/missing.j2"),
        ("web pull web/ /srv --watch --owner nobdy", "getent passwd does not find it"),
        ("web env web/ --restart --rollout -- true", "--rollout needs --cache"),
        ("web --at 04:30 once web/runs --every 1d -- true", "uninstall web first"),
        ("job --at 25:00 once job/runs --every 1d -- true", "does not accept --at"),
        ("web2 --access-file web.access lock web/lock -- true", "a token with --write _services/web2/;"),
    ] {
        assert_refused(&host, &format!("keva service install {words}"), reason);
    }

    // Root's token in the variable would have all rights.
    let tokenless = format!("keva service install new --endpoint {} -- true", host.cluster.client_address(0));
    assert_refused(&host, &tokenless, "keva access add new --for lock");
    assert_refused(&host, "setpriv --reuid 99 keva service install web -- true", "with sudo");
    for name in ["root", "rollout", "_services"] {
        assert_refused(&host, &format!("keva access add {name} --for lock"), "rights to all services");
    }
}

#[test]
#[ignore = "boots systemd, as root: scripts/check.sh install"]
fn a_hold_of_a_permanent_key_is_refused() {
    let Some(host) = BootedHost::start() else { return };
    host.run("keva put web/config precious");
    assert_refused(&host, "keva service install web hold web/config a -- true", "is a permanent key");
    assert_eq!(host.run("keva get web/config"), "precious");
}

#[test]
#[ignore = "boots systemd, as root: scripts/check.sh install"]
fn a_program_that_another_user_can_replace_is_refused() {
    let Some(host) = BootedHost::start() else { return };
    host.run("install -D /usr/bin/keva '/opt/100% keva/keva'");
    let install = "/opt/*/keva service install web pull web/ /srv --watch --allow-empty";
    for change in ["chown worker /opt", "chown root:worker /opt; chmod 775 /opt", "chmod 757 /opt"] {
        host.run(change);
        assert_refused(&host, install, "another user can change /opt,");
    }
    host.run("chmod 755 /opt");
    host.run(install);
}

#[test]
#[ignore = "boots systemd, as root: scripts/check.sh install"]
fn other_units_and_other_hosts_are_respected() {
    let Some(host) = BootedHost::start() else { return };
    let install = "keva service install web -- sleep infinity";
    host.run("systemctl mask keva-web");
    assert_refused(&host, install, "is masked");
    host.run(
        "systemctl unmask keva-web; cp /lib/systemd/system/app.service /etc/systemd/system/keva-web.service",
    );
    assert_refused(&host, install, "was not written by keva");
    assert_refused(&host, "keva service uninstall web", "was not written by keva");

    host.run(
        "cd /etc/systemd/system; mv keva-web.service own.service
         sed -i '/Alias/d; s:sleep:keva lock web/lock --service web -- &:' own.service; systemctl enable own",
    );
    assert_refused(&host, install, "systemctl disable --now own.service");
    host.run(
        "systemctl disable own; printf '[Timer]\\nOnCalendar=2199-01-01' >/etc/systemd/system/own.timer
         systemctl start own.timer",
    );
    assert_refused(&host, install, "systemctl disable --now own.timer");
    host.run("systemctl stop own.timer");

    host.run("unshare --uts sh -c 'hostname host10; keva lock web/other --service web -- sleep infinity' >log 2>&1 &");
    wait_until("the other host is active", || {
        host.outcome("keva services web | grep 'host10 *active'").0 == 0
    });
    assert_refused(&host, install, "host10 runs the service web with keva lock web/other;");
    assert_refused(&host, "keva service install web hold web/a b -- true", "with keva lock;");
    let output = host.run("keva service install web --user worker lock web/other -- true");
    assert_eq!(output, "installed keva-web.service; host1 is ready\n");
    assert_refused(&host, "keva service install web lock web/other -- true", "add --user worker");
}

#[test]
#[ignore = "boots systemd, as root: scripts/check.sh install"]
fn a_mistyped_address_or_preferred_host_is_noticed() {
    let Some(host) = BootedHost::start() else { return };
    host.run(ADD_NETWORK);
    host.run(
        "unshare --uts sh -c 'hostname host10; keva lock web/lock --service web --ttl 1h \
             --address 192.0.2.100 --address 192.0.2.101' >log 2>&1 &",
    );
    wait_until("the other host is active", || {
        host.outcome("keva services web | grep 'host10 *active'").0 == 0
    });
    for (options, warnings) in [
        ("--address 192.0.2.101 --address 192.0.2.100 --prefer HOST10", [false, false]),
        ("--address 192.0.2.100 --prefer hots10", [true, true]),
        ("--address 192.0.2.100 --address 192.0.2.102 --prefer host1", [true, false]),
    ] {
        let output = host.run(&format!("keva service install web --ttl 1h {options} 2>&1"));
        let found = ["with other addresses", "correct --prefer"].map(|part| output.contains(part));
        assert_eq!(found, warnings, "{options}: {output}");
    }

    let second = "keva service install other --address 192.0.2.102";
    assert_refused(&host, second, "keva-web.service already has the address 192.0.2.102");
}

#[test]
#[ignore = "boots systemd, as root: scripts/check.sh install"]
fn the_address_of_a_node_is_refused() {
    let Some(host) = BootedHost::start() else { return };
    host.run(ADD_NETWORK);
    let node = node_table("other", Ipv4Addr::new(192, 0, 2, 12), 8379, 8380) + "bind_address = '127.0.0.1'\n";
    host.add_unit("/root/other.toml", &node);
    host.run(
        "keva init --node-identity other --working-directory other
         keva --config-file other.toml --node-identity other --working-directory other >log 2>&1 &
         KEVA_ACCESS_FILE= keva status --endpoint 127.0.0.1:8380 --wait 4m",
    );

    let install = "keva service install floating --endpoint 127.0.0.1:8380 --address 192.0.2.12";
    assert_refused(&host, install, "192.0.2.12 is the address of the node other");
}

#[test]
#[ignore = "boots systemd, as root: scripts/check.sh install"]
fn an_access_file_that_another_user_may_have_planted_must_be_named() {
    let Some(host) = BootedHost::start() else { return };
    let install = "keva service install web pull web/ /tmp/web --watch --allow-empty";
    for (copy, reason) in
        [("ln -s", "symbolic link"), ("ln", "hard link"), ("install -o worker", "another user")]
    {
        host.run(&format!("rm web.access; {copy} root.access web.access"));
        assert_refused(&host, install, reason);
    }
    let output = host.run(&format!("SUDO_UID=99 {install} --user worker 2>&1"));
    assert!(output.contains("gets the token in ./web.access"), "{output}");

    host.run(&format!("rm web.access; {install} --user worker"));
    assert_refused(
        &host,
        &format!("{install} --user root"),
        "/etc/keva-web.access: it belongs to another user",
    );
    host.run(&format!("cat root.access | {install} --user root --access-file /proc/self/fd/0"));
}
