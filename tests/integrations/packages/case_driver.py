"""Runs steps of cases.toml with the client for Python, as case_driver.mjs does with that for Node.js.

Each line of standard input is a step in JSON. Steps run side by side, and each prints a line with its result.
"""

import asyncio
import contextlib
import itertools
import json
import logging.handlers
import os
import queue
import re
import signal
import socket
import threading
import time
import warnings
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import python_habits
from keva import Answer, HeldKey, Keva, KevaError, LiveMapping, Lock, Watch, aio

POLL_SECONDS = 0.02


def to_bytes(value: Any) -> Any:
    if isinstance(value, str) and value.startswith("hex:"):
        return bytes.fromhex(value[4:])
    return value


def to_json(value: Any) -> Any:
    if isinstance(value, bytes):
        try:
            return value.decode()
        except UnicodeDecodeError:
            return f"hex:{value.hex()}"
    if isinstance(value, tuple):
        value = value._asdict()  # type: ignore[attr-defined]
    if isinstance(value, dict):
        return {name: to_json(field) for name, field in value.items()}
    if isinstance(value, list):
        return [to_json(item) for item in value]
    if isinstance(value, int) and abs(value) > 2**53:
        return str(value)
    return value


def with_bytes(steps: list[dict[str, Any]]) -> list[dict[str, Any]]:
    return [{name: to_bytes(field) for name, field in step.items()} for step in steps]


class LastWrite:
    def __init__(self, keva: Keva, key: str) -> None:
        self.keva = keva
        self.key = key

    def __del__(self) -> None:
        self.keva.put(self.key, "gone")


class Subclass(Keva):
    def attempt(self, node: str, method: str, target: str, body: bytes, headers: dict[str, str]) -> Answer:
        return super().attempt(node, method, target, body, {**headers, "Via": "subclass"})


class Steps:
    keva: Keva
    events: Watch
    flags: LiveMapping

    def __init__(self) -> None:
        self.locks: dict[str, tuple[Lock, contextlib.ExitStack, threading.Event]] = {}
        self.holds: dict[str, tuple[HeldKey, contextlib.ExitStack]] = {}
        self.warnings: list[str] = []
        self.log = logging.handlers.BufferingHandler(100)
        logging.getLogger("keva").addHandler(self.log)

    def do_connect(self, nodes: list[str], token: str = "", ca: str | None = None, timeout: int = 30) -> str:
        self.keva = Keva(nodes, token, ca, timeout)
        return repr(self.keva)

    def do_subclass(self, nodes: list[str]) -> None:
        self.keva = Subclass(nodes, token=None)

    def do_habit(self, name: str, key: str) -> object:
        result = getattr(python_habits, name)(self.keva, key)
        return asyncio.run(result) if asyncio.iscoroutine(result) else result

    def do_burst(self, key: str, count: int) -> int:
        """The number of reads that have found the key."""

        async def read_all() -> list[Answer | None]:
            client = aio.Keva(self.keva)
            return await asyncio.gather(*(client.get(key) for _ in range(count)))

        return sum(answer is not None for answer in asyncio.run(read_all()))

    def do_burst_statuses(self, count: int, threads: bool = False, timeout: float | None = None) -> list[int]:
        """The different statuses of so many reads at once, in tasks or in threads."""

        async def read(client: aio.Keva) -> int:
            try:
                if threads:
                    await asyncio.to_thread(self.keva.get, "k", timeout=timeout)
                else:
                    await client.get("k", timeout=timeout)
            except KevaError as error:
                return error.status
            return 200

        async def read_all() -> list[int]:
            asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(count))
            client = aio.Keva(self.keva)
            return await asyncio.gather(*(read(client) for _ in range(count)))

        return sorted(set(asyncio.run(read_all())))

    def do_shortest_answer(self) -> object:
        """The first result that is no error, while a mock cuts its reply after more and more bytes."""
        length = 0
        while True:
            with contextlib.suppress(KevaError):
                return self.keva.get("k", cut=length, timeout=0)
            length += 1

    def do_names(self, silent: list[str]) -> None:
        """From now on, these names get no answer, and all others are this host."""
        self.lookups: list[str] = []

        def look_up(name: Any, port: Any, **_: Any) -> Any:
            self.lookups.append(name)
            if name in silent:
                threading.Event().wait()
            return [(socket.AF_INET, socket.SOCK_STREAM, 0, "", ("127.0.0.1", port))]

        socket.getaddrinfo = look_up  # type: ignore[assignment]

    def do_lookups(self, name: str) -> int:
        return self.lookups.count(name)

    def do_suspend(self, seconds: int) -> None:
        clock = time.clock_gettime
        time.clock_gettime = lambda name: clock(name) + seconds * (name == time.CLOCK_BOOTTIME)

    def do_logged(self, count: int) -> list[str]:
        """Waits for so many warnings about a failure that lasts."""
        while len(self.log.buffer) < count:
            time.sleep(POLL_SECONDS)
        return [record.getMessage() for record in self.log.buffer]

    def do_warned(self, pattern: str) -> None:
        while not any(re.search(pattern, record.getMessage()) for record in self.log.buffer):
            time.sleep(POLL_SECONDS)

    def do_misspelled(self, key: str) -> list[str]:
        """The calls that accept an unknown option."""
        unknown: dict[str, Any] = {"timeOut": 1}
        calls: dict[str, Callable[[], object]] = {
            "constructor": lambda: Keva(self.keva.nodes, **unknown),
            "access file": lambda: Keva.from_access_file("missing", **unknown),
            "environment": lambda: Keva.from_environment(**unknown),
            "list": lambda: self.keva.list(key, **unknown),
            "transaction": lambda: self.keva.transaction([], [{"put": key, "value": ""}], **unknown),
            "watch": lambda: self.keva.watch(key, **unknown),
            "mapping": lambda: self.keva.mapping(key, **unknown),
            "lock": lambda: self.keva.lock(key, **unknown),
            "hold": lambda: self.keva.hold(key, "", **unknown),
        }
        accepting = []
        for name, call in calls.items():
            try:
                call()
                accepting.append(name)
            except TypeError as error:
                assert "timeOut" in str(error), error
        return accepting

    def do_mapping_error(self) -> str:
        return str(self.flags.error or "")

    def do_many_clients(self, node: str, token: str, count: int) -> int:
        """The number of file descriptors that they leave open."""
        before = len(os.listdir("/dev/fd"))
        for _ in range(count):
            Keva([node], token).get("k")
        return len(os.listdir("/dev/fd")) - before

    def do_open(self, file: str, nodes: tuple[str, ...] = (), timeout: int = 30) -> list[str]:
        self.keva = Keva.from_access_file(file, nodes, timeout)
        return self.keva.nodes

    def do_environment(self, variables: dict[str, str]) -> list[str]:
        os.environ.update(variables)
        self.keva = Keva.from_environment()
        return self.keva.nodes

    def do_get(self, key: str, **parameters: str) -> object:
        return self.keva.get(key, **parameters) or "missing"

    def do_put(self, key: str, value: str, repeat: int = 1, **parameters: str) -> int:
        return self.keva.put(key, to_bytes(value) * repeat if repeat > 1 else to_bytes(value), **parameters)

    def do_put_at_exit(self, key: str) -> None:
        self.keva.get(key)  # It loads modules, which Python no longer does at its exit.
        globals()["last_write"] = LastWrite(self.keva, key)

    def do_delete(self, key: str) -> None:
        self.keva.delete(key)

    def do_add(self, key: str, amount: str) -> int:
        return self.keva.add(key, int(amount))

    def do_request(self, method: str, path: str, body: str = "") -> object:
        return self.keva.request(method, path, body)

    def do_list(self, prefix: str) -> object:
        return list(self.keva.list(prefix))

    def do_list_while_writing(self, prefix: str, operations: Any) -> object:
        """Runs the transaction after the first key of the listing."""
        items = self.keva.list(prefix)
        first = next(items)
        self.keva.transaction([], operations)
        return [first, *items]

    def do_transaction(self, conditions: Any, operations: Any, otherwise: Any = (), lock: str = "") -> object:
        if lock:
            conditions = [self.locks[lock][0].condition]
        return self.keva.transaction(with_bytes(conditions), with_bytes(operations), with_bytes(otherwise))

    def do_watch(self, **options: Any) -> None:
        self.events = self.keva.watch(**options)

    def do_events(self, count: int) -> object:
        events = list(itertools.islice(self.events, count))
        if len(events) < count:
            return "cancelled"
        return [f"{event.kind} {event.key} {to_json(event.value)}".strip() for event in events]

    def do_unwatch(self) -> None:
        self.events.close()

    def do_mapping(self, prefix: str, **options: Any) -> object:
        self.flags = self.keva.mapping(prefix, **options)
        return self.do_flags()

    def do_close_mapping(self) -> None:
        self.flags.close()

    def do_is_stale(self) -> bool:
        return self.flags.is_stale()

    def do_typed(self, kind: str, keys: list[str]) -> list[object]:
        """Each value, or else the code and the text of its error. The default is the text "default"."""
        results = []
        for key in keys:
            try:
                results.append(getattr(self.flags, f"get_{kind}")(key, "default"))
            except KevaError as error:
                results.append(f"{error.code} {error}")
        return results

    def do_flags(self, revision: int = 0, current: bool | None = None, refused: bool = False) -> object:
        while (seen := self.flags.revision) < revision:
            self.flags.wait_for_change(seen)
        while current not in (None, self.flags.is_current()) or (refused and self.flags.error is None):
            time.sleep(POLL_SECONDS)
        return [f"{key}={to_json(value)}" for key, value in sorted(self.flags.items())]

    def do_record_warnings(self) -> None:
        warnings.simplefilter("always", UserWarning)
        warnings.showwarning = lambda message, *_, **__: self.warnings.append(str(message))

    def do_warnings(self) -> list[str]:
        return self.warnings

    def do_lock(self, name: str, holder: str = "a", **options: Any) -> int:
        stack = contextlib.ExitStack()
        was_told = threading.Event()
        lock = stack.enter_context(self.keva.lock(name, on_lost=was_told.set, **options))
        self.locks[holder] = (lock, stack, was_told)
        return lock.fencing_number

    def do_held(self, holder: str = "a", suspend: int = 0) -> bool:
        self.do_suspend(suspend)
        return self.locks[holder][0].is_held()

    def do_lost(self, holder: str = "a") -> None:
        lock, _, was_told = self.locks[holder]
        lock.lost.wait()
        was_told.wait()

    def do_unlock(self, holder: str = "a") -> bool:
        lock, stack, _ = self.locks.pop(holder)
        stack.close()
        return not lock.lost.is_set()

    def do_hold(self, key: str, value: str, holder: str = "a", **options: Any) -> None:
        stack = contextlib.ExitStack()
        self.holds[holder] = (stack.enter_context(self.keva.hold(key, to_bytes(value), **options)), stack)

    def do_holding(self, until: bool, holder: str = "a") -> None:
        while self.holds[holder][0].is_held() != until:
            time.sleep(POLL_SECONDS)

    def do_unhold(self, holder: str = "a") -> None:
        self.holds.pop(holder)[1].close()

    def do_cancel(self, watch: bool = False) -> None:
        if watch:
            self.events.close()
        else:
            signal.pthread_kill(threading.main_thread().ident or 0, signal.SIGINT)

    def do_refuse_threads(self) -> None:
        start = threading.Thread.start

        def start_unless_of_client(thread: threading.Thread) -> None:
            if thread.name.startswith("keva"):
                raise RuntimeError("can't start new thread")
            start(thread)

        threading.Thread.start = start_unless_of_client  # type: ignore[method-assign,assignment]

    def do_break_requests(self) -> None:
        threading.excepthook = lambda _: None
        self.keva.headers["Broken"] = "line\nbreak"

    def do_fork(self, key: str) -> int:
        """The child's exit code is 0 if it holds no lock, and its mapping shows its own write."""
        child = os.fork()
        if child == 0:
            is_held = self.do_held()
            self.do_unlock()
            self.do_flags(revision=self.keva.put(key, "child"))
            self.flags.close()
            os._exit(is_held)
        return os.waitpid(child, 0)[1]

    def run(self, step: dict[str, Any]) -> None:
        reply: dict[str, Any] = {"id": step.pop("id")}
        try:
            reply["result"] = to_json(getattr(self, "do_" + step.pop("do"))(**step))
        except KevaError as error:
            fields = {"status": error.status, "code": error.code, "maybe_applied": error.maybe_applied}
            reply["error"] = {"type": type(error).__name__, "message": repr(error), **fields}
        except KeyboardInterrupt:
            reply["result"] = "cancelled"
        except Exception as error:
            reply["error"] = {"type": "other", "message": f"{error!r} {error}"}
        os.write(1, json.dumps(reply).encode() + b"\n")


def read_steps(steps: Steps, for_main_thread: queue.SimpleQueue[Any]) -> None:
    # The worker of a process pool closes sys.stdin, so this thread must not have its mutex at the fork.
    for line in os.fdopen(0, closefd=False):
        step = json.loads(line)
        if step.pop("cancellable", False):
            for_main_thread.put(step)  # Only that thread gets Ctrl-C.
        else:
            threading.Thread(target=steps.run, args=[step]).start()
    for_main_thread.put(None)


def main() -> None:
    signal.signal(signal.SIGINT, signal.default_int_handler)  # A background job inherits that it is ignored.
    steps = Steps()
    for_main_thread: queue.SimpleQueue[Any] = queue.SimpleQueue()
    threading.Thread(target=read_steps, args=[steps, for_main_thread], daemon=True).start()
    for step in iter(for_main_thread.get, None):
        steps.run(step)


main()
