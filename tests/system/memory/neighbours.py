"""Greedy clients: each kind of request that takes memory, repeated without end."""

import contextlib
import itertools
import json
import os
import random
import socket
import time
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass

KEY = "/v1/storage/key/"
KEYS = "/v1/storage/keys"
TXN = "POST /v1/storage/txn"
LARGE = os.urandom(1_000_000)
LARGE_KEYS = 8

Connect = Callable[[], socket.socket]


def request(token: str, line: str, body: bytes = b"", is_named: bool = False) -> bytes:
    head = f"{line} HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer {token}\r\n"
    if is_named:
        head += f"Idempotency-Key: {os.urandom(32).hex()}\r\n"
    return f"{head}Content-Length: {len(body)}\r\n\r\n".encode() + body


def transaction(operations: Iterable[Mapping[str, str]]) -> bytes:
    return json.dumps({"then": list(operations)}).encode()


def sessions(group: int) -> bytes:
    """Writes one group of keys with a TTL."""
    return transaction({"put": f"g/s/{group}/{n:0150}", "value": "v" * 170, "ttl": "1h"} for n in range(250))


def large_key() -> str:
    return f"g/large/{random.randrange(LARGE_KEYS)}"


@dataclass
class Neighbour:
    """Sends the same kind of request on several connections, waits, and begins again."""

    connections: int
    requests: Callable[[], bytes]
    reads: bool = True
    seconds: float = 0.3

    def run(self, connect: Connect, until: float) -> None:
        while time.monotonic() < until:
            sockets = []
            for _ in range(self.connections):
                # The node may refuse or close any of these connections.
                with contextlib.suppress(OSError):
                    sockets.append(connect())
                    sockets[-1].sendall(self.requests())
            time.sleep(self.seconds)
            for connection in sockets:
                with contextlib.suppress(OSError), connection:
                    while self.reads and connection.recv(1 << 20):
                        connection.settimeout(0.1)


def all_neighbours(groups: int) -> dict[str, Neighbour]:
    def send(line: str, body: bytes = b"", is_named: bool = False) -> bytes:
        return request("greedy", line, body, is_named)

    def replace_group() -> bytes:
        group = random.randrange(groups)
        return send(f"DELETE {KEYS}?prefix=g/s/{group}/") + send(TXN, sessions(group))

    def renew_groups() -> bytes:
        return b"".join(send(f"POST {KEYS}?prefix=g/s/{next(in_turn)}/&renew&ttl=1h") for _ in range(8))

    def read_values(count: int, is_named: bool) -> bytes:
        return send(TXN, transaction({"get": large_key()} for _ in range(count)), is_named)

    def wait(value: bytes) -> bytes:
        return send(f"PUT {KEY}g/x?if_absent&wait=5m", value)

    def unread(connections: int, requests: Callable[[], bytes]) -> Neighbour:
        return Neighbour(connections, requests, reads=False, seconds=8)

    in_turn = itertools.cycle(range(groups))
    return {
        "large writes": Neighbour(16, lambda: send(f"PUT {KEY}{large_key()}", LARGE)),
        "named writes": Neighbour(8, lambda: b"".join(send(f"PUT {KEY}g/x", b"v", True) for _ in range(64))),
        "new keys": Neighbour(1, lambda: send(TXN, sessions(groups + random.randrange(100)))),
        "deletions": Neighbour(4, replace_group),
        "forgetting": Neighbour(8, lambda: send(f"DELETE {KEYS}?prefix=g/none/&forget") * 64),
        "renewals": Neighbour(2, renew_groups),
        "stored outcomes": Neighbour(4, lambda: read_values(2, True)),
        "searches": Neighbour(8, lambda: send(f"GET {KEYS}?prefix=g/&contains=z")),
        "unread transactions": unread(8, lambda: read_values(random.randint(1, 16), False)),
        "unread values": unread(30, lambda: send(f"GET {KEY}{large_key()}") * 64),
        "unread pages": unread(30, lambda: send(f"GET {KEYS}?prefix=g/large/&values") * 8),
        "unread listings": unread(60, lambda: send(f"GET {KEYS}?prefix=g/s/&limit=all&values")),
        "unread watches": unread(60, lambda: send(f"GET {KEYS}?prefix=g/&watch&since=0")),
        "unread manual": unread(20, lambda: send("GET /v1/openapi.json") * 64),
        "unfinished bodies": unread(20, lambda: send(f"PUT {KEY}g/x", LARGE)[:-1]),
        "large waiters": unread(5, lambda: wait(LARGE)),
        "waiters": unread(100, lambda: wait(b"v")),
        "long polls": unread(500, lambda: send(f"GET {KEY}g/none?wait=5m") * 16),
    }
