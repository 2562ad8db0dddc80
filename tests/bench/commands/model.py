"""The types of a row, and one trial of it."""

import contextlib
import enum
import shlex
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import NamedTuple, Protocol, TypeAlias

from .processes import Process
from .stores import Keva, Store

VALUE_BYTES = 100
FOLDERS = 10
SECONDS_MAX = 120
# A larger input would exceed the limits of a value and of a transaction.
FACTOR_MAX = 100
# The other keys of the large store sort between the two folders that a trial uses.
NEAR_FOLDER, OTHER_FOLDER, FAR_FOLDER = "app/", "other/", "zone/"

DEFAULT_TARGET = 3.0
ETCDCTL_TARGET = 0.5


class Input(NamedTuple):
    """The small input of a case. With the unit "bytes" it is one value, and otherwise a number of items."""

    size: int
    unit: str
    # Half of the keys sort before the other keys of the store, and half after them.
    is_scattered: bool = False
    # The large input of such a case is larger by this further factor, if the run has the full factor.
    growth: int = 1

    def times(self, factor: int) -> "Input":
        return self._replace(size=self.size * factor * (self.growth if factor == FACTOR_MAX else 1))


# For a command whose input cannot grow. It gets one key.
FIXED = Input(1, "")


@dataclass
class Trial:
    """One run of a job, with keys and a directory of its own."""

    name: str
    input: Input
    store: Store
    # The port that the timed work uses: the leader's, or that of the slow link.
    port: int
    directory: Path
    # Ends what the trial has started.
    stack: contextlib.ExitStack
    # A cluster without other keys, for preparations that would read all of them.
    empty_store: Keva
    # Returns the process that calls a package.
    caller: Callable[[str], Process]
    seconds_max: float
    # The words before a timed command, such as those that start strace.
    launcher: Sequence[str] = ()
    # What the steps have noted for the command line, such as a revision.
    notes: dict[str, object] = field(default_factory=dict)

    def __post_init__(self) -> None:
        is_one_value = self.input.unit == "bytes"
        self.count = 1 if is_one_value else self.input.size
        length = self.input.size if is_one_value else VALUE_BYTES
        # Equal lengths keep a command from telling the values apart without reading them.
        self.old_value, self.new_value = "x" * length, "y" * length
        self.prefix, self.far_prefix = f"{NEAR_FOLDER}{self.name}/", f"{FAR_FOLDER}{self.name}/"
        prefixes = [self.prefix, self.far_prefix] if self.input.is_scattered else [self.prefix]
        self.paths = [f"d{number % FOLDERS}/k{number:06}" for number in range(self.count)]
        self.keys = [prefixes[number % len(prefixes)] + path for number, path in enumerate(self.paths)]

    def direct(self) -> "Trial":
        """The same trial without the slow link and the launcher, for commands that are not timed."""
        return replace(self, port=self.store.leader_port, launcher=(), seconds_max=SECONDS_MAX)

    def expand(self, text: str) -> str:
        names = {"key": self.keys[0], "prefix": self.prefix, "far_prefix": self.far_prefix}
        return text.format(name=self.name, count=self.count, **names, **self.notes)

    def words(self, command: str) -> list[str]:
        return [self.expand(word) for word in shlex.split(command)]


class Outcome(NamedTuple):
    output: str
    # The processor time of the client alone.
    client_seconds: float
    wall_seconds: float


class Action(Protocol):
    def prepare(self, trial: Trial) -> Callable[[], Outcome]:
        """Does what is not timed, and returns the work that is."""


Step: TypeAlias = Callable[[Trial], None]
# Gets the output of the action, and tells whether the work was done.
Check: TypeAlias = Callable[[Trial, str], bool]


class Server(enum.Enum):
    """The cluster that a job uses. Its processor time counts as the job's."""

    KEVA = enum.auto()
    KEVA_WITH_SECRET = enum.auto()
    ETCD = enum.auto()
    NONE = enum.auto()


class Job(NamedTuple):
    steps: Sequence[Step]
    action: Action
    check: Check
    server: Server = Server.KEVA


class Baseline(NamedTuple):
    name: str
    job: Job
    # The highest ratio to the baseline that is not marked.
    target: float = DEFAULT_TARGET


class Case(NamedTuple):
    name: str
    input: Input
    job: Job
    baseline: Baseline | None = None
    # The user asks for all keys, so the work may grow with the store.
    reads_whole_store: bool = False
