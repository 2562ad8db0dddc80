"""Keva for asyncio. Its manual is "keva help clients".

The blocking client does the work, in threads that are not those of the event loop's executor. So a lock is
renewed even while the loop is busy.
"""

# SPDX-License-Identifier: Apache-2.0
#
# The classes:
#   _Job        blocking work in a thread, which a task can await and cancel
#   _Worker     one thread that runs jobs in order
#   all others  each wraps the blocking class of the same name
#
# The threads, besides those of the blocking client:
#   "keva call"  a client's pool for short calls
#   "keva task"  a _Worker: it reads one watch, or runs one job that may take long, such as a wait for a lock
from __future__ import annotations

import asyncio
import contextlib
import contextvars
import functools
import inspect
import os
import queue
import threading
from collections import deque
from collections.abc import (
    AsyncIterator,
    Callable,
    Coroutine,
    ItemsView,
    Iterator,
    Mapping,
    Sequence,
    ValuesView,
)
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import replace
from datetime import timedelta
from typing import Any, Generic, ParamSpec, Self, TypeVar

import keva
from keva import Answer, Event, Item, KevaError, LockTimeout, Outcome, Parameter, Value

from ._clock import _now
from ._errors import _queue_error
from ._fallback import FALLBACK_SECONDS
from ._limits import CALLS_AT_ONCE_MAX
from ._lock import _LockBlock as _BlockingLockBlock
from ._threads import _Task, _task
from ._typed_reads import _TypedReads

__all__ = ["HeldKey", "Keva", "KevaError", "LiveMapping", "Lock", "LockTimeout", "Watch"]

ITEMS_PER_TURN = 1000  # After so many keys of a listing, the other tasks get a turn.

_Result = TypeVar("_Result")
_Arguments = ParamSpec("_Arguments")


class Keva:
    """The calls of `keva.Keva`, to be awaited. A write whose task is cancelled may still take effect."""

    def __init__(
        self,
        nodes: list[str] | keva.Keva,
        token: str | None = "",
        ca_file: str | None = None,
        timeout: float = 30,
    ) -> None:
        self.blocking = nodes if isinstance(nodes, keva.Keva) else keva.Keva(nodes, token, ca_file, timeout)
        self._workers: dict[int, ThreadPoolExecutor] = {}  # By process, because a fork has no threads.

    def __reduce__(self) -> tuple[Any, ...]:
        return type(self), (self.blocking,)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        self.close()

    @classmethod
    def from_access_file(
        cls, path: str | os.PathLike[str], nodes: Sequence[str] = (), timeout: float = 30
    ) -> Self:
        return cls(keva.Keva.from_access_file(path, nodes, timeout))

    @classmethod
    def from_environment(cls, timeout: float = 30) -> Self:
        return cls(keva.Keva.from_environment(timeout))

    def close(self) -> None:
        """Ends the idle threads and connections. A later call starts new ones."""
        self._workers = {}
        self.blocking.close()

    async def get(self, key: str, **parameters: Parameter) -> Answer | None:
        return await self._call(lambda: self.blocking.get(key, **parameters), parameters)

    async def put(self, key: str, value: Value, **parameters: Parameter) -> int:
        return await self._call(lambda: self.blocking.put(key, value, **parameters), parameters)

    async def delete(self, key: str, **parameters: Parameter) -> None:
        await self._call(lambda: self.blocking.delete(key, **parameters), parameters)

    async def add(self, key: str, amount: int, **parameters: Parameter) -> int:
        return await self._call(lambda: self.blocking.add(key, amount, **parameters), parameters)

    async def request(
        self, method: str, path: str, body: Value | None = b"", **parameters: Parameter
    ) -> Answer:
        return await self._call(
            lambda: self.blocking.request(method, path, body, **parameters), parameters, path
        )

    async def list(self, prefix: str = "", *, timeout: Parameter = None) -> AsyncIterator[Item]:
        items = await self._call(lambda: self.blocking._listing(prefix, timeout), {"timeout": timeout})
        for start in range(0, len(items), ITEMS_PER_TURN):
            for item in items[start : start + ITEMS_PER_TURN]:
                yield item
            await asyncio.sleep(0)

    async def transaction(
        self,
        conditions: Sequence[Mapping[str, object]],
        then: Sequence[Mapping[str, object]],
        otherwise: Sequence[Mapping[str, object]] = (),
        *,
        timeout: Parameter = None,
    ) -> Outcome:
        work = functools.partial(self.blocking.transaction, conditions, then, otherwise, timeout=timeout)
        return await self._call(work, {"timeout": timeout})

    def watch(self, key: str | None = None, *, prefix: str | None = None, since: int = 0) -> Watch:
        """Returns a watch for `async for`. In `async with`, it has each change since the block began.

        Without `async with`, it connects only when the loop asks for the first event. Each watch has its own
        connection and threads.
        """
        return Watch(self.blocking._new_watch(key, prefix, since))

    async def mapping(
        self,
        prefix: str,
        *,
        stale: bool = False,
        cache: str | os.PathLike[str] | None = None,
        fallback_after: float = FALLBACK_SECONDS,
    ) -> LiveMapping:
        job = _Job(
            lambda: self.blocking.mapping(prefix, stale=stale, cache=cache, fallback_after=fallback_after)
        )
        return LiveMapping(await job.result_or_undo(keva.LiveMapping.close))

    def lock(
        self,
        name: str,
        ttl: float | timedelta = 30,
        wait: float | timedelta | None = None,
        on_lost: Callable[[], object] | None = None,
        *,
        slots: int | None = None,
        value: str = "",
    ) -> _LockBlock:
        """Returns a lock for `async with`, or to decorate a coroutine function.

        `on_lost` is called in the event loop. A cancelled task leaves the queue, or releases the lock after
        its block has ended. Each waiter has its own connection and threads, so let only a few tasks wait.
        """
        return _LockBlock(self.blocking.lock(name, ttl, wait, on_lost, slots=slots, value=value))

    def hold(self, key: str, value: Value, ttl: float | timedelta = 30) -> HeldKey:
        """Returns a key for `async with`, which writes it, keeps it alive, and deletes it at the end."""
        return HeldKey(self.blocking.hold(key, value, ttl))

    async def _call(
        self, work: Callable[[], _Result], parameters: Mapping[str, Parameter], path: str = ""
    ) -> _Result:
        call = self.blocking._prepare("GET", path, b"", parameters)
        if not call.queues:
            return await _Job(work).result()
        if os.getpid() not in self._workers:
            self._workers[os.getpid()] = ThreadPoolExecutor(CALLS_AT_ONCE_MAX, "keva call")
        job = _Job(work, self._workers[os.getpid()])
        if call.timeout > 0:
            job.expire_in_queue(functools.partial(self.blocking._own_pool().deadline, call, _now()))
        return await job.result()


class Lock:
    """A held lock, like `keva.Lock`. Here `lost` is an `asyncio.Event`, so a task can wait for it."""

    def __init__(self, lock: keva.Lock, lost: asyncio.Event) -> None:
        self.name = lock.name
        self.key = lock.key
        self.value = lock.value
        self.condition = lock.condition
        self.fencing_number = lock.fencing_number
        self.is_held = lock.is_held
        self.lost = lost


class _LockBlock:
    """The result of `Keva.lock`: an asynchronous context manager, and a decorator."""

    def __init__(self, block: _BlockingLockBlock) -> None:
        self.block = block
        self.held: tuple[_BlockingLockBlock, keva.Lock] | None = None
        self.lost: asyncio.Event | None = None

    # It is no generator, because asyncio closes those at its end even while their block runs.
    async def __aenter__(self) -> Lock:
        if self.lost is not None:
            raise RuntimeError("call lock() again for each block")
        loop = asyncio.get_running_loop()
        self.lost = asyncio.Event()
        block = replace(self.block, loop=loop, on_lost=lambda: _call_in(loop, self.on_lost))
        lock = await _Job(block.take).result_or_undo(lambda _: block.release())
        self.held = block, lock
        return Lock(lock, self.lost)

    async def __aexit__(self, *_: object) -> None:
        assert self.held is not None and self.lost is not None
        block, lock = self.held
        await _finish(block.release)
        if lock.lost.is_set():
            self.lost.set()

    def __call__(
        self, function: Callable[_Arguments, Coroutine[Any, Any, _Result]]
    ) -> Callable[_Arguments, Coroutine[Any, Any, _Result]]:
        if not inspect.iscoroutinefunction(function):
            raise TypeError("this lock decorates only a coroutine function; use async with")

        @functools.wraps(function)
        async def call(*arguments: _Arguments.args, **named: _Arguments.kwargs) -> _Result:
            async with _LockBlock(self.block):
                return await function(*arguments, **named)

        return call

    def on_lost(self) -> None:
        assert self.lost is not None
        self.lost.set()
        if self.block.on_lost is not None and inspect.isawaitable(result := self.block.on_lost()):
            self.handler = asyncio.ensure_future(result)  # The loop has only a weak reference.


class HeldKey:
    """A key that exists during an `async with` block, like `keva.HeldKey`."""

    def __init__(self, held: keva.HeldKey) -> None:
        self._held = held
        self.key = held.key
        self.is_held = held.is_held

    async def __aenter__(self) -> Self:
        await _Job(self._held.__enter__).result_or_undo(keva.HeldKey._release)
        return self

    async def __aexit__(self, *_: object) -> None:
        await _finish(self._held._release)


class Watch(AsyncIterator[Event]):
    """An asynchronous iterator over the changes of a key or a prefix, like `keva.Watch`.

    If the wait for an event is cancelled, the next wait gets that event.
    """

    def __init__(self, watch: keva.Watch) -> None:
        self._watch = watch
        self._next: _Job[list[Event]] | None = None
        self._arrived: deque[Event] = deque()  # A change of threads for each event would be slow.
        self._mutex = asyncio.Lock()
        self._reader = _Worker()

    async def __anext__(self) -> Event:
        if not self._arrived:
            async with self._mutex:
                if not self._arrived:
                    self._arrived.extend(await self._read())
        if not self._arrived or self._watch._closed.is_set():
            raise StopAsyncIteration
        return self._arrived.popleft()

    async def _read(self) -> list[Event]:
        if self._next is None:
            self._next = _Job(self._watch._next_events, self._reader)
        await asyncio.wait([self._next.done])
        job = self._next
        self._next = None
        if job.future.exception() is not None or not job.future.result():
            self._reader.stop()
        return await job.result()

    async def __aenter__(self) -> Self:
        await _Job(self._watch._open_early).result_or_undo(lambda _: self.close())
        return self

    async def __aexit__(self, *_: object) -> None:
        self.close()

    def __del__(self) -> None:
        self.close()

    def close(self) -> None:
        self._watch.close()
        self._reader.stop()

    async def aclose(self) -> None:
        self.close()


class LiveMapping(_TypedReads):
    """A local copy of the keys below a prefix that stays up to date, like `keva.LiveMapping`.

    A lookup needs no request, so it is not awaited.
    """

    def __init__(self, mapping: keva.LiveMapping) -> None:
        self._mapping = mapping
        self._prefix = mapping._prefix
        self.snapshot = mapping.snapshot
        self.is_current = mapping.is_current
        self.is_stale = mapping.is_stale
        self.close = mapping.close

    @property
    def revision(self) -> int:
        return self._mapping.revision

    @property
    def error(self) -> Exception | None:
        return self._mapping.error

    def __getitem__(self, key: str) -> bytes:
        return self._mapping[key]

    def __iter__(self) -> Iterator[str]:
        return iter(self._mapping)

    def __len__(self) -> int:
        return len(self._mapping)

    def items(self) -> ItemsView[str, bytes]:
        return self._mapping.items()

    def values(self) -> ValuesView[bytes]:
        return self._mapping.values()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        if self._mapping._cache is None:
            self.close()
        else:
            await _finish(self.close)  # The last save must not block the loop.

    async def wait_for_change(self, revision: int, timeout: float | None = None) -> bool:
        return await _Job(lambda: self._mapping.wait_for_change(revision, timeout)).result()


class _Worker:
    """One thread for a series of jobs. Unlike an executor, it does not keep the program from exiting."""

    def __init__(self) -> None:
        self.mutex = threading.RLock()
        self.jobs: queue.SimpleQueue[tuple[Callable[[], Any], Future[Any]] | None] = queue.SimpleQueue()
        self.thread: threading.Thread | None = None

    def submit(self, work: Callable[[], _Result]) -> Future[_Result]:
        future: Future[_Result] = Future()
        future.set_running_or_notify_cancel()
        with self.mutex:
            if self.thread is None or not self.thread.is_alive():
                self.jobs = queue.SimpleQueue()
                jobs = iter(self.jobs.get, None)
                self.thread = threading.Thread(target=self.run, args=[jobs], name="keva task", daemon=True)
                self.thread.start()
            self.jobs.put((work, future))
        return future

    def stop(self) -> None:
        """Ends the thread after its jobs. A later job starts a new thread."""
        with self.mutex:
            self.thread = None
            self.jobs.put(None)

    @staticmethod
    def run(jobs: Iterator[tuple[Callable[[], Any], Future[Any]]]) -> None:
        for work, future in jobs:
            try:
                future.set_result(work())
            except BaseException as error:
                future.set_exception(error)


class _Job(Generic[_Result]):
    """Blocking work in one of the `workers`, or in a thread of its own if it may take long."""

    def __init__(
        self, work: Callable[[], _Result], workers: ThreadPoolExecutor | _Worker | None = None
    ) -> None:
        loop = asyncio.get_running_loop()
        self.task = _Task(loop.is_closed, queued_at=_now() if workers else None)
        self.timer: asyncio.TimerHandle | None = None
        context = contextvars.copy_context()
        context.run(_task.set, self.task)
        work = functools.partial(context.run, work)
        try:
            self.future = workers.submit(work) if workers else _in_own_thread(work)
        except RuntimeError:
            if threading.main_thread().is_alive():
                raise
            self.future = _in_own_thread(work)  # Executors end with the main thread.
        # It has no exception, which asyncio would log if the task has been cancelled.
        self.done: asyncio.Future[None] = loop.create_future()
        on_done = functools.partial(self.done.set_result, None)
        self.future.add_done_callback(lambda _: _call_in(loop, on_done))

    def expire_in_queue(self, deadline: Callable[[], float]) -> None:
        """Cancels the work unless it has begun by the deadline, which may move to a later time."""
        seconds_left = deadline() - _now()
        if seconds_left > 0:
            self.timer = asyncio.get_running_loop().call_later(seconds_left, self.expire_in_queue, deadline)
        else:
            self.future.cancel()

    async def result(self) -> _Result:
        try:
            await asyncio.shield(self.done)
        except BaseException:
            self.task.is_cancelled = True
            self.future.cancel()
            raise
        finally:
            if self.timer is not None:
                self.timer.cancel()
        if self.future.cancelled():
            raise _queue_error()
        return self.future.result()

    async def result_or_undo(self, undo: Callable[[_Result], object]) -> _Result:
        """Awaits the result. If the task is cancelled but the work still succeeds, calls `undo` on it."""

        def clean_up() -> None:
            if self.future.exception() is None:
                undo(self.future.result())

        try:
            return await self.result()
        except asyncio.CancelledError:
            await _finish(clean_up)
            raise


async def _finish(work: Callable[[], None]) -> None:
    """Runs `work` to its end even if the task is cancelled, so that no program exits with its lock held."""
    try:
        job = _Job(work)
    except RuntimeError:
        return work()  # There is no further thread, or no loop.
    cancellation = None
    while not job.done.done():
        try:
            await asyncio.shield(job.done)
        except asyncio.CancelledError as error:
            cancellation = error
    if cancellation is not None:
        raise cancellation
    job.future.result()


def _in_own_thread(work: Callable[[], _Result]) -> Future[_Result]:
    worker = _Worker()
    try:
        return worker.submit(work)
    finally:
        worker.stop()


def _call_in(loop: asyncio.AbstractEventLoop, callback: Callable[[], object]) -> None:
    with contextlib.suppress(RuntimeError):  # The loop is closed.
        loop.call_soon_threadsafe(callback)
