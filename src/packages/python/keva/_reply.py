"""Transport: the result of an attempt, and what a failure says about its node."""

from __future__ import annotations

import enum
import math
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Self

from ._encoding import _fields
from ._limits import TRY_NEXT
from ._types import Answer

if TYPE_CHECKING:
    from ._attempt import _Attempt


OUTCOME_UNKNOWN = (0, 500, 502, 504)
REASON_LENGTH_MAX = 4096


class _Fault(enum.Enum):
    """What a failed attempt says about its address."""

    UNAVAILABLE = enum.auto()
    REFUSES = enum.auto()  # No node there accepts the request.
    DENIES = enum.auto()  # That node does not know the token.
    OTHER_CLUSTER = enum.auto()
    FINAL = enum.auto()  # Every node would say the same. That includes a success.


@dataclass
class _Reply:
    """The result of an attempt. If the node has not answered, the status is 0."""

    node: str
    answer: Answer
    reason: str
    http_status: int = 0
    headers: dict[str, str] = field(default_factory=dict)
    code: str = ""
    is_from_keva: bool = False
    is_in_doubt: bool = False  # Another copy of the same request may have taken effect.

    @classmethod
    def missing(cls, node: str, reason: str) -> Self:
        return cls(node, Answer(0, reason.encode(), 0), reason)

    @property
    def clusters(self) -> list[str]:
        """The cluster's ID, and after a recovery also the one before."""
        return self.headers.get("keva-cluster", "").split()

    def judge(self, answer: Answer, authorization: str | None) -> None:
        problem = _fields(answer.value) if answer.status >= 400 else {}
        self.answer = answer
        self.reason = f"status {answer.status}"
        if {"code", "detail", "applied"} <= problem.keys():
            self.is_from_keva = True
            self.code = str(problem["code"])
            self.reason = f"{problem['detail']} ({answer.status} {self.code})"
        elif not self.is_from_keva:
            self.reason += (
                " from a server that is not Keva; check the address, and that a proxy keeps Keva- headers"
            )
            if answer.status < 400:
                self.answer = answer._replace(status=0)
        elif answer.value and not 200 <= answer.status < 300:
            self.reason += (
                f": {answer.value.decode(errors='replace')}"  # Such as the holder of a Terraform lock.
            )
        if authorization:
            self.reason = self.reason.replace(authorization.split()[-1], "TOKEN")
        self.reason = self.reason[:REASON_LENGTH_MAX]

    def fault(self) -> _Fault:
        status = self.answer.status
        if self.code == "other-cluster":
            return _Fault.OTHER_CLUSTER
        if not self.is_from_keva or status == 421:
            return _Fault.REFUSES if _is_refusal(status) else _Fault.UNAVAILABLE
        if status == 401:
            return _Fault.DENIES
        is_lasting = self.code in ("answer-gone", "over-quota")
        if self.code == "taken-over" or (status in TRY_NEXT and not is_lasting):
            return _Fault.UNAVAILABLE
        return _Fault.FINAL

    def leaves_doubt(self) -> bool:
        # A proxy may have passed the request on before it failed.
        status = self.answer.status
        return self.is_in_doubt or status in OUTCOME_UNKNOWN or (status >= 500 and not self.is_from_keva)


@dataclass
class _Failures:
    """What the failed attempts of a call have shown."""

    replies: dict[str, _Reply] = field(default_factory=dict)  # The last of each node, the newest last.
    in_a_row: int = 0
    denied_at: float = math.inf
    in_doubt: _Attempt | None = None  # The first that may have taken effect.

    def add(self, reply: _Reply) -> None:
        self.replies.pop(reply.node, None)
        self.replies[reply.node] = reply

    def are_all(self, nodes: list[str], *faults: _Fault) -> bool:
        return all(node in self.replies and self.replies[node].fault() in faults for node in nodes)

    def verdict(self) -> tuple[int, str]:
        """The status and the code of a call that gives up."""
        replies = [*self.replies.values()]
        denials = [reply for reply in replies if reply.fault() == _Fault.DENIES]
        if not replies:
            return 0, ""
        last = (denials or replies)[-1]
        # A lock acts on other codes, such as "other-cluster", so those count only if they end the call.
        return last.answer.status, last.code if last.answer.status in (*TRY_NEXT, 401) else ""


def _is_refusal(status: int) -> bool:
    """Whether a later retry would get the same status."""
    return 400 <= status < 500 and status not in (408, 429)
