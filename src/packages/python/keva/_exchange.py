"""Transport: runs one call in its caller's thread, with retries, failover and hedged requests."""

from __future__ import annotations

import math
import queue
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, NamedTuple, NoReturn
from urllib.parse import urlencode

from ._attempt import _Attempt, _Stage
from ._call import _Call
from ._clock import _duration, _now, _seconds
from ._connection import _Request
from ._errors import KevaError
from ._limits import (
    GRACE_SECONDS,
    HEDGE_SECONDS,
    LONG_PAUSE_SECONDS,
    PAUSE_SECONDS,
    SILENCE_SECONDS,
    TICK_SECONDS,
    TRY_NEXT,
    WAIT_SECONDS_MAX,
)
from ._reply import _Failures, _Fault, _Reply
from ._threads import _is_cancelled

if TYPE_CHECKING:
    from ._client import Keva


NODE_TIMEOUT = "5s"  # After this time, a node gives up and says so.
QUICK_RETRIES_MAX = 100  # Further retries in a row have the long pause.
OPEN_PER_NODE_MAX = 2
RETRY_WINDOW_SECONDS = 300  # Later, the cluster may have forgotten the idempotency key of a write in doubt.
RESTORED_REVISION_MIN = 10**12  # Only a cluster that was restored or recovered has such revisions.
HEDGE_BYTES_PER_SECOND = 64_000  # On a slower link, an upload may be sent twice.
RESEND_SECONDS = 40  # A waiting request is sent again before a proxy's usual timeout of a minute.
PROBE_SECONDS = 1.0  # It checks its node this often, and leaves a node that is silent for 1.5 times as long.


class _Pausing(NamedTuple):
    """The state of an exchange between two attempts. The next one starts at `until`."""

    until: float


@dataclass
class _Asking:
    """The state of an exchange that awaits an answer. After `patience` silent seconds, it sends again."""

    attempt: _Attempt
    patience: float
    probe_at: float = math.inf
    probe: _Attempt | None = None


class _Ending(NamedTuple):
    """The state of an exchange that starts no further attempt."""

    reasons: dict[str, str]


class _Exchange:
    """Sends a call to one node after the other. An attempt that could block the caller gets a thread."""

    def __init__(self, keva: Keva, call: _Call, deadline: float) -> None:
        self.keva = keva
        self.call = call
        self.cluster = keva._cluster
        if call.stays_with is not None:
            self.cluster = next(iter(call.stays_with.clusters), "")
        self.index = 0
        self.state: _Pausing | _Asking | _Ending = _Pausing(0)
        self.finished: queue.SimpleQueue[tuple[_Attempt, Exception | None]] = queue.SimpleQueue()
        self.open: list[_Attempt] = []
        self.failures = _Failures()
        self.deadline = deadline

    def run(self) -> _Attempt:
        try:
            self.index = self.keva.current
            if not self.is_cancelled():
                self.start_attempt(is_first=True)
            while not self.is_cancelled():
                try:
                    attempt, crash = self.finished.get(timeout=TICK_SECONDS)
                except queue.Empty:
                    self.advance()
                    continue
                if crash is not None:
                    raise crash  # A wrong argument, or an interruption.
                if isinstance(self.state, _Asking) and attempt is self.state.probe:
                    self.on_probe(self.state, attempt.reply)
                elif attempt in self.open and self.is_answer(attempt):
                    return attempt
                if self.finished.empty():
                    self.advance()
            self.give_up()
        finally:
            self.abort()

    def nodes(self) -> list[str]:
        return self.keva.nodes if self.call.only_node is None else [self.call.only_node]

    def is_cancelled(self) -> bool:
        return self.call.is_cancelled() or _is_cancelled(self.call.task)

    def enter(self, state: _Pausing | _Asking | _Ending) -> None:
        if isinstance(self.state, _Asking) and self.state.probe is not None:
            self.state.probe.abort()
        self.state = state

    def abort(self) -> None:
        self.enter(_Ending({}))
        for attempt in self.open:
            attempt.abort()

    def advance(self) -> None:
        now = _now()
        state = self.state
        if isinstance(state, _Ending) or now >= self.deadline:
            if all(now >= self.cut_off_at(attempt) for attempt in self.open):
                self.give_up()
        elif self.is_due(state) and all(attempt.stage != _Stage.RECEIVING for attempt in self.open):
            return self.start_attempt()
        # A node is silent while a request waits, so only another request shows that it is alive.
        if isinstance(state, _Asking) and state.probe is None and now >= state.probe_at:
            state.probe_at = now + PROBE_SECONDS
            state.probe = _Attempt(self.keva, state.attempt.node, 1.5 * PROBE_SECONDS)
            state.probe.start(self.finished, _Request("GET", "/readyz", b"", {}))

    def is_due(self, state: _Pausing | _Asking) -> bool:
        is_in_burst = isinstance(state, _Asking) and self.call.queues and self.keva._own_pool().is_busy()
        return _now() >= self.due_at(state) and not is_in_burst

    def due_at(self, state: _Pausing | _Asking) -> float:
        if isinstance(state, _Pausing):
            return state.until
        if state.attempt.stage == _Stage.CONNECTING:
            return state.attempt.began_at + min(HEDGE_SECONDS, state.patience)
        return max(state.attempt.began_at, state.attempt.progress_at()) + state.patience

    def cut_off_at(self, attempt: _Attempt) -> float:
        """When to give an attempt up. Only a wait, or a transfer that progresses, outlasts the deadline."""
        if self.call.timeout <= 0 or self.call.wait_until is not None:
            return math.inf
        return max(
            self.deadline + GRACE_SECONDS, attempt.progress_at() + min(self.call.timeout, SILENCE_SECONDS)
        )

    def start_attempt(self, is_first: bool = False) -> None:
        call = self.call
        self.keva._reload()
        headers = self.headers()
        if reasons := self.reasons_not_to_repeat(headers):
            return self.enter(_Ending(reasons))
        nodes = self.nodes()
        node = nodes[self.index % len(nodes)]
        self.index += 1
        if not self.make_room_at(node):
            return
        replies = [*self.failures.replies.values(), *(attempt.reply for attempt in self.open)]
        if any(reply.node == node and reply.http_status == 0 for reply in replies):
            self.keva._own_pool().close(node)  # A router may have forgotten all its connections.

        asking, target = self.plan(node)
        attempt = asking.attempt
        self.enter(asking)
        self.open.append(attempt)
        attempt.on_connected = None if call.hedges else self.on_connected
        # A subclass may count on the caller's thread, as for its thread-local data.
        blocks = call.queues and self.keva._overrides_attempt()
        if blocks and call.timeout > 0:
            share = (self.deadline - _now()) / min(len(nodes), 2)
            attempt.silence = min(attempt.silence, max(share, GRACE_SECONDS))
        is_reused = attempt.start(self.finished, _Request(call.method, target, call.body, headers), blocks)
        if is_first and is_reused and call.wait_until is None and call.path.startswith("/v1/storage/"):
            # Unlike a new connection, a kept one does not show that its host is still on.
            asking.patience = min(asking.patience, HEDGE_SECONDS + len(call.body) / HEDGE_BYTES_PER_SECOND)

    def plan(self, node: str) -> tuple[_Asking, str]:
        """The next attempt, with its times and its target."""
        call = self.call
        time_left = self.deadline - _now() if call.timeout > 0 else math.inf
        query = {**call.query, "timeout": NODE_TIMEOUT}
        attempt = _Attempt(self.keva, node, SILENCE_SECONDS, streams=call.streams)
        asking = _Asking(
            attempt, min(HEDGE_SECONDS if call.hedges else math.inf, max(time_left / 2, PAUSE_SECONDS))
        )
        if call.wait_until is not None:
            # Earlier attempts stay open: closing one would lose its queue position before this one has it.
            wait = min(max(call.wait_until - _now(), 0.001), WAIT_SECONDS_MAX)
            query["wait"] = _duration(wait)
            attempt.silence += wait
            asking = _Asking(attempt, RESEND_SECONDS, probe_at=_now() + HEDGE_SECONDS)
        elif time_left < (_seconds(NODE_TIMEOUT) or 0):
            query["timeout"] = _duration(max(time_left, PAUSE_SECONDS))
        return asking, f"{call.path}?{urlencode(query)}"

    def headers(self) -> dict[str, str]:
        call = self.call
        headers = {**self.keva.headers, "Keva-Cluster": self.cluster or "?1"}
        if call.method != "GET":
            headers["Idempotency-Key"] = call.idempotency_key
        if call.streams:
            headers.update({"Accept": "application/x-ndjson", "Keva-Heartbeat": "?1"})
        return headers

    def reasons_not_to_repeat(self, headers: dict[str, str]) -> dict[str, str]:
        """Returns why a retry could apply the write twice, or nothing if a retry is safe.

        The cluster remembers an idempotency key only for some time, and under the name of the token.
        """
        if self.call.hedges or self.call.is_harmless_twice:
            return {}
        for attempt in [*self.open]:
            if attempt.authorization != headers.get("Authorization") and attempt.abort_unless_sent():
                self.open.remove(attempt)
        for attempt in filter(None, [self.failures.in_doubt, *self.open]):
            if attempt.authorization != headers.get("Authorization"):
                return {"the access file": "it has another token now, so the write was not repeated"}
            if _now() >= attempt.began_at + RETRY_WINDOW_SECONDS:
                return {"the client": "the cluster may have forgotten the write, so it was not repeated"}
        return {}

    def make_room_at(self, node: str) -> bool:
        at_node = [attempt for attempt in self.open if attempt.node == node]
        if len(at_node) < OPEN_PER_NODE_MAX:
            return True
        if self.call.wait_until is None or at_node[0].stage == _Stage.CONNECTING:
            return False
        at_node[0].abort()
        self.open.remove(at_node[0])
        self.failures.in_doubt = self.failures.in_doubt or at_node[0]
        return True

    def on_connected(self, winner: _Attempt) -> None:
        """Withdraws the attempts that have lost the race to connect. It runs in the winner's thread."""
        state = self.state
        for attempt in [*self.open]:
            # A node that connects quickly and then fails must not always beat a healthy one farther away.
            # Both send the write then, as a retry would, with the same idempotency key.
            if attempt is winner or (self.is_suspect(winner) and not self.is_suspect(attempt)):
                continue
            if attempt.abort_unless_sent() and isinstance(state, _Asking) and attempt is state.attempt:
                state.attempt = winner

    def is_suspect(self, attempt: _Attempt) -> bool:
        """Whether the attempt's node has failed in this call, or still owes an answer."""
        failure = self.failures.replies.get(attempt.node)
        if failure is not None:
            return failure.code != "taken-over"
        if self.call.wait_until is not None:
            return False  # A healthy node is silent while a request waits.
        others = [other for other in [*self.open] if other is not attempt]
        return any(other.node == attempt.node and other.was_sent() for other in others)

    def on_probe(self, state: _Asking, reply: _Reply) -> None:
        state.probe = None
        if reply.node != state.attempt.node:
            return
        if reply.http_status in TRY_NEXT:
            self.note_failure(replace(reply, code=""))
            self.enter(_Pausing(_now()))
            if _now() >= self.deadline:
                self.give_up()
        elif self.call.wait_until is not None and _now() < self.call.wait_until:
            self.deadline = _now() + self.call.timeout
            self.failures = _Failures(in_doubt=self.failures.in_doubt)
            if self.call.trouble is not None:
                self.call.trouble.clear()

    def is_answer(self, attempt: _Attempt) -> bool:
        """Handles a finished attempt, and returns whether it answers the call. Raises a final error."""
        self.open.remove(attempt)
        reply = attempt.reply
        if self.call.queues and reply.fault() == _Fault.FINAL:
            self.keva._pool.answered_at = _now()
        if reply.is_from_keva and (
            200 <= reply.answer.status < 300 or reply.answer.status in self.call.accepts
        ):
            self.on_served(reply)
            return True

        if attempt.was_sent() and reply.leaves_doubt():
            self.failures.in_doubt = self.failures.in_doubt or attempt
        if attempt.stage != _Stage.WITHDRAWN:
            self.note_failure(reply)
            self.consider_giving_up(attempt)
            self.keva._leave(attempt.node)
        if isinstance(self.state, _Asking) and attempt is self.state.attempt:
            self.failures.in_a_row += 1
            self.enter(_Pausing(_now() + self.pause()))
        return False

    def on_served(self, reply: _Reply) -> None:
        self.abort()
        reply.is_in_doubt = reply.is_in_doubt or self.is_in_doubt()
        if self.call.trouble is not None:
            self.call.trouble.clear()
        if self.call.only_node is not None:
            return
        self.keva._was_served = True
        nodes = self.keva.nodes
        if reply.node in nodes:
            self.keva.current = nodes.index(reply.node)
        if reply.clusters and self.call.stays_with is None:
            self.keva._cluster = reply.clusters[0]
            self.keva._first_cluster = self.keva._first_cluster or reply.clusters[0]

    def note_failure(self, reply: _Reply) -> None:
        self.failures.add(reply)
        if self.call.trouble is not None and self.failures.are_all(self.nodes(), *_Fault):
            self.call.trouble.note(self.error())

    def pause(self) -> float:
        if self.failures.in_a_row > QUICK_RETRIES_MAX:
            return LONG_PAUSE_SECONDS
        return HEDGE_SECONDS if self.failures.are_all(self.nodes(), _Fault.DENIES) else PAUSE_SECONDS

    def consider_giving_up(self, attempt: _Attempt) -> None:
        fault = attempt.reply.fault()
        if fault == _Fault.FINAL or self.failures.are_all(self.nodes(), _Fault.REFUSES):
            self.give_up(attempt.reply)
        if fault == _Fault.OTHER_CLUSTER:
            self.on_other_cluster(attempt.reply)
        if fault == _Fault.DENIES:
            self.keva._reload()
            if attempt.authorization != self.keva.headers.get("Authorization"):
                self.failures = _Failures(in_doubt=self.failures.in_doubt)
            else:
                self.failures.denied_at = min(self.failures.denied_at, _now())
        if self.is_denied():
            self.give_up()

    def on_other_cluster(self, reply: _Reply) -> None:
        if self.call.only_node is not None:
            self.give_up(reply)
        is_everywhere = self.failures.are_all(self.nodes(), _Fault.OTHER_CLUSTER, _Fault.REFUSES)
        if self.call.stays_with is not None:
            if is_everywhere or reply.node == self.call.stays_with.node:
                self.give_up(reply)
            return
        other = next(iter(reply.clusters), "")
        # A cluster that began empty lacks the keys and the locks.
        revision = reply.headers.get("keva-revision", "")
        if (
            revision.isdecimal()
            and int(revision) < RESTORED_REVISION_MIN
            and other != self.keva._first_cluster
        ):
            return
        # After a restore, the other cluster is the right one. But it may be a copy, so it comes last.
        is_late = _now() >= self.deadline - self.call.timeout / 2
        if is_everywhere or is_late or self.failures.in_a_row > QUICK_RETRIES_MAX:
            self.cluster = other
            self.keva._cluster = other

    def is_denied(self) -> bool:
        """Whether to give up because the token is refused.

        A 401 speaks for only one node. And a client that was accepted may be about to get a new access file.
        """
        keva = self.keva
        if self.failures.verdict()[0] != 401 or not self.failures.are_all(self.nodes(), *_Fault):
            return False
        if not keva._was_served or (
            self.call.timeout == math.inf and _now() >= self.failures.denied_at + keva.timeout
        ):
            return True
        return keva._access_file is None and self.failures.are_all(
            self.nodes(), _Fault.DENIES, _Fault.REFUSES
        )

    def is_in_doubt(self) -> bool:
        if self.call.method in ("GET", "HEAD"):
            return False
        return self.failures.in_doubt is not None or any(attempt.was_sent() for attempt in self.open)

    def error(self, final: _Reply | None = None) -> KevaError:
        errors = {attempt.node: "no answer" for attempt in self.open}
        errors.update({node: reply.reason for node, reply in self.failures.replies.items()})
        if isinstance(self.state, _Ending):
            errors.update(self.state.reasons)
        status, code = self.failures.verdict() if final is None else (final.answer.status, final.code)
        return KevaError(errors, status, self.is_in_doubt(), code)

    def give_up(self, final: _Reply | None = None) -> NoReturn:
        # Only now is it certain which attempts have sent nothing.
        for attempt in self.open:
            attempt.abort()
        raise self.error(final)
