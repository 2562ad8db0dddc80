"""Scenarios in which a bad change meets other trouble. It must still disturb only one host."""

import time

from changes import (
    BROKEN_SITE,
    SICKNESS,
    WATCH_SECONDS,
    BadChange,
    await_old_version,
    expect_failure,
    names,
)
from faults import Fault
from harness.commands import wait_for
from hosts import Host
from services import BLOG, NGINX, site
from user import User

OLD_CERTIFICATE = "/etc/nginx/old.pem"
NEW_CERTIFICATE = "/etc/nginx/new.pem"


def site_with_certificate(path: str, directives: str) -> str:
    return site(f"listen 8443 ssl; ssl_certificate {path}; ssl_certificate_key {path}; {directives}")


TYPO_IN_CORRECTION = BadChange(
    NGINX, site_with_certificate(NEW_CERTIFICATE, "root /var/www/typo;"), "--check.*returned error: 404"
)


def expect_one(fault: Fault, disturbed: list[Host]) -> None:
    if not disturbed:
        fault.problems.append("the user has not noticed the change, so it proves nothing")
    if len(disturbed) > 1:
        fault.problems.append(f"the change disturbed {names(disturbed)}")


def move_certificate(fault: Fault) -> None:
    """nginx serves, but its files are no longer valid. So a host cannot go back to them."""
    services = fault.services
    for host in services.hosts:
        host.run(f"cat /etc/ssl/*/ssl-cert-snakeoil.* >{OLD_CERTIFICATE}")
    good = site_with_certificate(OLD_CERTIFICATE, f'return 200 "{services.version}";')
    services.keva("put", "nginx/site.conf", good)
    services.await_rollout(NGINX)

    for host in services.hosts:
        host.run(f"mv {OLD_CERTIFICATE} {NEW_CERTIFICATE}")
    with User(services.hosts, NGINX.port) as user:
        TYPO_IN_CORRECTION.publish(services)
        expect_failure(fault, NGINX, TYPO_IN_CORRECTION.reason)
        time.sleep(WATCH_SECONDS)
    expect_one(fault, user.disturbed())
    services.publish()


def start_with_bad_value(fault: Fault) -> None:
    services = fault.services
    for host in services.hosts:
        host.run(f"systemctl stop {BLOG.unit}")
    SICKNESS.publish(services)
    with User(services.hosts, BLOG.port) as user:
        for host in services.hosts:
            host.run(f"systemctl start {BLOG.unit}")
        expect_failure(fault, BLOG, SICKNESS.reason)
        for host in services.hosts:
            await_old_version(services, host, BLOG)
    # All blogs were down at first, so only the bad value counts.
    expect_one(fault, [host for host in services.hosts if SICKNESS.text in user.answers[host]])
    services.publish()


def write_other_keys(fault: Fault) -> None:
    """The host that has failed is well at the first write, and down at the second."""
    services = fault.services
    with User(services.hosts, NGINX.port) as user:
        BROKEN_SITE.publish(services)
        expect_failure(fault, NGINX, BROKEN_SITE.reason)
        first = wait_for("a host has tried the change", user.disturbed)[0]
        services.keva("put", "nginx/other.conf", "# First write")
        expect_failure(fault, NGINX)

        first.run("systemctl stop nginx")
        services.keva("put", "nginx/other.conf", "# Second write")
        expect_failure(fault, NGINX)
        time.sleep(WATCH_SECONDS)
    expect_one(fault, user.disturbed())
    first.run("systemctl start nginx")
    services.publish()
