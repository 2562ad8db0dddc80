"""The errors that the client raises, and the warning about a failure that lasts."""

from __future__ import annotations

import logging
import math
from typing import Any

from ._clock import _now

LASTING_SECONDS = 10  # A watch or a waiter that fails for this time logs a warning.

_log = logging.getLogger("keva")


class KevaError(Exception):
    """A call has failed: the cluster refused it, or no node answered in time.

    `status` is the HTTP status, or 0 without an answer. `code` is the name of the error, or empty. If
    `maybe_applied` is true, the write may have taken effect despite the error. After a timeout, the message
    has the last error of each node, and `status` is that of the last attempt.
    """

    def __init__(self, errors: dict[str, str], status: int, maybe_applied: bool, code: str = "") -> None:
        super().__init__("; ".join(f"{node}: {error}" for node, error in errors.items()))
        self.status = status
        self.maybe_applied = maybe_applied
        self.code = code

    def __reduce__(self) -> tuple[Any, ...]:
        return _restore_error, (type(self), self.args), vars(self)


def _restore_error(kind: type[KevaError], args: tuple[Any, ...]) -> KevaError:
    return kind.__new__(kind, *args)


class LockTimeout(KevaError):
    """Another client still holds the lock at the end of the wait."""


def _queue_error() -> KevaError:
    return KevaError({"the client": "the time ran out behind its earlier calls"}, 0, False)


class _Trouble:
    """The last error of a watch or a wait that keeps retrying. It is logged once, if the failure lasts."""

    def __init__(self, subject: str) -> None:
        self.subject = subject
        self.clear()

    def clear(self) -> None:
        self.error: Exception | None = None
        self.warn_at: float | None = None

    def note(self, error: Exception) -> None:
        self.error = error
        if self.warn_at is None:
            self.warn_at = _now() + LASTING_SECONDS
        elif _now() >= self.warn_at:
            self.warn_at = math.inf
            _log.warning("%s fails, and keeps trying: %s", self.subject, error)
