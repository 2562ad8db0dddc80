"""Uses the client under eventlet or gevent, which the argument names."""

# The library must patch the standard modules before they are imported.
# ruff: noqa: E402
import importlib
import sys
import warnings

warnings.simplefilter("ignore")  # eventlet says that it is deprecated.
library = importlib.import_module(sys.argv[1])
if sys.argv[1] == "eventlet":
    library.monkey_patch()
else:
    importlib.import_module("gevent.monkey").patch_all()

import contextlib
import signal
import threading
import uuid
from concurrent.futures import ThreadPoolExecutor

from keva import Keva
from keva._limits import CALLS_AT_ONCE_MAX

CALLERS = 2 * CALLS_AT_ONCE_MAX
keva = Keva.from_environment()


def check_calls(key: str) -> None:
    with ThreadPoolExecutor(CALLERS) as pool:
        assert len(set(pool.map(lambda _: keva.add(key, 1), range(CALLERS)))) == CALLERS
    value = bytes(range(256)) * 1000
    revision = keva.put(key, value)
    assert keva.get(key) == (200, value, revision)
    keva.close()


def check_lock_and_mapping(key: str) -> None:
    with keva.mapping(key) as flags:
        revision = flags.revision
        with keva.lock(key) as lock:
            flags.wait_for_change(revision)
            assert flags[""] == lock.value.encode()
            keva.delete(key)
            lock.lost.wait()


def check_closed_watch(key: str) -> None:
    with keva.watch(key) as events:
        assert [next(events).kind, next(events).kind] == ["reset", "sync"]
        threading.Timer(0.1, events.close).start()
        assert not list(events)


def check_time_limit_of_watch(key: str) -> None:
    error = TimeoutError("the job timed out")
    with keva.watch(key) as events, contextlib.suppress(TimeoutError), library.Timeout(0.1, error):
        list(events)
        raise AssertionError("the watch has ended")


def check_interrupted_calls(key: str) -> None:
    """An interrupted call must free its place in the queue, and leave its answer to no later call."""

    def read_until_interrupted(_: int) -> None:
        with library.Timeout(0.1, False):
            while True:
                keva.get(key + "/missing")

    revision = keva.put(key, "own")
    with ThreadPoolExecutor(CALLERS) as pool:
        list(pool.map(read_until_interrupted, range(CALLERS)))
    for _ in range(CALLERS):
        assert keva.get(key) == (200, b"own", revision)


check_calls(uuid.uuid4().hex)
check_lock_and_mapping(uuid.uuid4().hex)
check_closed_watch(uuid.uuid4().hex)
check_time_limit_of_watch(uuid.uuid4().hex)
check_interrupted_calls(uuid.uuid4().hex)
assert signal.SIGPIPE not in signal.pthread_sigmask(signal.SIG_BLOCK, [])
print("done")
