//! Groups of units that people have written or changed themselves.

use super::host::BootedHost;

const SLEEPER: &str = "[Service]\nExecStart=sleep infinity\n[Install]\nWantedBy=multi-user.target\n";
const DATA_MOUNT: &str = "[Mount]\nWhat=tmpfs\nWhere=/data\nType=tmpfs\n";

/// `--unit own` is refused while `file` exists, even for an installed group. If the file comes later, the group keeps running, with a warning.
fn check_hazard(host: &BootedHost, file: &str, text: &str, message: &str) {
    let install = "keva service install web --unit app --unit own";
    host.run("keva service install web --unit app");
    host.add_unit("own.service", SLEEPER);
    host.add_unit(file, text);
    let before = host.files();
    let (code, _, errors) = host.outcome(install);
    assert!(code == 2 && errors.contains(message), "{errors}");
    assert_eq!(host.files(), before);

    host.run(&format!("rm /etc/systemd/system/{file}; {install}"));
    let wrapper = host.wrapper_id();
    host.add_unit(file, text);
    let output = host.run(&format!("{install} 2>&1"));
    assert!(output.contains(message) && output.contains("unchanged"), "{output}");
    assert_eq!(host.wrapper_id(), wrapper);
}

#[test]
#[ignore = "boots systemd, as root: scripts/check.sh install"]
fn detached_containers_are_refused() {
    let Some(host) = BootedHost::start() else { return };
    let text = "[Service]\nType=oneshot\nRemainAfterExit=yes\nExecStart=\n\
                ExecStart=/opt/docker compose up -d\nExecStart=true\n";
    check_hazard(&host, "own.service.d/compose.conf", text, "the containers of own.service");
}

#[test]
#[ignore = "boots systemd, as root: scripts/check.sh install"]
fn a_container_in_the_foreground_needs_a_stop() {
    let Some(host) = BootedHost::start() else { return };
    let text = "[Service]\nExecStart=\nExecStart=/opt/docker start -a db\n";
    check_hazard(&host, "own.service.d/db.conf", text, "stop it in ExecStopPost=");
}

#[test]
#[ignore = "boots systemd, as root: scripts/check.sh install"]
fn a_container_that_runs_to_its_end_is_accepted() {
    let Some(host) = BootedHost::start() else { return };
    host.run("mkdir /opt; ln -s /usr/bin/true /opt/docker");
    let text = "[Service]\nType=oneshot\nRemainAfterExit=yes\nExecStart=/opt/docker run --rm app migrate\n";
    host.add_unit("migrate.service", text);
    let output = host.run("keva service install web --unit migrate --unit app 2>&1");
    assert!(!output.contains("the containers of"), "{output}");
}

#[test]
#[ignore = "boots systemd, as root: scripts/check.sh install"]
fn a_unit_that_stands_for_an_instance_is_refused() {
    let Some(host) = BootedHost::start() else { return };
    host.add_unit("own@.service", SLEEPER);
    check_hazard(
        &host,
        "own.service.d/all.conf",
        "[Unit]\nWants=own@main.service\n",
        "list own@main.service instead",
    );
}

#[test]
#[ignore = "boots systemd, as root: scripts/check.sh install"]
fn an_override_that_restarts_the_unit_needs_a_check() {
    let Some(host) = BootedHost::start() else { return };
    check_hazard(
        &host,
        "own.service.d/override.conf",
        "[Service]\r\nRestart = always\r\n",
        "override.conf' restarts own.service",
    );
    assert!(!host.run("keva service install web --unit own --check true 2>&1").contains("Restart="));
}

#[test]
#[ignore = "boots systemd, as root: scripts/check.sh install"]
fn an_override_that_removes_the_guard_is_refused_until_it_is_renamed() {
    let Some(host) = BootedHost::start() else { return };
    check_hazard(
        &host,
        "own.service.d/override.conf",
        "[Unit]\nConditionHost=\n",
        "rename the file to 10-override.conf",
    );
    host.run("cd /etc/systemd/system/own.service.d; mv override.conf 10-override.conf");
    assert!(!host.run("keva service install web --unit own 2>&1").contains("conditions"));
    host.run("systemctl stop keva-web; systemctl start own; ! systemctl is-active own");
}

#[test]
#[ignore = "boots systemd, as root: scripts/check.sh install"]
fn a_unit_that_is_never_killed_ends_with_its_group() {
    let Some(host) = BootedHost::start() else { return };
    host.add_unit("own.service", "[Service]\nExecStart=sleep infinity\nExecStop=true\nKillMode=none\n");
    for verb in ["installed", "unchanged"] {
        assert!(host.run("keva service install web --unit own").starts_with(verb));
    }

    let process = host.run("systemctl show --property MainPID --value own");
    let is_running = format!("test -d /proc/{}", process.trim());
    host.run(&is_running);
    host.run("systemctl stop keva-web");
    assert_eq!(host.outcome(&is_running).0, 1);
}

#[test]
#[ignore = "boots systemd, as root: scripts/check.sh install"]
fn a_late_unit_makes_no_cycle_and_its_order_needs_no_restart() {
    let Some(host) = BootedHost::start() else { return };
    host.add_unit("data.mount", DATA_MOUNT);
    let install = "keva service install web --unit /data --unit app";
    let is_late = || host.run("systemctl show --property After keva-web").contains("multi-user.target");
    host.run(install);
    assert!(!is_late());

    let wrapper = host.wrapper_id();
    host.add_unit("graphical.target", "[Unit]\nAfter=multi-user.target\n");
    for target in ["multi-user", "graphical"] {
        host.add_unit("app.service.d/late.conf", &format!("[Unit]\nAfter={target}.target\n"));
        host.run(install);
        assert!(is_late(), "{target}");
        assert!(!host.run("systemctl show --property After multi-user.target").contains("keva-web"));
        assert_eq!(host.wrapper_id(), wrapper);
    }
}

#[test]
#[ignore = "boots systemd, as root: scripts/check.sh install"]
fn only_the_links_that_start_a_unit_are_removed() {
    let Some(host) = BootedHost::start() else { return };
    host.add_unit("/opt/own.service", &format!("{SLEEPER}Also=app.service\n"));
    host.run("systemctl enable --now /opt/own.service; systemctl is-enabled app");
    for verb in ["installed", "unchanged"] {
        assert!(host.run("keva service install web --unit own").starts_with(verb));
        assert_eq!(host.run("ls /etc/systemd/system/multi-user.target.wants"), "keva-web.service\n");
        host.run("systemctl is-active own");
    }
}

#[test]
#[ignore = "boots systemd, as root: scripts/check.sh install"]
fn an_alias_stays_valid() {
    let Some(host) = BootedHost::start() else { return };
    host.run("systemctl enable app; keva service install web --unit alias");
    assert!(host.run("keva service install web --unit alias").starts_with("unchanged"));
}

#[test]
#[ignore = "boots systemd, as root: scripts/check.sh install"]
fn at_a_shutdown_a_member_stops_before_the_service_that_it_needs() {
    let Some(host) = BootedHost::start() else { return };
    host.add_unit("shutdown.target", "[Unit]\nDefaultDependencies=no\n");
    // As on a real host, the engine starts after the group's mount only through a target.
    host.add_unit("local-fs.target", "[Unit]\n");
    host.add_unit("data.mount", DATA_MOUNT);
    host.add_unit(
        "engine.service",
        "[Unit]\nAfter=local-fs.target\n[Service]\nRemainAfterExit=yes\nExecStop=sh -c 'echo engine >>/stops'\n",
    );
    host.add_unit(
        "own.service",
        "[Unit]\nWants=engine.service\nAfter=engine.service\n\
         [Service]\nExecStart=sleep infinity\nExecStopPost=sh -c 'touch /stopping; sleep 1; echo own >>/stops'\n",
    );
    // systemd looks at the engine's stop again only when another of its users has stopped.
    host.add_unit(
        "user.service",
        "[Unit]\nAfter=engine.service\n\
         [Service]\nRemainAfterExit=yes\nExecStop=sh -c 'until test -e /stopping; do sleep 0.1; done'\n",
    );
    host.run("systemctl start user; keva service install web --unit /data --unit own");
    host.run("systemctl show --property After local-fs.target | grep data.mount");
    host.run("keva service install web --unit /data --unit own");
    assert_eq!(host.run("systemctl start shutdown.target; cat /stops"), "own\nengine\n");
}

#[test]
#[ignore = "boots systemd, as root: scripts/check.sh install"]
fn an_unlisted_unit_that_needs_the_disk_does_not_wait_for_the_wrapper() {
    let Some(host) = BootedHost::start() else { return };
    host.add_unit("data.mount", DATA_MOUNT);
    host.add_unit("db.service", &format!("[Unit]\nRequiresMountsFor=/data\n{SLEEPER}"));
    // It starts after the disk only through another mount.
    host.add_unit("data-cache.mount", "[Mount]\nWhat=tmpfs\nWhere=/data/cache\nType=tmpfs\n");
    host.add_unit("cache.service", &format!("[Unit]\nAfter=data-cache.mount\n{SLEEPER}"));
    host.add_unit("pool.service", &format!("[Unit]\nRequires=db.service\nAfter=db.service\n{SLEEPER}"));
    host.add_unit("engine.service", SLEEPER);
    let needs = "db.service pool.service cache.service engine.service";
    host.add_unit("own.service", &format!("[Unit]\nRequires={needs}\nAfter={needs}\n{SLEEPER}"));
    host.run("keva service install web --unit /data --unit own");

    let order = host.run("systemctl show --property After keva-web");
    let is_earlier =
        ["db.service", "pool.service", "cache.service", "engine.service"].map(|unit| order.contains(unit));
    assert_eq!(is_earlier, [false, false, false, true], "{order}");
    host.run("systemctl stop keva-web");
    assert_eq!(host.outcome("keva get web/lock").0, 1);
}

#[test]
#[ignore = "boots systemd, as root: scripts/check.sh install"]
fn an_enabled_unit_after_a_late_group_gets_the_line_that_ends_the_cycle() {
    let Some(host) = BootedHost::start() else { return };
    let install = "keva service install web --unit app 2>&1";
    host.add_unit("other.service", &format!("[Unit]\nAfter=keva-web.service\n{SLEEPER}"));
    host.add_unit("own.service", SLEEPER);
    host.run("systemctl enable other own");
    assert!(!host.run(install).contains("other.service"));

    let line = "[Unit]\nAfter=multi-user.target\n";
    host.add_unit("app.service.d/late.conf", line);
    for _ in ["changed", "unchanged"] {
        let output = host.run(install);
        assert!(output.contains("edit other.service, and add After=multi-user.target"), "{output}");
        assert!(!output.contains("own.service"), "{output}");
    }

    host.add_unit("other.service.d/override.conf", line);
    assert!(!host.run(install).contains("other.service"));
    host.run("systemctl stop keva-web; systemctl start multi-user.target keva-web other");
    assert_eq!(host.run("systemctl is-active keva-web other"), "active\nactive\n");
}
