//! Groups whose disk is shared. `tests/system/shared-disk` has real iSCSI.

use super::host::BootedHost;

/// systemd takes `/data` for a mount of a SCSI disk. The host stays a standby, so the disk need not exist.
pub(super) fn add_scsi_disk(host: &BootedHost) {
    host.add_unit("data.mount", "[Mount]\nWhat=/dev/sdb\nWhere=/data\n");
    host.add_unit("keva-scsi@.service", include_str!("../../../../scripts/package/keva-scsi@.service"));
    host.run("keva put web/lock other");
}

#[test]
#[ignore = "boots systemd, as root: scripts/check.sh install"]
fn each_installation_says_that_an_unfenced_mount_needs_an_operator() {
    let Some(host) = BootedHost::start() else { return };
    add_scsi_disk(&host);
    for option in ["--print", "", ""] {
        let output = host.run(&format!("keva service install web {option} --unit /data 2>&1"));
        assert!(output.contains("/data has no reservation"), "{output}");
    }
    for remedy in ["--unfenced /data", "--unit keva-scsi@data"] {
        let output = host.run(&format!("keva service install web {remedy} --unit /data 2>&1"));
        assert!(!output.contains("no reservation"), "{output}");
    }
}

#[test]
#[ignore = "boots systemd, as root: scripts/check.sh install"]
fn a_reservation_after_its_mount_is_refused() {
    let Some(host) = BootedHost::start() else { return };
    add_scsi_disk(&host);
    let (code, _, errors) = host.outcome("keva service install web --unit /data --unit keva-scsi@data");
    assert!(code == 2 && errors.contains("list keva-scsi@data.service first"), "{errors}");
}

#[test]
#[ignore = "boots systemd, as root: scripts/check.sh install"]
fn a_group_stops_before_its_storage_even_without_netdev() {
    let Some(host) = BootedHost::start() else { return };
    host.add_unit("remote-fs-pre.target", "[Unit]\n");
    host.add_unit("shutdown.target", "[Unit]\nDefaultDependencies=no\n");
    host.add_unit(
        "storage.service",
        "[Unit]\nWants=remote-fs-pre.target\nBefore=remote-fs-pre.target\n\
         [Service]\nRemainAfterExit=yes\nExecStop=cp /proc/self/mounts /mounts-at-stop\n",
    );
    host.add_unit("slow.service", "[Service]\nExecStart=sleep infinity\nExecStop=sleep 1\n");
    host.run("systemctl start storage; keva service install web --unit /my-data --unit slow");

    let mounts = host.run("systemctl start shutdown.target; cat /mounts-at-stop");
    assert!(!mounts.contains("/my-data"), "{mounts}");
}
