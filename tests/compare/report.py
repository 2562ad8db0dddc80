"""Prints how the answers of two programs differ, and counts the differences that fail."""

import difflib

from differences import compare
from reasons import Changes, Known, explain
from session import Record

DIFF_LINES_MAX = 40
NOT_RUN = ["(not run)"]


def show(heading: str, diff: list[str]) -> None:
    print(heading, *diff[:DIFF_LINES_MAX], sep="\n    ")
    if len(diff) > DIFF_LINES_MAX:
        print(f"    ... and {len(diff) - DIFF_LINES_MAX} more lines; see --save")


def report_differences(old: Record, new: Record, known: list[Known]) -> tuple[Changes, int]:
    """Returns the changes that have a reason, and the number of cases that differ without one."""
    changes: Changes = {}
    count = 0
    first_cases: dict[str, str] = {}
    for case in old.answers | new.answers:
        fields: set[str] = set()
        diff = compare(old.answers.get(case, NOT_RUN), new.answers.get(case, NOT_RUN), fields)
        for name in sorted(fields):
            first_cases.setdefault(name, case)
        changes[case], unexplained = explain(case, diff, known)
        if unexplained:
            count += 1
            show(f"DIFFERENT {case}", unexplained if changes[case] else diff)

    for name, case in first_cases.items():
        print(f"new field {name}, first in {case}")
    for entry in known:
        cases = sum(entry.reason in by_reason for by_reason in changes.values())
        if cases:
            print(f"known, in {cases} cases: {entry.reason}")
    return changes, count


def report_wrong_answers(changes: Changes, recorded: Changes) -> int:
    """Returns the number of cases that have not changed exactly as their reasons state."""
    count = 0
    for case, found in changes.items():
        stated = recorded.get(case, {})
        if found == stated:
            continue
        count += 1
        lines: list[str] = []
        for reason in stated | found:
            lines += difflib.unified_diff(
                stated.get(reason, []), found.get(reason, []), f"recorded for: {reason}", "found", lineterm=""
            )
        show(f"NOT AS RECORDED {case}", lines)
    return count
