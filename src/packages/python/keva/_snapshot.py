"""The keys of a mapping at one revision."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, NamedTuple, NoReturn


class _Snapshot(dict[str, bytes]):
    """A read-only dict. Unlike a `MappingProxyType`, it can be sent to another process."""

    def __reduce__(self) -> tuple[Any, ...]:
        return _Snapshot, (dict(self),)

    def _refuse(self, *_: object, **__: object) -> NoReturn:
        raise TypeError("a snapshot cannot be changed")

    __setitem__ = __delitem__ = __ior__ = clear = pop = popitem = setdefault = update = _refuse


class _Version:
    """The keys at one revision: an earlier snapshot, and the changes since. None stands for a deleted key.

    Its keys never change, so readers need no mutex. A change need not copy all keys either.
    """

    def __init__(self, base: _Snapshot, changes: dict[str, bytes | None], size: int) -> None:
        self.parts = base, changes  # Threads replace both in one step.
        self.size = size

    def get(self, key: str) -> bytes | None:
        base, changes = self.parts
        return changes[key] if key in changes else base.get(key)

    def snapshot(self) -> _Snapshot:
        base, changes = self.parts
        if changes:
            base = _Snapshot(base)
            for key, value in changes.items():
                if value is None:
                    dict.pop(base, key, None)
                else:
                    dict.__setitem__(base, key, value)
            self.parts = base, {}
        return base

    def after(self, newer: dict[str, bytes | None]) -> _Version:
        base, changes = self.parts
        growth = sum((value is not None) - (self.get(key) is not None) for key, value in newer.items())
        version = _Version(base, changes | newer, self.size + growth)
        # With this bound, copying the changes costs as much as the rare copies of all keys.
        if (len(changes) + len(newer)) ** 2 > len(base):
            version.snapshot()
        return version


class _Keys(NamedTuple):
    """All keys of a mapping, without its prefix, and their revision."""

    revision: int
    values: Mapping[str, bytes]
