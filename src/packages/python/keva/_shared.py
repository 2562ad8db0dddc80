"""The state that all clients of a process share, with their cached name lookups."""

from __future__ import annotations

import functools
import os
import socket
import threading
import weakref
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from ._clock import _now
from ._limits import TICK_SECONDS
from ._threads import _start_thread

if TYPE_CHECKING:
    from ._connection import _Stream
    from ._lock import _LockBlock


LOOKUP_SECONDS = 0.25  # After this time, the last addresses of a name are used.
NAMES_MAX = 256

_Address = tuple[socket.AddressFamily, Any]


class _Host:
    """Resolves one host name, with one lookup at a time, and keeps its last addresses."""

    def __init__(self, name: str, port: int) -> None:
        self.name = name
        self.port = port
        self.addresses: list[_Address] = []
        self.doubtful: set[_Address] = set()  # Their last connect has not succeeded, or not yet.
        self.failure = "the name server does not answer"
        self.lookup = threading.Event()  # It is set at the end.
        self.lookup.set()
        self.overdue_at = 0.0

    def look_up(self, timeout: float, is_aborted: Callable[[], bool]) -> list[_Address]:
        with _process.mutex:
            must_start = self.lookup.is_set()
            if must_start:
                self.overdue_at = _now() + LOOKUP_SECONDS
                self.lookup = threading.Event()
            lookup = self.lookup
        if must_start and _start_thread(self.resolve, "keva lookup") is None:
            self.resolve()
        deadline = self.overdue_at if self.addresses else _now() + timeout
        while not lookup.is_set() and _now() < deadline and not is_aborted():
            lookup.wait(TICK_SECONDS)
        if not self.addresses:
            raise OSError(self.failure)
        return sorted(self.addresses, key=lambda address: address in self.doubtful)

    def resolve(self) -> None:
        try:
            found = socket.getaddrinfo(self.name, self.port, type=socket.SOCK_STREAM)
            self.addresses = [*dict.fromkeys((family, address) for family, _, _, _, address in found)]
            self.doubtful.intersection_update(self.addresses)
        except (OSError, ValueError) as error:
            self.failure = str(error)
        finally:
            self.lookup.set()


class _Process:
    """What all clients share. A fork begins from scratch, because another thread may have had the mutex."""

    def __init__(self) -> None:
        self.reset()
        if hasattr(os, "register_at_fork"):
            os.register_at_fork(after_in_child=self.on_fork)

    def on_fork(self) -> None:
        """Closes the child's copies of all connections, before it can give their numbers to other files."""
        inherited = list(self.streams)
        self.reset()
        for stream in inherited:
            stream.release()

    def reset(self) -> None:
        # Destructors need it in any thread. So it is never held during a wait, even for a thread to start.
        self.mutex = threading.RLock()
        self.restart_mutex = threading.RLock()
        self.host = functools.lru_cache(NAMES_MAX)(_Host)
        self.streams: weakref.WeakSet[_Stream] = weakref.WeakSet()
        self.blocks: set[_LockBlock] = set()  # Those that hold or await a lock in an event loop.


_process = _Process()
