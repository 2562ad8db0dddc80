"""Counts what has happened. The other checks prove nothing about a run in which too little did."""

from collections import Counter
from collections.abc import Iterator

from check_lock import late_work, read_holds
from findings import Finding
from records import Record, Records, group
from workload import CLIENTS, KINDS, kind_of


def count_resumptions(events: list[Record], node_kills: list[Record]) -> int:
    """A lower bound: a watch that outlasts a kill of each node without a reset has resumed at least once."""
    count = 0
    killed: set[str] = set()
    for record in sorted(events + node_kills, key=lambda record: record["time"]):
        if record["kind"] == "kill":
            killed.add(record["target"])
        elif record["event"] == "reset":
            killed.clear()
        elif len(killed) == 3:
            count += 1
            killed.clear()
    return count


def count_locks(records: Records, counts: dict[str, Counter[str]]) -> None:
    holds = read_holds(records)
    counts["holds"] = Counter(kind_of(hold.host) for hold in holds)
    counts["lost locks"] = Counter(kind_of(record["host"]) for record in records.of("lost"))
    counts["late holders"] = Counter(kind_of(hold.host) for hold, _, _ in late_work(holds))


def count_watches(records: Records, counts: dict[str, Counter[str]]) -> None:
    node_kills = [kill for kill in records.of("kill") if kind_of(kill["target"]) not in KINDS]
    for name in ("events", "resets", "resumptions"):
        counts[name] = Counter()
    for events in group(records.of("event"), "process").values():
        kind = kind_of(events[0]["host"])
        counts["events"][kind] += len(events)
        # Each watch begins with a reset.
        counts["resets"][kind] += sum(event["event"] == "reset" for event in events[1:])
        counts["resumptions"][kind] += count_resumptions(events, node_kills)
    counts["copies of mappings"] = Counter(kind_of(record["host"]) for record in records.of("mapping"))


def count_all(records: Records) -> dict[str, Counter[str]]:
    """By subject, and by kind of worker."""
    counts: dict[str, Counter[str]] = {}
    count_locks(records, counts)
    count_watches(records, counts)
    by_outcome = group(records.of("addition"), "outcome")
    for name, outcome in (("additions", "added"), ("uncertain additions", "uncertain")):
        counts[name] = Counter(kind_of(record["host"]) for record in by_outcome.get(outcome, []))
    return counts


def check_coverage(records: Records) -> Iterator[Finding]:
    injected = {fault["name"] for fault in records.of("fault")}
    for name in records.of("catalogue")[0]["faults"]:
        if name not in injected:
            yield Finding("trial", f"this fault did not occur: {name}")

    counts = count_all(records)
    # Whether a paused holder works once more before it is told is a race, and either result is right.
    del counts["late holders"]
    for subject, by_kind in counts.items():
        for kind in KINDS if subject in ("holds", "lost locks") else CLIENTS:
            if by_kind[kind] == 0:
                yield Finding(kind, f"no {subject}")
