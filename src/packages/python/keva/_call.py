"""Transport: a request of the client, with the rules for its retries."""

from __future__ import annotations

import json
import math
import uuid
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from ._encoding import _encode_value
from ._errors import _Trouble
from ._threads import _Task, _task

if TYPE_CHECKING:
    from ._reply import _Reply


TRANSACTION_PATH = "/v1/storage/txn"


@dataclass
class _Call:
    """A request, and how to retry it. A copy has the same idempotency key."""

    method: str
    path: str
    query: Mapping[str, object]
    body: bytes = b""
    timeout: float = math.inf  # With 0, it has one attempt, with the usual times.
    has_own_timeout: bool = False  # The timeout was given to this call, so all its time in the queue counts.
    queues: bool = False
    hedges: bool = False
    is_harmless_twice: bool = False  # A repeat does no harm. Hedged calls need not set this.
    streams: bool = False
    accepts: tuple[int, ...] = ()  # Refusals that are answers, not errors.
    wait_until: float | None = None
    stays_with: _Reply | None = None  # Only the cluster that gave this reply may answer.
    only_node: str | None = None  # No other node is asked, and the client learns nothing from this one.
    is_cancelled: Callable[[], bool] = lambda: False
    task: _Task | None = field(default_factory=lambda: _task.get(None))
    trouble: _Trouble | None = None
    idempotency_key: str = field(default_factory=lambda: str(uuid.uuid4()))


def _transaction_call(
    conditions: Sequence[Mapping[str, object]],
    then: Sequence[Mapping[str, object]],
    otherwise: Sequence[Mapping[str, object]] = (),
) -> _Call:
    body = {"if": [*map(_encode_value, conditions)], "then": [*map(_encode_value, then)]}
    if otherwise:
        body["else"] = [*map(_encode_value, otherwise)]
    return _Call("POST", TRANSACTION_PATH, {}, json.dumps(body).encode(), accepts=(412,))
