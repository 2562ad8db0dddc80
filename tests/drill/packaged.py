"""Scenarios for `packaged.service`: starts that do not come from keva, and a real package."""

import time

from faults import Fault
from harness.commands import wait_for
from hosts import Host
from services import SLOW_POLL_SECONDS
from subjects import PACKAGED

# The copy of packaged.service in setup.sh.
DATABASE = "database"


def restart_on_standbys(fault: Fault) -> None:
    """One of them has had the lock before."""
    services = fault.services
    services.await_standbys(PACKAGED)
    holder = fault.dice.choice(services.others(services.active(PACKAGED)))
    services.move(PACKAGED, holder)
    services.await_standbys(PACKAGED)
    for host in services.others(holder):
        # It must succeed, or Ansible and package upgrades would fail.
        host.run("systemctl restart app")
        if host.run("systemctl is-active app", check=False) == "active":
            fault.problems.append(f"the service runs on the standby {host.name}")
            host.run("systemctl stop app")

    since = time.time()
    holder.run("systemctl restart app")
    services.await_event("takes", PACKAGED, since)


def start_by_hand(fault: Fault) -> None:
    """The help's steps for an outage."""
    services = fault.services
    holder = services.active(PACKAGED)
    for host in (*services.others(holder), holder):
        host.run(f"systemctl stop {PACKAGED}")
    chosen = fault.dice.choice(services.hosts)
    since = time.time()
    chosen.set_up("start_by_hand")
    services.await_event("takes", PACKAGED, since)

    fault.strike(PACKAGED, f"systemctl start {PACKAGED}")
    for host in services.others(chosen):
        host.run(f"systemctl start {PACKAGED}")


def database_hosts(hosts: list[Host]) -> list[Host]:
    query = "runuser -u postgres -- psql -Atc 'select 1'"
    return [host for host in hosts if host.run(query, check=False) == "1"]


def await_database(fault: Fault, candidates: list[Host]) -> Host:
    host = wait_for("PostgreSQL answers", lambda: database_hosts(candidates), SLOW_POLL_SECONDS)[0]
    for other in database_hosts(fault.services.others(host)):
        fault.problems.append(f"PostgreSQL runs on {host.name} and {other.name}")
    return host


def crash_database(fault: Fault) -> None:
    services = fault.services
    for host in services.hosts:
        host.set_up("database")
    first = await_database(fault, services.hosts)
    since = time.time()
    first.run("kill -KILL $(cat /run/postgresql/*-main.pid)")
    second = await_database(fault, services.others(first))
    fault.times[DATABASE] = time.time() - since

    # Debian's unit for all instances starts them at boot and after an upgrade, even if they are disabled.
    for host in services.others(second):
        host.run("systemctl restart postgresql")
    await_database(fault, [second])
    for host in (*services.others(second), second):
        host.run(f"systemctl disable --now {DATABASE}")
    services.forget(DATABASE)
