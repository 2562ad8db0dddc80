"""Reads the options, and prints the report. scripts/bench.sh --help describes the options."""

import argparse
import contextlib
import os
import platform
import signal
import sys
import tempfile
import time
from pathlib import Path
from typing import NoReturn

from harness.commands import Failure, enter_home, run

from . import table
from .actions import ROOT
from .cases import COMMAND_CASES
from .coverage import WITHOUT_ROW, check_coverage, is_named
from .measure import Bench
from .model import FACTOR_MAX, Case
from .package_cases import PACKAGE_CASES
from .processes import TimeLimitExceeded

CASES = [*COMMAND_CASES, *PACKAGE_CASES]
STOP_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)


def positive(text: str) -> int:
    if not text.isdecimal() or int(text) == 0:
        raise argparse.ArgumentTypeError(f"{text} is not a positive integer")
    return int(text)


def chosen_cases(text: str) -> list[Case]:
    names = [name.strip() for name in text.split(",")]
    for name in names:
        if not any(is_named(case.name, name) for case in CASES):
            rows = ", ".join(case.name for case in CASES)
            raise argparse.ArgumentTypeError(f"there is no row {name!r}; the rows are: {rows}")
    return [case for case in CASES if any(is_named(case.name, name) for name in names)]


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser("bench.sh", "see scripts/bench.sh --help", allow_abbrev=False)
    parser.add_argument("--only", type=chosen_cases, default=CASES)
    parser.add_argument("--directory", type=Path, default=ROOT / "target/tmp")
    parser.add_argument("--other-keys", type=positive, default=100_000)
    parser.add_argument("--factor", type=positive, default=FACTOR_MAX)
    parser.add_argument("--rounds", type=positive, default=3)
    options = parser.parse_args()
    if options.factor > FACTOR_MAX:
        parser.error(f"--factor takes at most {FACTOR_MAX}")
    return options


def stop(number: int, _: object) -> NoReturn:
    # A second signal must not interrupt the cleanup.
    for each in STOP_SIGNALS:
        signal.signal(each, signal.SIG_IGN)
    sys.exit(128 + number)


def enter(scratch: Path, program: Path) -> None:
    """Later commands find the measured program as `keva`, and get none of the user's settings."""
    enter_home(scratch)
    (scratch / "bin").mkdir()
    (scratch / "bin/keva").symlink_to(program)
    os.environ["PATH"] = f"{scratch / 'bin'}:{os.environ['PATH']}"


def print_machine(directory: Path) -> None:
    versions = [run(program, "--version").splitlines()[0] for program in ("keva", "etcd", "node")]
    print("{}, {}, Node.js {}, Python {}".format(*versions, platform.python_version()))
    file_system = run("df", "--output=fstype", directory).split()[-1]
    print(f"{os.cpu_count()} cores, load average {os.getloadavg()[0]:.1f}, {file_system} in {directory}\n")


def print_report(bench: Bench, cases: list[Case]) -> bool:
    """Returns whether all cases have worked. A missed target is no failure."""
    started, missed, failed = time.monotonic(), [], []
    print(table.heading(bench.factor, bench.other_keys, bench.rounds), flush=True)
    for case in cases:
        try:
            text = table.format_row(case, bench.measure(case))
        except (Failure, TimeLimitExceeded, OSError) as error:
            failed.append(case.name)
            print(f"{case.name}  FAILED: {str(error).strip()}", flush=True)
            continue
        if table.MARK in text:
            missed.append(case.name)
        print(text, flush=True)
    print("\nCommands without a row:")
    for reason, commands in WITHOUT_ROW.items():
        print(f"  {', '.join(commands)}. {reason}.")
    print(f"\nAbove a target: {', '.join(missed) or 'none'}")
    if failed:
        print(f"FAILED: {', '.join(failed)}")
    print(f"The table took {time.monotonic() - started:.0f} s.")
    return not failed


def main() -> None:
    options = parse_options()
    program, directory = Path(os.environ["KEVA_BIN"]).resolve(), options.directory.resolve()
    directory.mkdir(parents=True, exist_ok=True)
    for number in STOP_SIGNALS:
        signal.signal(number, stop)
    with contextlib.ExitStack() as stack:
        scratch = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="keva-bench-", dir=directory)))
        enter(scratch, program)
        check_coverage()
        print_machine(directory)
        bench = Bench(
            scratch, stack, rounds=options.rounds, factor=options.factor, other_keys=options.other_keys
        )
        sys.exit(0 if print_report(bench, options.only) else 1)


if __name__ == "__main__":
    try:
        main()
    except Failure as failure:
        sys.exit(f"bench.sh: {failure}")
