//! Today's program runs the units that an earlier release has installed, and updates them without a restart.

use support::cluster::wait_until;

use super::ADD_NETWORK;
use super::disks::add_scsi_disk;
use super::host::BootedHost;

/// Commands after a `$`, each with the files that the release prints for it with `--print`.
const UNITS_OF_995FBC9: &str = include_str!("../../releases/stored/995fbc9-units.txt");
/// The releases bd80092 and 93f56a7 print the same bytes.
const UNITS_OF_C7B09D3: &str = include_str!("../../releases/stored/c7b09d3-units.txt");

fn write_files(host: &BootedHost, listing: &str) {
    for file in format!("\n{listing}").split("\n# /").skip(1) {
        let (path, text) = file.split_once('\n').expect("a text follows the path");
        host.add_unit(&format!("/{path}"), text);
    }
}

#[test]
#[ignore = "boots systemd, as root: scripts/check.sh install"]
fn an_equal_installation_restarts_no_unit_of_995fbc9() {
    assert_no_unit_restarts(UNITS_OF_995FBC9);
}

#[test]
#[ignore = "boots systemd, as root: scripts/check.sh install"]
fn an_equal_installation_restarts_no_unit_of_c7b09d3() {
    assert_no_unit_restarts(UNITS_OF_C7B09D3);
}

fn assert_no_unit_restarts(samples: &str) {
    let Some(host) = BootedHost::start() else { return };
    host.run(ADD_NETWORK);
    host.run("keva put web/title Hello; cp root.access web.access");
    for sample in samples.split("$ ").skip(1) {
        let (install, listing) = sample.split_once('\n').expect("files follow the command");
        let is_job = install.contains("--at");
        let unit = if is_job { "keva-web.timer" } else { "keva-web.service" };
        let user = if install.contains("--user") { "worker" } else { "root" };
        let has_disk = install.contains("keva-scsi");
        if has_disk {
            add_scsi_disk(&host);
        }
        write_files(&host, listing);
        host.run(&format!(
            "install -m 600 -o {user} web.access /etc/keva-web.access; systemctl enable --now {unit}"
        ));
        let is_up = if has_disk { "keva services web | grep ready" } else { "keva services --strict web" };
        wait_until(install, || is_job || host.outcome(is_up).0 == 0);

        let invocation = format!("systemctl show --property InvocationID {unit}");
        let before = host.run(&invocation);
        host.run(install);
        assert_eq!(host.run(&invocation), before, "{install}");
        let order = host.run("systemctl show --property After keva-web");
        assert_eq!(order.contains("remote-fs-pre.target"), install.contains("--unit"), "{install}");
        assert!(host.run(install).starts_with("unchanged"), "{install}");
        host.run("keva service uninstall web");
    }
}
