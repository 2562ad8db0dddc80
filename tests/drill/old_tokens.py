"""The help's units with tokens from before `--service`, which may not write below `_services/`."""

import time

from faults import Fault
from harness.commands import wait_for
from hosts import Host
from services import CONFIGURATIONS, SLOW_POLL_SECONDS, Services
from subjects import ADDRESS, CONTAINER, PACKAGED, PREFERRED, SCRIPT, WORKER

# As the help had them. Users still have these tokens, so do not update this.
RIGHTS = {
    "address": "--write address/",
    "worker": "--write worker/",
    "container": "--write container/",
    "packaged": "--write packaged/",
    "report": "--write report/",
    "nginx": "--read nginx/ --write rollout/nginx/",
    "firewall": "--read firewall/ --write rollout/firewall/",
    "blog": "--read blog/ --write rollout/blog/",
}
# The token in each access file in /etc.
FILES = {
    **{name: name for name in ("address", "packaged", "report")},
    **{f"keva-{name}": name for name in ("address", "worker", "container", "nginx", "firewall", "blog")},
    "keva-preferred": "address",
    "keva-report-10s": "report",
}
LOCK_UNITS = [ADDRESS, PREFERRED, SCRIPT, WORKER, CONTAINER, PACKAGED]
UNITS = [*LOCK_UNITS, *(configuration.unit for configuration in CONFIGURATIONS)]
CRON_SECONDS = 60


def install_tokens(services: Services, prefix: str) -> None:
    for host in services.hosts:
        for name, token in FILES.items():
            # The job may read its file at any moment.
            new = f"/etc/{name}.new"
            host.run(f"cp -p /etc/{name}.access {new}; cat /srv/host1/{prefix}{token}.access >{new}")
            host.run(f"mv {new} /etc/{name}.access")


def restart_units(services: Services) -> None:
    for host in services.hosts:
        host.run(f"systemctl restart {' '.join(UNITS)}")
    services.await_recovery()


def await_cron_job(services: Services, since: float) -> None:
    """Until cron has run the job in a later minute, and has sent any mail."""
    minute = int(since // CRON_SECONDS) + 1
    time.sleep(max(0, minute * CRON_SECONDS - time.time()))
    services.await_event("takes", f"job-{CRON_SECONDS}/{minute}", since)

    def has_ended() -> bool:
        return all(host.run("pgrep --count --exact cron") == "1" for host in services.hosts)

    wait_for("the job has ended on all hosts", has_ended, SLOW_POLL_SECONDS)


def expect_advice(fault: Fault, host: Host, since: float) -> None:
    for unit in UNITS:
        if "give the token --write _services/" not in host.run(f"journalctl -u {unit} --since @{int(since)}"):
            fault.problems.append(f"the journal of {unit} on {host.name} does not name the missing right")


def run_with_old_tokens(fault: Fault) -> None:
    services = fault.services
    for name, rights in RIGHTS.items():
        services.hosts[0].run(f"cd; keva access add old-{name} {rights} --access-file root.access")
    services.take_mail()
    install_tokens(services, "old-")
    since = time.time()
    restart_units(services)

    for unit in (ADDRESS, WORKER, CONTAINER, PACKAGED):
        services.await_standbys(unit)
        services.move(unit, fault.dice.choice(services.others(services.active(unit))))
    services.publish()
    services.publish_rules()
    services.await_recovery()
    await_cron_job(services, since)
    fault.expect_no_mail()
    for host in services.hosts:
        expect_advice(fault, host, since)

    install_tokens(services, "")
    restart_units(services)
