"""The group's disk. Each host has its own, because two mounts of one ext4 could harm the shared kernel."""

import os
from pathlib import Path

from harness.commands import attempt, run

MOUNT_POINT = "/var/lib/mosquitto"
# The name of the loop device inside a host.
DEVICE = "/dev/mqtt"


def add_disk(root: Path) -> Path | None:
    """Adds the disk to a host's fstab. Returns a path that exists while any namespace has it mounted.

    On a machine without loop devices, the disk is a tmpfs, and there is no such path.
    """
    user = run("chroot", root, "id", "-u", "mosquitto")
    run("chroot", root, "mkfs.ext4", "-qF", "-E", f"root_owner={user}:0", "/mqtt.img", "16M")
    attachment = attempt("losetup", "--find", "--show", root / "mqtt.img")
    if attachment.returncode != 0:
        print(f"{root.name} gets a tmpfs, because there is no loop device")
        (root / "etc/fstab").write_text(f"tmpfs {MOUNT_POINT} tmpfs noauto 0 0\n")
        return None

    # The kernel detaches a device only when its last descriptor closes, which is when the drill ends.
    device = Path(attachment.stdout.strip())
    number = os.fstat(os.open(device, os.O_RDONLY)).st_rdev
    run("losetup", "--detach", device)
    (root / "etc/tmpfiles.d/disk.conf").write_text(
        f"b {DEVICE} 600 - - - {os.major(number)}:{os.minor(number)}\n"
    )
    (root / "etc/fstab").write_text(f"{DEVICE} {MOUNT_POINT} ext4 noauto 0 0\n")
    return Path("/sys/fs/ext4", device.name)
