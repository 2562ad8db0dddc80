"""Scenarios for `--validate`, `--check` and `--rollout`: good and bad changes of configuration."""

import re
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass

from faults import Fault
from harness.commands import Failure, wait_for
from hosts import Host
from observer import clock_time
from services import (
    BLOG,
    BLOG_PORT,
    CONFIGURATIONS,
    FIREWALL,
    NGINX,
    SLOW_POLL_SECONDS,
    Configuration,
    Services,
    fetch,
    rules,
    site,
    write_files,
)
from user import User

# A second host that wrongly tries the change has begun by then.
WATCH_SECONDS = 2
FAST_POLL_SECONDS = 0.01


@dataclass(frozen=True)
class BadChange:
    configuration: Configuration
    # The file, or the value of the variable.
    text: str
    # A pattern for the output of `keva rollout`.
    reason: str
    is_noticed_by_users: bool = True

    def publish(self, services: Services) -> None:
        if self.configuration is BLOG:
            services.keva("put", "blog/title", self.text)
            return
        # As in a good change, one file of nginx also comes, and one goes.
        files = {"site.conf": self.text, "bad.conf": "# Only in the bad version\n"}
        directory = services.directory / "bad"
        write_files(directory, files if self.configuration is NGINX else {"input.nft": self.text})
        services.push(directory, self.configuration)


SYNTAX_ERROR = BadChange(
    NGINX, site('return 200 "bad"'), r"--validate.*unexpected .* in /etc/nginx/conf.d/site.conf", False
)
BROKEN_SITE = BadChange(NGINX, site("return 500;"), "--check.*returned error: 500")
PORT_IN_USE = BadChange(
    NGINX, site(f'listen {BLOG_PORT}; return 200 "bad";'), f"{BLOG_PORT} failed .*already in use", False
)
CUT_OFF = BadChange(FIREWALL, rules("drop"), r"failed [^\n]*(turn|lock|cluster)")
NO_NEW_CONNECTIONS = BadChange(
    FIREWALL, rules("meta l4proto tcp ct state new drop"), "--check.*port 22 .*timed out"
)
CRASH = BadChange(BLOG, "crash", r"failed [^\n]*exit[^\n]* 3\b")
SICKNESS = BadChange(BLOG, "sick", "--check.*returned error: 500")


def names(hosts: list[Host]) -> str:
    return " and ".join(host.name for host in hosts)


def await_old_version(services: Services, host: Host, configuration: Configuration) -> None:
    def is_back() -> bool:
        if fetch(host.address, configuration.port) != str(services.version):
            return False
        return services.has_files(host) and services.has_rules(host)

    wait_for(f"{host.name} has its old configuration", is_back, SLOW_POLL_SECONDS)


def expect_failure(fault: Fault, configuration: Configuration, reason: str = "") -> list[str]:
    """Returns the hosts that report a failure."""
    rollout = fault.services.rollout(configuration)
    fault.services.observer.record("drill", "says", str(rollout))
    failed = rollout.hosts("failed")
    if rollout.code != 1 or len(failed) > 1 or rollout.hosts("current"):
        fault.problems.append(f"not exactly one host stopped the change; {rollout}")
    elif not re.search(reason, rollout.text, re.DOTALL):
        fault.problems.append(f"the reason does not match '{reason}'; {rollout}")
    return failed


def judge_user(fault: Fault, user: User, allowed: list[str]) -> None:
    disturbed = user.disturbed()
    fault.times["disturbed"] = max(map(user.seconds, disturbed), default=0)
    if any(host.name not in allowed for host in disturbed):
        fault.problems.append(f"the change disturbed {names(disturbed)}")


def publish_good(services: Services, configuration: Configuration) -> None:
    if configuration is FIREWALL:
        services.publish_rules()
    else:
        services.publish()


def correct_without_one_host(fault: Fault, configuration: Configuration) -> None:
    """That host must catch up when it is back."""
    services = fault.services
    absent = fault.dice.choice(services.hosts)
    absent.shut_down()
    publish_good(services, configuration)
    for each in CONFIGURATIONS:
        services.await_rollout(each, hosts=2)
    absent.power_on()
    absent.await_boot()
    services.await_recovery()


def push_bad(fault: Fault, change: BadChange) -> None:
    services = fault.services
    configuration = change.configuration
    with User(services.hosts, configuration.port) as user:
        since = time.time()
        change.publish(services)
        failed = expect_failure(fault, configuration, change.reason)
        fault.times["told"] = time.time() - since
        # Otherwise no host would go back.
        if failed:
            for host in services.hosts:
                await_old_version(services, host, configuration)
        time.sleep(WATCH_SECONDS)
    judge_user(fault, user, failed if change.is_noticed_by_users else [])
    if change.is_noticed_by_users and not user.disturbed():
        fault.problems.append("the user has not noticed the change, so it proves nothing")

    # A reload keeps the old configuration if it fails. A start cannot.
    if configuration is NGINX:
        for host in services.hosts:
            if host.run("systemctl restart nginx || echo failed"):
                raise Failure(f"nginx does not start again on {host.name}")
    correct_without_one_host(fault, configuration)


def push_good(fault: Fault) -> None:
    services = fault.services
    with User(services.hosts, NGINX.port) as nginx, User(services.hosts, BLOG.port) as blog:
        since = time.time()
        services.publish()
        for configuration in (NGINX, BLOG):
            services.await_rollout(configuration)
        fault.times["arrived"] = time.time() - since
        for host in services.hosts:
            services.await_host(host)

    fault.times["blog down"] = max(map(blog.seconds, services.hosts))
    if nginx.disturbed():
        fault.problems.append(f"nginx failed on {names(nginx.disturbed())}")
    for one, other in blog.overlaps():
        fault.problems.append(
            f"the blog was down on {names([one.host, other.host])} at {clock_time(other.at)}"
        )


@contextmanager
def bad_trial(fault: Fault, change: BadChange) -> Iterator[tuple[Host, User]]:
    """Begins when the change has disturbed a host. The caller interrupts that trial."""
    services = fault.services
    configuration = change.configuration
    with User(services.hosts, configuration.port) as user:
        change.publish(services)
        host = wait_for("a host tries the change", user.disturbed, FAST_POLL_SECONDS)[0]
        services.observer.record(host.name, "fault", "its trial is interrupted")
        yield host, user
        await_old_version(services, host, configuration)
        # Its service can be back before it reaches the cluster.
        wait_for("the host reports again", lambda: not services.rollout(configuration).hosts("silent"))
        if set(expect_failure(fault, configuration, "interrupted")) - {host.name}:
            fault.problems.append(f"another host has tried the change after {host.name}")
        time.sleep(WATCH_SECONDS)
    judge_user(fault, user, [host.name])
    publish_good(services, configuration)


def expect_bad_file(fault: Fault, host: Host, path: str, change: BadChange) -> None:
    if (host.root / path).read_text() != change.text:
        fault.problems.append(f"the fault has missed the trial of {host.name}, so it proves nothing")


def boot_with_good_files(fault: Fault, host: Host) -> None:
    services = fault.services
    host.power_on()
    await_old_version(services, host, NGINX)
    first = host.run("cat /run/site-at-start")
    if first != (services.files / "site.conf").read_text().strip():
        fault.problems.append(f"nginx started on {host.name} with: {first}")


def restart_in_trial(fault: Fault, stop: Callable[[Host], None]) -> None:
    with bad_trial(fault, BROKEN_SITE) as (host, _):
        stop(host)
        # At a shutdown, keva may go back first.
        if stop is Host.power_off:
            expect_bad_file(fault, host, "etc/nginx/conf.d/site.conf", BROKEN_SITE)
            # The turn expires meanwhile, so only the key `stop` protects the other hosts.
            expect_failure(fault, NGINX)
        boot_with_good_files(fault, host)
        host.await_boot()


def blackout_in_trial(fault: Fault) -> None:
    """All hosts lose power, and the one with the bad files returns alone."""
    services = fault.services
    with bad_trial(fault, BROKEN_SITE) as (host, user):
        others = services.others(host)
        for each in (host, *others):
            each.power_off()
        expect_bad_file(fault, host, "etc/nginx/conf.d/site.conf", BROKEN_SITE)
        boot_with_good_files(fault, host)
        for other in others:
            other.power_on()
        for other in others:
            other.await_boot()
            await_old_version(services, other, NGINX)
        user.excuse(others)


def kill_in_trial(fault: Fault) -> None:
    with bad_trial(fault, BROKEN_SITE) as (host, _):
        host.run(f"systemctl kill --kill-who=main --signal=KILL {NGINX.unit}")
        expect_bad_file(fault, host, "etc/nginx/conf.d/site.conf", BROKEN_SITE)


def power_cut_in_firewall_trial(fault: Fault) -> None:
    """The host boots with rules that cut it off."""
    with bad_trial(fault, CUT_OFF) as (host, _):
        host.power_off()
        expect_bad_file(fault, host, "etc/nftables.d/input.nft", CUT_OFF)
        host.power_on()


def interrupt_good(fault: Fault) -> None:
    """No host can know that the change was good, so the operator deletes the key `stop`."""
    services = fault.services
    host = fault.dice.choice(services.hosts)
    begin, end = fault.dice.choice(
        [(Host.power_off, Host.power_on), (Host.isolate, Host.connect), (Host.freeze, Host.wake)]
    )
    services.publish()
    # The whole directory is current only after the trial, because it has the old files until then.
    new_file = host.root / f"etc/nginx/conf.d/{services.version}.conf"
    wait_for(f"{host.name} tries the change", new_file.exists, FAST_POLL_SECONDS)
    services.observer.record(host.name, "fault", begin.__name__)
    begin(host)
    fault.pause()
    end(host)
    host.await_boot()
    for configuration in (NGINX, BLOG):
        rollout = services.rollout(configuration)
        services.observer.record("drill", "says", str(rollout))
        if rollout.code == 1:
            services.keva("rm", f"rollout/{configuration.prefix}stop")
            print(f"; deleted rollout/{configuration.prefix}stop", end="")
