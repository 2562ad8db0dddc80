"""The rows of the table. Each has a function that prepares its requests, and returns the counted work."""

import contextlib
import functools
import json
import random
from collections.abc import Callable, Sequence
from typing import NamedTuple, TypeAlias

from harness.commands import wait_for

from .connection import Connection, request
from .nodes import Nodes

KEYS = 10_000
VALUE_BYTES = 256
LARGE_VALUE_BYTES = 16_000
CONNECTIONS = 64
WAITERS = 8
CURL_HEADERS = "User-Agent: curl/8.14.1\r\nAccept: */*\r\n"
CURL_FORM_HEADER = "Content-Type: application/x-www-form-urlencoded\r\n"

Work: TypeAlias = Callable[[], None]
# Makes the request for the key with a number. The text is further header lines.
MakeRequest: TypeAlias = Callable[[int, str], bytes]
Preparation: TypeAlias = Callable[[Nodes, int], Work]


class Case(NamedTuple):
    name: str
    prepare: Preparation
    # How many requests, events or hand-overs are counted.
    repetitions: int
    nodes: int = 1
    has_token: bool = False
    # The instructions that were seen on x86-64 when this line was written. `--check` allows a little more.
    recorded: int | None = None


def key_name(number: int) -> str:
    return f"key{number:08}"


def new_value(length: int) -> str:
    """Each write has another value, because the history treats an unchanged one differently."""
    return f"{random.randrange(10**8):v>{length}}"


def get(number: int, headers: str) -> bytes:
    return request("GET", f"/v1/storage/key/{key_name(number)}", None, headers)


def put(number: int, headers: str, length: int = VALUE_BYTES) -> bytes:
    return request("POST", f"/v1/storage/key/{key_name(number)}", new_value(length).encode(), headers)


def put_large(number: int, headers: str) -> bytes:
    return put(number, headers, LARGE_VALUE_BYTES)


def transaction(number: int, headers: str) -> bytes:
    """One condition and two writes."""
    puts = [{"put": key_name(key % KEYS), "value": new_value(VALUE_BYTES)} for key in (number, number + 1)]
    body = {"if": [{"key": "stop", "absent": True}], "then": puts}
    return request("POST", "/v1/storage/txn", json.dumps(body).encode(), headers)


def send_all(connections: Sequence[Connection], requests: Sequence[bytes]) -> None:
    """Each connection has one request at a time."""
    for start in range(0, len(requests), len(connections)):
        batch = list(zip(connections, requests[start : start + len(connections)], strict=False))
        for connection, data in batch:
            connection.send(data)
        for connection, _ in batch:
            connection.read_response()


def fill(nodes: Nodes, keys: int = KEYS, write: MakeRequest = put) -> None:
    send_all(nodes.connect(CONNECTIONS), [write(number, nodes.headers) for number in range(keys)])


def load(make: MakeRequest, connections: int, keys: int = KEYS, write: MakeRequest = put) -> Preparation:
    """Requests for random keys, over connections that stay open."""

    def prepare(nodes: Nodes, count: int) -> Work:
        fill(nodes, keys, write)
        clients = nodes.connect(connections)
        requests = [make(number, nodes.headers) for number in random.choices(range(keys), k=count)]
        return lambda: send_all(clients, requests)

    return prepare


def curl(make: MakeRequest, headers: str) -> Preparation:
    """Each request has the headers of curl, and a connection of its own."""

    def prepare(nodes: Nodes, count: int) -> Work:
        def work() -> None:
            for number in random.choices(range(KEYS), k=count):
                with contextlib.closing(Connection(nodes.ports[0])) as connection:
                    connection.ask(make(number, headers))

        fill(nodes)
        return work

    return prepare


def hand_overs(nodes: Nodes, count: int) -> Work:
    """The holder of a lock deletes it and queues again, and the next waiter gets it."""
    acquire = request("PUT", "/v1/storage/key/lock?if_absent&ttl=5m&wait=5m", b"holder")
    release = request("DELETE", "/v1/storage/key/lock")
    observer, *clients = nodes.connect(1 + WAITERS)

    def has_waiters(waiters: int) -> bool:
        return observer.ask(request("GET", "/v1/storage/key/lock?waiters")).count(b"holder") == waiters

    clients[0].ask(acquire)
    for position, client in enumerate(clients[1:], start=1):
        client.send(acquire)
        # The waiters must join the queue in their order.
        wait_for(f"{position} clients wait", functools.partial(has_waiters, position))

    def work() -> None:
        for number in range(count):
            holder = clients[number % WAITERS]
            holder.ask(release)
            holder.send(acquire)
            clients[(number + 1) % WAITERS].read_response()

    return work


def events(nodes: Nodes, count: int) -> Work:
    """Each write goes to all watches. Its own cost is shared by their events."""
    writer, *watches = nodes.connect(1 + CONNECTIONS)
    for watch in watches:
        watch.send(request("GET", "/v1/storage/keys?prefix=key&watch"))
        watch.read_head()

    def work() -> None:
        for number in range(count // CONNECTIONS):
            writer.ask(put(number, ""))
            for watch in watches:
                watch.read_until(key_name(number).encode())

    return work


CASES = [
    Case("get64", load(get, CONNECTIONS), 12_800, recorded=11_000),
    Case("put64", load(put, CONNECTIONS), 12_800, recorded=24_800),
    Case("get1", load(get, 1), 2_000),
    Case("put1", load(put, 1), 2_000),
    Case("cluster-put64", load(put, CONNECTIONS), 12_800, nodes=3),
    Case("cluster-put1", load(put, 1), 2_000, nodes=3),
    Case("curl-get", curl(get, CURL_HEADERS), 1_000),
    Case("curl-put", curl(put, CURL_HEADERS + CURL_FORM_HEADER), 1_000),
    Case("tls-get64", load(get, CONNECTIONS), 6_400, has_token=True),
    Case("tls-put64", load(put, CONNECTIONS), 6_400, has_token=True),
    Case("txn64", load(transaction, CONNECTIONS), 6_400),
    Case("hand-over", hand_overs, 1_000),
    Case("event", events, 12_800),
    Case("large-get64", load(get, CONNECTIONS, 500, put_large), 3_200),
    Case("large-put64", load(put_large, CONNECTIONS, 500, put_large), 3_200),
]
