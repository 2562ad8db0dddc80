"""A stream of changes that resumes after an outage."""

from __future__ import annotations

import math
import threading
from collections.abc import Generator, Iterator
from dataclasses import replace
from typing import TYPE_CHECKING, Any, Self

from ._attempt import _Attempt
from ._call import _Call
from ._clock import _now
from ._encoding import _decode_value, key_path
from ._errors import KevaError, _Trouble
from ._limits import PAUSE_SECONDS, TICK_SECONDS
from ._threads import _start_thread
from ._types import Event

if TYPE_CHECKING:
    from ._client import Keva


HEARTBEAT_SILENCE_SECONDS = 3
WATCH_SILENCE_SECONDS = 30  # The longest silence, and the limit for a stream without heartbeats.
WATCH_START_SECONDS = 0.25  # A healthy node has opened a new watch by then.


class Watch(Iterator[Event]):
    """An iterator over the changes of a key or a prefix, without a gap or a duplicate.

    Once a node has answered, the watch resumes after any outage.
    """

    def __init__(self, keva: Keva, path: str, query: dict[str, str], since: int) -> None:
        self._keva = keva
        self._call: _Call = _Call(
            "GET", path, {**query, "watch": ""}, b"", keva.timeout, hedges=True, streams=True
        )
        self._call.task = None
        self._call.trouble = _Trouble(f"the watch of {query.get('prefix', path.removeprefix(key_path('')))}")
        self._closed = threading.Event()
        self._opener: threading.Thread | None = None
        self._opened: _Attempt | Exception | None = None
        self._stream: _Attempt | None = None
        self._since = since
        self._delivered = 0  # Events after `_since`. The next stream repeats them in the same order.
        self._is_listing = False
        self._current_until = 0.0
        self._marks: set[str] = set()  # The folders that are in the middle of a large change.
        self._marks_deadline = math.inf  # After this time, such a folder is an error.
        self._events = self._follow()
        self._mutex = threading.Lock()  # Held while the generator runs.

    def __next__(self) -> Event:
        with self._mutex:
            event = next(self._events, None)
        if event is not None:
            return event
        if self._closed.is_set():
            raise StopIteration
        # The exception may have come between reading an event and returning it, so resuming could skip one.
        raise RuntimeError("an earlier exception has ended this watch; start a new one")

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Ends the iteration. Any thread may call it."""
        self._closed.set()
        if self._stream is not None:
            self._stream.abort()
        if self._mutex.acquire(blocking=False):  # Otherwise the generator wakes up, and ends by itself.
            self._events.close()
            if isinstance(self._opened, _Attempt):
                self._opened.close()
            self._mutex.release()

    def _is_receiving_keys(self) -> bool:
        """Whether a stream is open, and in the middle of the keys after a reset."""
        return self._is_listing and self._stream is not None and self._stream.connection is not None

    def _next_events(self) -> list[Event]:
        """Waits for an event, and returns it with the changes that have arrived after it."""
        events = []
        for event in self:
            events.append(event)
            assert self._stream is not None
            arrived = self._stream.arrived
            if not arrived or arrived[0].get("event") not in ("put", "delete", "expire", "sync"):
                break
        return events

    def _open_early(self) -> None:
        """Opens the stream now, so that no change is missed if the iteration begins later."""

        def work() -> None:
            try:
                self._opened = self._open()
            except Exception as error:
                self._opened = error

        self._opener = _start_thread(work, "keva watch")
        if self._opener is not None:
            self._opener.join(WATCH_START_SECONDS)

    def _open_first(self) -> _Attempt | None:
        if self._opener is not None and self._opener.is_alive():
            while self._opener.is_alive():
                self._opener.join(TICK_SECONDS)
            if isinstance(self._opened, Exception):
                raise self._opened
        # An outage before the iteration may be over.
        return self._opened if isinstance(self._opened, _Attempt) else self._open()

    def _follow(self) -> Generator[Event, None, None]:
        stalls = 0
        stream = self._open_first()
        while stream is not None:
            silence = WATCH_SILENCE_SECONDS
            if "keva-heartbeat" in stream.reply.headers:
                # On a link that loses packets, a long listing must still get through in the end.
                silence = min(silence, HEARTBEAT_SILENCE_SECONDS << stalls)
            try:
                yield from self._read(stream, silence)
            finally:
                self._current_until = 0
                stream.close()
            stalls = stalls + 1 if self._is_listing or self._delivered else 0
            self._keva._leave(stream.node)
            self._closed.wait(PAUSE_SECONDS)
            stream = self._open()

    def _open(self) -> _Attempt | None:
        while True:
            query = {**self._call.query, "since": self._since}
            try:
                stream = self._keva._send(replace(self._call, query=query, is_cancelled=self._closed.is_set))
            except KevaError:
                if self._closed.is_set():
                    return None
                raise

            self._call.timeout = math.inf
            clusters = self._stream.reply.clusters if self._stream else []
            self._stream = stream
            is_replaced = (
                bool(clusters and stream.reply.clusters) and clusters[0] not in stream.reply.clusters
            )
            if not self._closed.is_set() and not (is_replaced and self._since):
                return stream
            # The revisions of another cluster mean something else.
            stream.close()
            self._since = 0

    def _read(self, stream: _Attempt, silence: float) -> Iterator[Event]:
        repeated = self._delivered
        for line in stream.lines(silence):
            kind: Any = "delete" if line["event"] == "expire" else line["event"]
            more = line.get("more", False)
            is_change = kind in ("put", "delete")
            if kind == "reset":
                # A listing cannot be resumed, so a broken one starts again.
                self._since = 0
                self._delivered = 0
                self._is_listing = True
                repeated = 0
            elif is_change and repeated > 0:
                repeated -= 1
                continue
            elif is_change and more and not self._is_listing:
                self._delivered += 1
            elif kind == "bookmark" and not self._is_listing:
                self._current_until = _now() + silence
                if line["revision"] > self._since:
                    self._since = line["revision"]
                    self._delivered = 0
            elif kind == "sync" or (is_change and not self._is_listing):
                self._since = line["revision"]
                self._delivered = 0
                self._is_listing = False
                self._current_until = _now() + silence

            self._follow_marks(line, stream)
            if is_change or kind in ("reset", "sync"):
                more = more or self._is_listing
                yield Event(kind, line.get("key", ""), _decode_value(line), line["revision"], more)

    def _follow_marks(self, line: dict[str, Any], stream: _Attempt) -> None:
        if line["event"] == "reset":
            self._marks.clear()
        elif line.get("mark"):
            self._marks.add(line["key"])
        elif "key" in line:
            self._marks.discard(line["key"])
        elif self._marks and _now() >= self._marks_deadline:
            advice = "if the push, import, restore or undo has stopped, run it again"
            reason = f"{min(self._marks)} is in the middle of a large change; {advice}"
            raise KevaError({stream.node: reason}, 0, False, "unfinished-change")
