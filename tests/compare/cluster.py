"""The nodes of one scenario and one program, with a directory and a loopback address of their own."""

import random
import signal
import subprocess
import time
from collections.abc import Callable
from pathlib import Path

from wire import PATIENCE

LIMITS = "max_value_size = '32KiB'\nrequest_timeout = '20s'"


def port(node: int) -> int:
    return 9380 + node


def wait_until(what: str, condition: Callable[[], bool]) -> None:
    deadline = time.monotonic() + PATIENCE
    while time.monotonic() < deadline:
        try:
            if condition():
                return
        except ConnectionError:
            pass
        time.sleep(0.03)
    raise TimeoutError(f"waited in vain until {what}")


class Cluster:
    def __init__(self, program: Path, directory: Path) -> None:
        self.directory = directory
        # All addresses have the same length, and so have the texts that contain them.
        self.address = "127." + ".".join(str(random.randint(100, 254)) for _ in range(3))
        self.nodes: dict[int, subprocess.Popen[bytes]] = {}
        self.environment = {
            "PATH": f"{directory}/bin:/usr/bin:/bin",
            "HOME": str(directory),
            "TMPDIR": str(directory),
            "ADDRESS": self.address,
            "KEVA_ENDPOINT": f"{self.address}:{port(1)}",
        }

        # Messages contain the name of the program.
        (directory / "bin").mkdir(parents=True)
        (directory / "bin/keva").symlink_to(program)

    def configure(self, nodes: int = 1, settings: str = "", limits: str = LIMITS) -> None:
        text = f"{settings}\n[limits]\n{limits}\n"
        for node in range(1, nodes + 1):
            text += f"[[node]]\nidentity = 'n{node}'\naddress = '{self.address}'\n"
            text += f"keva_port = {9370 + node}\nuser_port = {port(node)}\nwait_time = 8\n"
        (self.directory / "keva.toml").write_text(text)

    def start(self, node: int) -> None:
        options = f"--config-file keva.toml --node-identity n{node} --working-directory data{node}"
        with (self.directory / f"n{node}.log").open("ab") as log:
            self.nodes[node] = subprocess.Popen(
                ["keva", *options.split()],
                cwd=self.directory,
                env=self.environment,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
            )

    def stop(self, node: int) -> int:
        self.nodes[node].send_signal(signal.SIGTERM)
        return self.nodes[node].wait(PATIENCE)

    def kill(self, node: int) -> None:
        self.nodes[node].kill()
        self.nodes[node].wait()

    def close(self) -> None:
        for node in self.nodes:
            self.kill(node)
