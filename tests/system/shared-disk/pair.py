"""The group `db` on two guests, its storage on a third, and a Keva node outside them."""

import json
import shutil
import subprocess
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from guests import OWN_ADDRESS, PATIENCE_SECONDS, Guest, make_image
from harness.commands import Failure, attempt, run, wait_for
from writers import make_loads

UNIT = "keva-db"
# A host serves when it has acknowledged this many writes of each load.
WRITES_MIN = 20
# For each kind of storage, how its command differs from the manual's.
WITHOUT_RESERVATION = "s/--unit keva-scsi@data//; s/--ready '[^']*'//"
STORAGES = {"reserved": "", "unreserved": WITHOUT_RESERVATION, "nfs": WITHOUT_RESERVATION}


def keva(*words: str) -> str:
    return run("./keva", *words, "--access-file", "root.access")


def await_condition(what: str, is_met: Callable[[], bool]) -> None:
    wait_for(what, is_met, 0.5, PATIENCE_SECONDS)


def on_each(guests: Sequence[Guest], action: Callable[[Guest], object]) -> None:
    with ThreadPoolExecutor() as pool:
        list(pool.map(action, guests))


class Pair:
    """Each scenario begins and ends with `first` as the active host, and `second` as a ready standby."""

    def __init__(self, storage: str) -> None:
        make_image()
        self.storage = storage
        self.first = Guest(1)
        self.second = Guest(2)
        self.target = Guest(3)
        self.hosts = [self.first, self.second]
        self.guests = [*self.hosts, self.target]
        self.loads = make_loads()

    def set_up(self) -> None:
        for guest in self.guests:
            guest.power_on()
        on_each(self.guests, Guest.await_boot)
        self.found_cluster()
        if self.storage == "nfs":
            self.target.set_up("nfs_server")
            on_each(self.hosts, lambda host: host.set_up("nfs_client"))
        else:
            self.target.set_up("target")
            on_each(self.hosts, lambda host: host.set_up("connect"))
            self.first.set_up("format")
            self.second.set_up("without_package")
        for host in self.hosts:
            self.install(host)
            for load in self.loads:
                load.start(host)
        # Otherwise an early power cut could undo the set-up.
        on_each(self.guests, lambda guest: guest.run("sync"))
        self.await_writes(self.first)

    def found_cluster(self) -> None:
        """Starts a cluster with a new secret and no data, and gives the hosts their token."""
        shutil.rmtree("keva-data", ignore_errors=True)
        for name in ("keva.secret", "root.access", "db.access"):
            Path(name).unlink(missing_ok=True)
        run("./keva", "secret", "keva.secret")
        run("./keva", "init")
        self.start_node()
        run("./keva", "access", "add", "root", "--secret-file", "keva.secret", "--endpoint", OWN_ADDRESS)
        self.add_token("db")

    def add_token(self, service: str) -> None:
        keva("access", "add", service, "--for", "lock")
        text = Path(f"{service}.access").read_text()
        for host in self.hosts:
            host.run(f"umask 077; cat >{service}.access <<'END'\n{text}END")

    def start_node(self) -> None:
        with open("../logs/node", "a") as log:
            words = ["./keva", "--join", OWN_ADDRESS, "--secret-file", "keva.secret"]
            self.node = subprocess.Popen(words, stdout=log, stderr=log)

    def stop_node(self) -> None:
        self.node.terminate()
        self.node.wait()

    def install(self, host: Guest) -> None:
        host.set_up("group", STORAGES[self.storage])

    def state(self, host: Guest) -> str:
        """What `keva services` says about a host."""
        for entry in json.loads(keva("services", "db", "--json"))["services"][0]["hosts"]:
            if entry["name"] == host.name:
                return str(entry["state"])
        return "unknown"

    def await_state(self, host: Guest, state: str) -> None:
        await_condition(f"{host.name} is {state}", lambda: self.state(host) == state)

    def has_served(self, host: Guest, since: float) -> bool:
        return all(load.count(host, since) >= WRITES_MIN for load in self.loads)

    def await_writes(self, host: Guest) -> None:
        since = time.monotonic()
        await_condition(f"{host.name} acknowledges writes", lambda: self.has_served(host, since))

    def move_to(self, host: Guest) -> None:
        """A host that is shown as ready must be able to take the group at the first attempt."""
        self.await_state(host, "ready")
        keva("service", "move", "db", host.name)
        self.await_writes(host)

    def stop_group(self) -> None:
        for host in reversed(self.hosts):
            host.run(f"systemctl stop {UNIT}")

    def start_group(self) -> None:
        self.first.run(f"systemctl start {UNIT}")
        self.await_state(self.first, "active")
        self.second.run(f"systemctl start {UNIT}")
        self.await_writes(self.first)
        self.await_state(self.second, "ready")

    def check_data(self) -> None:
        """The active host has just mounted the disk, so its cache cannot hide a loss."""
        problems = []
        for load in self.loads:
            lost, acknowledged = load.count_losses(self.first)
            print(f"; lost {lost} of {acknowledged} {load.name}", end="")
            if lost:
                problems.append(f"acknowledged {load.name} are lost")

        self.stop_group()
        # An NFS server keeps its file system mounted, and is its only writer.
        if self.storage != "nfs":
            check = attempt("e2fsck", "-fn", self.target.second_disk)
            print(f"; e2fsck exits with {check.returncode}", end="")
            if check.returncode != 0:
                problems.append(f"the file system is damaged:\n{check.stdout}")
        if problems:
            raise Failure("; ".join(problems))
        self.start_group()
