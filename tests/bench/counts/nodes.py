"""Nodes under Callgrind, which counts only while it is asked to."""

import contextlib
import re
import signal
from collections.abc import Callable
from pathlib import Path

from commands.processes import Process, running
from commands.stores import free_ports
from harness.commands import WAIT_SECONDS_MAX, Failure, run, wait_for

from .callgrind import Profile, read_profile
from .connection import Connection, request

CALLGRIND = (
    "valgrind --tool=callgrind --instr-atstart=no --compress-strings=no --callgrind-out-file=counts.%p"
)


class Nodes:
    """A new cluster, until `stack` is closed. With `has_token`, clients use TLS and a stored token."""

    def __init__(self, directory: Path, stack: contextlib.ExitStack, count: int, has_token: bool) -> None:
        self.directory = directory
        self.stack = stack
        self.has_tls = has_token
        # The header lines that each request needs.
        self.headers = ""
        ports = free_ports(2 * count)
        self.ports = ports[:count]

        settings = "secret_file = 'keva.secret'\n" if has_token else ""
        for number in range(count):
            # Callgrind makes nodes so slow that the usual timeout would start elections.
            settings += f"[[node]]\nidentity = 'n{number}'\naddress = '127.0.0.1'\nwait_time = 10\n"
            settings += f"user_port = {ports[number]}\nkeva_port = {ports[count + number]}\n"
        (directory / "keva.toml").write_text(settings)
        if has_token:
            run("keva", "secret", directory / "keva.secret")
        self.processes = [self.start(number) for number in range(count)]

        for port in self.ports:
            self.wait_until_ready(port)
        if has_token:
            self.headers = f"Authorization: Bearer {self.add_token()}\r\n"

    def start(self, number: int) -> Process:
        command = f"keva --config-file keva.toml --node-identity n{number} --working-directory n{number}"
        with (self.directory / f"n{number}.log").open("w") as log:
            words = f"{CALLGRIND} {command}".split()
            return self.stack.enter_context(running(words, self.directory, stderr=log))

    def wait_until_ready(self, port: int) -> None:
        def is_ready() -> bool:
            with contextlib.suppress(OSError, Failure), contextlib.closing(Connection(port)) as connection:
                connection.ask(request("GET", "/readyz"))
                return True
            return False

        wait_for(f"the node at port {port} is ready", is_ready)

    def add_token(self) -> str:
        access_file = self.directory / "bench.access"
        cluster = [f"--secret-file={self.directory / 'keva.secret'}", f"--endpoint=127.0.0.1:{self.ports[0]}"]
        run("keva", "access", "add", "bench", access_file, "--write", "", *cluster)
        token = re.search(r"Bearer ([\w-]+)", access_file.read_text())
        if token is None:
            raise Failure(f"{access_file} has no token")
        return token[1]

    def connect(self, count: int) -> list[Connection]:
        """Connections that are spread over all nodes."""
        ports = [self.ports[number % len(self.ports)] for number in range(count)]
        return [
            self.stack.enter_context(contextlib.closing(Connection(port, self.has_tls))) for port in ports
        ]

    def count(self, work: Callable[[], None]) -> Profile:
        """Counts what all nodes execute during `work`, and stops them."""
        self.set_counting("on")
        work()
        self.set_counting("off")
        for process in self.processes:
            process.send_signal(signal.SIGTERM)
        for process in self.processes:
            process.wait(WAIT_SECONDS_MAX)
        return read_profile(self.directory / f"counts.{process.pid}" for process in self.processes)

    def set_counting(self, state: str) -> None:
        for process in self.processes:
            run("callgrind_control", f"--instr={state}", str(process.pid))
