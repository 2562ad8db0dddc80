"""The work that is timed: a command, a change under a running command, or a call of a package."""

import contextlib
import json
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import NamedTuple

from harness.commands import Failure, wait_for

from .model import Outcome, Trial
from .processes import (
    Process,
    processor_seconds,
    running,
    signal_group,
    time_limit,
    wait_for_exit,
    wait_until_quiet,
)

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[2]
POLL_SECONDS = 0.002


class Command(NamedTuple):
    """A command line, with the placeholders of `Trial.expand`. No shell reads it."""

    line: str
    # The file for standard input, in the trial's directory.
    stdin: str = "/dev/null"
    # The command does not exit by itself. It is stopped when it has printed the new value of each key.
    is_watch: bool = False

    def prepare(self, trial: Trial) -> Callable[[], Outcome]:
        return lambda: self.run(trial)

    def run(self, trial: Trial) -> Outcome:
        words = [*trial.launcher, *trial.words(self.line)]
        variables = trial.store.variables(trial.port)
        errors = trial.directory / "errors"
        started = time.monotonic()
        with (
            (trial.directory / self.stdin).open() as stdin,
            errors.open("w") as stderr,
            running(
                words, trial.directory, variables, stdin=stdin, stdout=subprocess.PIPE, stderr=stderr
            ) as process,
            time_limit(process, trial.seconds_max),
        ):
            assert process.stdout is not None
            output = read_events(process, trial) if self.is_watch else process.stdout.read()
            seconds = wait_for_exit(process)
            wall_seconds = time.monotonic() - started
        if process.returncode != 0 and not (self.is_watch and process.returncode == -signal.SIGKILL):
            raise Failure(f"exit code {process.returncode} from {' '.join(words)}: {errors.read_text()}")
        return Outcome(output, seconds, wall_seconds)


def read_events(process: Process, trial: Trial) -> str:
    assert process.stdout is not None
    lines, missing = [], trial.count
    while missing and (line := process.stdout.readline()):
        lines.append(line)
        missing -= trial.new_value in line
    signal_group(process, signal.SIGKILL)
    return "".join(lines)


class PulledChange(NamedTuple):
    """One write, until a running command has brought it to the directory `copy`."""

    line: str

    def prepare(self, trial: Trial) -> Callable[[], Outcome]:
        words, variables = trial.words(self.line), trial.store.variables(trial.port)
        puller = trial.stack.enter_context(running(words, trial.directory, variables, stdout=subprocess.PIPE))
        file = trial.directory / "copy" / trial.paths[0]

        def wait_for_reload() -> None:
            assert puller.stdout is not None
            with time_limit(puller, trial.seconds_max):
                is_reloaded = "reloaded\n" in puller.stdout
            if not is_reloaded:
                raise Failure(f"{self.line} has exited")

        def change(value: str) -> Outcome:
            before, started = wait_until_quiet([puller]), time.monotonic()
            trial.store.write(trial.keys[:1], value)
            wait_for("the file has changed", lambda: file.read_text() == value, POLL_SECONDS)
            wall_seconds = time.monotonic() - started
            wait_for_reload()
            return Outcome(file.read_text(), wait_until_quiet([puller]) - before, wall_seconds)

        wait_for_reload()
        # After the first change, the command's watch is certain to be open.
        change("first")
        return lambda: change(trial.new_value)


class Call(NamedTuple):
    """A call of a package, in a process that is running already. caller.py describes the messages."""

    client: str
    method: str

    def prepare(self, trial: Trial) -> Callable[[], Outcome]:
        caller = trial.caller(self.client)

        def ask(message: object) -> str:
            assert caller.stdin is not None and caller.stdout is not None
            with time_limit(caller, trial.seconds_max):
                print(json.dumps(message), file=caller.stdin, flush=True)
                answer: str = caller.stdout.readline()
            if not answer:
                raise Failure(f"exit code {caller.wait()} from the caller for {self.client}")
            return answer.strip()

        def call() -> Outcome:
            before, started = processor_seconds([caller]), time.monotonic()
            output = ask("call")
            wall_seconds = time.monotonic() - started
            return Outcome(output, wait_until_quiet([caller]) - before, wall_seconds)

        order = {"method": self.method, "port": trial.port, "prefix": trial.prefix, "keys": trial.keys}
        ask(order | {"value": trial.new_value, "revision": trial.notes.get("old_revision", 0)})
        wait_until_quiet([caller])
        return call


@contextlib.contextmanager
def running_caller(client: str, directory: Path) -> Iterator[Process]:
    words = [sys.executable, "-B", "-m", "commands.caller", client]
    if client == "node":
        shutil.copy(HERE / "caller.mjs", directory)
        shutil.copytree(ROOT / "src/packages/node", directory, dirs_exist_ok=True)
        words = ["node", "caller.mjs"]
    variables = {"PYTHONPATH": f"{ROOT}/src/packages/python:{HERE.parent}"}
    with running(words, directory, variables, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        yield process
