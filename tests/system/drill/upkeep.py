"""Scenarios in which the administrator changes all hosts with the manual's loops."""

import time

from administrator import PASSWORD
from faults import Fault
from harness.commands import Failure
from hosts import Host
from monitored import await_ok, forget_earlier_faults, run_draining_loop
from services import CONFIGURATIONS, Services
from subjects import ADDRESS, EXCLUSIVE, KEYS, WORKER

UNITS = [*KEYS, *(configuration.unit for configuration in CONFIGURATIONS)]
INSTALLED_UNITS = [unit for unit in UNITS if unit.startswith("keva-")]
# The tokens of the unit and the crontab line that are copied from the examples of release 0.8.0.
COPIED_TOKENS = ("address", "report")


def invocations(hosts: list[Host], units: list[str]) -> set[tuple[str, str, str]]:
    """The host, the unit, and the ID of its start."""
    return {(host.name, unit, host.invocation(unit)) for host in hosts for unit in units}


def update_clients(services: Services) -> None:
    """The manual's loop reaches only the installed services."""
    services.administrator.run("new_access_files")
    for host in services.hosts:
        for name in COPIED_TOKENS:
            host.run(f"cp /srv/host1/{name}.access /etc")


def rotate_secret(fault: Fault) -> None:
    """No unit may restart, and no service may move. Afterwards, all must work with the new secret."""
    services = fault.services
    forget_earlier_faults(services)
    before = invocations(services.hosts, UNITS)
    secret_file = services.hosts[-1].root / "etc/keva/keva.secret"
    old_secret = secret_file.read_text().splitlines()[-1]
    since = time.time()

    services.administrator.run("add_secret")
    update_clients(services)
    services.administrator.run("drop_secret")
    services.publish()
    services.await_recovery()
    update_clients(services)

    if old_secret in secret_file.read_text():
        fault.problems.append("the nodes still have the old secret")
    for host, unit, _ in sorted(before - invocations(services.hosts, UNITS)):
        fault.problems.append(f"{unit} has stopped on {host}")
    for subject in EXCLUSIVE:
        if services.takers(subject, since):
            fault.problems.append(f"{subject} was taken again by {services.takers(subject, since)}")
    await_ok(services, [])
    for unit in (ADDRESS, WORKER):
        services.move_by_command(unit, fault.dice.choice(services.others(services.active(unit))))


def upgrade_hosts(fault: Fault) -> None:
    """Each node and each installed service must get the new program."""
    services = fault.services
    forget_earlier_faults(services)
    refused = services.administrator.attempt("upgrade_without_package", PASSWORD)
    if refused.code == 0 or "drained" in services.keva("services"):
        raise Failure(f"without a host's package, the loop must stop before the drain:\n{refused.output}")

    units = ["keva", *INSTALLED_UNITS]
    before = invocations(services.hosts, units)
    run_draining_loop(fault, "rolling_upgrade")
    for host, unit, _ in sorted(before & invocations(services.hosts, units)):
        fault.problems.append(f"{unit} keeps the old program on {host}")
