"""Makes one call at a time with the client that its argument names: python, asyncio or http.

A call takes two lines on standard input. The first is an `Order`: the process connects, and prints "ready".
After the second, it makes the call, and prints how many bytes of values it has read, or 0.
"""

import asyncio
import contextlib
import json
import sys
from http.client import HTTPConnection
from typing import NamedTuple

import keva
import keva.aio

TRANSACTION_KEYS_MAX = 1000


class Order(NamedTuple):
    method: str
    port: int
    prefix: str
    keys: list[str]
    value: str
    # A watch starts after this revision.
    revision: int


def wait_for_start() -> None:
    print("ready", flush=True)
    sys.stdin.readline()


def puts(keys: list[str], value: str) -> list[dict[str, str]]:
    return [{"put": key, "value": value} for key in keys]


def call_blocking(order: Order, stack: contextlib.ExitStack) -> int:
    client = stack.enter_context(contextlib.closing(keva.Keva([f"http://127.0.0.1:{order.port}"])))
    client.get("missing")
    key, read = order.keys[0], 0
    if order.method == "mapping change":
        mapping = stack.enter_context(client.mapping(order.prefix))
    wait_for_start()
    match order.method:
        case "get":
            answer = client.get(key)
            read = len(answer.value) if answer else 0
        case "put":
            client.put(key, order.value)
        case "delete":
            client.delete(key)
        case "add":
            client.add(key, 1)
        case "list":
            read = sum(len(item.value) for item in client.list(order.prefix))
        case "transaction":
            client.transaction([], puts(order.keys, order.value))
        case "watch":
            with client.watch(prefix=order.prefix, since=order.revision) as events:
                read = sum(len(next(events).value) for _ in order.keys)
        case "mapping":
            with client.mapping(order.prefix) as mapping:
                read = sum(map(len, mapping.values()))
        case "mapping change":
            revision = mapping.revision
            client.put(key, order.value)
            mapping.wait_for_change(revision)
            assert mapping[key.removeprefix(order.prefix)] == order.value.encode()
        case "lock":
            with client.lock(key) as lock:
                assert lock.is_held()
    return read


async def call_in_loop(order: Order, stack: contextlib.ExitStack) -> int:
    client = stack.enter_context(contextlib.closing(keva.aio.Keva([f"http://127.0.0.1:{order.port}"])))
    await client.get("missing")
    key, read = order.keys[0], 0
    if order.method == "mapping change":
        mapping = await client.mapping(order.prefix)
        stack.callback(mapping.close)
    wait_for_start()
    match order.method:
        case "get":
            answer = await client.get(key)
            read = len(answer.value) if answer else 0
        case "put":
            await client.put(key, order.value)
        case "delete":
            await client.delete(key)
        case "add":
            await client.add(key, 1)
        case "list":
            read = sum([len(item.value) async for item in client.list(order.prefix)])
        case "transaction":
            await client.transaction([], puts(order.keys, order.value))
        case "watch":
            async with client.watch(prefix=order.prefix, since=order.revision) as events:
                read = sum([len((await anext(events)).value) for _ in order.keys])
        case "mapping":
            async with await client.mapping(order.prefix) as mapping:
                read = sum(map(len, mapping.values()))
        case "mapping change":
            revision = mapping.revision
            await client.put(key, order.value)
            await mapping.wait_for_change(revision)
            assert mapping[key.removeprefix(order.prefix)] == order.value.encode()
        case "lock":
            async with client.lock(key) as lock:
                assert lock.is_held()
    return read


def call_http(order: Order, stack: contextlib.ExitStack) -> int:
    """The baseline: the same requests with the standard library alone."""
    connection = stack.enter_context(contextlib.closing(HTTPConnection("127.0.0.1", order.port)))

    def request(method: str, target: str, body: str | None = None) -> bytes:
        connection.request(method, target, body)
        response = connection.getresponse()
        assert response.status < 300, f"status {response.status} for {method} {target}"
        return response.read()

    request("GET", "/livez")
    target = f"/v1/storage/key/{order.keys[0]}"
    wait_for_start()
    match order.method:
        case "get":
            return len(request("GET", target))
        case "put":
            request("PUT", target, order.value)
        case "delete":
            request("DELETE", target)
        case "add":
            request("POST", f"{target}?add=1")
        case "transaction":
            for start in range(0, len(order.keys), TRANSACTION_KEYS_MAX):
                steps = puts(order.keys[start : start + TRANSACTION_KEYS_MAX], order.value)
                json.loads(request("POST", "/v1/storage/txn", json.dumps({"then": steps})))
    return 0


def main(client: str) -> None:
    with asyncio.Runner() as runner, contextlib.ExitStack() as stack:
        while line := sys.stdin.readline():
            # The last call's client is closed only now, so that this is not timed.
            stack.close()
            order = Order(**json.loads(line))
            if client == "asyncio":
                read = runner.run(call_in_loop(order, stack))
            else:
                read = {"python": call_blocking, "http": call_http}[client](order, stack)
            print(read, flush=True)


if __name__ == "__main__":
    main(sys.argv[1])
