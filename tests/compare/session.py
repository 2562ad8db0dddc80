"""Talks to one cluster, and records its answers."""

import os
import re
import signal
import socket
import ssl
import subprocess
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path

import masks
import notation
from harness.cluster import Cluster, port
from harness.commands import wait_for
from wire import PATIENCE, Connection, Response, decode


def wait_until(what: str, condition: Callable[[], bool]) -> None:
    def is_true() -> bool:
        try:
            return condition()
        except ConnectionError:
            return False

    wait_for(what, is_true, pause=0.03)


@dataclass
class Record:
    # The parts of each answer, by the name of its case.
    answers: dict[str, list[str]] = field(default_factory=dict)
    # The requests and commands that have succeeded.
    successes: set[str] = field(default_factory=set)
    failures: list[str] = field(default_factory=list)
    # The output of keva --help.
    usage: str = ""


@dataclass
class Pending:
    """A request whose response has not been read."""

    line: str
    connection: Connection
    response: Response | None = None

    def head(self) -> Response:
        if self.response is None:
            self.response = self.connection.read_head()
        return self.response


class Session:
    def __init__(self, name: str, cluster: Cluster, version: str, secret: bytes, old: Path) -> None:
        self.name = name
        self.cluster = cluster
        self.secret = secret
        # The older of the two programs.
        self.old = old
        self.record = Record()
        self.masks: masks.Masks = [
            (re.escape(version), "<version>"),
            (re.escape(cluster.address), "<address>"),
            (re.escape(str(cluster.directory)), "<directory>"),
            *masks.ALWAYS,
        ]
        # Where the next request goes, and with which token.
        self.node = 1
        self.tls: ssl.SSLContext | None = None
        self.token: str | None = None
        self.revision = "0"
        self.idle: dict[tuple[int, bool], Connection] = {}

    def note(self, case: str, *parts: str) -> None:
        name = f"{self.name}: {case}"
        count = 1
        while name in self.record.answers:
            count += 1
            name = f"{self.name}: {case} #{count}"
        compared = masks.without_help(case, parts)
        self.record.answers[name] = [masks.apply(self.masks, part) for part in compared]

    def connect(self) -> Connection:
        return Connection(self.cluster.address, port(self.node), self.tls)

    def encode(self, line: str) -> bytes:
        host = f"{self.cluster.address}:{port(self.node)}"
        line = line.replace("$host", host).replace("$revision", self.revision)
        line = line.replace("$next", str(int(self.revision) + 1))
        return notation.to_request(line, host, self.token)

    def begin(self, line: str) -> Pending:
        """Sends a request. Connections are reused, so a wrong byte after a response spoils the next one."""
        connection = self.idle.pop((self.node, self.tls is None), None) or self.connect()
        connection.send(self.encode(line))
        return Pending(line, connection)

    def finish(self, pending: Pending, last: str | None = None) -> Response:
        """Records the response. `last`: see `Connection.read_body`."""
        response = pending.head()
        is_head = pending.line.startswith("HEAD ")
        if not is_head:
            pending.connection.read_body(response, last)
        if response.closes and last is None:
            response.body += pending.connection.read_rest()

        head = response.head.replace("\r\n", "\n")
        if not is_head or masks.VARYING_LENGTH.match(pending.line):
            head = re.sub(r"(?m)^Content-Length: [1-9]\d*$", "Content-Length: <that of the body>", head)
        self.note(pending.line, head, response.body)
        if response.status < 300:
            self.record.successes.add(pending.line)
        return response

    def ask(self, line: str) -> Response:
        pending = self.begin(line)
        response = self.finish(pending)
        if response.closes:
            pending.connection.close()
        else:
            self.idle[self.node, self.tls is None] = pending.connection

        if response.status == 200 and line.startswith(("PUT", "POST")):
            self.revision = response.header("Keva-Revision") or self.revision
        return response

    def ask_all(self, file: str) -> None:
        for line in notation.cases(f"requests/{file}"):
            self.ask(line)

    def send_bytes(self, text: str, closes: bool = True) -> None:
        """Records all that the node sends back. `closes`: the client closes its side after sending."""
        connection = self.connect()
        connection.send(notation.to_bytes(text))
        if closes:
            connection.socket.shutdown(socket.SHUT_WR)
        self.note(text, connection.read_rest())
        connection.close()

    def peek(self, line: str) -> Response:
        """Sends a request without recording it."""
        connection = self.connect()
        try:
            connection.send(self.encode(line))
            response = connection.read_head()
            connection.read_body(response)
            return response
        finally:
            connection.close()

    def wait_for(self, path: str, pattern: str) -> None:
        wait_until(f"{path} has {pattern}", lambda: bool(re.search(pattern, self.peek(f"GET {path}").body)))

    def wait_for_watchers(self, count: int) -> None:
        self.wait_for("/metrics", f"\nkeva_watchers {count}\n")

    def shell(self, line: str) -> tuple[int, str, str]:
        """Runs a command without recording it. Returns its exit code, output and errors."""
        with subprocess.Popen(
            ["sh", "-c", line],
            cwd=self.cluster.directory,
            env=self.cluster.environment,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            start_new_session=True,
        ) as process:
            try:
                output, errors = process.communicate(timeout=PATIENCE)
            except subprocess.TimeoutExpired:
                os.killpg(process.pid, signal.SIGKILL)
                raise
        return process.returncode, decode(output), decode(errors)

    def run(self, line: str) -> str:
        code, output, errors = self.shell(line)
        self.note(line, f"exit code {code}", output, re.sub(r"(?m)^(?=.)", "stderr: ", errors))
        if code == 0:
            self.record.successes.add(line)
        return output

    def run_all(self, file: str) -> None:
        for line in notation.cases(f"commands/{file}"):
            self.run(line)

    def disconnect(self) -> None:
        while self.idle:
            self.idle.popitem()[1].close()
