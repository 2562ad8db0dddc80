//! Containers, which run outside the units that start them. A script stands in for their client.

use super::host::BootedHost;

/// A member with a container, without its `ExecStopPost=`.
const STACK: &str = "[Service]\nExecStart=/opt/docker compose up\n";

/// Adds the client `/opt/docker`, which logs each argument to `/calls`. Another client holds the lock, so this host will
/// be a standby.
fn prepare_standby(host: &BootedHost) {
    host.add_unit("/opt/docker", "#!/bin/sh\nprintf '%s\\n' \"$@\" >>/calls\n");
    host.run("chmod +x /opt/docker; touch /calls; keva put web/lock other --ttl 1h");
}

#[test]
#[ignore = "boots systemd, as root: scripts/check.sh install"]
fn a_standby_stops_containers_as_their_unit_would() {
    let Some(host) = BootedHost::start() else { return };
    prepare_standby(&host);
    host.add_unit(
        "stack@.service",
        &format!(
            "{STACK}WorkingDirectory=/opt\nEnvironment=\"PROJECT=my stack\"\nExecStopPost=/opt/docker replaced\n\
             [X-Container]\nUser=missing\n"
        ),
    );
    host.add_unit(
        "stack@.service.d/stop.conf",
        "[Service]\nExecStopPost=\nExecStopPost=-false\nExecStopPost=/opt/docker %t/%N.cid %i ${PROJECT}\n\
         ExecStopPost=/bin/sh -c 'pwd | xargs /opt/docker \"a b\"'\n",
    );
    host.run("keva service install web --unit stack@one");
    assert_eq!(host.run("cat /calls"), "/run/stack@one.cid\none\nmy stack\na b\n/opt\n");
    assert_eq!(host.run("ls /run/systemd/system"), "");
}

#[test]
#[ignore = "boots systemd, as root: scripts/check.sh install"]
fn a_standby_starts_no_dependency_and_leaves_other_members_alone() {
    let Some(host) = BootedHost::start() else { return };
    prepare_standby(&host);
    host.add_unit("engine.service", "[Service]\nExecStart=sleep infinity\n");
    host.add_unit("own.service", "[Service]\nExecStart=sleep infinity\nExecStopPost=touch /released\n");
    let needs = "[Unit]\nRequires=engine.service\nAfter=engine.service\n";
    host.add_unit("stack.service", &format!("{needs}{STACK}ExecStopPost=/opt/docker stop\n"));
    host.run("keva service install web --unit own --unit stack");
    assert_eq!(host.run("cat /calls"), "stop\n");
    host.run("test ! -e /released; ! systemctl is-active engine");
}

#[test]
#[ignore = "boots systemd, as root: scripts/check.sh install"]
fn a_cleanup_that_keeps_failing_is_repeated_but_leaves_the_host_ready() {
    let Some(host) = BootedHost::start() else { return };
    prepare_standby(&host);
    host.add_unit("stack.service", &format!("{STACK}ExecStopPost=/opt/docker stop\nExecStopPost=false\n"));
    assert!(host.run("keva service install web --unit stack").ends_with("host1 is ready\n"));
    assert_eq!(host.run("cat /calls"), "stop\n".repeat(3));
}

#[test]
#[ignore = "boots systemd, as root: scripts/check.sh install"]
fn a_lock_that_starts_a_container_needs_a_stop_command() {
    let Some(host) = BootedHost::start() else { return };
    prepare_standby(&host);
    let before = host.files();
    for command in ["/opt/docker run --rm app", "sh -c 'cd /opt && ./docker compose up'"] {
        let (code, _, errors) = host.outcome(&format!("keva service install web -- {command}"));
        assert!(code == 2 && errors.contains("add --stop"), "{errors}");
    }
    assert_eq!(host.files(), before);
    host.run("keva service install web --stop '/opt/docker stop app' -- /opt/docker run --rm app");
}

#[test]
#[ignore = "boots systemd, as root: scripts/check.sh install"]
fn a_oneshot_that_detaches_with_combined_options_is_refused() {
    let Some(host) = BootedHost::start() else { return };
    prepare_standby(&host);
    let text =
        "[Service]\nType=oneshot\nRemainAfterExit=yes\nExecStart=/opt/docker run --rm -dp 80:80 nginx\n";
    host.add_unit("own.service", text);
    let (code, _, errors) = host.outcome("keva service install web --unit own");
    assert!(code == 2 && errors.contains("the containers of own.service"), "{errors}");
}

#[test]
#[ignore = "boots systemd, as root: scripts/check.sh install"]
fn a_cleanup_with_a_specifier_that_a_standby_would_misread_is_refused() {
    let Some(host) = BootedHost::start() else { return };
    prepare_standby(&host);
    host.add_unit("stack.service", &format!("{STACK}ExecStopPost=/opt/docker stop %P\n"));
    let (code, _, errors) = host.outcome("keva service install web --unit stack");
    assert!(code == 2 && errors.contains("cannot expand %P"), "{errors}");
}
