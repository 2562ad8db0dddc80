"""Does the same as worker.py, with keva.aio in one event loop. It also cancels some waits and holds."""

import asyncio
import contextlib
import os
import random
import sys
from collections.abc import Awaitable, Callable
from typing import TypeVar

from keva import Event
from keva.aio import Keva, KevaError, Watch
from records import Recorder
from worker import PAUSE_SECONDS, connect, work
from workload import COUNTERS, LOCK, LOCK_TTL_SECONDS, PREFIX, keep_file

T = TypeVar("T")


async def until_served(begin: Callable[[], Awaitable[T]]) -> T:
    """A lock, a watch or a mapping may fail at its start, if that is in an outage."""
    while True:
        try:
            return await begin()
        except KevaError as error:
            print(error, file=sys.stderr)
            await asyncio.sleep(PAUSE_SECONDS)


async def contend(keva: Keva, recorder: Recorder) -> None:
    async def hold_once() -> None:
        async with keva.lock(LOCK, ttl=LOCK_TTL_SECONDS) as lock:
            for pause in work(lock, recorder):
                await asyncio.sleep(pause)

    while True:
        await until_served(hold_once)
        turn = asyncio.create_task(until_served(hold_once))
        await asyncio.wait([turn], timeout=random.uniform(0, LOCK_TTL_SECONDS))
        if not os.path.exists(keep_file(recorder.host)):
            turn.cancel()
        await asyncio.wait([turn])
        with contextlib.suppress(asyncio.CancelledError):
            turn.result()


async def watch(keva: Keva, recorder: Recorder) -> None:
    async def begin() -> tuple[Event, Watch]:
        events = keva.watch(prefix=PREFIX)
        return await anext(events), events

    event, events = await until_served(begin)
    while True:
        value = event.value.decode() if event.kind == "put" else None
        recorder.record("event", event=event.kind, key=event.key, value=value, revision=event.revision)
        event = await anext(events)


async def copy_mapping(keva: Keva, recorder: Recorder) -> None:
    async with await until_served(lambda: keva.mapping(PREFIX)) as mapping:
        while True:
            recorder.record("mapping", keys={PREFIX + key: value.decode() for key, value in mapping.items()})
            await asyncio.sleep(PAUSE_SECONDS)


async def count(keva: Keva, recorder: Recorder) -> None:
    number = 0
    while True:
        key = f"{COUNTERS}{recorder.process}/{number}"
        recorder.record("addition", key=key, outcome="adding")
        try:
            recorder.record("addition", key=key, outcome="added", sum=await keva.add(key, 1))
        except KevaError as error:
            recorder.record("addition", key=key, outcome="uncertain" if error.maybe_applied else "refused")
            number += 1
        await asyncio.sleep(PAUSE_SECONDS)


async def main() -> None:
    recorder = Recorder(sys.argv[1])
    recorder.record("start")
    shared = Keva(connect())
    jobs = [job(shared, recorder) for job in (contend, watch, copy_mapping)]
    await asyncio.gather(*jobs, count(Keva(connect()), recorder))


if __name__ == "__main__":
    asyncio.run(main())
