"""Real nodes, with a directory, a loopback address and variables of their own."""

import os
import random
import signal
import subprocess
from collections.abc import Iterable, Sequence
from pathlib import Path

from harness.commands import own_variables

# Node N adds N. They are below the ports that the kernel gives to connections.
PEER_PORT = 9370
CLIENT_PORT = 9380
STOP_SECONDS_MAX = 30


def own_address() -> str:
    """All have the same length, and so have the texts that contain them."""
    return "127." + ".".join(str(random.randint(100, 254)) for _ in range(3))


def port(node: int) -> int:
    return CLIENT_PORT + node


class Cluster:
    """Node 1 has the identity n1, the working directory data1, and the log n1.log."""

    def __init__(self, program: str | Path, directory: Path, address: str | None = None) -> None:
        self.program = str(program)
        self.directory = directory
        self.environment = own_variables(directory)
        self.address = address or own_address()
        # The addresses of nodes in other network namespaces.
        self.remote_addresses: dict[int, str] = {}
        self.nodes: dict[int, subprocess.Popen[bytes]] = {}

    def configure(self, nodes: Iterable[int], settings: str, node_settings: str = "") -> None:
        text = settings
        for node in nodes:
            address = self.remote_addresses.get(node, self.address)
            text += f"[[node]]\nidentity = 'n{node}'\naddress = '{address}'\n"
            text += f"keva_port = {PEER_PORT + node}\nuser_port = {port(node)}\n{node_settings}"
        (self.directory / "keva.toml").write_text(text)

    def command(self, node: int, disk: Path = Path()) -> list[str]:
        options = ["--config-file", "keva.toml", "--node-identity", f"n{node}"]
        return [self.program, *options, "--working-directory", str(disk / f"data{node}")]

    def start(self, node: int, launcher: Sequence[str] = ()) -> None:
        with (self.directory / f"n{node}.log").open("ab") as log:
            self.nodes[node] = subprocess.Popen(
                [*launcher, *self.command(node)],
                cwd=self.directory,
                env=self.environment,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
            )

    def freeze(self, node: int) -> None:
        self.nodes[node].send_signal(signal.SIGSTOP)
        os.waitpid(self.nodes[node].pid, os.WUNTRACED)

    def stop(self, node: int) -> int:
        self.nodes[node].terminate()
        return self.nodes[node].wait(STOP_SECONDS_MAX)

    def kill(self, node: int) -> None:
        self.nodes[node].kill()
        self.nodes[node].wait()

    def kill_all(self) -> None:
        for node in self.nodes:
            self.kill(node)
