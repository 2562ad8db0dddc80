"""Hosts, each a network namespace with one link to this namespace, which routes between them."""

import contextlib
import os
import signal
import subprocess
from pathlib import Path

from harness.commands import run, wait_for
from harness.network import add_cable, add_host, ip, make_network
from records import Recorder


class Host:
    def __init__(self, name: str, number: int, recorder: Recorder) -> None:
        self.name = name
        self.number = number
        self.address = f"10.0.{number}.2"
        self.recorder = recorder
        self.command: list[str] = []
        self.process: subprocess.Popen[bytes] | None = None

        router = f"10.0.{number}.1"
        self.launcher = add_host(name)
        add_cable(name, "uplink", f"host{number}")
        ip(f"link set host{number} up")
        ip(f"address add {router}/24 dev host{number}")
        ip(f"-netns {name} address add {self.address}/24 dev uplink")
        ip(f"-netns {name} link set lo up")
        ip(f"-netns {name} link set uplink up")
        ip(f"-netns {name} route add default via {router}")

    def start(self) -> None:
        with open(f"{self.name}.log", "ab") as log:
            self.process = subprocess.Popen(
                [*self.launcher, *self.command],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )
        # Until then, a signal would not find it.
        wait_for(f"{self.name} runs", lambda: self.process_ids() or self.has_ended(), pause=0.01)

    def has_ended(self) -> bool:
        return self.process is not None and self.process.poll() is not None

    def process_ids(self) -> set[int]:
        return {int(word) for word in ip(f"netns pids {self.name}").split()}

    def signal_all(self, number: signal.Signals) -> None:
        """Repeats, because a process may have started another just before its signal."""
        done: set[int] = set()
        while remaining := self.process_ids() - done:
            for process_id in remaining:
                with contextlib.suppress(ProcessLookupError):
                    os.kill(process_id, number)
            done |= remaining

    def kill(self) -> None:
        if self.has_ended():
            self.recorder.record("crash", target=self.name)
        self.signal_all(signal.SIGKILL)
        if self.process:
            self.process.wait()
        self.process = None
        self.recorder.record("kill", target=self.name)

    def pause(self) -> None:
        self.recorder.record("pause", target=self.name)
        self.signal_all(signal.SIGSTOP)

    def resume(self) -> None:
        self.signal_all(signal.SIGCONT)
        self.recorder.record("resume", target=self.name)


def become_router() -> None:
    make_network()
    Path("/proc/sys/net/ipv4/ip_forward").write_text("1")


def set_drops(action: str, routes: list[tuple[Host, Host]]) -> None:
    """Adds or deletes rules under which packets vanish, without an error for their sender."""
    lines = [
        f"rule {action} from {sender.address} to {receiver.address} blackhole" for sender, receiver in routes
    ]
    run("ip", "-batch", "-", lines="\n".join(lines))


def both_ways(host: Host, others: list[Host]) -> list[tuple[Host, Host]]:
    routes = []
    for other in others:
        routes.append((host, other))
        routes.append((other, host))
    return routes
