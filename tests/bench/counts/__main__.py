"""Parses the options, and prints the table."""

import argparse
import contextlib
import os
import random
import signal
import sys
import tempfile
from pathlib import Path

from commands.__main__ import STOP_SIGNALS, enter, stop
from harness.commands import Failure

from .callgrind import Profile
from .cases import CASES, Case
from .nodes import Nodes

# With --check, a count may exceed its record by this factor. Runs differ by up to 3 %.
RISE_MAX = 1.05
FUNCTIONS_SHOWN = 30


def chosen_cases(text: str) -> list[Case]:
    by_name = {case.name: case for case in CASES}
    names = [name.strip() for name in text.split(",")]
    for name in names:
        if name not in by_name:
            raise argparse.ArgumentTypeError(f"there is no row {name!r}; the rows are: {', '.join(by_name)}")
    return [by_name[name] for name in names]


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser("bench.sh", "see scripts/bench.sh --help", allow_abbrev=False)
    parser.add_argument("--only", type=chosen_cases, default=CASES)
    # A slow disk would change how many writes share a sync.
    parser.add_argument("--directory", type=Path, default=Path("/dev/shm"))
    parser.add_argument("--functions", action="store_true")
    parser.add_argument("--check", action="store_true")
    return parser.parse_args()


def measure(case: Case, directory: Path) -> Profile:
    random.seed(1)
    with contextlib.ExitStack() as stack:
        scratch = Path(stack.enter_context(tempfile.TemporaryDirectory(dir=directory)))
        nodes = Nodes(scratch, stack, case.nodes, case.has_token)
        return nodes.count(case.prepare(nodes, case.repetitions))


def print_functions(case: Case, profile: Profile) -> None:
    for name, instructions in profile.instructions.most_common(FUNCTIONS_SHOWN):
        print(f"{instructions // case.repetitions:28,}{profile.calls[name] / case.repetitions:8.1f}  {name}")


def print_table(cases: list[Case], directory: Path, shows_functions: bool) -> list[str]:
    """Returns the names of the rows that have risen above their record."""
    risen = []
    print(f"{'':14}{'instructions':>14}{'calls':>8}{'recorded':>10}")
    for case in cases:
        profile = measure(case, directory)
        instructions = profile.instructions.total() // case.repetitions
        if instructions == 0:
            raise Failure(f"Callgrind has counted nothing for {case.name}")
        calls = profile.calls.total() // case.repetitions
        recorded = "" if case.recorded is None else f"{case.recorded:10,}"
        print(f"{case.name:14}{instructions:14,}{calls:8}{recorded}", flush=True)
        if shows_functions:
            print_functions(case, profile)
        if case.recorded is not None and instructions >= case.recorded * RISE_MAX:
            risen.append(case.name)
    return risen


def main() -> None:
    options = parse_options()
    program = Path(os.environ["KEVA_BIN"]).resolve()
    for number in STOP_SIGNALS:
        signal.signal(number, stop)
    with tempfile.TemporaryDirectory(prefix="keva-counts-", dir=options.directory) as scratch:
        enter(Path(scratch), program)
        risen = print_table(options.only, Path(scratch), options.functions)
    if options.check and risen:
        names = " and ".join(risen)
        raise Failure(
            f"{names} rose by 5 % or more; find the cause with --functions, or record the new count"
        )


if __name__ == "__main__":
    try:
        main()
    except Failure as failure:
        sys.exit(f"bench.sh: {failure}")
