"""What only programs in Python do, for the step `habit`. Each gets a client, and a key of its own."""

import array
import asyncio
import contextlib
import errno
import gc
import io
import json
import multiprocessing
import os
import pickle
import signal
import socket
import ssl
import threading
import time
from collections.abc import AsyncIterator, Callable, Iterator
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
from datetime import timedelta
from pathlib import Path
from typing import Any
from unittest import mock

import keva as package
from keva import Keva, KevaError, _limits, _mapping, _reply, _snapshot, aio, key_path

POLL_SECONDS = 0.02
HOUR = 3600


def values(keva: Keva, key: str) -> list[object]:
    stored: list[object] = []
    given: list[package.Value] = [
        io.BytesIO(b"file"),
        io.StringIO("é"),
        iter([b"a", b"b"]),
        memoryview(array.array("B", b"xy")),
    ]
    for value in given:
        keva.current = 0
        keva.put(key, value, ttl=timedelta(hours=1))
        stored.append(keva.get(key))
    return stored


def exports(_: Keva, __: str) -> list[str]:
    return [package.__version__, *(name for name in package.__all__ if not hasattr(package, name))]


def threads(keva: Keva, key: str) -> int:
    with ThreadPoolExecutor(100) as pool:
        return len(set(pool.map(lambda _: keva.add(key, 1), range(300))))


def process_pool(keva: Keva, key: str) -> list[object]:
    keva.put(key, "1")
    with ProcessPoolExecutor(1, multiprocessing.get_context("fork")) as pool, keva.mapping(key) as flags:
        error = pool.submit(keva.put, key, "2", if_absent=True).exception()
        assert isinstance(error, KevaError), error
        return [
            pool.submit(keva.get, key).result(),
            error.status,
            str(error),
            pickle.loads(pickle.dumps(flags.snapshot())),
        ]


def child_connects(keva: Keva, key: str) -> int:
    keva.get(key)
    child = os.fork()
    keva.get(key)
    if child == 0:
        keva.close()
        os._exit(0)
    code = os.waitpid(child, 0)[1]
    keva.get(key)
    return code


def first_lookups_after_forks(keva: Keva, key: str) -> list[int]:
    """Each child exits with the value that it finds. The first is cut off, and the second changes it."""
    _mapping.FORK_SECONDS = HOUR
    keva.put(key, "1")
    found = []
    with keva.mapping(key) as flags:
        for is_cut_off in (True, False):
            child = os.fork()
            if child == 0:
                if is_cut_off:
                    keva.nodes = ["http://127.0.0.1:1"]
                else:
                    keva.put(key, "2")
                os._exit(int(flags[""]))
            found.append(os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]))
    return found


def decorators(keva: Keva, key: str) -> list[object]:
    @keva.lock(key)
    def plain() -> bool:
        return keva.get(key) is not None

    @keva.lock(key)
    def generator() -> Iterator[bool]:
        yield keva.get(key) is not None

    @aio.Keva(keva).lock(key)
    async def coroutine() -> bool:
        return keva.get(key) is not None

    return [plain(), plain(), *generator(), asyncio.run(coroutine()), asyncio.run(coroutine())]


def blocking_lock_on_a_coroutine(keva: Keva, key: str) -> None:
    keva.lock(key)(asyncio.sleep)


async def blocking_locks_in_a_loop(keva: Keva, key: str) -> list[str]:
    async def hold(name: str) -> str:
        with keva.lock(name):
            await asyncio.sleep(0)
            return "held"

    results = await asyncio.gather(hold(key), hold(key), hold(key + "2"), return_exceptions=True)
    return [*map(str, results), await hold(key)]


async def blocking_slots_in_a_loop(keva: Keva, key: str) -> list[str]:
    async def hold() -> str:
        with keva.lock(key, slots=2):
            await asyncio.sleep(0)
            return "held"

    return [*map(str, await asyncio.gather(hold(), hold(), hold(), return_exceptions=True))]


async def async_calls(keva: Keva, key: str) -> list[object]:
    async with aio.Keva(keva) as client, await client.mapping(key) as flags:
        revision = flags.revision
        waiting = asyncio.create_task(client.get(key, wait=60))
        await client.put(key, "1", if_absent=True)
        await flags.wait_for_change(revision)
        results = [
            await waiting,
            dict(flags),
            await client.add(key, 2),
            [item async for item in client.list(key)],
        ]
        await client.delete(key)
        return [
            *results,
            (await client.transaction([{"key": key, "absent": True}], [{"get": key}])).succeeded,
        ]


async def async_watch(keva: Keva, key: str) -> list[str]:
    """The wait for its third event is cancelled first."""
    async with aio.Keva(keva).watch(key) as events:
        kinds: list[str] = [(await anext(events)).kind, (await anext(events)).kind]
        waiting = asyncio.ensure_future(anext(events))
        await asyncio.sleep(0)
        waiting.cancel()
        keva.put(key, "1")
        async for event in events:
            kinds.append(event.kind)
            events.close()
    return kinds


async def async_loss(keva: Keva, key: str) -> list[bool]:
    told_in = []
    was_told = asyncio.Event()

    async def on_lost() -> None:
        told_in.append(threading.get_ident())
        was_told.set()

    async with aio.Keva(keva).lock(key, on_lost=on_lost) as lock:
        keva.delete(key)
        await lock.lost.wait()
        await was_told.wait()
        return [lock.is_held(), told_in == [threading.get_ident()]]


def line_length(keva: Keva, key: str) -> int:
    keva.headers["Accept"] = "application/json"
    return len(json.loads(keva.request("GET", key_path(key), waiters=True).value)["waiters"])


async def cancelled_waiters(keva: Keva, key: str) -> list[object]:
    """They outnumber all workers. One gets the lock, and is cancelled before it learns that."""
    client = aio.Keva(keva)
    asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(1))
    entered = []

    async def wait() -> None:
        async with client.lock(key, ttl=HOUR) as lock:
            entered.append(lock.value)

    keva.put(key, "taken")
    tasks = [asyncio.create_task(wait()) for _ in range(_limits.CALLS_AT_ONCE_MAX + 1)]
    while await asyncio.to_thread(line_length, keva, key) < len(tasks):
        await asyncio.sleep(POLL_SECONDS)
    await client.get(key)
    keva.delete(key)
    while all(thread.name != _limits.LOCK_THREAD for thread in threading.enumerate()):
        keva.get(key)
    for task in tasks:
        task.cancel()
    await asyncio.wait(tasks)
    return [entered, line_length(keva, key), keva.get(key) is None]


async def cancelled_holder(keva: Keva, key: str) -> list[bool]:
    """Whether the key exists during the block's clean-up, and after repeated cancellations."""
    client = aio.Keva(keva)
    has_entered = asyncio.Event()
    exists = []

    async def hold() -> None:
        async with client.lock(key, ttl=HOUR):
            try:
                has_entered.set()
                await asyncio.Event().wait()
            finally:
                exists.append(await client.get(key) is not None)

    task = asyncio.create_task(hold())
    await has_entered.wait()
    task.cancel()
    while not task.done():
        await asyncio.sleep(0)
        if exists:
            task.cancel()
    return [*exists, keva.get(key) is not None]


def unfinished_generator(keva: Keva, key: str) -> list[bool]:
    """Whether the lock is held while asyncio closes the generator, and whether its key exists afterwards."""
    client = aio.Keva(keva)
    held = []

    async def lead() -> AsyncIterator[None]:
        async with client.lock(key, ttl=HOUR) as lock:
            try:
                yield
            finally:
                await client.put(key + "/last", "")
                held.append(lock.is_held())

    async def begin() -> None:
        await anext(generator)

    generator = lead()
    asyncio.run(begin())
    return [*held, keva.get(key) is not None]


def abandoned_waiter(keva: Keva, key: str) -> None:
    keva.put(key, "taken")
    loop = asyncio.new_event_loop()
    loop.set_exception_handler(lambda *_: None)
    waiter = loop.create_task(aio.Keva(keva).lock(key).__aenter__())
    while line_length(keva, key) == 0 and not waiter.done():
        loop.run_until_complete(asyncio.sleep(POLL_SECONDS))
    loop.close()


def subclass_in_thread(_: Keva, key: str) -> None:
    caller = threading.get_ident()

    class Checked(Keva):
        def attempt(self, *request: Any, **named: Any) -> package.Answer:
            assert threading.get_ident() == caller
            return super().attempt(*request, **named)

    Checked(["http://127.0.0.1:1"], timeout=0).put(key, "")


def pickled_context(keva: Keva, _: str) -> None:
    keva.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    pickle.dumps(keva)


def is_raised_through(error: Exception, owner: object, name: str, work: Callable[[], object]) -> bool:
    """Whether `work` passes on the error, which a signal handler raises in the first call of `owner.name`."""
    original = getattr(owner, name)

    def on_signal(*_: object) -> None:
        raise error

    def interrupted(*_: object, **__: object) -> None:
        setattr(owner, name, original)
        signal.raise_signal(signal.SIGALRM)

    signal.signal(signal.SIGALRM, on_signal)
    with mock.patch.object(owner, name, interrupted):
        try:
            work()
        except Exception as raised:
            return raised is error
    return False


def time_limits(keva: Keva, key: str) -> list[str]:
    """The errors of a signal handler that the client has swallowed, and where."""

    def read() -> None:
        keva.get(key)

    def read_with_new_connection() -> None:
        keva.close()
        keva.get(key)

    def attempt() -> None:
        keva.attempt(keva.nodes[0], "GET", key_path(key), b"", keva.headers)

    places = [
        (os, "stat", read),
        (ssl.SSLSocket, "recv", read),
        (ssl.SSLSocket, "sendall", read),
        (ssl.SSLSocket, "connect", attempt),
        (threading.Thread, "start", read_with_new_connection),
    ]
    swallowed = []
    for owner, name, work in places:
        for error in (TimeoutError("timed out"), OSError(errno.ETIME, "late"), ValueError(), RuntimeError()):
            keva.get(key)
            if not is_raised_through(error, owner, name, work):
                swallowed.append(f"{error!r} in {name}")
    return swallowed


def interrupted_watch(keva: Keva, key: str) -> None:
    with keva.watch(key) as events:
        assert [next(events).kind, next(events).kind] == ["reset", "sync"]
        keva.put(key, "1")
        assert is_raised_through(TimeoutError(), ssl.SSLSocket, "recv_into", lambda: next(events))
        next(events, None)


def wrapped_sockets(keva: Keva, key: str) -> None:
    """As under eventlet, the class of sockets has none of their methods."""
    real = socket.socket

    class Wrapper:
        def __init__(self, family: int) -> None:
            self.inner = real(family)

        def __getattr__(self, name: str) -> object:
            return getattr(self.inner, name)

    with mock.patch("socket.socket", Wrapper), keva, keva.mapping(key):
        keva.put(key, "1")


def in_child(check: Callable[[], bool]) -> bool:
    """The result of the check in a fork."""
    child = os.fork()
    if child == 0:
        try:
            os._exit(not check())
        finally:
            os._exit(1)
    return os.waitpid(child, 0)[1] == 0


def daemon_keeps_its_files(keva: Keva, key: str) -> list[bool]:
    """A daemon closes all descriptors after its fork. Under a service manager, it does so without a fork."""

    def use_with_new_files() -> bool:
        os.closerange(3, 64)
        files = [os.open("log", os.O_WRONLY | os.O_CREAT) for _ in range(3, 64)]
        keva.get(key)
        flags.snapshot()
        events.close()
        gc.collect()
        return all(os.path.samestat(os.fstat(file), os.stat("log")) for file in files)

    def connect_first() -> bool:
        keva.get(key, timeout=0)
        return use_with_new_files()

    def has_no_socket() -> bool:
        return not any(path.is_socket() for path in Path("/dev/fd").iterdir())

    keva.timeout = 0  # Without a second attempt, no thread is creating a socket during the fork.
    with keva.mapping(key) as flags, keva.watch(key) as events:
        next(events)
        keva.get(key)
        return [in_child(use_with_new_files), in_child(connect_first), in_child(has_no_socket)]


def members_after_forks(keva: Keva, key: str) -> list[bool]:
    _mapping.FORK_SECONDS = HOUR

    def sees_outage() -> bool:
        keva.nodes = ["http://127.0.0.1:1"]
        return flags.error is not None

    with keva.mapping(key) as flags:
        return [in_child(lambda: keva.put(key, "1") <= flags.revision), in_child(sees_outage)]


def encoding_subclass(keva: Keva, key: str) -> None:
    class JsonKeva(Keva):
        def request(self, method: str, path: str, body: object = b"", **_: object) -> package.Answer:
            return keva.request(method, path, json.dumps(body))

    value: Any = ["a"]
    JsonKeva(keva.nodes).put(key, value)


def closed_watch_with_sigpipe(keva: Keva, key: str) -> None:
    """The watch is closed just before it reads, as another thread may do."""
    signal.signal(signal.SIGPIPE, signal.SIG_DFL)
    receive = ssl.SSLSocket.recv_into

    def close_and_receive(sock: ssl.SSLSocket, buffer: bytearray) -> int:
        events.close()
        return receive(sock, buffer)

    with keva.watch(key) as events:
        assert [next(events).kind, next(events).kind] == ["reset", "sync"]
        with mock.patch.object(ssl.SSLSocket, "recv_into", close_and_receive):
            assert not list(events)


def aborted_upload_with_sigpipe(_: Keva, key: str) -> None:
    signal.signal(signal.SIGPIPE, signal.SIG_DFL)
    with socket.create_server(("127.0.0.1", 0)) as listener:
        try:
            Keva(["http://{}:{}".format(*listener.getsockname())]).put(key, bytes(16 << 20), timeout=1)
        finally:
            for thread in threading.enumerate():
                if thread.name == "keva request":
                    thread.join()


def acquired_lock(keva: Keva, key: str) -> list[bool]:
    lock = keva.lock(key).acquire()
    gc.collect()
    was_held = lock.is_held() and keva.get(key) is not None
    lock.release()
    return [was_held, keva.get(key) is None]


async def threads_of_async_watch(keva: Keva, key: str) -> int:
    """How many threads read twelve events. They must end with the watch."""
    keva.transaction([], [{"put": f"{key}/{number}", "value": ""} for number in range(10)])
    readers = set()
    read = package.Watch.__next__

    def note_and_read(watch: package.Watch) -> package.Event:
        readers.add(threading.current_thread())
        return read(watch)

    with mock.patch.object(package.Watch, "__next__", note_and_read):
        async with aio.Keva(keva).watch(prefix=key) as events:
            for _ in range(12):
                await anext(events)
    for thread in readers:
        thread.join()
    return len(readers)


def read_with_late_thread(keva: Keva, key: str) -> int:
    """The request's thread stands still after the last byte, as on a busy machine."""
    judge = _reply._Reply.judge

    def judge_late(reply: _reply._Reply, answer: package.Answer, authorization: str | None) -> None:
        time.sleep(1)
        judge(reply, answer, authorization)

    with mock.patch.object(_reply._Reply, "judge", judge_late):
        return len(keva.request("GET", key_path(key)).value)


async def jobs_of_async_watch(keva: Keva, key: str) -> bool:
    """Whether many events need only a few changes of threads."""
    keva.transaction([], [{"put": f"{key}/{number}", "value": ""} for number in range(500)])
    with mock.patch.object(aio, "_Job", wraps=aio._Job) as jobs:
        async with aio.Keva(keva).watch(prefix=key) as events:
            kinds = [(await anext(events)).kind for _ in range(502)]
    return kinds == ["reset", *["put"] * 500, "sync"] and jobs.call_count < 50


def copies_of_mapping(keva: Keva, key: str) -> int:
    """How often ten changes copy a mapping of 900 keys. It must equal a dict with the same changes."""
    expected = {f"{number}": b"" for number in range(900)}
    keva.transaction([], [{"put": f"{key}/{name}", "value": ""} for name in expected])
    with keva.mapping(f"{key}/") as mapping:
        first = mapping.snapshot()
        with mock.patch.object(_snapshot, "_Snapshot", wraps=_snapshot._Snapshot) as copies:
            for number in range(5):
                revision = mapping.revision
                keva.put(f"{key}/new{number}", "1")
                mapping.wait_for_change(revision)
                revision = mapping.revision
                keva.delete(f"{key}/{number}")
                mapping.wait_for_change(revision)
                expected[f"new{number}"] = b"1"
                del expected[f"{number}"]
                assert (mapping[f"new{number}"], f"{number}" in mapping, len(mapping)) == (b"1", False, 900)
        assert mapping.snapshot() == expected and "0" in first
    return copies.call_count


async def turns_during_async_list(keva: Keva, key: str) -> int:
    """The most keys of a listing that a task gets before another task runs."""
    for batch in range(6):
        keva.transaction([], [{"put": f"{key}/{batch}/{number}", "value": ""} for number in range(500)])
    in_a_row = [0]

    async def take_turns() -> None:
        while True:
            in_a_row.append(0)
            await asyncio.sleep(0)

    other = None
    async for _ in aio.Keva(keva).list(key):
        other = other or asyncio.create_task(take_turns())
        in_a_row[-1] += 1
    assert sum(in_a_row) == 3000
    return max(in_a_row)


async def async_daily_jobs(keva: Keva, key: str) -> list[object]:
    client = aio.Keva(keva)
    async with client.hold(f"{key}/port", "80") as held, client.lock(f"{key}/s", slots=2, value="v") as lock:
        async with await client.mapping(f"{key}/", stale=True, cache="cache", fallback_after=HOUR) as flags:
            results = [held.is_held(), flags.get_int("port", 0), flags.is_stale(), keva.get(lock.key)]
        with contextlib.suppress(KevaError):
            results.append(flags.get_bool("port", None))
    return [*results, held.is_held(), list(keva.list(key))]


def child_of_holder(keva: Keva, key: str) -> list[bool]:
    """The child leaves the parent's key alone, and keeps the cache up to date."""
    _mapping.FORK_SECONDS = HOUR

    def leave_and_save() -> bool:
        was_held = held.is_held()
        held.__exit__()
        revision = keva.put(f"{key}/new", "")
        while (seen := flags.revision) < revision:
            flags.wait_for_change(seen)
        while '"new"' not in Path("cache").read_text():
            time.sleep(POLL_SECONDS)
        return not was_held

    with keva.hold(f"{key}/held", "") as held, keva.mapping(f"{key}/", cache="cache") as flags:
        assert flags._cache is not None
        with flags._cache.mutex:  # It keeps the parent from saving.
            return [in_child(leave_and_save), keva.get(f"{key}/held") is not None]


def cache_of_cut_off_child(keva: Keva, key: str) -> bool:
    """The child has only the keys from before the fork, so it leaves the cache to its parent."""

    def close_cut_off() -> bool:
        keva.nodes = ["http://127.0.0.1:1"]
        Path("cache").write_text("newer")
        assert flags._cache is not None
        flags._cache.saved = None  # As if the fork had come between a change and its save.
        flags.snapshot()
        flags.close()
        return Path("cache").read_text() == "newer"

    with keva.mapping(f"{key}/", cache="cache") as flags:
        return in_child(close_cut_off)
