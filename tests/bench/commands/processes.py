"""Starts and ends child processes, and reads their processor time."""

import contextlib
import os
import signal
import subprocess
import threading
import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import IO, TypeAlias

Process: TypeAlias = subprocess.Popen[str]
Stream: TypeAlias = IO[str] | int

QUIET_INTERVAL_SECONDS = 0.004
QUIET_SHARE_OF_A_CORE = 0.05
QUIET_WAIT_SECONDS_MAX = 1


class TimeLimitExceeded(Exception):
    """A process was killed because it took too long."""


@contextlib.contextmanager
def running(
    words: Sequence[str],
    directory: Path,
    variables: dict[str, str] | None = None,
    *,
    stdin: Stream = subprocess.DEVNULL,
    stdout: Stream = subprocess.DEVNULL,
    stderr: Stream | None = None,
) -> Iterator[Process]:
    """Runs a process in a session of its own, and kills its group at the end of the block."""
    with subprocess.Popen(
        words,
        cwd=directory,
        env=os.environ | (variables or {}),
        stdin=stdin,
        stdout=stdout,
        stderr=stderr,
        text=True,
        start_new_session=True,
    ) as process:
        try:
            yield process
        finally:
            signal_group(process, signal.SIGKILL)
            process.wait()


def signal_group(process: Process, number: signal.Signals) -> None:
    # After a wait, the ID may belong to another process.
    if process.returncode is None:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, number)


@contextlib.contextmanager
def time_limit(process: Process, seconds: float) -> Iterator[None]:
    """Kills the process if the block takes longer, and then raises `TimeLimitExceeded`."""
    expired = threading.Event()

    def expire() -> None:
        expired.set()
        signal_group(process, signal.SIGKILL)

    timer = threading.Timer(seconds, expire)
    timer.daemon = True
    timer.start()
    try:
        yield
    finally:
        timer.cancel()
    if expired.is_set():
        process.wait()
        raise TimeLimitExceeded(f"no result after {seconds} seconds")


def wait_for_exit(process: Process) -> float:
    """Returns the processor time of the process, with that of the children that it has waited for."""
    _, status, usage = os.wait4(process.pid, 0)
    process.returncode = os.waitstatus_to_exitcode(status)
    return usage.ru_utime + usage.ru_stime


def processor_seconds(processes: Sequence[Process]) -> float:
    """The processor time of running processes. /proc counts only in steps of 10 ms."""
    # Python lacks clock_getcpuclockid(3). This is the clock ID that it returns on Linux.
    return sum(time.clock_gettime(~process.pid << 3 | 2) for process in processes)


def wait_until_quiet(processes: Sequence[Process]) -> float:
    """Waits for work that follows an answer, such as that of followers. Returns the processor time then."""
    deadline = time.monotonic() + QUIET_WAIT_SECONDS_MAX
    seconds = processor_seconds(processes)
    while processes and time.monotonic() < deadline:
        time.sleep(QUIET_INTERVAL_SECONDS)
        before, seconds = seconds, processor_seconds(processes)
        if seconds - before < QUIET_INTERVAL_SECONDS * QUIET_SHARE_OF_A_CORE:
            break
    return seconds
