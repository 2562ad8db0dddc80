"""Scenarios for `keva lock --unit`. The observer finds each part of the group that is on two hosts."""

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from disk import MOUNT_POINT
from faults import Fault
from harness.commands import wait_for
from hosts import Host
from services import SLOW_POLL_SECONDS, is_broker_up
from stops import BROKEN_SECONDS
from subjects import BROKER, DISK, GROUP, GROUP_PARTS
from timing import NOTICE_SECONDS_MAX

# As in setup.sh. It is longer than the default of --check-start.
SLOW_START_SECONDS = 45
IDLE_SECONDS = 60
IDLE_PERCENT_MAX = 0.3
# Like a login shell, it ignores SIGTERM, and systemd does not know that it needs the mount.
SHELL = f"env --chdir {MOUNT_POINT} --ignore-signal=TERM sleep infinity"


@contextmanager
def leaving(fault: Fault) -> Iterator[Host]:
    """Yields the active host, and then waits until another host has taken the whole group."""
    services = fault.services
    services.await_standbys(GROUP)
    host = services.active(GROUP)
    since = time.time()
    yield host
    fault.times[BROKER] = services.await_takeover(BROKER, host, since)


@contextmanager
def staying(fault: Fault) -> Iterator[Host]:
    """Yields the active host, which must then keep its disk."""
    host = fault.services.active(GROUP)
    since = time.time()
    yield host
    time.sleep(NOTICE_SECONDS_MAX)
    if fault.services.observer.find("drops", DISK, since):
        fault.problems.append(f"the group has not stayed on {host.name}")


def any_standby(fault: Fault) -> Host:
    return fault.dice.choice(fault.services.others(fault.services.active(GROUP)))


def move_to(fault: Fault, target: Host) -> None:
    """The group must be complete as soon as the command has succeeded."""
    services = fault.services
    services.move_by_command(GROUP, target)
    for part in GROUP_PARTS:
        if services.holders(part) != [target.name]:
            fault.problems.append(f"after a move to {target.name}, {part} is on {services.holders(part)}")
    if not is_broker_up():
        fault.problems.append("the move has succeeded, but Mosquitto does not answer")


def move(fault: Fault) -> None:
    since = time.time()
    move_to(fault, any_standby(fault))
    stopped_at = fault.services.await_event("drops", BROKER, since).at
    fault.times[f"without {BROKER}"] = fault.services.await_event("takes", BROKER, since).at - stopped_at


def crash(fault: Fault) -> None:
    with leaving(fault) as host:
        since = time.time()
        host.run(f"systemctl kill --signal=KILL {BROKER}")
    fault.times["noticed"] = fault.services.await_event("drops", DISK, since).at - since


def kill_keva(host: Host) -> None:
    host.run(f"systemctl kill --kill-who=main --signal=KILL {GROUP}")


def restart_keva(host: Host) -> None:
    host.run(f"systemctl restart --no-block {GROUP}")


def expel(fault: Fault, begin: Callable[[Host], None], end: Callable[[Host], None] | None = None) -> None:
    """A fault that lasts until the group has moved."""
    with leaving(fault) as host:
        begin(host)
    if end:
        end(host)
        host.await_boot()


def expel_beside_shells(
    fault: Fault, begin: Callable[[Host], None], end: Callable[[Host], None] | None = None
) -> None:
    """Two shells are inside the mount. The second one has its own mount namespace, as many services do."""
    host = fault.services.active(GROUP)
    for is_private in ("no", "yes"):
        host.run(f"systemd-run --collect --service-type exec --property PrivateTmp={is_private} {SHELL}")
    expel(fault, begin, end)


def keep_disk_in_container(fault: Fault) -> None:
    """The unmount succeeds on the host, but the file system stays in use."""
    if not fault.services.active(GROUP).disk_in_kernel:
        print("; skipped without a loop device", end="")
        return
    with leaving(fault) as host:
        options = f"--detach --name backup --network none -v /usr:/usr:ro -v {MOUNT_POINT}:/data"
        host.run(f"docker run {options} drill sleep infinity")
        since = time.time()
        restart_keva(host)
        time.sleep(BROKEN_SECONDS)
        if "is still mounted at /data" not in host.run(f"journalctl --unit {GROUP} --since @{int(since)}"):
            fault.problems.append(f"the journal of {host.name} does not name the container's mount")
        host.run("docker rm --force backup")


def restart_units(fault: Fault) -> None:
    """What Ansible and upgrades of packages do. All of it must succeed."""
    with staying(fault) as holder:
        for host in fault.services.others(holder):
            host.run(f"systemctl restart {MOUNT_POINT} {BROKER}")
            host.run(f"systemctl restart {GROUP}")
        until = time.monotonic() + NOTICE_SECONDS_MAX
        while time.monotonic() < until:
            # Without reset-failed, systemd's limit of starts would end the service.
            for verb in ("reset-failed", "restart", "reload"):
                holder.run(f"systemctl {verb} {BROKER}")
        holder.run("systemctl daemon-reexec")


def start_slowly(fault: Fault) -> None:
    target = any_standby(fault)
    target.set_up("checked_group")
    target.run("touch /run/slow-start")
    since = time.time()
    move_to(fault, target)
    if time.time() - since < SLOW_START_SECONDS:
        fault.problems.append("the move has succeeded before the start could end")
    target.run("rm /run/slow-start")
    target.set_up("group")


def start_by_hand(fault: Fault) -> None:
    """The help's steps for an outage. Another host reboots meanwhile, while the lock is free."""
    services = fault.services
    holder = services.active(GROUP)
    for host in (*services.others(holder), holder):
        host.set_up("turn_off")
    chosen = fault.dice.choice(services.hosts)
    since = time.time()
    chosen.set_up("start_by_hand")
    services.await_event("takes", BROKER, since)

    other = fault.dice.choice(services.others(chosen))
    other.shut_down()
    other.power_on()
    other.await_boot()
    if other.run(f"systemctl is-active {GROUP}", check=False) != "inactive":
        fault.problems.append(f"{other.name} asks for the lock after its reboot")

    chosen.set_up("stop_by_hand")
    for host in fault.dice.sample(services.hosts, len(services.hosts)):
        host.set_up("turn_on")


def upgrade(fault: Fault) -> None:
    """Afterwards, both the stop and the next start come from programs whose file is gone."""
    services = fault.services
    with staying(fault):
        for host in services.hosts:
            host.set_up("package")
            wait_for("the cluster is healthy", services.is_healthy, SLOW_POLL_SECONDS)
    move(fault)


def reboot_with_dnsmasq(fault: Fault) -> None:
    """At shutdown, systemd stops dnsmasq after the node, and the node after the unit that stops dnsmasq."""
    services = fault.services
    first, second = fault.dice.sample(services.hosts, 2)
    for host in (first, second):
        host.set_up("dns")
    first.run("systemctl is-active dnsmasq")
    since = time.time()
    first.shut_down()
    fault.times["shutdown"] = time.time() - since

    def has_moved() -> bool:
        return second.run("systemctl is-active dnsmasq", check=False) == "active"

    wait_for(f"dnsmasq runs on {second.name}", has_moved, SLOW_POLL_SECONDS)
    first.power_on()
    first.await_boot()
    for host in (first, second):
        host.run("keva service uninstall dns")


def idle(fault: Fault) -> None:
    """Measures the CPU time of Keva's unit with all its processes, but not that of systemd."""
    with staying(fault) as host:
        before = host.cpu_seconds(GROUP)
        time.sleep(IDLE_SECONDS)
        percent = 100 * (host.cpu_seconds(GROUP) - before) / IDLE_SECONDS
    print(f"; {percent:.2f} % of a core", end="")
    if percent > IDLE_PERCENT_MAX:
        fault.problems.append(
            f"the idle group uses {percent:.2f} % of a core; the limit is {IDLE_PERCENT_MAX} %"
        )
