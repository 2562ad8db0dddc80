"""What operators do to a reserved disk. Each refusal must name its cause, and its remedy must work."""

import shutil
from collections.abc import Callable

from guests import OWN_ADDRESS, Guest
from harness.commands import Failure, run
from pair import UNIT, WITHOUT_RESERVATION, Pair, await_condition, keva

LOG_OUT = "iscsiadm -m node --logout"
LOG_IN = "iscsiadm -m node --loginall=automatic; udevadm wait $(findmnt --fstab -no SOURCE /data)"


def expect(text: str, part: str) -> None:
    if part not in text:
        raise Failure(f'"{part}" is missing in: {text}')


def expect_refusal(host: Guest, script: str, cause: str) -> None:
    code, output = host.attempt(script)
    if code == 0:
        raise Failure(f"{script} has succeeded on {host.name}: {output}")
    expect(output, cause)


def expect_exclusion(host: Guest, holder: Guest) -> None:
    """Only the holder can write. ext4 leaves the first sector of its disk empty."""
    write = "dd if=/dev/zero of=$(findmnt --fstab -no SOURCE /data) count=1 oflag=direct"
    # Linux reports a reservation conflict as EBADE.
    expect_refusal(host, write, "Invalid exchange")
    holder.run(write)


def await_log(host: Guest, text: str) -> None:
    search = f"journalctl --boot --quiet --unit 'keva-*' --grep '{text}'"
    await_condition(f"{host.name} logs: {text}", lambda: host.attempt(search)[0] == 0)


def use_unfit_disks(pair: Pair) -> None:
    """A virtio disk, LVM, and DRBD 8.4."""
    host = pair.second
    host.run("echo '/dev/vdb /other ext4 noauto 0 0' >>/etc/fstab; systemctl daemon-reload")
    expect_refusal(host, "keva-scsi show /other", "use a disk with SCSI reservations")
    host.run("vgcreate group /dev/vdb; lvcreate --name volume --size 8M group")
    host.run("sed -i s:/dev/vdb:/dev/group/volume: /etc/fstab; systemctl daemon-reload")
    expect_refusal(host, "keva-scsi show /other", "the type lvm")
    host.run("vgremove --yes group; modprobe drbd")
    host.run("sed -i s:/dev/group/volume:/dev/drbd0: /etc/fstab; systemctl daemon-reload")
    expect_refusal(host, "keva service install other --print --unit /other --unfenced /other", "DRBD 8")
    host.run("sed -i '$d' /etc/fstab; systemctl daemon-reload")


def cut_target_power(pair: Pair) -> None:
    """LIO does not sync its file of reservations, unless the file's attributes demand that."""
    pair.stop_group()
    pair.target.run("sync")
    pair.second.run(f"mkdir /run/{UNIT}; touch /run/{UNIT}/held; keva-scsi reserve /data")
    pair.target.power_off()
    pair.target.power_on()
    pair.target.await_boot()
    expect_exclusion(pair.first, pair.second)
    pair.start_group()


def log_in_again(pair: Pair) -> None:
    """The target takes a new session for another host, which must preempt its own reservation."""
    pair.second.run(LOG_OUT)
    pair.await_state(pair.second, "sick")
    await_log(pair.second, "log in to its target")
    pair.stop_group()
    pair.second.run(LOG_IN)
    pair.first.run(f"{LOG_OUT}; {LOG_IN}")
    pair.start_group()


def clone_name(pair: Pair) -> None:
    def rename(name: str) -> None:
        edit = f"sed -i 's/:host.$/:{name}/' /etc/iscsi/initiatorname.iscsi"
        pair.second.run(f"{LOG_OUT}; {edit}; systemctl restart iscsid; {LOG_IN}")

    pair.stop_group()
    rename(pair.first.name)
    expect_refusal(pair.second, "keva-scsi ready /data", "its own InitiatorName")
    rename(pair.second.name)
    pair.start_group()


def reinstall_holder(pair: Pair) -> None:
    pair.stop_group()
    pair.first.run(f"rm -r /var/lib/keva-scsi; systemctl start {UNIT}")
    await_log(pair.first, "let another host run the service first")
    pair.second.run(f"systemctl start {UNIT}")
    pair.await_writes(pair.second)


def run_by_hand(pair: Pair) -> None:
    for host in reversed(pair.hosts):
        host.set_up("turn_off")
    pair.stop_node()
    pair.second.set_up("start_by_hand")
    pair.await_writes(pair.second)
    expect_exclusion(pair.first, pair.second)
    pair.start_node()
    pair.second.set_up("stop_by_hand")
    pair.first.set_up("turn_on")
    pair.await_state(pair.first, "active")
    pair.second.set_up("turn_on")


def remove_and_add(pair: Pair) -> None:
    pair.stop_group()
    pair.second.set_up("clear")
    for host in pair.hosts:
        expect(host.set_up("group", WITHOUT_RESERVATION), "/data has no reservation")
    pair.await_writes(pair.first)
    expect_refusal(pair.second, "keva-scsi show /data", "is not reserved")

    pair.install(pair.second)
    pair.move_to(pair.second)
    # Without keva-scsi, this host sees no reservation, and could not write.
    pair.await_state(pair.first, "sick")
    pair.install(pair.first)
    keys = [host.set_up("show").split(maxsplit=1)[1] for host in pair.hosts]
    expect(keys[0], keys[1])


def rename_service(pair: Pair) -> None:
    """The service `old` has used the disk before."""
    remove_guards = "rm /etc/systemd/system/*.d/keva-*.conf"
    pair.stop_group()
    pair.add_token("old")
    pair.first.set_up("clear")
    pair.first.run(f"keva service uninstall db; {remove_guards}")
    pair.first.set_up("group", "s/install db/install old/")
    pair.first.run(f"keva service uninstall old; {remove_guards}")

    expect_refusal(pair.second, "keva-scsi ready /data", "If you have renamed the service")
    pair.second.set_up("clear")
    for host in pair.hosts:
        pair.install(host)


def restore_cluster(pair: Pair) -> None:
    pair.stop_group()
    keva("backup", "saved")
    pair.stop_node()
    shutil.rmtree("keva-data")
    run("./keva", "restore", "--working-directory", "keva-data", "saved")
    pair.start_node()
    run("./keva", "access", "add", "root", "--secret-file", "keva.secret", "--endpoint", OWN_ADDRESS)
    pair.add_token("db")
    for host in pair.hosts:
        pair.install(host)


def found_again(pair: Pair) -> None:
    # This makes the reservation's revision far higher than any of a new cluster.
    restore_cluster(pair)
    pair.stop_group()
    pair.stop_node()
    pair.found_cluster()
    pair.first.run(f"cp db.access /etc/keva-db.access; systemctl start {UNIT}")
    await_log(pair.first, "If the cluster is a new one, clear the reservation")
    pair.stop_group()
    pair.first.set_up("clear")
    for host in pair.hosts:
        pair.install(host)


OPERATIONS: dict[str, Callable[[Pair], None]] = {
    "unfit-disks": use_unfit_disks,
    "target-power": cut_target_power,
    "new-session": log_in_again,
    "cloned-name": clone_name,
    "reinstalled": reinstall_holder,
    "by-hand": run_by_hand,
    "remove-and-add": remove_and_add,
    "renamed": rename_service,
    "new-cluster": found_again,
}
