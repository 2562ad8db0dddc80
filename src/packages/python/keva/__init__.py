# keva.py: a client for Keva, with fail-over, watches and locks. Its manual is "keva help clients".
# SPDX-License-Identifier: Apache-2.0
#
# The client starts these daemon threads:
#   "keva request"  runs an attempt that could block the caller
#   "keva lookup"   resolves a host name
#   "keva lock"     renews one lock, and calls its on_lost
#   "keva hold"     renews one held key
#   "keva watch"    opens a new watch, or makes a stale read; the thread that iterates reads a watch's events
#   "keva mapping"  updates one mapping
#   "keva cache"    saves the keys of one mapping

from ._client import Keva
from ._encoding import key_path
from ._errors import KevaError, LockTimeout
from ._hold import HeldKey
from ._lock import Lock
from ._mapping import LiveMapping
from ._types import Answer, Event, Item, Outcome, Parameter, Value
from ._watch import Watch

__version__ = "0.10.0"
__all__ = [
    "Answer",
    "Event",
    "HeldKey",
    "Item",
    "Keva",
    "KevaError",
    "LiveMapping",
    "Lock",
    "LockTimeout",
    "Outcome",
    "Parameter",
    "Value",
    "Watch",
    "key_path",
]

# A traceback shows the name under which a program catches the error.
KevaError.__module__ = __name__
LockTimeout.__module__ = __name__
