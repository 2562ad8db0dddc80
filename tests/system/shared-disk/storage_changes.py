"""Changes of the target and of its disks, by the steps of the page iscsi."""

import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from guests import Guest
from harness.commands import Failure
from operations import LOG_IN, LOG_OUT, expect
from outages import restart_target
from pair import Pair, on_each

NAME_PREFIX = "iqn.2000-01.arpa.home"
PORTAL_GROUP = f"/iscsi/{NAME_PREFIX}:data/tpg1"
MEBIBYTE = 1 << 20
GROWTH_BYTES = 64 * MEBIBYTE


@contextmanager
def disconnected(pair: Pair) -> Iterator[None]:
    """The group stops, and the hosts forget all that they know about the disk."""
    pair.stop_group()
    on_each(pair.hosts, lambda host: host.run(LOG_OUT))
    yield
    on_each(pair.hosts, lambda host: host.run(LOG_IN))
    pair.start_group()


def configure_target(pair: Pair, *commands: str) -> None:
    """The change outlasts a power cut."""
    for command in (*commands, "saveconfig"):
        pair.target.run(f"targetcli {command}")
    pair.target.run("sync")


def list_sessions(host: Guest) -> str:
    """A new login gets a new number in this list."""
    return host.run("iscsiadm -m session")


def add_acls_to_existing_target(pair: Pair) -> None:
    """The target gets its entries while the group runs, and later restarts during a cut."""
    with disconnected(pair):
        configure_target(
            pair,
            f"{PORTAL_GROUP}/acls delete {NAME_PREFIX}:{pair.first.name}",
            f"{PORTAL_GROUP}/acls delete {NAME_PREFIX}:{pair.second.name}",
            f"{PORTAL_GROUP} set attribute generate_node_acls=1 demo_mode_write_protect=0",
        )

    pair.target.set_up("existing_target")
    pair.target.run("sync")
    pair.await_writes(pair.first)
    restart_target(pair)
    configure_target(pair, f"{PORTAL_GROUP} set attribute generate_node_acls=0")


def add_second_disk(pair: Pair) -> None:
    """Both disks must be logged in at once, and again after a reboot."""
    device = pair.target.run("truncate --size=8M /run/web; losetup --find --show /run/web")
    pair.target.set_up("second_target", device)
    for host in pair.hosts:
        first_session = list_sessions(host)
        host.set_up("login", "web")
        expect(list_sessions(host), first_session)

    pair.second.shut_down()
    pair.second.power_on()
    pair.second.await_boot()
    for name in ("data", "web"):
        expect(list_sessions(pair.second), f"{NAME_PREFIX}:{name}")
    pair.move_to(pair.second)

    node = f"iscsiadm -m node -T {NAME_PREFIX}:web"
    forget = f"{node} --logout; {node} -o delete; sed -i '$d' /etc/fstab; systemctl daemon-reload; sync"
    on_each(pair.hosts, lambda host: host.run(forget))
    configure_target(pair, f"/iscsi delete {NAME_PREFIX}:web", "/backstores/block delete web")
    pair.target.run(f"losetup --detach {device}")


def enlarge_target_disk(pair: Pair, added_bytes: int) -> None:
    pair.target.resize_second_disk(os.path.getsize(pair.target.second_disk) + added_bytes)


def file_system_size(host: Guest) -> int:
    return int(host.run("findmnt --noheadings --bytes --output SIZE /data"))


def enlarge_and_move(pair: Pair, step: str, active: Guest, standby: Guest) -> None:
    old_size = file_system_size(active)
    active.set_up(step)
    pair.move_to(standby)
    new_size = file_system_size(standby)
    if new_size <= old_size:
        raise Failure(f"the file system had {old_size} bytes, and now has {new_size}")
    print(f"; grew from {old_size // MEBIBYTE} to {new_size // MEBIBYTE} MiB", end="")


def grow_disk(pair: Pair) -> None:
    enlarge_target_disk(pair, GROWTH_BYTES)
    enlarge_and_move(pair, "enlarge_disk", pair.first, pair.second)


def overwrite_target_disk(pair: Pair, content: bytes) -> None:
    with open(pair.target.second_disk, "r+b") as image:
        image.write(content)
    pair.target.run("blockdev --flushbufs /dev/vdb")


def edit_fstab(pair: Pair, sed_script: str) -> None:
    on_each(pair.hosts, lambda host: host.run(f"sed -i '{sed_script}' /etc/fstab; systemctl daemon-reload"))


@contextmanager
def partitioned(pair: Pair) -> Iterator[None]:
    """The file system moves into a partition for a while. The table gets 1 MiB at each end of the disk."""
    image = Path(pair.target.second_disk)
    with disconnected(pair):
        file_system = image.read_bytes()
        enlarge_target_disk(pair, 2 * MEBIBYTE)
        overwrite_target_disk(pair, bytes(MEBIBYTE) + file_system)
        table = f"label: gpt\nstart=1MiB, size={len(file_system) // MEBIBYTE}MiB"
        pair.target.run(f"sfdisk --force --no-reread --no-tell-kernel --wipe never /dev/vdb <<<'{table}'")
        edit_fstab(pair, "s/-lun-0 /-lun-0-part1 /")
    yield
    with disconnected(pair):
        overwrite_target_disk(pair, image.read_bytes()[MEBIBYTE:] + bytes(MEBIBYTE))
        edit_fstab(pair, "s/-lun-0-part1 /-lun-0 /")


def grow_partition(pair: Pair) -> None:
    with partitioned(pair):
        enlarge_target_disk(pair, GROWTH_BYTES)
        enlarge_and_move(pair, "enlarge_partition", pair.first, pair.second)

        # This standby learns the size of the disk before the partition grows, as after a reboot.
        enlarge_target_disk(pair, GROWTH_BYTES)
        pair.first.run("iscsiadm -m session --rescan")
        enlarge_and_move(pair, "enlarge_partition", pair.second, pair.first)


STORAGE_CHANGES: dict[str, Callable[[Pair], None]] = {
    "generated-acls": add_acls_to_existing_target,
    "second-disk": add_second_disk,
    "grown-disk": grow_disk,
    "grown-partition": grow_partition,
}
