"""Scenarios for `keva lock --stop`, with the container or the packaged service."""

import time

from faults import Fault
from harness.commands import wait_for
from subjects import CONTAINER, PACKAGED

# Longer than the TTL in setup.sh, so that a lock without renewals expires.
BROKEN_SECONDS = 14
FAILURE_MESSAGE = "the stop command failed"
# The program that starter.sh runs for each unit.
CLIENTS = {CONTAINER: "docker", PACKAGED: "sh"}


def break_stop(fault: Fault, unit: str, way: str) -> None:
    services = fault.services
    host = services.active(unit)
    services.await_standbys(unit)
    host.set_up(f"break_stop {unit} {way}")
    since = time.time()
    host.run(f"systemctl restart --no-block {unit}")
    time.sleep(BROKEN_SECONDS)

    # SIGTERM may have ended the service, but keva cannot know that.
    if takers := services.takers(unit, since):
        fault.problems.append(f"{takers[0]} took {unit} before the stop command had succeeded")
    if FAILURE_MESSAGE not in host.run(f"journalctl --unit {unit} --since @{since:.0f}"):
        fault.problems.append(f"the journal of {host.name} does not say that {FAILURE_MESSAGE}")
    host.set_up(f"mend_stop {unit} {way}")
    services.await_takeover(unit, host, since)


def overtake_start(fault: Fault, unit: str) -> None:
    """The first stop command finds nothing to stop. A release after it shows as an overlap."""
    services = fault.services
    shared = services.directory / "shared"
    request = f"slow-{CLIENTS[unit]}"
    services.await_standbys(unit)
    (shared / request).touch()
    services.active(unit).run(f"systemctl restart --no-block {unit}")
    taken = wait_for(f"a host begins to start {unit}", lambda: next(shared.glob(f"*/{request}"), None))
    taken.unlink()

    host = services.named(taken.parent.name)
    since = time.time()
    host.run(f"systemctl restart {unit}")
    services.await_takeover(unit, host, since)
