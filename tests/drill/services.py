"""The services of the three hosts, as the fourth host sets them up and uses them."""

import http.client
import json
import shutil
import time
from contextlib import closing
from pathlib import Path

from hosts import Failure, Host, run, wait_for
from observer import Event, Kind, Observer
from subjects import ADDRESS, ADDRESS_6, ADDRESSES, EXCLUSIVE, KEYS
from verdict import current_holders

UNITS = f"keva {' '.join(KEYS)} nginx nginx-files blog cron report.timer"
NGINX_PORT = 8080
WORKER_PORT = 8081
BLOG_PORT = 8082
# Between looks that start a process.
SLOW_POLL_SECONDS = 0.5
# The line is fair, so two are enough once both standbys are in it.
MOVES_MAX = 6


def fetch(address: str, port: int) -> str | None:
    try:
        with closing(http.client.HTTPConnection(address, port, timeout=0.5)) as connection:
            connection.request("GET", "/")
            return connection.getresponse().read().decode()
    except (OSError, http.client.HTTPException):
        return None


def read_files(directory: Path) -> dict[str, str] | None:
    try:
        return {file.name: file.read_text() for file in directory.iterdir()}
    except OSError:
        # A pull is in progress.
        return None


class Services:
    def __init__(self, directory: Path, hosts: list[Host], observer: Observer) -> None:
        self.directory = directory
        self.access_file = directory / "shared/host1/root.access"
        self.files = directory / "conf.d"
        self.hosts = hosts
        self.observer = observer
        self.version = 0
        # The addresses and routes of each host, before it had Keva.
        self.networks: dict[Host, set[str]] = {}

    def install(self, plants: list[str]) -> None:
        for host in self.hosts:
            host.power_on()
        for host in self.hosts:
            host.await_boot()
            self.networks[host] = host.own_network()
            host.set_up("package")
            host.set_up("units")
            for plant in plants:
                host.set_up(f"plant {plant}")
        # The installed files must not delay the first writes of the nodes.
        run("sync", "--file-system", self.directory)
        self.hosts[0].set_up("secret")
        for host in self.hosts:
            host.set_up("node")
        self.hosts[0].set_up("tokens")
        for host in self.hosts:
            host.set_up("services")
        self.publish()
        self.await_recovery()

    def keva(self, *words: str | Path) -> str:
        program = ("env", "-i", f"HOME={self.directory}", self.directory / "keva")
        return run(*program, *words, "--access-file", self.access_file, "--timeout", "60s")

    def publish(self) -> None:
        """Changes a variable and a file, adds a file, and deletes one."""
        self.version += 1
        shutil.rmtree(self.files, ignore_errors=True)
        self.files.mkdir()
        site = f'server {{ listen {NGINX_PORT}; listen [::]:{NGINX_PORT}; return 200 "{self.version}"; }}\n'
        (self.files / "site.conf").write_text(site)
        (self.files / f"{self.version}.conf").write_text("# Only in this version\n")
        self.keva("push", self.files, "nginx/", "--delete")
        self.keva("put", "blog/title", str(self.version))

    def named(self, name: str) -> Host:
        return next(host for host in self.hosts if host.name == name)

    def active(self, unit: str) -> Host:
        if unit in ADDRESSES:
            return self.named(self.observer.answering[unit])
        return self.named(self.observer.find("takes", unit)[-1].host)

    def leader(self) -> Host:
        return self.named(json.loads(self.keva("status", "--json"))["leader"])

    def make_leader(self, host: Host) -> None:
        self.request(host, "POST", f"cluster/leader?to={host.name}")

    def request(self, host: Host, method: str, path: str) -> str:
        url = f"https://{host.node_address}:8380/v1/{path}"
        return run("curl", "-fsS", "--noproxy", "*", "-K", self.access_file, "-X", method, url)

    def others(self, host: Host) -> list[Host]:
        return [other for other in self.hosts if other is not host]

    def holders(self, subject: str) -> list[str]:
        return current_holders(self.observer.events, subject)

    def takers(self, subject: str, since: float) -> list[str]:
        return [event.host for event in self.observer.find("takes", subject, since)]

    def standbys(self, unit: str) -> list[Host]:
        """The hosts that wait in the line. The value of each begins with its name."""
        line = self.request(self.hosts[0], "GET", f"storage/key/{KEYS[unit]}?waiters")
        return [host for host in self.hosts if f" {host.name}" in line]

    def await_standbys(self, unit: str) -> None:
        def is_complete() -> bool:
            return self.standbys(unit) == self.others(self.active(unit))

        wait_for(f"both standbys of {unit} are in the line", is_complete, SLOW_POLL_SECONDS)

    def await_event(self, kind: Kind, subject: str, since: float) -> Event:
        return wait_for(f"a host {kind} {subject}", lambda: self.observer.find(kind, subject, since))[0]

    def await_takeover(self, unit: str, old: Host, since: float) -> float:
        """The seconds until another host has answered at the address, or has started the program."""

        def look() -> list[float]:
            events = self.observer.find("answers" if unit in ADDRESSES else "takes", unit, since)
            return [event.at for event in events if event.host != old.name]

        return wait_for(f"another host takes {unit} from {old.name}", look)[0] - since

    def move(self, unit: str, target: Host) -> None:
        for _ in range(MOVES_MAX):
            old = self.active(unit)
            if old is target:
                return
            since = time.time()
            old.run(f"systemctl restart {unit}")
            self.await_takeover(unit, old, since)
        raise Failure(f"{target.name} never gets its turn with {unit}")

    def is_healthy(self) -> bool:
        try:
            self.keva("status", "--strict")
        except Failure:
            return False
        return True

    def await_version(self, address: str, port: int) -> None:
        version = str(self.version)
        wait_for(f"{address}:{port} serves version {version}", lambda: fetch(address, port) == version)

    def await_host(self, host: Host) -> None:
        def is_active() -> bool:
            return set(host.run(f"systemctl is-active {UNITS}", check=False).split()) == {"active"}

        def is_current() -> bool:
            return read_files(host.root / "etc/nginx/conf.d") == read_files(self.files)

        wait_for(f"the files of {host.name} are current", is_current)
        self.await_version(host.address, NGINX_PORT)
        self.await_version(host.address, BLOG_PORT)
        wait_for(f"all units of {host.name} are active", is_active, SLOW_POLL_SECONDS)

    def await_holder(self, subject: str) -> None:
        def has_one() -> bool:
            holders = self.holders(subject)
            if subject in ADDRESSES:
                return holders == [self.observer.answering.get(subject)]
            return len(holders) == 1

        wait_for(f"exactly one host serves {subject}", has_one)

    def check_network(self, host: Host) -> None:
        """Nothing restores a lost address or route before the next boot, so one look is enough."""
        before, now = self.networks[host], host.own_network()
        if now != before:
            raise Failure(f"{host.name} has lost {sorted(before - now)}, and gained {sorted(now - before)}")

    def await_recovery(self) -> None:
        """It only looks: everything must come back by itself."""
        wait_for("the cluster is healthy", self.is_healthy, SLOW_POLL_SECONDS)
        for host in self.hosts:
            self.await_host(host)
            self.check_network(host)
        for subject in EXCLUSIVE:
            self.await_holder(subject)
        wait_for("one host has both families", lambda: self.holders(ADDRESS) == self.holders(ADDRESS_6))
        # The unit stays active even if keva never joins the line again.
        self.await_standbys(ADDRESS)
        wait_for("a worker answers", lambda: any(fetch(host.address, WORKER_PORT) for host in self.hosts))
        for subject in (ADDRESS, ADDRESS_6):
            self.await_version(ADDRESSES[subject], NGINX_PORT)
