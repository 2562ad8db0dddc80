"""Sums up the files that Callgrind writes with --compress-strings=no."""

from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass, field
from pathlib import Path


@dataclass
class Profile:
    """For each function: its own instructions, and how often it was called."""

    instructions: Counter[str] = field(default_factory=Counter)
    calls: Counter[str] = field(default_factory=Counter)


def read_profile(paths: Iterable[Path]) -> Profile:
    profile = Profile()
    for path in paths:
        with path.open() as file:
            add_lines(profile, iter(file))
    return profile


def add_lines(profile: Profile, lines: Iterable[str]) -> None:
    function = callee = ""
    is_after_call = False
    for line in lines:
        kind, _, text = line.rstrip().partition("=")
        if kind == "fn":
            function = text
        elif kind == "cfn":
            callee = text
        elif kind == "calls":
            profile.calls[callee] += int(text.split()[0])
        elif line[0] in "+-*0123456789" and not is_after_call:
            # The line after a call has the instructions of the callee, which that function counts too.
            profile.instructions[function] += sum(map(int, line.split()[1:]))
        is_after_call = kind == "calls"
