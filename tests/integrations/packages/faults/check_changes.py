"""Judges the watches and the mappings by the writer's records, which have every change of the prefix."""

import bisect
from collections.abc import Iterator

from findings import Finding
from records import Record, Records, group
from workload import STEP_KEY


class History:
    def __init__(self, records: Records) -> None:
        self.writes = records.of("write")
        self.revisions = [write["revision"] for write in self.writes]
        # The keys after each number of writes.
        self.states: list[dict[str, str]] = [{}]
        for write in self.writes:
            merged = self.states[-1] | write["changes"]
            self.states.append({key: value for key, value in merged.items() if value is not None})


class Mismatch(Exception):
    """A watch has delivered something else than the next change."""


class Replay:
    """Follows one watch through the history."""

    def __init__(self, history: History) -> None:
        self.history = history
        # The number of writes that the watch has begun to deliver, and what is left of the last one.
        self.position = 0
        self.left: dict[str, str | None] = {}
        # The keys between a reset and its sync.
        self.listing: dict[str, str] | None = None

    def take(self, event: Record) -> None:
        if event["event"] == "reset":
            self.listing = {}
        elif event["event"] == "sync":
            self.take_sync(event["revision"])
        elif self.listing is None:
            self.take_change(event)
        elif event["event"] != "put" or event["key"] in self.listing:
            raise Mismatch(f"the list after a reset has an extra {event['event']} of {event['key']}")
        else:
            self.listing[event["key"]] = event["value"]

    def take_sync(self, revision: int) -> None:
        self.position = bisect.bisect_right(self.history.revisions, revision)
        if self.listing != self.history.states[self.position]:
            raise Mismatch(f"the list at revision {revision} is not that of the keys: {self.listing}")
        self.listing = None
        self.left = {}

    def take_change(self, event: Record) -> None:
        if not self.left and self.position < len(self.history.writes):
            self.left = dict(self.history.writes[self.position]["changes"])
            self.position += 1

        revision = self.history.revisions[self.position - 1]
        if event["revision"] != revision or (event["key"], event["value"]) not in self.left.items():
            found = f"{event['event']} of {event['key']} at revision {event['revision']}"
            raise Mismatch(f"got the {found}, but the next changes were {self.left} at revision {revision}")
        del self.left[event["key"]]

    def is_complete(self) -> bool:
        return self.listing is None and not self.left and self.position == len(self.history.writes)


def last_processes(records: Records) -> dict[str, str]:
    """The process of each worker that ran until the end."""
    return {start["host"]: start["process"] for start in records.of("start")}


def check_watches(records: Records) -> Iterator[Finding]:
    history = History(records)
    events = group(records.of("event"), "process")
    survivors = last_processes(records).values()
    for start in records.of("start"):
        replay = Replay(history)
        try:
            for event in events.get(start["process"], []):
                replay.take(event)
        except Mismatch as mismatch:
            yield Finding(start["host"], str(mismatch))
            continue
        if start["process"] in survivors and not replay.is_complete():
            yield Finding(
                start["host"], f"the watch ended at write {replay.position} of {len(history.writes)}"
            )


def check_mappings(records: Records) -> Iterator[Finding]:
    history = History(records)
    copies = group(records.of("mapping"), "process")
    # A kill or a reset would erase an error before the end, so each copy must equal an earlier state.
    for copies_of_process in copies.values():
        for copy in copies_of_process:
            step = int(copy["keys"].get(STEP_KEY, "0"))
            if copy["keys"] != history.states[step]:
                wrong = sorted(copy["keys"].items() ^ history.states[step].items())
                yield Finding(copy["host"], f"after write {step}, the mapping differed in {wrong[:4]}")
                break

    keys = records.of("end")[0]["keys"]
    for host, process in last_processes(records).items():
        if process not in copies or copies[process][-1]["keys"] != keys:
            yield Finding(host, "the mapping ended different from the keys")
