"""Scenarios for `keva lock --stop`, with the container."""

import time

from faults import Fault
from harness.commands import wait_for
from subjects import CONTAINER

# Longer than the TTL in setup.sh, so that a lock without renewals expires.
BROKEN_SECONDS = 14
FAILURE_MESSAGE = "the stop command failed"
# A file with this name makes starter.sh delay one start.
SLOW_START_FILE = "slow-docker"


def break_stop(fault: Fault, way: str) -> None:
    services = fault.services
    host = services.active(CONTAINER)
    services.await_standbys(CONTAINER)
    host.set_up(f"break_stop {way}")
    since = time.time()
    host.run(f"systemctl restart --no-block {CONTAINER}")
    time.sleep(BROKEN_SECONDS)

    # SIGTERM may have ended the service, but keva cannot know that.
    if takers := services.takers(CONTAINER, since):
        fault.problems.append(f"{takers[0]} took {CONTAINER} before the stop command had succeeded")
    if FAILURE_MESSAGE not in host.run(f"journalctl --unit {CONTAINER} --since @{since:.0f}"):
        fault.problems.append(f"the journal of {host.name} does not say that {FAILURE_MESSAGE}")
    host.set_up(f"mend_stop {way}")
    services.await_takeover(CONTAINER, host, since)


def overtake_start(fault: Fault) -> None:
    """The first stop command finds nothing to stop. A release after it shows as an overlap."""
    services = fault.services
    shared = services.directory / "shared"
    services.await_standbys(CONTAINER)
    (shared / SLOW_START_FILE).touch()
    services.active(CONTAINER).run(f"systemctl restart --no-block {CONTAINER}")
    taken = wait_for(
        f"a host begins to start {CONTAINER}", lambda: next(shared.glob(f"*/{SLOW_START_FILE}"), None)
    )
    taken.unlink()

    host = services.named(taken.parent.name)
    since = time.time()
    host.run(f"systemctl restart {CONTAINER}")
    services.await_takeover(CONTAINER, host, since)
