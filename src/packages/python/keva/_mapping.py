"""A local copy of the keys below a prefix, which a watch updates."""

from __future__ import annotations

import atexit
import contextlib
import functools
import math
import os
import threading
import warnings
from collections.abc import Callable, ItemsView, Iterator, Mapping, ValuesView
from typing import TYPE_CHECKING, Self

from ._cache import _Cache
from ._clock import _now
from ._errors import KevaError, _Trouble
from ._fallback import FALLBACK_SECONDS, _Fallback
from ._limits import LONG_PAUSE_SECONDS, TICK_SECONDS
from ._shared import _process
from ._snapshot import _Keys, _Snapshot, _Version
from ._threads import _is_cancelled, _new_thread, _task
from ._typed_reads import _TypedReads
from ._watch import Watch

if TYPE_CHECKING:
    from ._client import Keva


FORK_SECONDS = 2  # The first lookups after a fork wait up to this long for the current keys.
SAVE_PAUSE_SECONDS = 1  # Changes within this time are saved to the cache together.
SAVE_RETRY_SECONDS = 5


class LiveMapping(_TypedReads):
    """A local, read-only copy of the keys below a prefix, which a watch keeps up to date.

    Its keys do not include the prefix. In an outage or during a large push, it keeps their last values. The
    first lookup after a fork waits up to 2 seconds for the current keys, and then uses those from before the
    fork.
    """

    def __init__(
        self,
        keva: Keva,
        prefix: str,
        stale: bool = False,
        cache: str | os.PathLike[str] | None = None,
        fallback_after: float = FALLBACK_SECONDS,
    ) -> None:
        if not isinstance(fallback_after, int | float) or not 0 < fallback_after < math.inf:
            raise ValueError("the time before a fallback is in seconds, and must be above 0")
        self._revision = 0
        self._has_keys = False
        self._is_stale = False
        self._failure: Exception | None = None  # What has ended the last watch.
        self._cache = None if cache is None else _Cache(cache, prefix)
        self._trouble = _Trouble(f"the mapping of {prefix}")
        self._keva = keva
        self._prefix = prefix
        self._version = _Version(_Snapshot(), {}, 0)
        self._forked_until = 0.0  # Until then, lookups wait for the current keys.
        self._is_closed = False
        self._may_lack_slash = prefix != "" and not prefix.endswith("/")
        self._changed = threading.Condition()
        self._watch = self._new_watch()
        self._watch._marks_deadline = _now() + keva.timeout
        if self._cache is not None:
            self._start_or_fall_back(_Fallback(keva, prefix, stale, self._cache.load(), fallback_after))
            self._save(self._cache)
            self._start_saving(self._cache)
            atexit.register(self.close)  # The exit must not interrupt a save.
        elif stale:
            self._start_or_fall_back(_Fallback(keva, prefix, stale, None, fallback_after))
        else:
            self._watch._call.task = _task.get(None)
            self._apply_revision()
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
        """All keys at one revision. It never changes.

        Use it in place of `dict(mapping)`. It has only bytes, and no typed lookups.
        """
        self._restart_after_fork()
        return self._version.snapshot()

    def is_current(self) -> bool:
        """Whether a node has confirmed the keys in the last few seconds.

        It is false after 3 seconds without that (in rare cases up to 30), and during a large change.
        """
        self._restart_after_fork()
        return not self._is_closed and not self._watch._marks and _now() < self._watch._current_until

    def is_stale(self) -> bool:
        """Whether the keys are still those from one node or from the cache, with which the mapping began."""
        self._restart_after_fork()
        return self._is_stale

    def wait_for_change(self, revision: int, timeout: float | None = None) -> bool:
        """Waits until `self.revision` differs from `revision`. False after the timeout, or once closed."""
        self._restart_after_fork()
        deadline = math.inf if timeout is None else _now() + timeout
        self._wait_until(lambda: self._revision != revision or _now() >= deadline)
        return self._revision != revision

    def close(self) -> None:
        """Stops the updates, and saves the last change to the cache. The values can still be read."""
        self._is_closed = True
        if self._process != os.getpid():
            return
        with self._changed:
            self._watch.close()
            self._changed.notify_all()
        if self._cache is not None and self._has_keys:
            atexit.unregister(self.close)
            self._save(self._cache)

    def _new_watch(self) -> Watch:
        watch = self._keva._new_watch(None, self._prefix, 0)
        watch._call.trouble = self._trouble
        return watch

    def _start(self) -> None:
        _new_thread(functools.partial(self._follow, os.getpid()), "keva mapping").start()
        self._process = os.getpid()

    def _start_or_fall_back(self, fallback: _Fallback) -> None:
        self._start()
        try:
            with contextlib.closing(fallback), self._changed:
                while not self._has_keys:
                    self._consider(fallback)
                    self._changed.wait_for(lambda: self._has_keys, TICK_SECONDS)
        except BaseException:
            self.close()
            raise

    def _consider(self, fallback: _Fallback) -> None:
        if _is_cancelled(_task.get(None)):
            raise KevaError({"the client": "the task was cancelled"}, 0, False)
        if self._watch._is_receiving_keys():
            return  # A long listing on a slow link is no outage.
        keys = fallback.choose(self._failure)
        if keys is not None:
            fallback.warn(keys, self._trouble.error)
            self._version = _Version(_Snapshot(keys.values), {}, len(keys.values))
            self._revision = keys.revision
            self._is_stale = True
            self._has_keys = True

    def _start_saving(self, cache: _Cache) -> None:
        _new_thread(functools.partial(self._keep_saving, cache, os.getpid()), "keva cache").start()

    def _keep_saving(self, cache: _Cache, process: int) -> None:
        while not self._is_closed and process == os.getpid():
            version = self._version
            if self._save(cache):
                self._pause(SAVE_PAUSE_SECONDS)
                self._wait_for_other_version(version)
            else:
                self._pause(SAVE_RETRY_SECONDS)

    def _save(self, cache: _Cache) -> bool:
        with cache.mutex:
            with self._changed:
                if self._forked_until:
                    return (
                        True  # The keys are from before the fork, and the parent may have saved newer ones.
                    )
                revision = self._revision
                version = self._version
            return cache.save(_Keys(revision, version.snapshot()))

    def _pause(self, seconds: float) -> None:
        with self._changed:
            self._changed.wait_for(lambda: self._is_closed, seconds)

    def _wait_for_other_version(self, version: _Version) -> None:
        with self._changed:
            self._changed.wait_for(lambda: self._is_closed or self._version is not version)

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
                    if self._cache is not None:
                        self._cache.mutex = threading.RLock()
                        self._start_saving(self._cache)
                    self._start()
        if self._forked_until:
            self._wait_until(lambda: _now() >= self._forked_until or self._trouble.error is not None)

    def _follow(self, process: int) -> None:
        while not self._is_closed and process == os.getpid():
            try:
                self._apply_revision()
            except Exception as error:
                self._trouble.note(error)
                self._failure = error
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
                watch._marks_deadline = math.inf
                version = version.after(changes)
                with self._changed:
                    self._version = version
                    self._revision = event.revision
                    self._has_keys = True
                    self._is_stale = False
                    self._forked_until = 0
                    self._changed.notify_all()
                return
