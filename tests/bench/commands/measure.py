"""Runs the trials of a row."""

import contextlib
import itertools
import math
import re
import shutil
import sys
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

from harness.commands import Failure

from .actions import Command, running_caller
from .link import slow_link
from .model import (
    FAR_FOLDER,
    FIXED,
    NEAR_FOLDER,
    OTHER_FOLDER,
    SECONDS_MAX,
    VALUE_BYTES,
    Case,
    Input,
    Job,
    Outcome,
    Server,
    Trial,
)
from .processes import Process, TimeLimitExceeded, processor_seconds, wait_until_quiet
from .stores import Etcd, Keva, Store

LINK_SECONDS_MAX = 10
SYNC_CALLS = ("fsync", "fdatasync", "syncfs", "sync", "sync_file_range", "msync")
SYNC_LOG = "syncs"
STRACE = ["strace", "--follow-forks", "--seccomp-bpf", f"--trace={','.join(SYNC_CALLS)}", "-o", SYNC_LOG]
# A trial and its commands write only here.
TRIAL_FOLDERS = (NEAR_FOLDER, FAR_FOLDER, "_services/", "rollout/")


class Costs(NamedTuple):
    """Processor time in seconds."""

    own: float
    baseline: float | None


class Counts(NamedTuple):
    requests: int
    # None if the client was running already, and so was not traced.
    client_syncs: int | None
    leader_syncs: int


@dataclass
class Row:
    small: Costs
    # None if the input cannot grow.
    large: Costs | None
    large_store_seconds: float
    # Infinite if the work was stopped after LINK_SECONDS_MAX.
    link_seconds: float
    counts: Counts


class Bench:
    """Starts each cluster and caller when a trial first needs it. They run until `stack` is closed."""

    def __init__(
        self, directory: Path, stack: contextlib.ExitStack, *, rounds: int, factor: int, other_keys: int
    ) -> None:
        self.directory, self.stack = directory, stack
        self.rounds, self.factor, self.other_keys = rounds, factor, other_keys
        self.serials = itertools.count()
        self.clusters: dict[tuple[bool, bool], Keva] = {}
        self.etcd: Etcd | None = None
        self.callers: dict[str, Process] = {}

    def keva(self, server: Server, is_large: bool = False) -> Keva:
        has_secret = server is Server.KEVA_WITH_SECRET
        if (has_secret, is_large) not in self.clusters:
            cluster = Keva(self.directory / f"keva-{next(self.serials)}", self.stack, has_secret)
            if is_large:
                keys = [f"{OTHER_FOLDER}{number:08}" for number in range(self.other_keys)]
                cluster.write(keys, "o" * VALUE_BYTES)
            self.clusters[has_secret, is_large] = cluster
        return self.clusters[has_secret, is_large]

    def empty_store(self, server: Server) -> Store:
        if server is not Server.ETCD:
            return self.keva(server)
        if self.etcd is None:
            self.etcd = Etcd(self.directory / f"etcd-{next(self.serials)}", self.stack)
        return self.etcd

    def caller(self, client: str) -> Process:
        if client not in self.callers or self.callers[client].poll() is not None:
            self.callers[client] = self.stack.enter_context(running_caller(client, self.directory))
        return self.callers[client]

    @contextlib.contextmanager
    def trial(self, job: Job, size: Input, store: Store) -> Iterator[Trial]:
        """Takes the job's steps. Afterwards, it removes the trial's processes, files and keys."""
        name = f"trial{next(self.serials):05}"
        directory = self.directory / name
        directory.mkdir()
        try:
            with contextlib.ExitStack() as stack:
                trial = Trial(
                    name=name,
                    input=size,
                    store=store,
                    port=store.leader_port,
                    directory=directory,
                    stack=stack,
                    empty_store=self.keva(Server.KEVA),
                    caller=self.caller,
                    seconds_max=SECONDS_MAX,
                )
                for step in job.steps:
                    step(trial)
                yield trial
        finally:
            # After Ctrl-C, a request to a node that hangs must not delay the exit.
            if not isinstance(sys.exception(), SystemExit):
                shutil.rmtree(directory)
                for folder in TRIAL_FOLDERS:
                    store.delete(folder)

    def cost(self, job: Job, size: Input, store: Store) -> float:
        """The processor time of the client and the nodes."""
        nodes = [] if job.server is Server.NONE else store.nodes
        with self.trial(job, size, store) as trial:
            work = ready(job, trial)
            before = processor_seconds(nodes)
            outcome = work()
            seconds = outcome.client_seconds + wait_until_quiet(nodes) - before
            verify(job, trial, outcome)
        return seconds

    def least_costs(self, case: Case, size: Input) -> Costs:
        """The case and its baseline take turns, so that both see the same load of the machine."""
        jobs = [case.job, case.baseline.job] if case.baseline else [case.job]
        rounds = [
            [self.cost(job, size, self.empty_store(job.server)) for job in jobs] for _ in range(self.rounds)
        ]
        least = [min(seconds) for seconds in zip(*rounds, strict=True)]
        return Costs(least[0], least[1] if case.baseline else None)

    def time_over_link(self, job: Job, size: Input) -> float:
        store = self.keva(job.server)
        with slow_link(store.leader_port) as port, self.trial(job, size, store) as trial:
            trial.port, trial.seconds_max = port, LINK_SECONDS_MAX
            try:
                outcome = ready(job, trial)()
            except TimeLimitExceeded:
                return math.inf
            verify(job, trial, outcome)
        return outcome.wall_seconds

    def count(self, job: Job, size: Input) -> Counts:
        store = self.keva(job.server)
        with self.trial(job, size, store) as trial:
            trial.launcher = STRACE
            work = ready(job, trial)
            before = store.counts()
            outcome = work()
            store.settle()
            after = store.counts()
            verify(job, trial, outcome)
            syncs = count_syncs(trial.directory / SYNC_LOG) if isinstance(job.action, Command) else None
        return Counts(after.requests - before.requests, syncs, after.leader_syncs - before.leader_syncs)

    def measure(self, case: Case) -> Row:
        job, large_input = case.job, case.input if case.input == FIXED else case.input.times(self.factor)
        large_store = self.keva(job.server, is_large=True)
        large_store.find_leader()
        for server in {job.server, case.baseline.job.server if case.baseline else job.server}:
            self.empty_store(server).find_leader()
            self.empty_store(server).drop_history()
        return Row(
            small=self.least_costs(case, case.input),
            large_store_seconds=min(self.cost(job, case.input, large_store) for _ in range(self.rounds)),
            large=None if case.input == FIXED else self.least_costs(case, large_input),
            counts=self.count(job, large_input),
            link_seconds=self.time_over_link(job, large_input),
        )


def ready(job: Job, trial: Trial) -> Callable[[], Outcome]:
    work = job.action.prepare(trial)
    trial.store.settle()
    return work


def verify(job: Job, trial: Trial, outcome: Outcome) -> None:
    if not job.check(trial, outcome.output):
        raise Failure(f"{job.action} has not done its work; its output begins with {outcome.output[:300]!r}")


def count_syncs(log: Path) -> int:
    return len(re.findall(rf"^\d+ +(?:{'|'.join(SYNC_CALLS)})\(", log.read_text(), re.MULTILINE))
