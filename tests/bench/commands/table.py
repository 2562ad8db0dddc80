"""Formats the table, one row at a time."""

import math
from collections.abc import Sequence

from .link import ROUND_TRIP_SECONDS
from .measure import LINK_SECONDS_MAX, Costs, Row
from .model import DEFAULT_TARGET, FIXED, Case

MARK = "!"
# The two lines of each heading, and the column's format.
COLUMNS = [
    ("", "", "<24"),
    ("small", "input", "<12"),
    ("small", "ms", ">7"),
    ("large", "ms", ">8"),
    ("large ", "store ms ", ">9"),
    ("link", "ms", ">7"),
    ("", "requests", ">8"),
    ("client", "syncs", ">6"),
    ("leader", "syncs", ">6"),
    ("", "baseline", "<17"),
    ("small ", "ratio ", ">7"),
    ("large ", "ratio ", ">7"),
    ("", "target", ">6"),
]


def line(cells: Sequence[object]) -> str:
    return "  ".join(
        format(str(cell), column[2]) for cell, column in zip(cells, COLUMNS, strict=True)
    ).rstrip()


def heading(factor: int, other_keys: int, rounds: int) -> str:
    return f"""\
small        processor time of the client and three nodes in an empty store; least of {rounds} rounds
large        the same for {factor} times the input; with the full factor, 100,000 keys for a whole folder
large store  the same for the small input beside {other_keys:,} other keys
link         wall time for the large input, with {ROUND_TRIP_SECONDS * 1000:.0f} ms for each round trip
requests     for the large input, as are the syncs
ratio        processor time, divided by that of the baseline
{MARK}            above its target; for the large store, that is {DEFAULT_TARGET:g} times the empty one

{line([column[0] for column in COLUMNS])}
{line([column[1] for column in COLUMNS])}"""


def marked(text: str, is_missed: bool) -> str:
    return text + (MARK if is_missed else " ")


def ratio(case: Case, costs: Costs | None) -> str:
    if case.baseline is None or costs is None or costs.baseline is None:
        return "- "
    value = costs.own / costs.baseline
    return marked(f"{value:.2f}", value > case.baseline.target)


def format_row(case: Case, row: Row) -> str:
    grows_with_store = row.large_store_seconds > DEFAULT_TARGET * row.small.own
    link = f">{LINK_SECONDS_MAX * 1000}" if math.isinf(row.link_seconds) else f"{row.link_seconds * 1000:.0f}"
    return line(
        [
            case.name,
            "-" if case.input == FIXED else f"{case.input.size} {case.input.unit}",
            f"{row.small.own * 1000:.2f}",
            f"{row.large.own * 1000:.2f}" if row.large else "-",
            marked(f"{row.large_store_seconds * 1000:.2f}", grows_with_store and not case.reads_whole_store),
            link,
            row.counts.requests,
            "-" if row.counts.client_syncs is None else row.counts.client_syncs,
            row.counts.leader_syncs,
            case.baseline.name if case.baseline else "-",
            ratio(case, row.small),
            ratio(case, row.large),
            f"{case.baseline.target:g}" if case.baseline else "-",
        ]
    )
