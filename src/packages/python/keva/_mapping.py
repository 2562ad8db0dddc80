"""A local copy of the keys below a prefix, which a watch updates."""

from __future__ import annotations

import functools
import math
import os
import threading
import warnings
from collections.abc import Callable, ItemsView, Iterator, Mapping, ValuesView
from typing import TYPE_CHECKING, Self

from ._clock import _now
from ._errors import _Trouble
from ._limits import LONG_PAUSE_SECONDS, TICK_SECONDS
from ._shared import _process
from ._snapshot import _Snapshot, _Version
from ._threads import _is_cancelled, _new_thread, _task
from ._watch import Watch

if TYPE_CHECKING:
    from ._client import Keva


FORK_SECONDS = 2  # The first lookups after a fork wait so long for the current keys.


class LiveMapping(Mapping[str, bytes]):
    """A local, read-only copy of the keys below a prefix, which a watch keeps up to date.

    Its keys do not include the prefix. In an outage or during a large push, it keeps their last values.
    """

    def __init__(self, keva: Keva, prefix: str) -> None:
        self._revision = 0
        self._trouble = _Trouble(f"the mapping of {prefix}")
        self._keva = keva
        self._prefix = prefix
        self._version = _Version(_Snapshot(), {}, 0)
        self._forked_until = 0.0  # Until then, lookups wait for the current keys.
        self._is_closed = False
        self._may_lack_slash = prefix != "" and not prefix.endswith("/")
        self._changed = threading.Condition()
        self._watch = self._new_watch()
        self._watch._call.task = _task.get(None)
        self._watch._marks_deadline = _now() + keva.timeout
        self._apply_revision()
        self._watch._marks_deadline = math.inf
        self._watch._call.task = None
        self._start()

    @property
    def revision(self) -> int:
        """The revision of the keys."""
        self._restart_after_fork()
        return self._revision

    @property
    def error(self) -> Exception | None:
        """Why the keys are not being updated, such as an outage or a removed token."""
        self._restart_after_fork()
        return self._trouble.error

    def __getitem__(self, key: str) -> bytes:
        self._restart_after_fork()
        value = self._version.get(key)
        if value is None:
            raise KeyError(key)
        return value

    def __iter__(self) -> Iterator[str]:
        return iter(self.snapshot())

    def __len__(self) -> int:
        self._restart_after_fork()
        return self._version.size

    def items(self) -> ItemsView[str, bytes]:
        return self.snapshot().items()

    def values(self) -> ValuesView[bytes]:
        return self.snapshot().values()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def snapshot(self) -> Mapping[str, bytes]:
        """All keys at one revision. It never changes."""
        self._restart_after_fork()
        return self._version.snapshot()

    def is_current(self) -> bool:
        """Whether a node has confirmed the keys in the last few seconds."""
        self._restart_after_fork()
        return not self._is_closed and not self._watch._marks and _now() < self._watch._current_until

    def wait_for_change(self, revision: int, timeout: float | None = None) -> bool:
        """Waits until `self.revision` differs from `revision`. False after the timeout, or once closed."""
        self._restart_after_fork()
        deadline = math.inf if timeout is None else _now() + timeout
        self._wait_until(lambda: self._revision != revision or _now() >= deadline)
        return self._revision != revision

    def close(self) -> None:
        """Stops the updates. The last values can still be read."""
        self._is_closed = True
        if self._process == os.getpid():
            with self._changed:
                self._watch.close()
                self._changed.notify_all()

    def _new_watch(self) -> Watch:
        watch = self._keva._new_watch(None, self._prefix, 0)
        watch._call.trouble = self._trouble
        return watch

    def _start(self) -> None:
        _new_thread(functools.partial(self._follow, os.getpid()), "keva mapping").start()
        self._process = os.getpid()

    def _wait_until(self, is_done: Callable[[], bool]) -> None:
        with self._changed:
            while not self._is_closed and not is_done() and not _is_cancelled(_task.get(None)):
                self._changed.wait(TICK_SECONDS)  # On Windows, Ctrl-C ends no wait.

    def _restart_after_fork(self) -> None:
        # A fork has no threads, and its connection belongs to the parent. Web servers fork their workers.
        if self._process != os.getpid():
            with _process.restart_mutex:
                if self._process != os.getpid():
                    self._changed = threading.Condition()
                    self._trouble.clear()
                    self._watch = self._new_watch()
                    self._forked_until = _now() + FORK_SECONDS
                    self._start()
        if self._forked_until:
            self._wait_until(lambda: _now() >= self._forked_until or self._trouble.error is not None)

    def _follow(self, process: int) -> None:
        while not self._is_closed and process == os.getpid():
            try:
                self._apply_revision()
            except Exception as error:
                self._trouble.note(error)
                with self._changed:
                    if not self._changed.wait_for(lambda: self._is_closed, LONG_PAUSE_SECONDS):
                        self._watch = self._new_watch()

    def _apply_revision(self) -> None:
        version = self._version
        changes: dict[str, bytes | None] = {}
        process = os.getpid()
        watch = self._watch
        for event in watch:
            if process != os.getpid():
                watch.close()  # A green thread survives a fork, but the child starts its own.
                return
            key = event.key.removeprefix(self._prefix)
            if self._may_lack_slash and key.startswith("/"):
                self._may_lack_slash = False  # One warning is enough.
                advice = f'use the prefix "{self._prefix}/"'
                warnings.warn(f'the mapping of "{self._prefix}" has the key "{key}"; {advice}', stacklevel=4)
            if event.kind == "reset":
                version = _Version(_Snapshot(), {}, 0)
                changes = {}
            elif event.kind == "put":
                changes[key] = event.value
            elif event.kind == "delete":
                changes[key] = None
            if not event.more and not watch._marks:
                version = version.after(changes)
                with self._changed:
                    self._version = version
                    self._revision = event.revision
                    self._forked_until = 0
                    self._changed.notify_all()
                return
