"""Reads the values of a mapping as booleans, numbers and JSON."""

from __future__ import annotations

import json
import math
import re
from collections.abc import Callable, Mapping
from typing import Any, NoReturn, TypeVar

from ._errors import KevaError
from ._threads import _Suppress

TRUE_WORDS = (b"true", b"yes", b"on", b"1")
FALSE_WORDS = (b"false", b"no", b"off", b"0", b"")  # As for the filter "bool" of templates.
INTEGER = re.compile(rb"[+-]?[0-9]+")
DECIMAL = re.compile(rb"[+-]?([0-9]+(\.[0-9]*)?|\.[0-9]+)([eE][+-]?[0-9]+)?")

_Default = TypeVar("_Default")
_Parsed = TypeVar("_Parsed")


class _TypedReads(Mapping[str, bytes]):
    """The typed lookups of a mapping. Each returns `default` only if the key does not exist.

    Spaces around a value are ignored, and so is the case of a boolean. A value of another form raises a
    KevaError with the code "bad-value".
    """

    _prefix: str

    def get_bool(self, key: str, default: _Default) -> bool | _Default:
        """True for true, yes, on and 1. False for false, no, off, 0 and an empty value."""
        return self._get_as(key, default, _parse_bool, "a boolean, such as true or false")

    def get_int(self, key: str, default: _Default) -> int | _Default:
        """The value as a decimal integer."""
        return self._get_as(key, default, _parse_int, "an integer, such as 42")

    def get_float(self, key: str, default: _Default) -> float | _Default:
        """The value as a finite number."""
        return self._get_as(key, default, _parse_float, "a number, such as 0.5")

    def get_json(self, key: str, default: object) -> Any:
        """The value, parsed as JSON. Each call returns new objects."""
        return self._get_as(key, default, _parse_json, "JSON")

    def _get_as(
        self, key: str, default: _Default, parse: Callable[[bytes], _Parsed], expected: str
    ) -> _Parsed | _Default:
        value = self.get(key)
        if value is None:
            return default
        # The parser's own error is dropped, because it has the value, which may be a secret.
        with _Suppress(ValueError, RecursionError):
            return parse(value.strip())
        raise KevaError({self._prefix + key: f"the value must be {expected}"}, 0, False, "bad-value")


def _parse_bool(value: bytes) -> bool:
    word = value.lower()
    if word not in TRUE_WORDS and word not in FALSE_WORDS:
        raise ValueError
    return word in TRUE_WORDS


def _parse_int(value: bytes) -> int:
    if not INTEGER.fullmatch(value):
        raise ValueError
    return int(value)


def _parse_float(value: bytes) -> float:
    if not DECIMAL.fullmatch(value) or not math.isfinite(float(value)):
        raise ValueError
    return float(value)


def _parse_json(value: bytes) -> Any:
    return json.loads(value.decode(), parse_constant=_refuse_constant)


def _refuse_constant(name: str) -> NoReturn:
    """Python would accept NaN and Infinity, which JSON does not have."""
    raise ValueError(name)
