"""Scenarios for `keva services`: the operator is told of each broken service, and of no planned work."""

import json
import re
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager

from changes import SYNTAX_ERROR, expect_failure
from faults import Fault
from harness.commands import Failure, wait_for
from hosts import Host
from monitor import Monitor, query, shorten
from services import NGINX, SLOW_POLL_SECONDS, Services
from subjects import ADDRESS, COPIED, EXCLUSIVE, GROUP, WORKER

# The copy of the nightly job in setup.sh, whose next run comes soon.
JOB = "report-10s"
ELECTIONS = 20
# Longer than the period of the job that cron runs.
OK_WAIT = "100s"
# Flapping ends at least three minutes after the last failure.
FLAPPING_WAIT = "6m"


def kinds(services: Services) -> dict[str, str]:
    """The wrapper of each service that has reported."""
    overview = json.loads(services.keva("services", "--json"))
    return {service["name"]: service["kind"] for service in overview["services"]}


def have_all_reported(services: Services) -> bool:
    overview = json.loads(services.keva("services", "--json"))
    return all(len(service["hosts"]) == len(services.hosts) for service in overview["services"])


def await_ok(services: Services, names: list[str]) -> None:
    services.keva("services", "--strict", "--wait", OK_WAIT, *names)


def forget_earlier_faults(services: Services) -> None:
    """Their failures would count toward flapping, and their failed starts until a restart."""
    services.observer.record("drill", "says", services.keva("services"))
    reported = kinds(services)
    for name, kind in reported.items():
        # A job recovers with its next run.
        if kind != "once":
            services.forget(name)
    await_ok(services, [JOB, *reported])
    # A host without a record is not expected, so a service is ok as soon as its active host has reported.
    wait_for("all hosts have reported", lambda: have_all_reported(services), SLOW_POLL_SECONDS)


def await_silence(monitor: Monitor) -> None:
    for line in monitor.lines:
        result = monitor.run(line)
        if not result.is_quiet():
            raise Failure(f"nothing is broken, but the monitor's line ends with {result}")
    monitor.await_scrapes()
    # That includes pending alerts.
    wait_for(
        "no service has an alert", lambda: not query('ALERTS{alertname=~"KevaService.*"}'), SLOW_POLL_SECONDS
    )


@contextmanager
def watched(fault: Fault, names: Sequence[str] = (), is_shortened: bool = True) -> Iterator[Monitor]:
    """All services must be ok before and afterwards."""
    services = fault.services
    monitor = Monitor(services, names)
    with monitor.prometheus(is_shortened):
        forget_earlier_faults(services)
        await_silence(monitor)
        before = kinds(services)
        yield monitor
        repaired_at = time.monotonic()
        # Without names, the monitor would also be silent about a service that has vanished.
        await_ok(services, list(before))
        await_silence(monitor)
        fault.times["silent"] = time.monotonic() - repaired_at


def await_alarm(monitor: Monitor, service: str, state: str, reasons: list[str]) -> None:
    """Each reason is a pattern for the beginning of a line about the service."""

    def is_mailed() -> bool:
        result = monitor.first_mail()
        monitor.services.observer.record("monitor", "says", str(result))
        return all(re.search(f"keva: {service}: {reason}", result.output) for reason in reasons)

    wait_for(f"the monitor's line mails for {service} with {reasons}", is_mailed, SLOW_POLL_SECONDS)
    alert = f'ALERTS{{alertname="KevaServiceNotOk", alertstate="firing", service="{service}"}}'
    expression = f'{alert} and on (service) keva_service_state{{state="{state}"}} == 1'
    wait_for(f"{service} is {state}, and its alert fires", lambda: query(expression), SLOW_POLL_SECONDS)


def run_on(hosts: list[Host], script: str) -> None:
    for host in hosts:
        host.run(script)


def sickness(hosts: list[Host]) -> list[str]:
    return [f"{host.name} is sick: --check failed" for host in hosts]


def stop_standbys(fault: Fault) -> None:
    """They are killed, so they cannot report their end."""
    services = fault.services
    with watched(fault) as monitor:
        standbys = services.others(services.active(WORKER))
        run_on(standbys, f"systemctl kill --signal=KILL {WORKER}; systemctl stop {WORKER}")
        await_alarm(monitor, "worker", "degraded", [f"{host.name} is gone" for host in standbys])
        run_on(standbys, f"systemctl start {WORKER}")


def sicken_standbys(fault: Fault) -> None:
    services = fault.services
    with watched(fault) as monitor:
        standbys = services.others(services.active(ADDRESS))
        run_on(standbys, "touch /run/sick")
        await_alarm(monitor, "address", "degraded", sickness(standbys))
        result = monitor.run(shorten(monitor.reboot_check))
        if result.code != 1 or not re.search(r"^address +degraded +no ", result.output, re.MULTILINE):
            fault.problems.append(f"the check before a reboot ends with {result}")
        run_on(standbys, "rm /run/sick")


def sicken_all(fault: Fault) -> None:
    services = fault.services
    with watched(fault) as monitor:
        run_on(services.hosts, "touch /run/sick")
        wait_for("no host has the address", lambda: not services.holders(ADDRESS))
        await_alarm(monitor, "address", "down", ["no host is active", *sickness(services.hosts)])
        alert = 'ALERTS{alertname="KevaServiceDown", alertstate="firing", service="address"}'
        wait_for("the alert for a service that is down fires", lambda: query(alert), SLOW_POLL_SECONDS)
        run_on(services.hosts, "rm /run/sick")


def flap(fault: Fault, is_cleared: bool) -> None:
    """The worker exits at each start, on all hosts."""
    services = fault.services
    with watched(fault) as monitor:
        run_on(services.hosts, "touch /run/worker-fails")
        services.active(WORKER).run(f"systemctl restart {WORKER}")
        reasons = [f"repeated failures .* {host.name}: exit code 3" for host in services.hosts]
        await_alarm(monitor, "worker", "flapping", reasons)
        run_on(services.hosts, "rm /run/worker-fails")
        services.await_holder(WORKER)
        services.await_standbys(WORKER)
        if is_cleared:
            services.forget("worker")
        else:
            run_on(services.hosts, f"systemctl restart {WORKER}")
            monitor.run(f"keva services worker --strict --wait {FLAPPING_WAIT} --access-file monitor.access")


def fail_job(fault: Fault) -> None:
    hosts = fault.services.hosts
    with watched(fault) as monitor:
        run_on(hosts, "touch /run/report-10-fails")
        await_alarm(monitor, JOB, "failed", ["exit code 3 on host[123]"])
        run_on(hosts, "rm /run/report-10-fails")


def never_run_job(fault: Fault) -> None:
    """As if a crontab had never started the job. Only a monitor that names the job can notice that."""
    services = fault.services
    with watched(fault, names=["address", JOB]) as monitor:
        run_on(services.hosts, f"systemctl stop keva-{JOB}.timer keva-{JOB}.service")
        services.forget(JOB)
        await_alarm(monitor, JOB, "unknown", ["no host has reported"])
        run_on(services.hosts, f"systemctl start keva-{JOB}.timer")


def stop_rollout(fault: Fault) -> None:
    services = fault.services
    with watched(fault) as monitor:
        SYNTAX_ERROR.publish(services)
        failed = expect_failure(fault, NGINX)
        reasons = []
        for host in services.hosts:
            reason = "the change failed" if host.name in failed else "the rollout is stopped"
            reasons.append(f"{host.name} is outdated: {reason}")
        await_alarm(monitor, "nginx", "failed", reasons)
        services.publish()


@contextmanager
def drained(services: Services, host: Host) -> Iterator[None]:
    """From the end of `keva drain` until `keva undrain`, the host must have no service."""
    services.observer.record("drill", "says", services.keva("drain", host.name))
    since = time.time()
    kept = [subject for subject in EXCLUSIVE if host.name in services.holders(subject)]
    yield
    taken = [subject for subject in EXCLUSIVE if host.name in services.takers(subject, since)]
    if kept or taken:
        raise Failure(f"the drained {host.name} has kept {kept}, and taken {taken}")
    services.observer.record("drill", "says", services.keva("undrain", host.name))


def drain(fault: Fault) -> None:
    """The group must then pass over the drained host, even when that host is first in the queue."""
    services = fault.services
    forget_earlier_faults(services)
    host = services.active(GROUP)
    # A copied unit must give way too.
    services.move(COPIED, host)
    await_ok(services, [])
    with drained(services, host):
        for _ in range(len(services.hosts) - 1):
            await_ok(services, ["mqtt"])
            services.await_standbys(GROUP)
            fault.strike(GROUP, f"systemctl restart {GROUP}")


def run_draining_loop(fault: Fault, step: str) -> None:
    """A loop of the help must check before each host and at its end, drain each holder, and undrain it."""
    services = fault.services
    holders = {services.active(unit).name for unit in (ADDRESS, WORKER, GROUP)}
    output = services.administrator.run(step)
    services.observer.record("drill", "says", output)
    checks = re.findall(r"^address +ok +yes ", output, re.MULTILINE)
    if len(checks) != len(services.hosts) + 1:
        fault.problems.append(f"{len(checks)} checks have shown that the address survives a failure")
    for name in sorted(holders):
        if f"moved from {name}" not in output:
            fault.problems.append(f"{name} was not drained")
    if "drained" in services.keva("services"):
        fault.problems.append("a host is still drained")


def reboot_all(fault: Fault) -> None:
    """Only the help's loop decides when the next host goes down."""
    before = {host: host.process for host in fault.services.hosts}
    run_draining_loop(fault, "rolling_reboot")
    for host, process in before.items():
        if host.process is process:
            fault.problems.append(f"{host.name} was not rebooted")


def term(services: Services) -> int:
    return int(json.loads(services.keva("status", "--json"))["term"])


def elect(fault: Fault) -> None:
    """Each node is killed only once. With the reboot, one more start would rightly fire KevaNodeRestarts."""
    services = fault.services
    killed = []
    last_term = term(services) + ELECTIONS
    for _ in range(ELECTIONS):
        leader = services.leader()
        if leader in killed:
            services.make_leader(fault.dice.choice(services.others(leader)))
        else:
            killed.append(leader)
            leader.run("systemctl kill --signal=KILL keva")
        wait_for("the cluster is healthy", services.is_healthy, SLOW_POLL_SECONDS)
    if term(services) < last_term:
        fault.problems.append(f"there were fewer than {ELECTIONS} elections")


def maintain(fault: Fault) -> None:
    """`--wait` and `for:` keep their real times."""
    services = fault.services
    with watched(fault, is_shortened=False) as monitor:
        services.take_mail()
        with monitor.cron() as results:
            reboot_all(fault)
            for unit in (ADDRESS, WORKER):
                services.move_by_command(unit, fault.dice.choice(services.others(services.active(unit))))
            elect(fault)
        # A pending alert could still fire. The space and the speed of the disk are those of this machine.
        alerts = 'alertname!~"KevaDiskFillsUp|KevaSlowDisk"'
        wait_for("no alert is pending", lambda: not query(f"ALERTS{{{alerts}}}"), SLOW_POLL_SECONDS)
        for alert in query('last_over_time(ALERTS{alertstate="firing"}[1h])'):
            fault.problems.append(f"an alert has fired: {alert}")
        if not query('last_over_time(ALERTS{alertname="KevaServiceNotOk"}[1h])'):
            fault.problems.append("Prometheus has not noticed the reboots, so its silence proves nothing")

    fault.times["monitor waited"] = max(result.seconds for result in results)
    mails = [result for result in results if not result.is_quiet()]
    if mails:
        fault.problems.append(f"the monitor has sent {len(mails)} mails, the first with {mails[0]}")
    fault.expect_no_mail()
