"""Scenarios for `keva lock --address` and `--prefer`."""

import os
import subprocess
import time

from faults import Fault
from harness.commands import wait_for
from harness.network import ip
from hosts import Host
from observer import clock_time
from services import SLOW_POLL_SECONDS
from subjects import ADDRESS, ADDRESSES, FAMILIES, PREFERRED

# The default of --ttl with --address.
TTL_SECONDS = 2.5
# As in setup.sh. It is longer than the next, or that alone would explain a late move.
PREFER_AFTER_SECONDS = 8
# How often a holder looks for a claim.
CLAIM_POLL_SECONDS = 5
CRASHES = 2
BUSY_PROCESSES_PER_CORE = 2
BUSY_SECONDS = 15
# Each change of any address postpones the kernel's next search for expired ones.
OTHER_ADDRESSES = ("203.0.113.1/32", "2001:db8:1::1/128")
CHANGE_SECONDS = (0.1, 1.0)


def expect_no_drop(fault: Fault, since: float) -> None:
    # A renewal that has failed shows only later.
    time.sleep(TTL_SECONDS)
    for subject in FAMILIES:
        for event in fault.services.observer.find("drops", subject, since):
            fault.problems.append(f"{event.host} dropped {subject} at {clock_time(event.at)}")


def election(fault: Fault) -> None:
    services = fault.services
    leader = services.leader()
    way = fault.dice.choice(["restart", "kill --signal=KILL", "transfer"])
    services.observer.record(leader.name, "fault", way)
    since = time.time()
    if way == "transfer":
        services.make_leader(fault.dice.choice(services.others(leader)))
    else:
        leader.run(f"systemctl {way} keva")
    expect_no_drop(fault, since)


def busy(fault: Fault) -> None:
    since = time.time()
    count = BUSY_PROCESSES_PER_CORE * len(os.sched_getaffinity(0))
    # Linux may share the processors by session first.
    loop = ["sh", "-c", "while :; do :; done"]
    processes = [subprocess.Popen(loop, start_new_session=True) for _ in range(count)]
    time.sleep(BUSY_SECONDS)
    for process in processes:
        process.kill()
        process.wait()
    expect_no_drop(fault, since)


def move(fault: Fault) -> None:
    """Measures the time from the removal of each address until the next host answers there."""
    services = fault.services
    host = services.active(ADDRESS)
    since = time.time()
    services.move_by_command(ADDRESS, fault.dice.choice(services.others(host)))
    for subject in FAMILIES:
        removed_at = services.await_event("drops", subject, since).at
        fault.times[subject] = services.await_takeover(subject, host, removed_at)


def delete(fault: Fault) -> None:
    """Measures how long each address is missing."""
    services = fault.services
    for subject in FAMILIES:
        services.await_holder(subject)
        since = time.time()
        ip(f"-netns {services.active(subject).name} address flush to {ADDRESSES[subject]}")
        back = services.await_event("takes", subject, since)
        fault.times[subject] = back.at - services.await_event("drops", subject, since).at


def change_other_addresses(host: Host, verb: str) -> None:
    for address in OTHER_ADDRESSES:
        ip(f"-netns {host.name} address {verb} {address} dev lo")


def suspend(fault: Fault, beside_changes: bool) -> None:
    """Measures when the kernel removes each address."""
    services = fault.services
    host = services.active(ADDRESS)
    for subject in FAMILIES:
        services.observer.record(host.name, "suspends", subject)
    since = time.time()
    host.run(f"systemctl kill --kill-who=main --signal=STOP {ADDRESS}")

    def are_gone() -> bool:
        if beside_changes:
            change_other_addresses(host, "replace")
            time.sleep(fault.dice.uniform(*CHANGE_SECONDS))
        return all(host.name not in services.holders(subject) for subject in FAMILIES)

    wait_for(f"the addresses of {host.name} expire", are_gone)
    if beside_changes:
        change_other_addresses(host, "delete")
    for subject in FAMILIES:
        fault.times[f"{subject} gone"] = services.await_event("drops", subject, since).at - since
        services.await_takeover(subject, host, since)
        services.observer.record(host.name, "resumes", subject)
    host.run(f"systemctl kill --kill-who=main --signal=CONT {ADDRESS}")


def sick_holder(fault: Fault) -> None:
    host = fault.services.active(ADDRESS)
    since = time.time()
    host.run("touch /run/sick")
    for subject in FAMILIES:
        fault.times[subject] = fault.services.await_takeover(subject, host, since)
    host.run("rm /run/sick")


def sick_standby(fault: Fault) -> None:
    """It must not get the address even if no other host wants it."""
    services = fault.services
    sick = fault.dice.choice(services.others(services.active(ADDRESS)))
    since = time.time()
    sick.run("touch /run/sick")
    wait_for(
        f"{sick.name} leaves the line", lambda: sick not in services.standbys(ADDRESS), SLOW_POLL_SECONDS
    )
    for host in services.others(sick):
        host.run(f"systemctl stop {ADDRESS}")
    time.sleep(TTL_SECONDS)
    # A keva that starts on a sick host must not take the free lock either.
    sick.run(f"systemctl restart {ADDRESS}")
    time.sleep(TTL_SECONDS)
    if any(sick.name in services.takers(subject, since) for subject in FAMILIES):
        fault.problems.append(f"{sick.name} got an address while it was sick")

    sick.run("rm /run/sick")
    wait_for(f"{sick.name} takes the address", lambda: services.holders(ADDRESS) == [sick.name])
    for host in services.others(sick):
        host.run(f"systemctl start {ADDRESS}")


def check_as_user(fault: Fault) -> None:
    """The check changes its user, as that of a database does."""
    host = fault.services.active(ADDRESS)
    since = time.time()
    host.run(": >/run/check-results; touch /run/check-as-user")
    # The second run begins after keva has judged the first.
    result = wait_for(
        "two checks have run", lambda: host.run("sed -n 2p /run/check-results"), SLOW_POLL_SECONDS
    )
    if result != "nobody" or fault.services.observer.find("drops", ADDRESS, since):
        fault.problems.append(f"the check has failed in the unit, with the output: {result}")
    host.run("rm /run/check-as-user")


def await_preferred(fault: Fault) -> Host:
    services = fault.services
    host = services.hosts[0]
    wait_for(f"{PREFERRED} returns to {host.name}", lambda: services.holders(PREFERRED) == [host.name])
    return host


def failback(fault: Fault) -> None:
    services = fault.services
    host = await_preferred(fault)
    services.await_standbys(PREFERRED)
    since = time.time()
    host.run(f"systemctl stop {PREFERRED}")
    services.await_takeover(PREFERRED, host, since)

    # The other standby is now ahead of the preferred host in the line.
    since = time.time()
    host.run(f"systemctl start {PREFERRED}")
    await_preferred(fault)
    seconds = fault.times[PREFERRED] = services.await_event("takes", PREFERRED, since).at - since
    time.sleep(CLAIM_POLL_SECONDS)
    takers = services.takers(PREFERRED, since)
    if takers != [host.name]:
        fault.problems.append(f"the address went to {', '.join(takers)}, instead of once to {host.name}")
    if seconds < PREFER_AFTER_SECONDS:
        fault.problems.append(f"the address moved after only {seconds:.2f} s")


def crash_preferred(fault: Fault) -> None:
    """The preferred host crashes whenever it has the address. A standby must serve in between."""
    for _ in range(CRASHES):
        host = await_preferred(fault)
        since = time.time()
        host.run(f"systemctl kill --signal=KILL {PREFERRED}")
        if fault.services.await_event("takes", PREFERRED, since).host == host.name:
            fault.problems.append(f"{host.name} got the address again before any standby")
