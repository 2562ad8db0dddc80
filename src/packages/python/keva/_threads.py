"""Starts the client's threads, and notices cancellations and interruptions."""

from __future__ import annotations

import contextvars
import itertools
import signal
import sys
import threading
import traceback
from collections.abc import Callable
from dataclasses import dataclass

from ._limits import REQUEST_THREAD


@dataclass
class _Task:
    """The task of `keva.aio` for which a thread works."""

    is_abandoned: Callable[[], bool]  # Its loop is closed.
    queued_at: float | None = None
    is_cancelled: bool = False


_task: contextvars.ContextVar[_Task] = contextvars.ContextVar("keva task")


def _is_cancelled(task: _Task | None) -> bool:
    return task is not None and (task.is_cancelled or task.is_abandoned())


class _Suppress:
    """Like `contextlib.suppress`, but an interruption gets through, whatever its type."""

    def __init__(self, *kinds: type[Exception]) -> None:
        self.kinds = kinds

    def __enter__(self) -> None:
        pass

    def __exit__(self, _: object, error: BaseException | None, __: object) -> bool:
        return isinstance(error, self.kinds) and not _is_interruption(error)


def _is_interruption(error: BaseException) -> bool:
    """Whether the program has raised the error in the middle of the client's work, as a time limit does."""
    # Python gives a signal handler the interrupted frame, which is the one before it in the traceback.
    frames = [frame for frame, _ in traceback.walk_tb(error.__traceback__)]
    for interrupted, frame in itertools.pairwise(frames):
        for variable in list(frame.f_locals.values()):
            arguments = variable if isinstance(variable, tuple) else (variable,)
            if any(argument is interrupted for argument in arguments):
                return True
    # The timers of green threads leave no frame. A socket's own timeout has an errno, or these words.
    has_socket_text = str(error) == "timed out" or str(error).endswith(" operation timed out")
    if isinstance(error, TimeoutError) and error.errno is None and not has_socket_text:
        return threading.current_thread().name != REQUEST_THREAD
    return False


def _new_thread(work: Callable[[], object], name: str) -> threading.Thread:
    """A thread that gets no SIGPIPE, because another thread may shut down its socket during a write."""
    creator = threading.get_native_id()

    def run() -> None:
        # A green thread shares its signal mask with the whole program.
        if hasattr(signal, "pthread_sigmask") and threading.get_native_id() != creator:
            signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGPIPE])
        work()

    return threading.Thread(target=run, name=name, daemon=True)


def _start_thread(work: Callable[[], object], name: str) -> threading.Thread | None:
    """Starts a thread. Returns None while Python exits, or at the system's limit on threads."""
    if sys.is_finalizing():
        return None  # Python 3.11 would wait forever for a new thread.
    thread = _new_thread(work, name)
    with _Suppress(RuntimeError):
        thread.start()
        return thread
    return None


def _running_loop() -> object:
    # It is slow to import asyncio, and without it there is no loop.
    with _Suppress(KeyError, AttributeError, RuntimeError):
        return sys.modules["asyncio"].get_running_loop()
    return None
