"""The types of arguments and results."""

from __future__ import annotations

from collections.abc import Iterable
from datetime import timedelta
from typing import IO, Any, Literal, NamedTuple

Parameter = str | int | float | timedelta | None
Value = str | bytes | bytearray | memoryview | IO[bytes] | IO[str] | Iterable[bytes]


class Answer(NamedTuple):
    """The response to a request: its HTTP status, its body, and its revision (0 if it has none)."""

    status: int
    value: bytes
    revision: int


class Item(NamedTuple):
    """One key from `Keva.list`, with its value and the revision of its last change."""

    key: str
    value: bytes
    revision: int


class Outcome(NamedTuple):
    """The result of a transaction.

    `succeeded` says whether all conditions were true. `results` has an item for each operation that ran.
    """

    succeeded: bool
    revision: int
    results: list[dict[str, Any]]


class Event(NamedTuple):
    """One event of a watch.

    "put" and "delete" report a change; an expiry is a "delete". After "reset", forget all keys: a "put"
    follows for each existing key, and then "sync".
    """

    kind: Literal["reset", "put", "delete", "sync"]
    key: str  # Empty for "reset" and "sync".
    value: bytes  # Empty except for "put".
    revision: int
    more: bool  # More events of this revision, or of this reset, follow.
