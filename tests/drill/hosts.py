"""Booted Debians, with their power and their cables. The switch is a bridge in this process's namespace."""

import itertools
import subprocess
import time
from collections.abc import Callable
from pathlib import Path
from typing import TypeVar

from observer import Observer

SETUP = "/srv/tests/drill/setup.sh"
COMMAND_SECONDS_MAX = 120
WAIT_SECONDS_MAX = 60
POLL_SECONDS = 0.1
# Each boot gets a new interface, with an index that no other namespace has.
INTERFACE_INDEXES = itertools.count(100_000)

T = TypeVar("T")


class Failure(Exception):
    """The drill cannot go on."""


def run(*words: str | Path, check: bool = True) -> str:
    done = subprocess.run(words, input="", capture_output=True, text=True, timeout=COMMAND_SECONDS_MAX)
    if check and done.returncode != 0:
        command = " ".join(map(str, words))
        raise Failure(f"exit code {done.returncode} from {command}\n{done.stdout}{done.stderr}")
    return done.stdout.strip()


def ip(arguments: str) -> None:
    run("ip", *arguments.split())


def wait_for(what: str, look: Callable[[], T | None], pause: float = POLL_SECONDS) -> T:
    deadline = time.monotonic() + WAIT_SECONDS_MAX
    while time.monotonic() < deadline:
        found = look()
        if found:
            return found
        time.sleep(pause)
    raise Failure(f"not true within {WAIT_SECONDS_MAX} seconds: {what}")


def make_switch() -> None:
    # For the names of the network namespaces.
    run("mount", "-t", "tmpfs", "tmpfs", "/run")
    ip("link set lo up")
    ip("link add switch address 02:00:00:00:00:04 up type bridge mcast_snooping 0")
    ip("address add 192.0.2.14/24 dev switch")


class Host:
    def __init__(self, number: int, directory: Path, groups: Path, observer: Observer) -> None:
        self.name = f"host{number}"
        self.address = f"192.0.2.1{number}"
        self.hardware_address = f"02:00:00:00:00:0{number}"
        self.root = directory / "run" / self.name
        self.group = groups / self.name
        self.observer = observer
        run("cp", "-a", "--reflink=auto", directory / "debian", self.root)
        run("mount", "--bind", directory / "run/shared", self.root / "srv")
        run("chroot", self.root, "env", "HOME=/root", SETUP, "image", self.name)

    def power_on(self) -> None:
        self.index = next(INTERFACE_INDEXES)
        self.observer.interfaces[self.index] = self.name
        ip(f"netns add {self.name}")
        ip(f"netns set {self.name} auto")
        interface = f"eth0 index {self.index} address {self.hardware_address}"
        ip(f"-netns {self.name} link add {interface} type veth peer name {self.name} netns 1")
        self.connect()
        boot = ["nsenter", f"--net=/run/netns/{self.name}", "tests/boot.sh", str(self.root), str(self.group)]
        self.process = subprocess.Popen(boot, stdin=subprocess.DEVNULL, start_new_session=True)
        children = Path(f"/proc/{self.process.pid}/task/{self.process.pid}/children")

        def find_init() -> str | None:
            for child in children.read_text().split():
                if Path(f"/proc/{child}/root/run/systemd/private").exists():
                    return child
            return None

        self.init = wait_for(f"systemd runs on {self.name}", find_init)

    def await_boot(self) -> None:
        self.run("systemctl is-system-running --wait", check=False)

    def run(self, script: str, check: bool = True) -> str:
        enter = f"nsenter --target {self.init} --all --root --wd env -i"
        environment = [f"HOME=/srv/{self.name}", "PATH=/usr/sbin:/usr/bin:/sbin:/bin"]
        return run(*enter.split(), *environment, "sh", "-ec", script, check=check)

    def set_up(self, step: str) -> None:
        self.run(f"{SETUP} {step}")

    def connect(self) -> None:
        ip(f"link set {self.name} master switch up")

    def isolate(self) -> None:
        """Packets vanish, but the host still has its carrier."""
        ip(f"link set {self.name} nomaster")

    def pull_cable(self) -> None:
        ip(f"link set {self.name} down")

    def freeze(self) -> None:
        # Otherwise the kernel would answer for the frozen processes.
        self.isolate()
        (self.group / "cgroup.freeze").write_text("1")
        self.observer.record(self.name, "freezes")

    def wake(self) -> None:
        self.connect()
        self.observer.record(self.name, "wakes")
        (self.group / "cgroup.freeze").write_text("0")

    def power_off(self) -> None:
        # First, so that no RST or FIN leaves.
        self.isolate()
        (self.group / "cgroup.kill").write_text("1")
        self.await_off()

    def shut_down(self) -> None:
        self.run("systemctl start --no-block exit.target", check=False)
        self.await_off()

    def await_off(self) -> None:
        state = self.group / "cgroup.events"
        wait_for(f"{self.name} is off", lambda: "populated 0" in state.read_text())
        self.process.wait()
        del self.observer.interfaces[self.index]
        self.observer.record(self.name, "off")
        ip(f"link delete {self.name}")
        ip(f"netns delete {self.name}")
        run("find", self.group, "-depth", "-type", "d", "-delete")

    def journal(self) -> str:
        run("mount", "-t", "proc", "proc", self.root / "proc")
        return run("chroot", self.root, "journalctl", "--merge", "--utc", "-o", "short-precise", check=False)
