"""The client's clock, and durations as text."""

from __future__ import annotations

import functools
import math
import re
import sys
import time

_CLOCK = getattr(time, "CLOCK_BOOTTIME", getattr(time, "CLOCK_MONOTONIC_RAW", None))  # Linux, and macOS.


def _now() -> float:
    """Seconds on a clock that keeps running during a suspend, which time.monotonic() does only on Windows."""
    return time.monotonic() if _CLOCK is None else time.clock_gettime(_CLOCK)


def _duration(seconds: float) -> str:
    return f"{math.ceil(min(seconds * 1000, sys.maxsize))}ms"


@functools.lru_cache
def _seconds(duration: str) -> float | None:
    """Parses a duration such as "60s" or "1m0.5s". Returns None for any other text."""
    part = r"([0-9]+(?:\.[0-9]+)?)(ms|s|m|h)"
    if not re.fullmatch(f"(?:{part})+", duration):
        return None
    units = {"ms": 0.001, "s": 1, "m": 60, "h": 3600}
    return sum(float(number) * units[unit] for number, unit in re.findall(part, duration))
