"""Transport: one request to one node."""

from __future__ import annotations

import contextvars
import enum
import functools
import math
import os
import queue
import re
import ssl
import threading
from collections import deque
from collections.abc import Callable, Iterator
from dataclasses import replace
from http.client import HTTPException
from typing import TYPE_CHECKING, Any

from ._clock import _now
from ._connection import _Connection, _Request
from ._encoding import _fields_of_lines
from ._limits import LOCK_THREAD, REQUEST_THREAD, SILENCE_SECONDS
from ._reply import _Reply
from ._shared import _process
from ._threads import _is_interruption, _start_thread, _Suppress
from ._types import Answer

if TYPE_CHECKING:
    from ._client import Keva


_delegated: contextvars.ContextVar[_Attempt] = contextvars.ContextVar("keva attempt")  # To a subclass.


class _Stage(enum.Enum):
    """How far an attempt has come."""

    CONNECTING = enum.auto()
    WITHDRAWN = enum.auto()  # It was aborted, and has sent nothing.
    DELEGATED = enum.auto()  # A subclass has it, and may send it in its own way.
    SENT = enum.auto()  # At least in part.
    RECEIVING = enum.auto()
    ABORTED = enum.auto()


class _Attempt:
    """One request to one node."""

    def __init__(
        self, keva: Keva, node: str, silence: float, *, streams: bool = False, reuses: bool = True
    ) -> None:
        self.keva = keva
        self.node = node
        self.silence = silence
        self.streams = streams
        self.pool = keva._own_pool() if reuses and not streams else None
        self.began_at = _now()
        self.stage = _Stage.CONNECTING
        self.authorization: str | None = None
        self.on_connected: Callable[[_Attempt], None] | None = None
        self.connection: _Connection | None = None
        self.last_progress_at = -math.inf  # Of the connection that has delivered the whole answer.
        self.reply = _Reply.missing(node, "no answer")
        self.arrived: deque[dict[str, Any]] = deque()  # The events that `lines` gives without waiting.

    def start(
        self,
        finished: queue.SimpleQueue[tuple[_Attempt, Exception | None]],
        request: _Request,
        blocks: bool = False,
    ) -> bool:
        """Starts the attempt, which reports to `finished`. Returns whether it reuses a connection."""
        self.authorization = request.headers.get("Authorization")
        delegates = self.keva._overrides_attempt() and not self.streams and request.target != "/readyz"
        kept = self.pool.take(self.node, self.tls(self.node)) if self.pool else None
        self.connection = kept

        def work() -> None:
            crash = None
            try:
                if delegates:
                    self.delegate(request)
                else:
                    self.run(self.node, request)
            except Exception as error:
                crash = error
            self.on_connected = None  # A cycle would keep the connections of a dropped client open.
            finished.put((self, crash))

        # Most answers come at once, and a thread would take longer than they do.
        if kept is not None and not delegates and self.claim(_Stage.SENT) and kept.ask_briefly(request):
            work()
        elif blocks:
            contextvars.copy_context().run(work)
        elif _start_thread(functools.partial(contextvars.copy_context().run, work), REQUEST_THREAD) is None:
            # Requests still work then. But a lock's thread must not block: it has to report a loss in time.
            if threading.current_thread().name == LOCK_THREAD:
                self.close()
                self.reply = _Reply.missing(self.node, "no thread can be started")
                finished.put((self, None))
            else:
                contextvars.copy_context().run(work)
        return kept is not None

    def tls(self, node: str) -> ssl.SSLContext | None:
        return self.keva.tls if node.startswith("https:") else None

    def was_sent(self) -> bool:
        return self.stage not in (_Stage.CONNECTING, _Stage.WITHDRAWN)

    def is_aborted(self) -> bool:
        return self.stage in (_Stage.WITHDRAWN, _Stage.ABORTED)

    def progress_at(self) -> float:
        """When a transfer last progressed. That still counts between its end and the report of its reply."""
        with _process.mutex:
            return self.last_progress_at if self.connection is None else self.connection.progress_at

    def claim(self, stage: _Stage) -> bool:
        """Moves on to this stage, unless it is aborted."""
        with _process.mutex:
            if self.is_aborted():
                return False
            was_connecting = self.stage == _Stage.CONNECTING
            self.stage = stage
            if was_connecting and self.on_connected is not None:
                self.on_connected(self)
            return True

    def delegate(self, request: _Request) -> None:
        """Passes the request to a subclass, which may change it or its answer, or send it in its own way."""
        _delegated.set(self)
        if self.claim(_Stage.DELEGATED):
            unsent = self.reply
            answer = self.keva.attempt(self.node, *request)
            if answer != self.reply.answer:
                self.reply = replace(self.reply, code="", is_from_keva=True)
                self.reply.judge(answer, self.authorization)
            elif self.reply is not unsent and self.stage == _Stage.DELEGATED:
                self.claim(_Stage.CONNECTING)  # It has passed on a failure to connect.
        self.close()

    def run(self, node: str, request: _Request) -> None:
        is_in_doubt = False
        try:
            if self.connection is not None and self.connection.node == node:
                try:
                    return self.ask(self.connection, request)
                except OSError as error:
                    # The node may have closed it a moment before. Or it has failed with the request.
                    if (
                        isinstance(error, TimeoutError)
                        or _is_interruption(error)
                        or self.stage != _Stage.SENT
                        or _now() >= self.began_at + SILENCE_SECONDS
                    ):
                        raise
                    is_in_doubt = True
            self.ask(self.connect(node), request)
        except (OSError, HTTPException) as error:
            if _is_interruption(error):
                raise
            # The text of an HTTPException is the server's, and may repeat the token.
            self.reply = _Reply.missing(
                self.node, str(error) if isinstance(error, OSError) else type(error).__name__
            )
        finally:
            self.reply.is_in_doubt = is_in_doubt
            if not (self.streams and self.reply.answer.status == 200) or self.is_aborted():
                self.close()

    def connect(self, node: str) -> _Connection:
        self.close()
        connection = _Connection(node, self.tls(node))
        self.connection = connection
        connection.open(min(self.silence, SILENCE_SECONDS), self.is_aborted)
        return connection

    def ask(self, connection: _Connection, request: _Request) -> None:
        if not self.claim(_Stage.SENT):
            raise ConnectionAbortedError("cancelled")
        response = connection.ask(request, self.silence)
        status = response.status
        reply = _Reply(self.node, self.reply.answer, "", status, response.headers)
        reply.is_from_keva = any(name.startswith("keva-") for name in reply.headers)

        body = b""
        if reply.is_from_keva:
            self.claim(_Stage.RECEIVING)
        if not (self.streams and reply.is_from_keva and status == 200):
            body = connection.read_body(is_transfer=reply.is_from_keva)
            with _process.mutex:
                self.last_progress_at = connection.progress_at
                if self.pool is not None and response.keeps_connection and not self.is_aborted():
                    self.connection = None
                    self.pool.keep(connection)
        digits = re.search(
            r"[0-9]{1,20}", reply.headers.get("etag") or reply.headers.get("keva-revision") or ""
        )
        reply.judge(
            Answer(status, body, int(digits[0]) if digits else 0), request.headers.get("Authorization")
        )
        self.reply = reply

    def lines(self, silence: float) -> Iterator[dict[str, Any]]:
        """The complete events of a stream, until it ends or is silent."""
        connection = self.connection
        with _Suppress(OSError, HTTPException):
            while connection is not None and connection.process == os.getpid() and not self.is_aborted():
                if not self.arrived:
                    self.arrived.extend(_fields_of_lines(connection.read_lines(silence)))
                event = self.arrived.popleft()
                if "event" not in event:
                    return
                yield event

    def abort(self) -> None:
        """Ends the attempt from any thread."""
        with _process.mutex:
            self.stage = _Stage.ABORTED if self.was_sent() else _Stage.WITHDRAWN
            if self.connection is not None:
                self.connection.interrupt()

    def abort_unless_sent(self) -> bool:
        with _process.mutex:
            if not self.was_sent():
                self.abort()
            return not self.was_sent()

    def close(self) -> None:
        with _process.mutex:
            if self.connection is not None:
                self.connection.disconnect()
            self.connection = None
