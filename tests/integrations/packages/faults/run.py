#!/usr/bin/env -S python3 -B
"""Python, asyncio, Node.js and `keva lock` use three secured nodes under kills, pauses and partitions.

Checks that the lock never has two holders, that no watch has a gap, that each mapping equals the keys, and
that each addition counts once. Needs root, iproute2, curl and Node.js. KEVA_BIN names the program.

Exits with 3 if no namespaces can be made. Exits with 1 if a check fails; the records and logs then stay.
"""

import argparse
import os
import random
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path

from check_changes import check_mappings, check_watches
from check_counters import check_counters
from check_coverage import check_coverage, count_all
from check_lock import check_fencing, check_holders
from findings import Finding
from planted_bugs import BUGS, Bug
from records import Records, group
from workers import install_worker, module_of
from workload import CLIENTS, KEVA_LOCK, KINDS

HERE = Path(__file__).resolve().parent
# The kernel ends all that a trial has started when the trial ends, or when this process does.
ISOLATE = [
    "setpriv",
    "--pdeathsig",
    "KILL",
    "unshare",
    "--kill-child",
    "--net",
    "--pid",
    "--fork",
    "--mount-proc",
]
FINDINGS_SHOWN = 5


def check_crashes(records: Records) -> Iterator[Finding]:
    for crash in records.of("crash"):
        yield Finding(crash["target"], "it ended by itself; see its log")


CHECKS: dict[str, Callable[[Records], Iterator[Finding]]] = {
    "holders": check_holders,
    "fencing": check_fencing,
    "watches": check_watches,
    "mappings": check_mappings,
    "counters": check_counters,
    "crashes": check_crashes,
}


def run_trial(directory: Path, schedule: str, seed: int = 0, minutes: float = 0) -> Records:
    environment = os.environ | {"KEVA_BIN": os.path.abspath(os.environ["KEVA_BIN"])}
    trial = [sys.executable, "-B", str(HERE / "trial.py"), schedule, str(seed), str(minutes)]
    if subprocess.run([*ISOLATE, *trial], cwd=directory, env=environment).returncode != 0:
        sys.exit(f"FAILED: the trial has not reached its end; see {directory}")
    return Records(directory)


def show_findings(check: str, findings: list[Finding]) -> None:
    for finding in findings[:FINDINGS_SHOWN]:
        print(f"FAILED: {check}: {finding.host}: {finding.text}")
    if len(findings) > FINDINGS_SHOWN:
        print(f"FAILED: {check}: and {len(findings) - FINDINGS_SHOWN} more")


def run_random(directory: Path, seed: int, minutes: float) -> bool:
    print(f"seed {seed}", flush=True)
    for kind in KINDS:
        install_worker(directory, f"{kind}-1")
        install_worker(directory, f"{kind}-2")
    records = run_trial(directory, "random", seed, minutes)

    faults = records.of("fault")
    print(f"faults: {len(faults)} of {len(group(faults, 'name'))} kinds; writes: {len(records.of('write'))}")
    for subject, by_kind in count_all(records).items():
        print(f"{subject}: {', '.join(f'{kind} {count}' for kind, count in sorted(by_kind.items())) or 0}")
    passed = True
    for name, check in (CHECKS | {"coverage": check_coverage}).items():
        findings = list(check(records))
        show_findings(name, findings)
        if findings:
            passed = False
    return passed


def run_bugs(directory: Path, schedule: str, bugs: list[Bug]) -> bool:
    """Each bug has a worker of its own. Workers without a bug meet the same faults, and must pass."""
    sound = [f"{kind}-sound" for kind in (*CLIENTS, KEVA_LOCK)]
    for worker in sound:
        install_worker(directory, worker)
    for bug in bugs:
        install_worker(directory, bug.worker, bug)
    records = run_trial(directory, schedule)
    findings = {name: list(check(records)) for name, check in CHECKS.items()}

    passed = True
    for bug in bugs:
        found = [finding for finding in findings[bug.check] if finding.host == bug.worker]
        if found:
            print(f"found by {bug.check}: {bug.worker}: {found[0].text}", flush=True)
        else:
            print(f"FAILED: the check of {bug.check} has not found {bug.worker}", flush=True)
            passed = False
    planted = {bug.worker for bug in bugs}
    for name, of_check in findings.items():
        unexpected = [finding for finding in of_check if finding.host not in planted]
        show_findings(name, unexpected)
        if unexpected:
            passed = False
    return passed


def run_planted(directory: Path) -> bool:
    passed = True
    for schedule in dict.fromkeys(bug.schedule for bug in BUGS):
        bugs = [bug for bug in BUGS if bug.schedule == schedule]
        if not run_bugs(directory / schedule, schedule, bugs):
            passed = False
    return passed


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument(
        "--minutes", type=float, default=10, help="default: 10; each fault occurs once in about 5"
    )
    parser.add_argument(
        "--seed", type=int, default=random.randrange(10**6), help="for the order of the faults"
    )
    mode = parser.add_mutually_exclusive_group()
    mode.add_argument("--planted", action="store_true", help="plant bugs in the clients; each must be found")
    mode.add_argument("--check", action="store_true", help="only check that each bug still fits the source")
    arguments = parser.parse_args()
    if not arguments.check and "KEVA_BIN" not in os.environ:
        parser.error("set KEVA_BIN to the path of the program keva")
    return arguments


def main() -> None:
    arguments = parse_arguments()
    if arguments.check or arguments.planted:
        for bug in BUGS:
            module_of(bug)
    if arguments.check:
        print(f"all {len(BUGS)} planted bugs of the packages fit the source")
        return
    if subprocess.run([*ISOLATE, "true"]).returncode != 0:
        print("cannot make namespaces; that needs root", file=sys.stderr)
        sys.exit(3)

    directory = Path(tempfile.mkdtemp(prefix="keva-faults-"))
    if arguments.planted:
        passed = run_planted(directory)
    else:
        passed = run_random(directory, arguments.seed, arguments.minutes)
    if not passed:
        sys.exit(f"FAILED: see {directory}")
    shutil.rmtree(directory)
    print("passed")


if __name__ == "__main__":
    main()
