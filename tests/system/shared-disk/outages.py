"""Faults that hit the active host. After each, one host has the group, and the other one is back."""

import time
from collections.abc import Callable
from functools import partial

from guests import Guest
from harness.commands import Failure
from pair import UNIT, Pair, await_condition, on_each

# open-iscsi keeps unsent writes for twice as long.
OUTAGE_SECONDS = 60
# open-iscsi gives up its first login after 120 seconds.
TARGET_DELAY_SECONDS = 180
WRAPPER = f"$(systemctl show --value --property MainPID {UNIT})"


def await_refused_write(host: Guest) -> None:
    """Without a late write, a scenario would prove nothing."""
    search = "dmesg | grep -E '(critical nexus|reservation conflict) error, .*WRITE'"
    await_condition(f"the disk refuses a write of {host.name}", lambda: host.attempt(search)[0] == 0)


def interrupt(pair: Pair, begin: Callable[[Guest], object], end: Callable[[Guest], object]) -> None:
    """The first host returns with its old state, while the second one writes."""
    until = time.monotonic() + OUTAGE_SECONDS
    pair.first.run("dmesg --clear")
    begin(pair.first)
    pair.await_writes(pair.second)
    time.sleep(max(0, until - time.monotonic()))
    # Otherwise the second host's later writeback could repair the damage by chance.
    pair.second.run("sync")
    end(pair.first)
    await_refused_write(pair.first)


def move(pair: Pair) -> None:
    pair.move_to(pair.second)


def restart(pair: Pair, turn_off: Callable[[Guest], None]) -> None:
    turn_off(pair.first)
    pair.await_writes(pair.second)
    pair.first.power_on()
    pair.first.await_boot()


def reboot(pair: Pair) -> None:
    """Even without `_netdev`, the group must stop before open-iscsi takes its disk away."""
    pair.first.run("sed -i s/,_netdev// /etc/fstab; systemctl daemon-reload")
    pair.first.run("touch /run/save-slowly")
    restart(pair, Guest.shut_down)
    pair.first.run("sed -i s/noauto/noauto,_netdev/ /etc/fstab; systemctl daemon-reload")
    if pair.second.attempt("rm /data/saved")[0] != 0:
        raise Failure("the disk was gone before the service had saved its data")


def stop_keva(pair: Pair) -> None:
    """The units keep running, and keep writing, until the disk refuses that."""
    interrupt(
        pair, lambda host: host.run(f"kill -STOP {WRAPPER}"), lambda host: host.run(f"kill -CONT {WRAPPER}")
    )


def restart_target(pair: Pair) -> None:
    """The target loses power just after a takeover, while the former holder still has writes to send."""
    # An emulated boot can outlast the usual 120 seconds, and those writes would then fail by themselves.
    pair.first.run("dmesg --clear; echo 900 | tee /sys/class/iscsi_session/*/recovery_tmo")
    pair.first.pull_cable()
    pair.await_writes(pair.second)
    reservation = pair.second.run("keva-scsi show /data")
    # The second host must not reserve the disk again before the first one returns.
    pair.second.pause()
    pair.target.power_off()
    pair.target.power_on()
    pair.target.await_boot()

    pair.first.run(f"systemctl stop --no-block {UNIT}")
    pair.first.plug_cable()
    pair.first.run(f"systemctl stop {UNIT}")
    _, restored = pair.first.attempt("keva-scsi show /data")
    pair.second.resume()
    if restored != reservation:
        raise Failure(f"before the target's restart: {reservation}; afterwards: {restored}")
    await_refused_write(pair.first)
    pair.await_state(pair.second, "active")
    pair.first.run(f"systemctl start {UNIT}")


def boot_target_late(pair: Pair) -> None:
    """All hosts and the node lose power. Afterwards, no command helps the service."""
    for guest in pair.guests:
        guest.power_off()
    pair.node.kill()
    pair.node.wait()

    until = time.monotonic() + TARGET_DELAY_SECONDS
    pair.start_node()
    for host in pair.hosts:
        host.power_on()
    on_each(pair.hosts, Guest.await_boot)
    # The boot has waited for the first login, so a slow emulation cannot hide its failure.
    for host in pair.hosts:
        host.run("journalctl --boot --unit open-iscsi --grep 'Failed with result'")
    time.sleep(max(0, until - time.monotonic()))
    pair.target.power_on()
    started = time.monotonic()
    await_condition("a host serves", lambda: any(pair.has_served(host, started) for host in pair.hosts))
    print(f"; served {time.monotonic() - started:.0f} s after the target had power", end="")
    await_condition("the other host is ready", lambda: "ready" in map(pair.state, pair.hosts))


def fail_disk(pair: Pair) -> None:
    """Only the disk fails. The services do not exit by themselves, so the manual's --check must notice it."""
    pair.first.run("systemctl kill --signal=STOP spool postgresql@*")
    pair.first.run("echo offline | tee /sys/class/scsi_disk/*/device/state")
    pair.await_writes(pair.second)
    pair.await_state(pair.first, "sick")
    pair.first.run("echo running | tee /sys/class/scsi_disk/*/device/state")


OUTAGES: dict[str, Callable[[Pair], None]] = {
    "move": move,
    "reboot": reboot,
    "power": partial(restart, turn_off=Guest.power_off),
    "cable": partial(interrupt, begin=Guest.pull_cable, end=Guest.plug_cable),
    "stopped-keva": stop_keva,
    "pause": partial(interrupt, begin=Guest.pause, end=Guest.resume),
    "pause-with-clock": partial(interrupt, begin=Guest.pause_with_clock, end=Guest.resume_with_clock),
    "target-restart": restart_target,
    "late-target": boot_target_late,
    "failed-disk": fail_disk,
}
