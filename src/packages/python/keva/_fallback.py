"""Chooses the keys with which a mapping starts during an outage, by the rules of "keva env".

The current keys always win. While no majority answers, the highest revision decides between the stale reads
from single nodes and the cache.
"""

from __future__ import annotations

import math
from typing import TYPE_CHECKING

from ._clock import _now
from ._errors import KevaError, _log, _Trouble
from ._reply import _is_refusal
from ._snapshot import _Keys
from ._threads import _start_thread

if TYPE_CHECKING:
    from ._client import Keva


FALLBACK_SECONDS = 2  # It is longer than a leader election, so that an election does not count as an outage.
DENIED = (401, 403)


class _StaleRead:
    """Reads the keys that one node has, in a thread."""

    def __init__(self, keva: Keva, prefix: str, node: str) -> None:
        self.prefix = prefix
        self.keys: _Keys | None = None
        self.trouble = _Trouble(node)
        self.trouble.warn_at = math.inf  # The mapping's own watch warns.
        self.watch = keva._new_watch(None, prefix, 0)
        call = self.watch._call
        call.query = {**call.query, "consistency": "stale"}
        call.only_node = node
        call.trouble = self.trouble
        _start_thread(self.run, "keva watch")

    def run(self) -> None:
        with self.watch:
            try:
                self.keys = self.read()
            except Exception as error:
                self.trouble.note(error)

    def read(self) -> _Keys | None:
        """Returns None if the node is in the middle of a large change."""
        values: dict[str, bytes] = {}
        for event in self.watch:
            if event.kind == "reset":
                values = {}
            elif event.kind == "put":
                values[event.key.removeprefix(self.prefix)] = event.value
            elif event.kind == "sync":
                return None if self.watch._marks else _Keys(event.revision, values)
        return None


class _Fallback:
    """The decision to start without the current keys. The mapping asks it until it has keys."""

    def __init__(
        self, keva: Keva, prefix: str, takes_stale: bool, cached: _Keys | None, after: float
    ) -> None:
        self.keva = keva
        self.prefix = prefix
        self.takes_stale = takes_stale
        self.cached = cached
        self.after = min(after, keva.timeout)
        self.began_at = _now()
        self.reads: list[_StaleRead] = []

    def choose(self, failure: Exception | None) -> _Keys | None:
        """Returns None to keep waiting. `failure` has ended the read of the current keys."""
        if failure is not None and not _is_outage(failure):
            raise failure
        # A healthy cluster has answered by then. With only a cache, these reads still show a refused token.
        if not self.reads and _now() >= self.began_at + self.after / 4:
            self.reads = [_StaleRead(self.keva, self.prefix, node) for node in self.keva.nodes]
        stale = [read.keys for read in self.reads if read.keys is not None]
        # A node that was just cut off first tries to confirm the token. So if no single node has answered,
        # the wait is longer by half: 3 seconds by default.
        extra = 0 if stale else self.after / 2
        if _now() < self.began_at + self.after + extra:
            return None

        self.raise_denial()
        candidates = [] if self.cached is None else [self.cached]
        if self.takes_stale:
            candidates += stale
        if not candidates and failure is not None:
            raise failure
        return max(candidates, key=lambda keys: keys.revision, default=None)

    def raise_denial(self) -> None:
        """One refusal counts, because the other nodes may have missed the removal of the token."""
        for read in self.reads:
            error = read.trouble.error
            if isinstance(error, KevaError) and error.code and error.status in DENIED:
                raise error

    def warn(self, keys: _Keys, cause: Exception | None) -> None:
        source = "the cached values" if keys is self.cached else "the values of one node"
        message = "the mapping of %s starts with %s, which may be old (revision %d): %s"
        _log.warning(
            message, self.prefix, source, keys.revision, cause or "the current ones have not arrived"
        )

    def close(self) -> None:
        for read in self.reads:
            read.watch.close()


def _is_outage(error: Exception) -> bool:
    """Whether the error is anything but a mistake of the program, or a refusal by a node."""
    return isinstance(error, KevaError) and not (error.code and _is_refusal(error.status))
