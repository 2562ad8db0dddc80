"""Acquires a lock, renews it, and releases it."""

from __future__ import annotations

import contextvars
import functools
import inspect
import math
import os
import re
import socket
import sys
import threading
import time
import uuid
from collections.abc import Callable, Generator
from dataclasses import dataclass, field, replace
from datetime import timedelta
from typing import TYPE_CHECKING, Any, TypeVar, cast

from ._call import _Call, _transaction_call
from ._clock import _now
from ._encoding import key_path
from ._errors import KevaError, LockTimeout, _Trouble
from ._limits import (
    HEDGE_SECONDS,
    LOCK_THREAD,
    RELEASE_SECONDS,
    SILENCE_SECONDS,
    TICK_SECONDS,
    TTL_SECONDS_MIN,
)
from ._reply import _Reply
from ._shared import _process
from ._threads import _running_loop

if TYPE_CHECKING:
    from ._client import Keva


RENEWAL_SECONDS_MAX = 1.0  # A holder notices within this time that its key was deleted.

_Function = TypeVar("_Function", bound=Callable[..., Any])


@dataclass(eq=False)
class _LockBlock:
    """The result of `Keva.lock`: for `with`, or to decorate a function."""

    keva: Keva
    name: str
    ttl: float | timedelta
    wait: float | timedelta | None
    on_lost: Callable[[], object] | None
    slots: int | None
    value: str
    lock: Lock | None = None
    loop: object = None  # The event loop that runs the block.
    is_acquired: bool = field(default=False, init=False)  # By `acquire`, so the lock outlasts this object.

    def __enter__(self) -> Lock:
        self.loop = _running_loop()
        if self.loop is not None and self.wait is None and self.is_taken_in_own_loop():
            raise RuntimeError(
                f"another task has the lock {self.name}, so this would block the event loop; use keva.aio"
            )
        return self.take()

    def __exit__(self, *_: object) -> None:
        self.release()

    def __del__(self) -> None:
        if self.lock is not None and (not self.is_acquired or sys.is_finalizing()):
            self.release()

    def __call__(self, function: _Function) -> _Function:
        if inspect.iscoroutinefunction(function) or inspect.isasyncgenfunction(function):
            raise TypeError("the lock would end before this function runs; use keva.aio")

        def call(*arguments: object, **named: object) -> object:
            with replace(self, lock=None):
                return function(*arguments, **named)

        def generate(*arguments: object, **named: object) -> Generator[object, object, object]:
            with replace(self, lock=None):
                return (yield from function(*arguments, **named))

        return cast(
            _Function, functools.wraps(function)(generate if inspect.isgeneratorfunction(function) else call)
        )

    def is_taken_in_own_loop(self) -> bool:
        return sum(map(self.waits_for, _process.blocks.copy())) >= (self.slots or 1)

    def waits_for(self, other: _LockBlock) -> bool:
        is_same_key = other.name == self.name and not set(other.keva.nodes).isdisjoint(self.keva.nodes)
        return is_same_key and other.loop is self.loop and not (other.lock and other.lock.lost.is_set())

    def acquire(self) -> Lock:
        """Takes the lock without a block. It is held until `release`, or until the process ends."""
        lock = self.take()
        self.is_acquired = True
        return lock

    def take(self) -> Lock:
        ttl, wait = (
            span.total_seconds() if isinstance(span, timedelta) else span for span in (self.ttl, self.wait)
        )
        if not isinstance(ttl, int | float) or not isinstance(wait, int | float | None):
            raise TypeError("ttl and wait are in seconds; give a number, such as 10")
        if not TTL_SECONDS_MIN <= ttl < math.inf:
            raise ValueError(f"ttl is in seconds, and must be at least {TTL_SECONDS_MIN}")
        if self.slots is not None and (type(self.slots) is not int or not self.name):
            raise TypeError("slots is a whole number, such as 2, for a lock that has a name")
        if not isinstance(self.value, str):
            raise TypeError("the value of a lock is text")
        with _process.mutex:
            if self.lock is not None:
                raise RuntimeError("call lock() again for each block")
            self.lock = self.new_lock(ttl)
        try:
            if self.loop is not None:
                _process.blocks.add(self)
            lock = self.wait_in_queue(ttl, math.inf if wait is None else _now() + wait)
            # The task is passed on, so that the renewals end if its loop is closed.
            keep = functools.partial(contextvars.copy_context().run, lock._keep, self.on_lost)
            threading.Thread(target=keep, name=LOCK_THREAD, daemon=True).start()
            return lock
        except BaseException:
            self.release()
            raise

    def new_lock(self, ttl: float) -> Lock:
        return Lock(self.keva, self.name, ttl, self.slots, self.value)

    def wait_in_queue(self, ttl: float, deadline: float) -> Lock:
        if not self.keva._was_served:
            # A wrong address fails here. Once a node has answered, the wait outlasts an outage.
            path = key_path(self.new_lock(ttl).key)
            self.keva._send(_Call("GET", path, {}, timeout=self.keva.timeout, hedges=True))
        while True:
            # Each try has its own value, so a late grant of an earlier try is never taken for this one.
            self.lock = self.new_lock(ttl)
            if self.lock._take(deadline):
                return self.lock
            self.lock._release()
            if _now() >= deadline:
                raise LockTimeout({self.name: "another client holds the lock"}, 412, False, "lock-timeout")
            time.sleep(min(HEDGE_SECONDS, max(deadline - _now(), 0)))

    def release(self) -> None:
        if self.lock is not None:
            _process.blocks.discard(self)
            self.lock._release()
            self.lock = None
            self.is_acquired = False


class Lock:
    """A held lock, which a thread renews.

    It counts as lost after two thirds of its TTL without a renewal, and the event `lost` is then set.
    `fencing_number` is its fencing token. With `condition`, a transaction succeeds only for this holder.
    """

    def __init__(self, keva: Keva, name: str, ttl: float, slots: int | None = None, value: str = "") -> None:
        host = re.sub(r"[^A-Za-z0-9._-]", "-", socket.gethostname())
        holder = f"{host}:{os.getpid()}:{uuid.uuid4().hex}"  # The form that "keva lock" shows.
        self.name = name
        self.key = name if slots is None else f"{name.removesuffix('/')}/{holder}"
        # The holder's name keeps the value unique, and shows the commands that the key is held.
        self.value = f"{holder} {value}" if value else holder
        self.condition = {"key": self.key, "value": self.value}  # True while the key is ours.
        self.fencing_number = 0
        self.lost = threading.Event()
        self._keva = keva
        self._if_free = {"if_absent": ""} if slots is None else {"slots": str(slots)}
        self._ttl = ttl
        self._ttl_text = f"{math.ceil(ttl * 1000)}ms"
        self._interval = min(ttl / 6, RENEWAL_SECONDS_MAX)
        self._process = os.getpid()
        self._released = threading.Event()
        self._since = _now()  # Before the last successful write or renewal was sent. The TTL began later.
        self._revision = 0
        self._last_reply: _Reply | None = None
        self._unanswered: _Call | None = None

    def release(self) -> None:
        """Releases a lock from `acquire`. A `with` block does that by itself."""
        self._release()

    def is_held(self) -> bool:
        """Whether this process still holds the lock, as far as it knows. It sends no request.

        It reads the clock, so it is right even directly after a pause or a suspend.
        """
        if self._released.is_set() or self._process != os.getpid():
            return False
        if _now() >= self._since + self._ttl * 2 / 3:
            self.lost.set()
        return not self.lost.is_set()

    def _take(self, deadline: float) -> bool:
        reply = self._write(deadline)
        if reply is None or reply.answer.status == 412:
            return False
        self.fencing_number = reply.answer.revision
        self._revision = reply.answer.revision
        self._last_reply = reply
        if _now() < self._since + self._interval:
            return True
        # The TTL began at the grant, whose time is unknown. Only a renewal shows that the key is still ours.
        self._since = _now()
        return self._renew()

    def _write(self, deadline: float) -> _Reply | None:
        query = {**self._if_free, "ttl": self._ttl_text}
        call = _Call("PUT", key_path(self.key), query, self.value.encode(), math.inf, accepts=(412,))
        call.is_harmless_twice = True
        call.trouble = _Trouble(f"the wait for the lock {self.name}")
        give_up_at = max(deadline, _now()) + SILENCE_SECONDS
        call.is_cancelled = lambda: _now() >= give_up_at
        self._unanswered = call
        try:
            reply = self._join_queue(call, deadline)
        except KevaError as error:
            if error.code == "answer-gone":
                return None
            raise
        if reply.answer.status != 412 or not reply.is_in_doubt:
            self._unanswered = None
        return reply

    def _join_queue(self, call: _Call, deadline: float) -> _Reply:
        if _now() >= deadline:
            return self._keva._send(replace(call, hedges=True)).reply
        try:
            return self._keva._send(replace(call, wait_until=deadline)).reply
        except KevaError as error:
            if error.code != "line-full":
                raise
        # The queue is full, so this client races for the lock.
        return self._keva._send(call).reply

    def _keep(self, on_lost: Callable[[], object] | None) -> None:
        due_at = self._since + self._interval
        try:
            while self.is_held():
                if _now() >= due_at:
                    due_at = _now() + self._interval
                    self._renew()
                self._released.wait(TICK_SECONDS)
        finally:
            if not self._released.is_set():
                self.lost.set()
            if self.lost.is_set() and on_lost is not None:
                on_lost()

    def _renew(self) -> bool:
        sent_at = _now()
        query = {"renew": "", "ttl": self._ttl_text, "if_rev": self._revision}
        try:
            reply = self._ask(_Call("POST", key_path(self.key), query, accepts=(412,)))
            if reply.answer.status != 200 and self.is_held():
                # The key may have the revision of our own unanswered write.
                put = {"put": self.key, "value": self.value, "ttl": self._ttl_text}
                reply = self._ask(_transaction_call([self.condition], [put]))
        except KevaError as error:
            if error.code == "other-cluster":
                self.lost.set()
            return False

        if not self.is_held():
            return False
        if reply.answer.status != 200:
            self.lost.set()
            return False
        self._since = sent_at
        self._revision = reply.answer.revision
        self._last_reply = reply
        return True

    def _ask(self, call: _Call) -> _Reply:
        call = replace(call, hedges=True, stays_with=self._last_reply)
        call.is_cancelled = lambda: not self.is_held()
        return self._keva._send(call).reply

    def _release(self) -> None:
        if self._process != os.getpid():
            return  # The lock belongs to the parent of this fork.
        if self._released.is_set() or (self._last_reply is None and self._unanswered is None):
            return
        self.is_held()  # It sets `lost` if the block has outlasted the lock.
        self._released.set()
        give_up_at = _now() + RELEASE_SECONDS
        if self._unanswered is not None:
            # The same write without a wait leaves the queue, and a late copy of it then has no effect.
            self._clean_up(self._unanswered, give_up_at)
        status = self._clean_up(_transaction_call([self.condition], [{"delete": self.key}]), give_up_at)
        if status == 412:
            self.lost.set()

    def _clean_up(self, call: _Call, give_up_at: float) -> int:
        call = replace(call, hedges=True, stays_with=self._last_reply, trouble=None, task=None)
        call.is_cancelled = lambda: _now() >= give_up_at
        try:
            return self._keva._send(call).reply.answer.status
        except KevaError:
            return 0  # The key expires.
