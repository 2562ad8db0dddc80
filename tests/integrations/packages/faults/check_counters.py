"""Judges the counters.

Each has one writer, which adds 1 at a time, and takes a new counter after an error. So only the last addition
can be uncertain, and no uncertain addition hides one that has counted twice.
"""

from collections.abc import Iterator

from findings import Finding
from records import Record, Records, group

# What the last record of a counter allows beyond the acknowledged additions.
# After "adding", the worker was killed before it had the answer.
EXTRA = {"added": [0], "refused": [0], "uncertain": [0, 1], "adding": [0, 1]}


def judge_counter(key: str, additions: list[Record], final: int) -> str | None:
    sums = [addition["sum"] for addition in additions if addition["outcome"] == "added"]
    for expected, found in enumerate(sums, start=1):
        if found != expected:
            return f"addition {expected} to {key} returned {found}"
    outcome = additions[-1]["outcome"]
    if final - len(sums) not in EXTRA[outcome]:
        return f"{key} is {final} after {len(sums)} acknowledged additions; the last outcome was '{outcome}'"
    return None


def check_counters(records: Records) -> Iterator[Finding]:
    final = records.of("end")[0]["counters"]
    for key, additions in group(records.of("addition"), "key").items():
        problem = judge_counter(key, additions, int(final.get(key, "0")))
        if problem:
            yield Finding(additions[0]["host"], problem)
