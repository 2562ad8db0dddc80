"""Clients that write all the time, and remember each acknowledged write.

They use each host's own address. So they also reach a former holder that has lost the floating address.
"""

import socket
import subprocess
import threading
import time
import uuid
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass

import spool
from guests import Guest
from harness.commands import run

FLOATING_ADDRESS = "192.0.2.100"
PAUSE_SECONDS = 0.2
RECONNECT_SECONDS = 2


def psql(address: str) -> list[str]:
    # The connection outlasts a pause of the host. Its keepalives end it after a reboot.
    server = f"host={address} user=postgres connect_timeout=20"
    keepalives = "keepalives_idle=2 keepalives_interval=2 keepalives_count=100"
    return ["chroot", "root", "/usr/local/bin/psql", "-qAt", f"{server} {keepalives}"]


def write_rows(host: Guest) -> Iterator[str]:
    # Outside a transaction block, psql prints a row only after its commit.
    statement = f"insert into writes values (gen_random_uuid()) returning name \\watch {PAUSE_SECONDS}\n"
    with subprocess.Popen(
        psql(host.address),
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.DEVNULL,
        text=True,
    ) as client:
        assert client.stdin and client.stdout
        client.stdin.write(statement)
        client.stdin.close()
        for line in client.stdout:
            yield from line.split()


def read_rows(_: Guest) -> set[str]:
    return set(run(*psql(FLOATING_ADDRESS), "-c", "select name from writes").split())


def write_files(host: Guest) -> Iterator[str]:
    with socket.socket(type=socket.SOCK_DGRAM) as client:
        client.settimeout(RECONNECT_SECONDS)
        while True:
            client.sendto(uuid.uuid4().hex.encode(), (host.address, spool.PORT))
            # An answer counts however late it comes.
            with suppress(TimeoutError):
                while True:
                    yield client.recv(64).decode()
                    client.settimeout(PAUSE_SECONDS)
            client.settimeout(RECONNECT_SECONDS)


def read_files(host: Guest) -> set[str]:
    """An unreadable file counts as lost."""
    _, output = host.attempt(f"grep -rahs '' {spool.DIRECTORY}")
    return set(output.split())


@dataclass(frozen=True)
class Acknowledgement:
    name: str
    host: Guest
    at: float


class Load:
    """One kind of writes, with a client for each host."""

    def __init__(
        self, name: str, write: Callable[[Guest], Iterator[str]], read: Callable[[Guest], set[str]]
    ) -> None:
        self.name = name
        self.write = write
        self.read = read
        self.acknowledged: list[Acknowledgement] = []

    def start(self, host: Guest) -> None:
        threading.Thread(target=self.keep_writing, args=[host], daemon=True).start()

    def keep_writing(self, host: Guest) -> None:
        while True:
            with suppress(OSError):
                for name in self.write(host):
                    self.acknowledged.append(Acknowledgement(name, host, time.monotonic()))
            time.sleep(RECONNECT_SECONDS)

    def count(self, host: Guest, since: float) -> int:
        return sum(write.host is host and write.at > since for write in self.acknowledged)

    def count_losses(self, active: Guest) -> tuple[int, int]:
        """Returns the numbers of lost and of acknowledged writes."""
        names = {write.name for write in self.acknowledged}
        return len(names - self.read(active)), len(names)


def make_loads() -> list[Load]:
    return [Load("rows", write_rows, read_rows), Load("files", write_files, read_files)]
