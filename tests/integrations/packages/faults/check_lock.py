"""Judges the holders of the lock."""

import itertools
from collections.abc import Iterator
from dataclasses import dataclass

from findings import Finding
from records import Record, Records, group

# After a pause, a process gets this long to notice that its lock is gone.
WAKING_SECONDS = 2.0


@dataclass(frozen=True)
class Hold:
    host: str
    fencing_number: int
    # The records of the work that the holder did before it released the lock, or was told of the loss.
    work: list[Record]

    @property
    def start(self) -> float:
        return float(self.work[0]["time"])

    @property
    def end(self) -> float:
        return float(self.work[-1]["time"])

    def __str__(self) -> str:
        return f"{self.host} (number {self.fencing_number}, from {self.start:.3f} to {self.end:.3f})"


def read_holds(records: Records) -> list[Hold]:
    holds = []
    for work in group(records.of("work"), "hold").values():
        holds.append(Hold(work[0]["host"], work[0]["fencing_number"], work))
    return sorted(holds, key=lambda hold: hold.start)


class Pauses:
    def __init__(self, records: Records) -> None:
        self.pairs = list(zip(records.of("pause"), records.of("resume"), strict=False))

    def excuse(self, host: str, missed: float, acted: float) -> bool:
        """Whether the host was paused before the time `missed`, and had only just woken at `acted`."""
        for pause, resume in self.pairs:
            if (
                pause["target"] == host
                and pause["time"] <= missed
                and acted <= resume["time"] + WAKING_SECONDS
            ):
                return True
        return False


def late_work(holds: list[Hold]) -> Iterator[tuple[Hold, Hold, list[Record]]]:
    """Each hold that went on after one with a higher number had begun, that one, and the work since."""
    by_number = sorted(holds, key=lambda hold: hold.fencing_number)
    for lower, higher in itertools.combinations(by_number, 2):
        if lower.start <= higher.end and higher.start <= lower.end:
            yield lower, higher, [work for work in lower.work if work["time"] >= higher.start]


def check_holders(records: Records) -> Iterator[Finding]:
    """Only the holder with the lower number can be excused, so a paused holder with the higher one fails."""
    pauses = Pauses(records)
    for lower, higher, work in late_work(read_holds(records)):
        if not pauses.excuse(lower.host, missed=higher.start, acted=lower.end):
            yield Finding(lower.host, f"{lower} worked beside {higher}")
        elif any(record["is_held"] for record in work):
            # The client reads the clock for this answer, so a pause is no excuse.
            yield Finding(lower.host, f"{lower} was told that it holds the lock beside {higher}")


def check_fencing(records: Records) -> Iterator[Finding]:
    pauses = Pauses(records)
    for earlier, later in itertools.combinations(read_holds(records), 2):
        if later.fencing_number > earlier.fencing_number:
            continue
        # A process can be paused between its grant and its first work.
        was_paused = pauses.excuse(later.host, missed=earlier.start, acted=later.start)
        if later.fencing_number == earlier.fencing_number or not was_paused:
            yield Finding(later.host, f"{later} came after {earlier}")
