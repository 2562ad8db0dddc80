"""What a check reports."""

from typing import NamedTuple


class Finding(NamedTuple):
    # The worker that was wrong.
    host: str
    text: str
