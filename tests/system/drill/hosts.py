"""Booted Debians, with their power and their cables. Each switch is a bridge in this namespace."""

import itertools
import json
import os
import subprocess
from pathlib import Path

from disk import MOUNT_POINT, add_disk
from harness.commands import run, wait_for
from harness.network import add_cable, add_host, ip, make_network
from observer import Observer
from subjects import ADDRESSES, BROKER, DISK

SETUP = "/srv/tests/system/drill/setup.sh"
PATH = "/usr/sbin:/usr/bin:/sbin:/bin"
# Each boot gets new interfaces, with indexes that no other namespace has.
INTERFACE_INDEXES = itertools.count(100_000)
# The switches, and the interface of a host at each.
USERS = "users"
NODES = "nodes"
INTERFACES = {USERS: "eth0", NODES: "eth1"}
# Each of these variables can name a program of this machine, which the hosts then get at this path.
DOCKER_PROGRAMS = {
    "DOCKER_CLIENT": "usr/bin/docker",
    "COMPOSE_PLUGIN": "usr/local/lib/docker/cli-plugins/docker-compose",
}


def make_switches() -> None:
    make_network()
    for number, switch in enumerate(INTERFACES):
        ip(f"link add {switch} address 02:00:00:00:0{number}:04 up type bridge mcast_snooping 0")
    ip(f"address add 192.0.2.14/24 dev {USERS}")
    ip(f"address add 2001:db8::14/64 dev {USERS} nodad")
    ip(f"address add 198.51.100.14/24 dev {NODES}")


def mount_copy(original: Path, copy: Path) -> None:
    """An overlay is ready at once, and all hosts share its cached files."""
    changes, work = copy.with_suffix(".changes"), copy.with_suffix(".work")
    for directory in (copy, changes, work):
        directory.mkdir()
    options = f"lowerdir={original},upperdir={changes},workdir={work}"
    run("mount", "-t", "overlay", "-o", options, "overlay", copy)


def make_fourth_host(directory: Path) -> None:
    """It is a chroot in this namespace, for the administrator and the monitor."""
    root = directory / "monitor"
    mount_copy(directory.with_name("debian"), root)
    run("mount", "--bind", directory / "shared", root / "srv")
    run("mount", "-t", "proc", "proc", root / "proc")
    run(*on_monitor(directory, f"{SETUP} workplace"))


def start_monitor(directory: Path) -> None:
    """Starts sshd in this namespace, for the check of the firewall."""
    run(*on_monitor(directory, f"{SETUP} monitor"))


def on_monitor(directory: Path, script: str) -> list[str]:
    """The command that runs a script as cron would: in the home directory, and with few variables."""
    environment = ["env", "-i", "--chdir=/srv/monitor", "HOME=/srv/monitor", f"PATH={PATH}"]
    return ["chroot", str(directory / "monitor"), *environment, "sh", "-c", script]


class Host:
    def __init__(self, number: int, directory: Path, groups: Path, observer: Observer) -> None:
        self.number = number
        self.name = f"host{number}"
        self.address = f"192.0.2.1{number}"
        self.node_address = f"198.51.100.1{number}"
        self.root = directory / "run" / self.name
        self.group = groups / self.name
        self.observer = observer
        mount_copy(directory / "debian", self.root)
        run("mount", "--bind", directory / "run/shared", self.root / "srv")
        run("chroot", self.root, "env", "HOME=/root", SETUP, "image", self.name)
        for variable, path in DOCKER_PROGRAMS.items():
            if program := os.environ.get(variable):
                run("install", "-D", program, self.root / path)
        self.disk_in_kernel = add_disk(self.root)

    def add_interfaces(self) -> None:
        self.indexes = []
        for number, (switch, name) in enumerate(INTERFACES.items()):
            index = next(INTERFACE_INDEXES)
            self.indexes.append(index)
            self.observer.interfaces[index] = self.name
            interface = f"{name} index {index} address 02:00:00:00:0{number}:0{self.number}"
            add_cable(self.name, interface, f"{self.name}-{switch}")

    def power_on(self) -> None:
        launcher = add_host(self.name)
        self.add_interfaces()
        self.connect()
        boot = [*launcher, "tests/boot.sh", str(self.root), str(self.group)]
        self.process = subprocess.Popen(boot, stdin=subprocess.DEVNULL, start_new_session=True)
        children = Path(f"/proc/{self.process.pid}/task/{self.process.pid}/children")

        def find_init() -> str | None:
            for child in children.read_text().split():
                if Path(f"/proc/{child}/root/run/systemd/private").exists():
                    return child
            return None

        self.init = wait_for(f"systemd runs on {self.name}", find_init)
        self.observer.sensors[self.name, DISK] = self.has_disk
        self.observer.sensors[self.name, BROKER] = self.has_broker

    def has_disk(self) -> bool:
        if self.disk_in_kernel:
            return self.disk_in_kernel.exists()
        return MOUNT_POINT in Path(f"/proc/{self.init}/mountinfo").read_text()

    def has_broker(self) -> bool:
        return "populated 1" in (self.group / f"system.slice/{BROKER}.service/cgroup.events").read_text()

    def cpu_seconds(self, unit: str) -> float:
        words = (self.group / f"system.slice/{unit}.service/cpu.stat").read_text().split()
        return int(words[words.index("usage_usec") + 1]) / 1e6

    def await_boot(self) -> None:
        self.run("systemctl is-system-running --wait", check=False)

    def run(self, script: str, check: bool = True) -> str:
        enter = f"nsenter --target {self.init} --all --root --wd env -i"
        environment = [f"HOME=/srv/{self.name}", f"PATH={PATH}"]
        return run(*enter.split(), *environment, "sh", "-ec", script, check=check)

    def set_up(self, step: str) -> None:
        self.run(f"{SETUP} {step}")

    def invocation(self, unit: str) -> str:
        """The ID that systemd gives each start of a unit."""
        return self.run(f"systemctl show --value --property InvocationID {unit}")

    def own_network(self) -> set[str]:
        """The addresses and routes, without the floating addresses."""
        found = set()
        for link in json.loads(ip(f"-netns {self.name} -json address")):
            for address in link["addr_info"]:
                if address["scope"] == "global" and address["local"] not in ADDRESSES.values():
                    found.add(f"address {address['local']}/{address['prefixlen']} on {link['ifname']}")
        for family in ("-4", "-6"):
            for route in json.loads(ip(f"-netns {self.name} -json {family} route")):
                # A link-local route comes some time after the carrier.
                if route["dst"] != "fe80::/64":
                    found.add(f"route to {route['dst']} via {route.get('gateway', route['dev'])}")
        return found

    def set_ports(self, setting: str, *switches: str) -> None:
        """With one process, so that all ports change at almost the same time."""
        lines = [f"link set {self.name}-{switch} {setting.format(switch=switch)}" for switch in switches]
        run("ip", "-batch", "-", lines="\n".join(lines))

    def connect(self) -> None:
        self.set_ports("master {switch} up", USERS, NODES)

    def isolate(self) -> None:
        """Packets vanish, but the host still has its carrier."""
        self.set_ports("nomaster", USERS, NODES)

    def isolate_node(self) -> None:
        self.set_ports("nomaster", NODES)

    def pull_cables(self) -> None:
        self.set_ports("down", USERS, NODES)

    def pull_users_cable(self) -> None:
        self.set_ports("down", USERS)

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
        for index in self.indexes:
            del self.observer.interfaces[index]
        self.observer.record(self.name, "off")
        for switch in INTERFACES:
            ip(f"link delete {self.name}-{switch}")
        ip(f"netns delete {self.name}")
        run("find", self.group, "-depth", "-type", "d", "-delete")

    def journal(self) -> str:
        run("mount", "-t", "proc", "proc", self.root / "proc")
        return run("chroot", self.root, "journalctl", "--merge", "--utc", "-o", "short-precise", check=False)
