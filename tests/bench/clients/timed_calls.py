"""Makes the calls that each line of standard input asks for, and prints how they went.

The argument is "Python" or "asyncio". timed_calls.mjs does the same for Node.js.
"""

import asyncio
import json
import socket
import sys
import threading
import time
from typing import Any

from keva import KevaError, aio

KEY = "bench/key"


class Connections:
    def __init__(self) -> None:
        self.sockets: list[socket.socket] = []
        self.peak = 0
        self.mutex = threading.Lock()
        sys.addaudithook(self.note)

    def note(self, event: str, arguments: tuple[Any, ...]) -> None:
        if event == "socket.connect":
            with self.mutex:
                self.sockets.append(arguments[0])
                self.peak = max(self.peak, sum(each.fileno() >= 0 for each in self.sockets))


async def succeeds(keva: aio.Keva, method: str, timeout: float) -> bool:
    arguments = [KEY, "value"] if method == "put" else [KEY]
    try:
        if sys.argv[1] == "asyncio":
            await getattr(keva, method)(*arguments, timeout=timeout)
        else:
            getattr(keva.blocking, method)(*arguments, timeout=timeout)
    except KevaError:
        return False
    return True


async def measure(keva: aio.Keva, order: dict[str, Any]) -> dict[str, float]:
    started = time.monotonic()
    calls = [succeeds(keva, order["method"], order["timeout"]) for _ in range(order["count"])]
    results = await asyncio.gather(*calls)
    return {"seconds": time.monotonic() - started, "failures": results.count(False)}


async def main() -> None:
    connections = Connections()
    keva = aio.Keva.from_environment()
    for line in sys.stdin:
        order = json.loads(line)
        if order["ttl"]:
            async with keva.lock("bench/lock", ttl=order["ttl"]) as lock:
                result = await measure(keva, order)
                result["held"] = lock.is_held()
        else:
            result = await measure(keva, order)
        print(json.dumps(result | {"total": len(connections.sockets), "peak": connections.peak}), flush=True)


if __name__ == "__main__":
    asyncio.run(main())
