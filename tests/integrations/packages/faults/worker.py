"""A program that uses the Python client: it contends for the lock, watches, maps and counts.

worker.mjs does the same with the client for Node.js, and makes the same records.
"""

import itertools
import os
import random
import sys
import threading
import time
import traceback
from collections.abc import Callable, Iterator
from typing import TypeVar

from keva import Event, Keva, KevaError, Lock, Watch, aio
from records import Recorder
from workload import (
    ACCESS_FILE,
    COUNTERS,
    LOCK,
    LOCK_TTL_SECONDS,
    PREFIX,
    TIMEOUT_SECONDS,
    WORK_SECONDS,
    keep_file,
)

PAUSE_SECONDS = 0.2

T = TypeVar("T")


def connect() -> Keva:
    return Keva.from_access_file(ACCESS_FILE, timeout=TIMEOUT_SECONDS)


def until_served(begin: Callable[[], T]) -> T:
    """A lock, a watch or a mapping may fail at its start, if that is in an outage."""
    while True:
        try:
            return begin()
        except KevaError as error:
            print(error, file=sys.stderr)
            time.sleep(PAUSE_SECONDS)


def work(lock: Lock | aio.Lock, recorder: Recorder) -> Iterator[float]:
    """Yields the pauses between its steps, so that an event loop can run it too."""
    hold = {"hold": f"{recorder.host}.{time.monotonic_ns()}", "fencing_number": lock.fencing_number}
    done_at = time.monotonic() + random.uniform(0.1, 0.5)
    # Asking would itself set `lost`. So half of the holders ask only at their start.
    keeps_asking = random.random() < 0.5
    asks = True
    while time.monotonic() < done_at or os.path.exists(keep_file(recorder.host)):
        # Taken before the questions, so that a delay cannot make the work seem later than it was allowed.
        now = time.monotonic()
        is_held = asks and lock.is_held()
        if lock.lost.is_set():
            recorder.record("lost", **hold)
            return
        recorder.record("work", time=now, is_held=is_held, **hold)
        asks = keeps_asking
        yield WORK_SECONDS


def contend(keva: Keva, recorder: Recorder) -> None:
    def hold_once() -> None:
        with keva.lock(LOCK, ttl=LOCK_TTL_SECONDS) as lock:
            for pause in work(lock, recorder):
                time.sleep(pause)

    while True:
        until_served(hold_once)


def watch(keva: Keva, recorder: Recorder) -> None:
    def begin() -> tuple[Event, Watch]:
        events = keva.watch(prefix=PREFIX)
        return next(events), events

    first, events = until_served(begin)
    for event in itertools.chain([first], events):
        value = event.value.decode() if event.kind == "put" else None
        recorder.record("event", event=event.kind, key=event.key, value=value, revision=event.revision)


def copy_mapping(keva: Keva, recorder: Recorder) -> None:
    with until_served(lambda: keva.mapping(PREFIX)) as mapping:
        while True:
            recorder.record("mapping", keys={PREFIX + key: value.decode() for key, value in mapping.items()})
            time.sleep(PAUSE_SECONDS)


def count(keva: Keva, recorder: Recorder) -> None:
    number = 0
    while True:
        key = f"{COUNTERS}{recorder.process}/{number}"
        recorder.record("addition", key=key, outcome="adding")
        try:
            recorder.record("addition", key=key, outcome="added", sum=keva.add(key, 1))
        except KevaError as error:
            recorder.record("addition", key=key, outcome="uncertain" if error.maybe_applied else "refused")
            number += 1
        time.sleep(PAUSE_SECONDS)


def run_job(job: Callable[[Keva, Recorder], None], keva: Keva, recorder: Recorder) -> None:
    """No job ends by itself. If one does, so does the process, and the trial sees that."""
    try:
        job(keva, recorder)
    except Exception:
        traceback.print_exc()
    os._exit(1)


def main() -> None:
    recorder = Recorder(sys.argv[1])
    recorder.record("start")
    shared = connect()
    for job in (contend, watch, copy_mapping):
        threading.Thread(target=run_job, args=(job, shared, recorder)).start()
    # A client of its own stays with the first node until that fails, so a schedule can aim at it.
    run_job(count, connect(), recorder)


if __name__ == "__main__":
    main()
