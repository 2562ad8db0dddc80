"""The drill. scripts/drill.sh starts it as process 1 of new namespaces, and describes the options."""

import argparse
import random
import sys
import time
from collections import defaultdict
from pathlib import Path
from statistics import median
from subprocess import TimeoutExpired

from faults import FAULTS, TIMED, Fault
from hosts import Failure, Host, make_switch
from observer import Observer, clock_time
from services import ADDRESS, KEEPALIVED, WORKER, Services
from verdict import DUE_SECONDS, calm_periods, judge_holders, judge_job

JOB_PERIODS = (10, 60)
# After this many faults, one short period of the job has none.
FAULTS_BETWEEN_RESTS = 8
BEHIND_KEEPALIVED_SECONDS_MAX = 1.0
# For each single measurement. A lock that was not released at shutdown would last at least 2.5 seconds.
SECONDS_MAX = {
    ("active-stop", ADDRESS): 1.0,
    ("active-reboot", ADDRESS): 2.0,
    ("blackout", "blog"): 5.0,
    ("blackout", "nginx"): 5.0,
}


class Drill:
    def __init__(self, services: Services, seed: int) -> None:
        self.services = services
        self.observer = services.observer
        self.dice = random.Random(seed)
        # By phase, fault and subject.
        self.times: dict[tuple[str, str, str], list[float]] = defaultdict(list)

    def inject(self, phase: str, name: str) -> None:
        fault = Fault(self.services, random.Random(self.dice.random()))
        print(clock_time(time.time()), name, end="")
        self.observer.record("drill", "fault", name)
        FAULTS[name](fault)
        self.observer.record("drill", "repaired", name)
        for subject, seconds in fault.times.items():
            self.times[phase, name, subject].append(seconds)
            print(f"; {subject} {seconds:.2f} s", end="")

        repaired_at = time.monotonic()
        # Not always: a new version would hide that a host has missed the one before.
        if self.dice.choice([True, False]):
            self.services.publish()
        self.services.await_recovery()
        print(f"; recovered in {time.monotonic() - repaired_at:.1f} s")

    def random_faults(self, names: list[str], minutes: float) -> None:
        started = time.monotonic()
        deck: list[str] = []
        count = 0
        while time.monotonic() < started + minutes * 60:
            if not deck:
                deck = self.dice.sample(names, len(names))
            self.inject("random", deck.pop())
            count += 1
            if count % FAULTS_BETWEEN_RESTS == 0:
                rest(min(JOB_PERIODS))
        print(f"{count} random faults in {(time.monotonic() - started) / 60:.1f} minutes")

    def run(self, options: argparse.Namespace) -> None:
        self.services.install(options.plant)
        self.observer.record("drill", "repaired", "set-up")
        for name in TIMED:
            if name in options.faults:
                for _ in range(options.rounds):
                    self.inject("rounds", name)
        self.random_faults(options.faults, options.minutes)

        # A standby that hangs would be an active unit too.
        for host in self.services.hosts:
            self.services.move(ADDRESS, host)
            self.services.move(WORKER, host)
        if not calm_periods(self.observer.events, max(JOB_PERIODS), time.time()):
            rest(max(JOB_PERIODS))
        self.services.await_recovery()

    def judge_times(self) -> list[str]:
        problems = []
        for (phase, name, subject), times in sorted(self.times.items()):
            line = f"{phase}, {name}, {subject}: median {median(times):.2f} s of {len(times)}"
            line += f" ({min(times):.2f} to {max(times):.2f})"
            print(line)
            limit = SECONDS_MAX.get((name, subject))
            if limit and max(times) > limit:
                problems.append(f"{line}; the limit is {limit} s")
        return problems

    def judge_takeovers(self) -> list[str]:
        """Over both phases: a short random one has too few power cuts for a median."""
        medians = {}
        for subject in (ADDRESS, KEEPALIVED):
            times = self.times.get(("rounds", "active-power", subject), [])
            times = times + self.times.get(("random", "active-power", subject), [])
            if not times:
                return []
            medians[subject] = median(times)

        behind = medians[ADDRESS] - medians[KEEPALIVED]
        if behind <= BEHIND_KEEPALIVED_SECONDS_MAX:
            return []
        return [f"after a power cut, the address answered {behind:.2f} s later than keepalived's"]

    def judge(self) -> list[str]:
        events = list(self.observer.events)
        problems = self.judge_times() + self.judge_takeovers()
        problems += judge_holders(events, ADDRESS) + judge_holders(events, WORKER)
        # Only for its figures.
        judge_holders(events, KEEPALIVED)
        for period in JOB_PERIODS:
            problems += judge_job(events, period, time.time())
        if not self.observer.thread.is_alive():
            problems.append("the observer has failed, so events are missing; see above")
        return problems


def rest(period: int) -> None:
    time.sleep(-time.time() % period + DUE_SECONDS)


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="drill.sh", usage="see scripts/drill.sh --help")
    parser.add_argument("directory", type=Path)
    parser.add_argument("group", type=Path)
    parser.add_argument("--minutes", type=float, default=5)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seed", type=int, default=random.randrange(1_000_000))
    parser.add_argument("--faults", type=lambda text: text.split(","), default=list(FAULTS))
    parser.add_argument("--plant", action="append", default=[])
    options = parser.parse_args()
    for name in options.faults:
        if name not in FAULTS:
            parser.error(f"there is no fault {name}; choose from {', '.join(FAULTS)}")
    return options


def main() -> int:
    options = parse_options()
    directory = options.directory
    logs = directory / "logs"
    print(f"seed {options.seed}; setting up three hosts")
    make_switch()
    observer = Observer(directory / "run/shared/observer", logs / "events")
    hosts = [Host(number, directory, options.group, observer) for number in (1, 2, 3)]
    drill = Drill(Services(directory / "run", hosts, observer), options.seed)

    problems = []
    try:
        drill.run(options)
    except (Failure, TimeoutExpired) as failure:
        problems.append(str(failure))
    finally:
        print()
        problems += drill.judge()
        for host in hosts:
            (logs / host.name).write_text(host.journal())

    for problem in problems:
        print(f"FAILED: {problem}")
    print(f"seed {options.seed} has {'failed' if problems else 'passed'}; the logs are in {logs}")
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main())
