"""Converts keys, values and parameters to the forms of the API, and back."""

from __future__ import annotations

import base64
import io
import json
from collections.abc import Mapping, Set
from datetime import timedelta
from typing import Any
from urllib.parse import quote

from ._clock import _duration
from ._limits import READ_BYTES
from ._threads import _Suppress
from ._types import Item, Parameter

TIME_PARAMETERS = ("ttl", "wait", "timeout")
NUMBER_PARAMETERS = ("if_rev", "add", "rev", "slots")  # Without one of these, a request means something else.


def key_path(key: str) -> str:
    """Returns the URL path of a key, for `Keva.request`."""
    return "/v1/storage/key/" + quote(key, safe="")


def _to_bytes(value: Any) -> bytes:
    """Converts a value to bytes. A file or an iterator is read only once, so that a retry sends the same."""
    if hasattr(value, "read"):
        value = value.read()
    if isinstance(value, str):
        return value.encode()
    is_empty_list = isinstance(value, list | tuple) and not value
    if not isinstance(value, int | float | Mapping | Set) and not is_empty_list:
        with _Suppress(TypeError):
            return bytes(memoryview(value))
        with _Suppress(TypeError):
            return b"".join(value)
    raise TypeError("a value is text or bytes; convert it, for example with json.dumps")


def _parameter_text(name: str, value: Parameter) -> str | None:
    """Formats a parameter for the query. Returns None if the parameter is to be left out."""
    if name in TIME_PARAMETERS:
        if isinstance(value, timedelta):
            value = value.total_seconds()
        if value is None or (name == "wait" and value == 0):
            return None
        if isinstance(value, int | float) and not isinstance(value, bool):
            return _duration(value)
    if value is None or (isinstance(value, bool) and name in NUMBER_PARAMETERS):
        raise TypeError(f"{name} cannot be {value}; give its value, or leave it out")
    if isinstance(value, bool):
        return "" if value else None
    return value.decode() if isinstance(value, bytes) else str(value)


def _encode_value(step: Mapping[str, object]) -> dict[str, object]:
    encoded = dict(step)
    ttl = step.get("ttl")
    if isinstance(ttl, int | float | timedelta):
        encoded["ttl"] = _parameter_text("ttl", ttl)
    value = step.get("value")
    if isinstance(value, bytes | bytearray | memoryview):
        del encoded["value"]
        encoded["value_base64"] = base64.b64encode(value).decode()
    return encoded


def _decode_value(fields: Mapping[str, Any]) -> bytes:
    if "value_base64" in fields:
        return base64.b64decode(fields["value_base64"])
    return str(fields.get("value", "")).encode()


def _decode_item(fields: Mapping[str, Any]) -> Item:
    return Item(fields["key"], _decode_value(fields), fields["revision"])


def _decode_listing(body: bytes) -> list[Item] | None:
    """The keys of a streamed listing. None if its last line, which has their number, is missing."""
    items: list[Item] = []
    stream = io.BytesIO(body)
    while lines := stream.readlines(READ_BYTES):
        for fields in _fields_of_lines(lines):
            if "key" not in fields:
                return items if fields.get("count") == len(items) else None
            items.append(_decode_item(fields))
    return None


def _fields(body: bytes) -> dict[str, Any]:
    with _Suppress(ValueError):
        fields = json.loads(body)
        if isinstance(fields, dict):
            return fields
    return {}


def _fields_of_lines(lines: list[bytes]) -> list[dict[str, Any]]:
    """The `_fields` of each line. One call of the parser is much faster, but fails for any broken line."""
    with _Suppress(ValueError):
        parsed = json.loads(b"[%b]" % b",".join(lines))
        if len(parsed) == len(lines):
            return [fields if isinstance(fields, dict) else {} for fields in parsed]
    return [_fields(line) for line in lines]
