"""Transport: a client's idle connections, and the queue of its calls."""

from __future__ import annotations

import math
import os
import ssl
import threading

from ._call import _Call
from ._clock import _now
from ._connection import _Connection
from ._limits import CALLS_AT_ONCE_MAX
from ._shared import _process

IDLE_CONNECTIONS_MAX = 24
BUSY_SECONDS = 1  # Under load, the answers of a burst can be this far apart.


class _Pool:
    """The idle connections of a client in one process, and the queue of its calls."""

    def __init__(self) -> None:
        self.process = os.getpid()
        self.idle: list[_Connection] = []  # The newest is last.
        # By thread, so that its next call takes over a place that Ctrl-C has left behind.
        self.running: set[int] = set()
        self.waiting: dict[int, threading.Event] = {}  # In order.
        self.answered_at = -math.inf  # When a node last gave one of these calls its final answer.

    def is_busy(self) -> bool:
        """Whether a burst of calls is getting answers. Further attempts would then only add to the load."""
        return len(self.running) > CALLS_AT_ONCE_MAX / 2 and _now() < self.answered_at + BUSY_SECONDS

    def deadline(self, call: _Call, queued_at: float) -> float:
        """When a queued call times out. An answer to a call ahead restarts the client's timeout."""
        if call.has_own_timeout:
            return queued_at + call.timeout
        return max(queued_at, self.answered_at) + call.timeout

    def join(self) -> threading.Event | None:
        """Admits this thread's call and returns None, or queues it and returns the event to wait for."""
        thread = threading.get_ident()
        with _process.mutex:
            if thread in self.running or len(self.running) < CALLS_AT_ONCE_MAX:
                self.running.add(thread)
                return None
            return self.waiting.setdefault(thread, threading.Event())

    def leave(self) -> None:
        with _process.mutex:
            if (admitted := self.waiting.pop(threading.get_ident(), None)) is not None:
                admitted.set()  # A signal handler's call may have interrupted another one.
            self.running.discard(threading.get_ident())
            while self.waiting and len(self.running) < CALLS_AT_ONCE_MAX:
                thread = next(iter(self.waiting))
                self.running.add(thread)
                self.waiting.pop(thread).set()

    def take(self, node: str, tls: ssl.SSLContext | None) -> _Connection | None:
        while True:
            with _process.mutex:
                found = next(
                    (connection for connection in reversed(self.idle) if connection.node == node), None
                )
                if found is None:
                    return None
                self.idle.remove(found)
            # A new access file may no longer trust that node.
            if found.tls is tls and _now() < found.idle_until and found.is_usable():
                return found
            found.disconnect()

    def keep(self, connection: _Connection) -> None:
        connection.become_idle()
        with _process.mutex:
            self.idle.append(connection)
            while self.idle and (len(self.idle) > IDLE_CONNECTIONS_MAX or self.idle[0].idle_until < _now()):
                self.idle.pop(0).disconnect()

    def close(self, node: str | None = None) -> None:
        with _process.mutex:
            for connection in [*self.idle]:
                if node in (None, connection.node):
                    self.idle.remove(connection)
                    connection.disconnect()
