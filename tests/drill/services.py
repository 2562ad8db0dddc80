"""The services of the three hosts, as the fourth host sets them up and uses them."""

import http.client
import json
import shutil
import time
from contextlib import closing
from pathlib import Path

from hosts import Failure, Host, run, wait_for
from observer import ADDRESSES, Observer

ADDRESS = "floating-address"
WORKER = "worker"
KEEPALIVED = "keepalived"
UNITS = f"keva {ADDRESS} {WORKER} nginx nginx-files blog cron report.timer"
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

    def install(self, plants: list[str]) -> None:
        for host in self.hosts:
            host.power_on()
            host.await_boot()
            host.set_up("package")
            for plant in plants:
                host.set_up(f"plant {plant}")
        # The copies of Debian must not delay the first writes of the nodes.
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
        site = f'server {{ listen {NGINX_PORT}; return 200 "{self.version}"; }}\n'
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
        url = f"https://{host.address}:8380/v1/cluster/leader?to={host.name}"
        run("curl", "-fsS", "--noproxy", "*", "-K", self.access_file, "-X", "POST", url)

    def await_takeover(self, unit: str, old: Host, since: float) -> float:
        """The seconds until another host has answered at the address, or has started the worker."""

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

    def await_recovery(self) -> None:
        """It only looks: everything must come back by itself."""
        wait_for("the cluster is healthy", self.is_healthy, SLOW_POLL_SECONDS)
        for host in self.hosts:
            self.await_host(host)
        wait_for("a worker answers", lambda: any(fetch(host.address, WORKER_PORT) for host in self.hosts))
        self.await_version(ADDRESSES[ADDRESS], NGINX_PORT)
