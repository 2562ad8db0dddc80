"""Keeps a key alive for service discovery, by the rules of "keva hold".

Other clients may write the same value, so this client recognizes its own write by the key's revision. Only
the first write is unconditional. So among several holders of one key, the one that began last wins.
"""

from __future__ import annotations

import contextvars
import functools
import math
import os
import threading
from dataclasses import replace
from datetime import timedelta
from typing import TYPE_CHECKING, Self

from ._call import _Call
from ._clock import _duration, _now
from ._encoding import _to_bytes, key_path
from ._errors import KevaError, _Trouble
from ._limits import LONG_PAUSE_SECONDS, RELEASE_SECONDS, TTL_SECONDS_MIN
from ._threads import _is_cancelled, _new_thread, _Suppress, _task
from ._types import Value

if TYPE_CHECKING:
    from ._client import Keva


class HeldKey:
    """A key that exists during a `with` block. A thread renews it, and writes it again if it is gone."""

    def __init__(self, keva: Keva, key: str, value: Value, ttl: float | timedelta) -> None:
        seconds = ttl.total_seconds() if isinstance(ttl, timedelta) else ttl
        if not isinstance(seconds, int | float):
            raise TypeError("ttl is in seconds; give a number, such as 10")
        if not TTL_SECONDS_MIN <= seconds < math.inf:
            raise ValueError(f"ttl is in seconds, and must be at least {TTL_SECONDS_MIN}")
        self.key = key
        self._keva = keva
        self._value = _to_bytes(value)
        self._ttl = seconds
        self._process = os.getpid()
        self._was_entered = False
        self._released = threading.Event()
        self._thread: threading.Thread | None = None
        self._revision: int | None = None  # Of this client's write. None if the key has changed since.
        self._since = _now()  # Before the last successful write or renewal was sent.
        self._unanswered: _Call | None = None  # A write that the release has interrupted.
        self._outage = _Trouble(f"the hold of {key}")

    def __enter__(self) -> Self:
        if self._was_entered:
            raise RuntimeError("call hold() again for each block")
        self._was_entered = True
        self._process = os.getpid()
        self._send(replace(self._put({}), timeout=self._keva.timeout))
        try:
            # The task is passed on, so that the renewals end if its loop is closed.
            thread = _new_thread(functools.partial(contextvars.copy_context().run, self._keep), "keva hold")
            thread.start()
            self._thread = thread
        except BaseException:
            self._release()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self._release()

    def is_held(self) -> bool:
        """Whether the key still has this client's write, as far as it knows. It sends no request."""
        if self._released.is_set() or self._process != os.getpid():
            return False
        return self._revision is not None and _now() < self._since + self._ttl

    def _is_over(self) -> bool:
        return self._released.is_set() or self._process != os.getpid() or _is_cancelled(_task.get(None))

    def _keep(self) -> None:
        refusals = _Trouble(self._outage.subject)
        due_at = self._since + self._ttl / 3
        while not self._is_over():
            if _now() < due_at:
                # A timer stands still during a suspend.
                self._released.wait(min(due_at - _now(), LONG_PAUSE_SECONDS))
                continue
            due_at = _now() + self._ttl / 3
            try:
                self._refresh()
                refusals.clear()
            except Exception as error:
                if not self._is_over():
                    refusals.note(error)

    def _refresh(self) -> None:
        path = key_path(self.key)
        if self._revision is not None:
            query = {"renew": "", "ttl": _duration(self._ttl), "if_rev": self._revision}
            self._send(self._in_background(_Call("POST", path, query, accepts=(412,))))
        if self._revision is not None:
            return

        # Even a write that is refused costs a log entry, so an older holder reads first.
        if self._keva._send(self._in_background(_Call("GET", path, {}))).reply.answer.status != 204:
            return
        write = self._put({"if_absent": ""})
        write.accepts = (412,)
        try:
            self._send(self._in_background(write))
        except KevaError as error:
            if error.maybe_applied and self._is_over():
                self._unanswered = write
            raise

    def _put(self, condition: dict[str, str]) -> _Call:
        return _Call("PUT", key_path(self.key), {**condition, "ttl": _duration(self._ttl)}, self._value)

    def _in_background(self, call: _Call) -> _Call:
        """The call, to be retried until the release."""
        return replace(call, hedges=True, is_cancelled=self._is_over, trouble=self._outage)

    def _send(self, call: _Call) -> None:
        """Sends a write or a renewal, and records whether the key is now this client's."""
        sent_at = _now()
        answer = self._keva._send(call).reply.answer
        if answer.status == 412:
            self._revision = None
            return
        self._since = sent_at
        self._revision = answer.revision

    def _release(self) -> None:
        if self._process != os.getpid() or self._released.is_set():
            return  # In a fork, the key belongs to the parent.
        self._released.set()
        if self._thread is not None:
            self._thread.join()
        give_up_at = _now() + RELEASE_SECONDS

        def limited(call: _Call) -> _Call:
            return replace(call, hedges=True, task=None, is_cancelled=lambda: _now() >= give_up_at)

        with _Suppress(KevaError):  # The key expires.
            if self._unanswered is not None:
                self._send(limited(self._unanswered))  # Only its answer has the revision.
            if self._revision is not None:
                deletion = _Call("DELETE", key_path(self.key), {"if_rev": self._revision}, accepts=(412,))
                self._keva._send(limited(deletion))
