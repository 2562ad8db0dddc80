"""The scenario for a packaged service: Debian's PostgreSQL."""

import time

from faults import Fault
from harness.commands import wait_for
from hosts import Host
from services import SLOW_POLL_SECONDS

# The service that setup.sh installs for PostgreSQL.
DATABASE = "database"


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
        host.run(f"keva service uninstall {DATABASE}")
