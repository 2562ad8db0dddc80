# keva.py: a client for Keva, with fail-over, watches and locks. Its manual is "keva help clients".
# SPDX-License-Identifier: Apache-2.0
#
# The main classes, from the API down to the socket:
#   Keva                  the client; it turns each request into a _Call
#   _LockBlock, Lock      acquire a lock, renew it, and release it
#   Watch, LiveMapping    a stream of changes, and a local copy of the keys that such a stream updates
#   _Version              the keys of a LiveMapping at one revision
#   _Exchange             runs one _Call, with retries, failover and hedged requests
#   _Attempt, _Reply      one request to one node, and its result
#   _Connection, _Stream  HTTP on one socket
#   _Pool                 a client's idle connections, and the queue of its calls
#   _Host, _Process       cached name lookups, and the state that all clients of a process share
#   _AccessFile           reads the token, the nodes and the CA from a file, and again when it changes
#
# An _Exchange runs in its caller's thread. The client also starts these daemon threads:
#   "keva request"        runs an _Attempt that could block the caller
#   "keva lookup"         resolves a host name
#   "keva lock"           renews one lock, and calls its on_lost
#   "keva watch"          opens a new watch; the thread that iterates reads its events
#   "keva mapping"        updates one LiveMapping
from __future__ import annotations

import _socket
import base64
import contextlib
import contextvars
import enum
import functools
import inspect
import io
import itertools
import json
import logging
import math
import os
import queue
import re
import signal
import socket
import ssl
import stat
import sys
import threading
import time
import traceback
import uuid
import warnings
import weakref
from collections import deque
from collections.abc import (
    Callable,
    Generator,
    ItemsView,
    Iterable,
    Iterator,
    Mapping,
    Sequence,
    Set,
    ValuesView,
)
from dataclasses import dataclass, field, replace
from datetime import timedelta
from http.client import HTTPException, HTTPResponse, InvalidURL
from typing import IO, Any, Literal, NamedTuple, NoReturn, Self, TypeVar, cast
from urllib.parse import parse_qsl, quote, urlencode, urlsplit

__version__ = "0.10.0"
__all__ = [
    "Answer",
    "Event",
    "Item",
    "Keva",
    "KevaError",
    "LiveMapping",
    "Lock",
    "LockTimeout",
    "Outcome",
    "Watch",
    "key_path",
]

NODE_TIMEOUT = "5s"  # After this time, a node gives up and says so.
SILENCE_SECONDS = 7
HEDGE_SECONDS = 0.5  # After this time, a read or a renewal also asks the next node.
PAUSE_SECONDS = 0.1
LONG_PAUSE_SECONDS = 1.0
QUICK_RETRIES_MAX = 100  # Further retries in a row have the long pause.
OPEN_PER_NODE_MAX = 2
TICK_SECONDS = 0.05  # A timer stands still during a suspend, so each wait looks at the clock this often.
TRY_NEXT = (0, 408, 502, 503, 504, 507)  # 0 stands for no answer.
OUTCOME_UNKNOWN = (0, 500, 502, 504)
GRACE_SECONDS = 0.25  # A node gives up at the call's deadline, and its reason may arrive within this time.
RETRY_WINDOW_SECONDS = 300  # Later, the cluster may have forgotten the idempotency key of a write in doubt.
RESTORED_REVISION_MIN = 10**12  # Only a cluster that was restored or recovered has such revisions.
LASTING_SECONDS = 10  # A watch or a waiter that fails for this time logs a warning.

CALLS_AT_ONCE_MAX = 20  # Further calls of a client queue, except those of locks, waits and watches.
IDLE_CONNECTIONS_MAX = 24
IDLE_SECONDS_MAX = 30  # A router may have forgotten an older connection.
LOOKUP_SECONDS = 0.25  # After this time, the last addresses of a name are used.
NAMES_MAX = 256
SEND_BYTES = 1 << 13  # An idle connection takes so much at once. A larger request is an upload.
UPLOAD_BYTES_PER_SECOND = 16_000  # The slowest link over which a large value still gets through.
HEDGE_BYTES_PER_SECOND = 64_000  # On a slower link, an upload may be sent twice.
BUFFERED_SECONDS_MAX = 8  # For the end of an upload, which has left this host but not reached the node.

WAIT_SECONDS_MAX = 300  # The longest wait that a node allows.
RESEND_SECONDS = 40  # A waiting request is sent again before a proxy's usual timeout of a minute.
PROBE_SECONDS = 1.0  # It checks its node this often, and leaves a node that is silent for 1.5 times as long.
HEARTBEAT_SILENCE_SECONDS = 3
WATCH_SILENCE_SECONDS = 30  # The longest silence, and the limit for a stream without heartbeats.
WATCH_START_SECONDS = 0.25  # A healthy node has opened a new watch by then.
FORK_SECONDS = 2  # The first lookups after a fork wait so long for the current keys.
RENEWAL_SECONDS_MAX = 1.0  # A holder notices within this time that its key was deleted.
RELEASE_SECONDS = 5
TTL_SECONDS_MIN = 1
LOCK_THREAD = "keva lock"
REQUEST_THREAD = "keva request"

ANSWER_BYTES_MAX = 256 << 20  # Also for a whole listing, and for one event of a watch.
LISTING_ATTEMPTS_MAX = 3  # Behind a proxy, a listing that has ended early can look like a whole answer.
HEAD_BYTES_MAX = 1 << 20
REASON_LENGTH_MAX = 4096
READ_BYTES = 1 << 16
ACCESS_FILE_BYTES_MAX = 1 << 20
FILE_CLOCK_SECONDS = 2  # Two changes within this time may leave a file with the same times.
OWN_CA_NAME = rb"\x55\x04\x03\x0c\x15Keva cluster [0-9a-f]{8}"  # The common name, in DER.
REQUEST_LINE = re.compile(r"[!-~]+ [!-~]+")
LINE_BREAK = re.compile(r"[\r\n]")
STATUS_LINE = re.compile(rb"HTTP/1\.1 ([2-5][0-9]{2}) ")
INFORMATIONAL_LINE = re.compile(rb"HTTP/1\.[01] 1[0-9]{2}\s")
HEAD_END = re.compile(rb"\n\r?\n")
DEFAULT_PORT = 8380
KEYS_PATH = "/v1/storage/keys"
TRANSACTION_PATH = "/v1/storage/txn"
TIME_PARAMETERS = ("ttl", "wait", "timeout")
NUMBER_PARAMETERS = ("if_rev", "add", "rev", "slots")  # Without one of these, a request means something else.

Parameter = str | int | float | timedelta | None
Value = str | bytes | bytearray | memoryview | IO[bytes] | IO[str] | Iterable[bytes]
_Function = TypeVar("_Function", bound=Callable[..., Any])
_OWN_CONTEXTS: weakref.WeakSet[ssl.SSLContext] = weakref.WeakSet()
_CLOCK = getattr(time, "CLOCK_BOOTTIME", getattr(time, "CLOCK_MONOTONIC_RAW", None))  # Linux, and macOS.
_log = logging.getLogger("keva")


class Answer(NamedTuple):
    """The response to a request: its HTTP status, its body, and its revision (0 if it has none)."""

    status: int
    value: bytes
    revision: int


class Item(NamedTuple):
    """One key from `Keva.list`, with its value and the revision of its last change."""

    key: str
    value: bytes
    revision: int


class Outcome(NamedTuple):
    """The result of a transaction.

    `succeeded` says whether all conditions were true. `results` has an item for each operation that ran.
    """

    succeeded: bool
    revision: int
    results: list[dict[str, Any]]


class Event(NamedTuple):
    """One event of a watch.

    "put" and "delete" report a change; an expiry is a "delete". After "reset", forget all keys: a "put"
    follows for each existing key, and then "sync".
    """

    kind: Literal["reset", "put", "delete", "sync"]
    key: str  # Empty for "reset" and "sync".
    value: bytes  # Empty except for "put".
    revision: int
    more: bool  # More events of this revision, or of this reset, follow.


class KevaError(Exception):
    """A call has failed: the cluster refused it, or no node answered in time.

    `status` is the HTTP status, or 0 without an answer. `code` is the name of the error, or empty. If
    `maybe_applied` is true, the write may have taken effect despite the error.
    """

    def __init__(self, errors: dict[str, str], status: int, maybe_applied: bool, code: str = "") -> None:
        super().__init__("; ".join(f"{node}: {error}" for node, error in errors.items()))
        self.status = status
        self.maybe_applied = maybe_applied
        self.code = code

    def __reduce__(self) -> tuple[Any, ...]:
        return _restore_error, (type(self), self.args), vars(self)


def _restore_error(kind: type[KevaError], args: tuple[Any, ...]) -> KevaError:
    return kind.__new__(kind, *args)


class LockTimeout(KevaError):
    """Another client still holds the lock at the end of the wait."""


def key_path(key: str) -> str:
    """Returns the URL path of a key, for `Keva.request`."""
    return "/v1/storage/key/" + quote(key, safe="")


class Keva:
    """A client for one cluster, which retries and fails over between `nodes`.

    Threads may share it, and other processes may get a copy. `timeout` is in seconds, for each call.
    """

    def __init__(
        self, nodes: list[str], token: str | None = "", ca_file: str | None = None, timeout: float = 30
    ) -> None:
        if not nodes or not all(node.startswith(("http://", "https://")) for node in nodes):
            raise ValueError("give a list of nodes, such as ['https://host1:8380']")
        self.nodes = nodes
        self.current = 0
        self.headers = _authorization(token or "")
        self._ca_file = ca_file and os.path.abspath(ca_file)
        if ca_file is not None:
            self.tls = _own(ssl.create_default_context(cafile=ca_file))
        self.timeout = timeout
        self._access_file: _AccessFile | None = None
        self._cluster = ""
        self._first_cluster = ""  # The client may return to it from a restored copy.
        self._was_served = False
        self._pool = _Pool()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def __copy__(self) -> Self:
        copy = object.__new__(type(self))
        vars(copy).update(vars(self))
        return copy

    def __getstate__(self) -> dict[str, Any]:
        # Python cannot pickle a TLS context, so the other process makes its own.
        if "tls" in vars(self) and self.tls not in _OWN_CONTEXTS:
            raise TypeError(
                "a client with your own TLS context cannot be pickled; create it in the other process"
            )
        return {name: value for name, value in vars(self).items() if name not in ("tls", "_pool")}

    def __setstate__(self, state: dict[str, Any]) -> None:
        vars(self).update(state, _pool=_Pool())

    def close(self) -> None:
        """Closes the idle connections. A later call opens a new one."""
        self._own_pool().close()

    @functools.cached_property
    def tls(self) -> ssl.SSLContext:
        # It is slow to load the system's CAs, and few clients need them.
        if self._access_file is not None:
            return self._access_file.tls(self._access_file.text)
        return _own(ssl.create_default_context(cafile=self._ca_file))

    @classmethod
    def from_access_file(
        cls, path: str | os.PathLike[str], nodes: Sequence[str] = (), timeout: float = 30
    ) -> Self:
        """Creates a client from an access file, and follows later changes of that file.

        `nodes` replace those that the file names.
        """
        keva = cls([f"http://127.0.0.1:{DEFAULT_PORT}"], timeout=timeout)
        keva._access_file = _AccessFile(os.path.abspath(path), nodes)
        keva._access_file.load_into(keva)
        return keva

    @classmethod
    def from_environment(cls, timeout: float = 30) -> Self:
        """Creates a client from KEVA_ACCESS_FILE and KEVA_ENDPOINT, as the keva command does."""
        nodes = _split_list(os.environ.get("KEVA_ENDPOINT", ""))
        if path := os.environ.get("KEVA_ACCESS_FILE"):
            return cls.from_access_file(path, nodes, timeout)
        return cls([_node_url(node, "http") for node in nodes or ["127.0.0.1"]], timeout=timeout)

    def get(self, key: str, **parameters: Parameter) -> Answer | None:
        """The key's value as bytes, with its revision. None if the key does not exist."""
        answer = self.request("GET", key_path(key), b"", **parameters)
        return None if answer.status == 204 else answer

    def put(self, key: str, value: Value, **parameters: Parameter) -> int:
        """Writes the key, and returns the new revision.

        Parameters are those of the API, such as ttl=60 or if_absent=True.
        """
        # A subclass may encode other values in `request`. But there, None would mean an empty value.
        if value is None or hasattr(value, "read") or isinstance(value, Iterator | bytearray | memoryview):
            value = _to_bytes(value)
        return self.request("PUT", key_path(key), value, **parameters).revision

    def delete(self, key: str, **parameters: Parameter) -> None:
        """Deletes the key. Parameters are those of the API, such as if_rev=7."""
        self.request("DELETE", key_path(key), b"", **parameters)

    def add(self, key: str, amount: int, **parameters: Parameter) -> int:
        """Adds to the number in the key, and returns the sum. A missing key counts as 0."""
        return int(self.request("POST", key_path(key), b"", add=amount, **parameters).value)

    def request(self, method: str, path: str, body: Value | None = b"", **parameters: Parameter) -> Answer:
        """Sends any request of the API except a watch. It tries the next node if one fails."""
        return self._send(self._prepare(method, path, body, parameters)).reply.answer

    def attempt(self, node: str, method: str, target: str, body: bytes, headers: dict[str, str]) -> Answer:
        """Sends one request to one node, without a retry.

        A subclass that overrides this method gets each request, except for watches.
        """
        attempt = _delegated.get(None) or _Attempt(self, node, SILENCE_SECONDS, reuses=False)
        attempt.run(node, _Request(method, target, b"" if body is None else _to_bytes(body), headers))
        return attempt.reply.answer

    def list(self, prefix: str = "", *, timeout: Parameter = None) -> Iterator[Item]:
        """The keys that begin with `prefix`, sorted, as they were at one revision."""
        yield from self._listing(prefix, timeout)

    def transaction(
        self,
        conditions: Sequence[Mapping[str, object]],
        then: Sequence[Mapping[str, object]],
        otherwise: Sequence[Mapping[str, object]] = (),
        *,
        timeout: Parameter = None,
    ) -> Outcome:
        """Runs `then` if all conditions are true, and else `otherwise`. A value may be text or bytes."""
        call = _transaction_call(conditions, then, otherwise)
        self._set_time_limit(call, timeout)
        answer = self._send(replace(call, queues=True)).reply.answer
        if answer.status == 412:
            return Outcome(False, answer.revision, [])
        outcome = json.loads(answer.value)
        for result in outcome["results"]:
            if "get" in result and (result.get("value") is not None or "value_base64" in result):
                result["value"] = _decode_value(result)
                result.pop("value_base64", None)
        return Outcome(outcome["succeeded"], outcome["revision"], outcome["results"])

    def watch(self, key: str | None = None, *, prefix: str | None = None, since: int = 0) -> Watch:
        """Watches a key or a prefix for the changes after the revision `since`.

        Without `since`, the events are "reset", a "put" for each key, "sync", and then the changes.
        """
        watch = self._new_watch(key, prefix, since)
        watch._open_early()
        return watch

    def mapping(self, prefix: str) -> LiveMapping:
        """Reads the keys that begin with `prefix`, and keeps them up to date until it is closed."""
        return LiveMapping(self, prefix)

    def lock(
        self,
        name: str,
        ttl: float | timedelta = 30,
        wait: float | timedelta | None = None,
        on_lost: Callable[[], object] | None = None,
    ) -> _LockBlock:
        """Returns a lock for a `with` block, which first waits in the queue for up to `wait` seconds."""
        return _LockBlock(self, name, ttl, wait, on_lost)

    def _prepare(
        self, method: str, path: str, body: Value | None, parameters: Mapping[str, Parameter]
    ) -> _Call:
        path, _, query_text = path.partition("?")
        query = dict(parse_qsl(query_text, keep_blank_values=True)) if query_text else {}
        for name, value in parameters.items():
            if (text := _parameter_text(name, value)) is not None:
                query[name] = text
        call = _Call(method, path, query, b"" if body is None else _to_bytes(body))
        self._set_time_limit(call, query.pop("timeout", None))
        call.hedges = method == "GET" or "renew" in query
        call.queues = "wait" not in query and "renew" not in query
        wait = _seconds(query.get("wait", "")) or 0
        if 0 < wait <= WAIT_SECONDS_MAX:  # The node explains what is wrong with any other.
            call.wait_until = _now() + wait
        return call

    def _set_time_limit(self, call: _Call, timeout: Parameter) -> None:
        """Gives the call its own timeout, or else that of the client."""
        text = _parameter_text("timeout", timeout) or ""
        seconds = TICK_SECONDS if text.startswith("-") else _seconds(text)  # A deadline has passed.
        call.has_own_timeout = seconds is not None
        call.timeout = self.timeout if seconds is None else seconds

    def _listing(self, prefix: str, timeout: Parameter) -> Sequence[Item]:
        """Reads a whole listing. A further page would have its own revision, so a long one is a stream."""
        query = {"prefix": prefix, "values": "", "timeout": timeout}
        page = json.loads(self.request("GET", KEYS_PATH, b"", **query).value)
        if page.get("next") is None:
            return [_decode_item(fields) for fields in page["keys"]]

        for _ in range(LISTING_ATTEMPTS_MAX):
            items = _decode_listing(self.request("GET", KEYS_PATH, b"", limit="all", **query).value)
            if items is not None:
                return items
        reason = f"it ended early {LISTING_ATTEMPTS_MAX} times; see keva status, and check any proxy"
        raise KevaError({"the listing": reason}, 0, False)

    def _new_watch(self, key: str | None, prefix: str | None, since: int) -> Watch:
        if key is not None and prefix is None:
            return Watch(self, key_path(key), {}, since)
        if prefix is not None and key is None:
            return Watch(self, KEYS_PATH, {"prefix": prefix}, since)
        raise ValueError("give either a key or a prefix")

    def _send(self, call: _Call) -> _Attempt:
        queued_at = (call.task and call.task.queued_at) or _now()
        exchange = _Exchange(self, call, queued_at + call.timeout)
        if not call.queues:
            return exchange.run()
        pool = self._own_pool()
        try:
            admitted = pool.join()
            while admitted is not None and not admitted.wait(TICK_SECONDS):
                if exchange.is_cancelled() or (call.timeout > 0 and _now() >= pool.deadline(call, queued_at)):
                    raise _queue_error()
            exchange.deadline = pool.deadline(call, queued_at)
            return exchange.run()
        finally:
            pool.leave()

    def _overrides_attempt(self) -> bool:
        return getattr(self.attempt, "__func__", None) is not _OWN_ATTEMPT

    def _own_pool(self) -> _Pool:
        if self._pool.process != os.getpid():
            with _process.mutex:
                if self._pool.process != os.getpid():
                    self._pool = _Pool()
        return self._pool

    def _reload(self) -> None:
        if sys.is_finalizing():
            return  # Python has removed open() by then.
        if self._access_file is not None:
            # The file may be missing or incomplete while it is replaced. Its last content stays in use.
            with _Suppress(OSError, ValueError):
                self._access_file.load_into(self)

    def _leave(self, node: str) -> None:
        nodes = self.nodes
        if nodes[self.current % len(nodes)] == node:
            self.current = (self.current + 1) % len(nodes)


_OWN_ATTEMPT = Keva.attempt


@dataclass(eq=False)
class _LockBlock:
    """The result of `Keva.lock`: for `with`, or to decorate a function."""

    keva: Keva
    name: str
    ttl: float | timedelta
    wait: float | timedelta | None
    on_lost: Callable[[], object] | None
    lock: Lock | None = None
    loop: object = None  # The event loop that runs the block.
    is_acquired: bool = field(default=False, init=False)  # By `acquire`, so the lock outlasts this object.

    def __enter__(self) -> Lock:
        self.loop = _running_loop()
        if self.loop is not None and self.wait is None and any(map(self.waits_for, _process.blocks.copy())):
            raise RuntimeError(
                f"another task has the lock {self.name}, so this would block the event loop; use keva.aio"
            )
        return self.take()

    def __exit__(self, *_: object) -> None:
        self.release()

    def __del__(self) -> None:
        if self.lock is not None and (not self.is_acquired or sys.is_finalizing()):
            self.release()

    def __call__(self, function: _Function) -> _Function:
        if inspect.iscoroutinefunction(function) or inspect.isasyncgenfunction(function):
            raise TypeError("the lock would end before this function runs; use keva.aio")

        def call(*arguments: object, **named: object) -> object:
            with replace(self, lock=None):
                return function(*arguments, **named)

        def generate(*arguments: object, **named: object) -> Generator[object, object, object]:
            with replace(self, lock=None):
                return (yield from function(*arguments, **named))

        return cast(
            _Function, functools.wraps(function)(generate if inspect.isgeneratorfunction(function) else call)
        )

    def waits_for(self, other: _LockBlock) -> bool:
        is_same_key = other.name == self.name and not set(other.keva.nodes).isdisjoint(self.keva.nodes)
        return is_same_key and other.loop is self.loop and not (other.lock and other.lock.lost.is_set())

    def acquire(self) -> Lock:
        """Takes the lock without a block. It is held until `release`, or until the process ends."""
        lock = self.take()
        self.is_acquired = True
        return lock

    def take(self) -> Lock:
        ttl, wait = (
            span.total_seconds() if isinstance(span, timedelta) else span for span in (self.ttl, self.wait)
        )
        if not isinstance(ttl, int | float) or not isinstance(wait, int | float | None):
            raise TypeError("ttl and wait are in seconds; give a number, such as 10")
        if not TTL_SECONDS_MIN <= ttl < math.inf:
            raise ValueError(f"ttl is in seconds, and must be at least {TTL_SECONDS_MIN}")
        with _process.mutex:
            if self.lock is not None:
                raise RuntimeError("call lock() again for each block")
            self.lock = Lock(self.keva, self.name, ttl)
        try:
            if self.loop is not None:
                _process.blocks.add(self)
            lock = self.wait_in_queue(ttl, math.inf if wait is None else _now() + wait)
            # The task is passed on, so that the renewals end if its loop is closed.
            keep = functools.partial(contextvars.copy_context().run, lock._keep, self.on_lost)
            threading.Thread(target=keep, name=LOCK_THREAD, daemon=True).start()
            return lock
        except BaseException:
            self.release()
            raise

    def wait_in_queue(self, ttl: float, deadline: float) -> Lock:
        if not self.keva._was_served:
            # A wrong address fails here. Once a node has answered, the wait outlasts an outage.
            self.keva._send(_Call("GET", key_path(self.name), {}, timeout=self.keva.timeout, hedges=True))
        while True:
            # Each try has its own value, so a late grant of an earlier try is never taken for this one.
            self.lock = Lock(self.keva, self.name, ttl)
            if self.lock._take(deadline):
                return self.lock
            self.lock._release()
            if _now() >= deadline:
                raise LockTimeout({self.name: "another client holds the lock"}, 412, False, "lock-timeout")
            time.sleep(min(HEDGE_SECONDS, max(deadline - _now(), 0)))

    def release(self) -> None:
        if self.lock is not None:
            _process.blocks.discard(self)
            self.lock._release()
            self.lock = None
            self.is_acquired = False


class Lock:
    """A held lock, which a thread renews.

    It counts as lost after two thirds of its TTL without a renewal, and the event `lost` is then set.
    `fencing_number` is its fencing token. With `condition`, a transaction succeeds only for this holder.
    """

    def __init__(self, keva: Keva, name: str, ttl: float) -> None:
        host = re.sub(r"[^A-Za-z0-9._-]", "-", socket.gethostname())
        self.name = name
        self.value = f"{host}:{os.getpid()}:{uuid.uuid4().hex}"  # The form that "keva lock" shows.
        self.condition = {"key": name, "value": self.value}  # True in a transaction while the key is ours.
        self.fencing_number = 0
        self.lost = threading.Event()
        self._keva = keva
        self._ttl = ttl
        self._ttl_text = f"{math.ceil(ttl * 1000)}ms"
        self._interval = min(ttl / 6, RENEWAL_SECONDS_MAX)
        self._process = os.getpid()
        self._released = threading.Event()
        self._since = _now()  # Before the last successful write or renewal was sent. The TTL began later.
        self._revision = 0
        self._last_reply: _Reply | None = None
        self._unanswered: _Call | None = None

    def release(self) -> None:
        """Releases a lock from `acquire`. A `with` block does that by itself."""
        self._release()

    def is_held(self) -> bool:
        """Whether this process still holds the lock, as far as it knows. It sends no request."""
        if self._released.is_set() or self._process != os.getpid():
            return False
        if _now() >= self._since + self._ttl * 2 / 3:
            self.lost.set()
        return not self.lost.is_set()

    def _take(self, deadline: float) -> bool:
        reply = self._write(deadline)
        if reply is None or reply.answer.status == 412:
            return False
        self.fencing_number = reply.answer.revision
        self._revision = reply.answer.revision
        self._last_reply = reply
        if _now() < self._since + self._interval:
            return True
        # The TTL began at the grant, whose time is unknown. Only a renewal shows that the key is still ours.
        self._since = _now()
        return self._renew()

    def _write(self, deadline: float) -> _Reply | None:
        query = {"if_absent": "", "ttl": self._ttl_text}
        call = _Call("PUT", key_path(self.name), query, self.value.encode(), math.inf, accepts=(412,))
        call.is_harmless_twice = True
        call.trouble = _Trouble(f"the wait for the lock {self.name}")
        give_up_at = max(deadline, _now()) + SILENCE_SECONDS
        call.is_cancelled = lambda: _now() >= give_up_at
        self._unanswered = call
        try:
            reply = self._join_queue(call, deadline)
        except KevaError as error:
            if error.code == "answer-gone":
                return None
            raise
        if reply.answer.status != 412 or not reply.is_in_doubt:
            self._unanswered = None
        return reply

    def _join_queue(self, call: _Call, deadline: float) -> _Reply:
        if _now() >= deadline:
            return self._keva._send(replace(call, hedges=True)).reply
        try:
            return self._keva._send(replace(call, wait_until=deadline)).reply
        except KevaError as error:
            if error.code != "line-full":
                raise
        # The queue is full, so this client races for the lock.
        return self._keva._send(call).reply

    def _keep(self, on_lost: Callable[[], object] | None) -> None:
        due_at = self._since + self._interval
        try:
            while self.is_held():
                if _now() >= due_at:
                    due_at = _now() + self._interval
                    self._renew()
                self._released.wait(TICK_SECONDS)
        finally:
            if not self._released.is_set():
                self.lost.set()
            if self.lost.is_set() and on_lost is not None:
                on_lost()

    def _renew(self) -> bool:
        sent_at = _now()
        query = {"renew": "", "ttl": self._ttl_text, "if_rev": self._revision}
        try:
            reply = self._ask(_Call("POST", key_path(self.name), query, accepts=(412,)))
            if reply.answer.status != 200 and self.is_held():
                # The key may have the revision of our own unanswered write.
                put = {"put": self.name, "value": self.value, "ttl": self._ttl_text}
                reply = self._ask(_transaction_call([self.condition], [put]))
        except KevaError as error:
            if error.code == "other-cluster":
                self.lost.set()
            return False

        if not self.is_held():
            return False
        if reply.answer.status != 200:
            self.lost.set()
            return False
        self._since = sent_at
        self._revision = reply.answer.revision
        self._last_reply = reply
        return True

    def _ask(self, call: _Call) -> _Reply:
        call = replace(call, hedges=True, stays_with=self._last_reply)
        call.is_cancelled = lambda: not self.is_held()
        return self._keva._send(call).reply

    def _release(self) -> None:
        if self._process != os.getpid():
            return  # The lock belongs to the parent of this fork.
        if self._released.is_set() or (self._last_reply is None and self._unanswered is None):
            return
        self.is_held()  # It sets `lost` if the block has outlasted the lock.
        self._released.set()
        give_up_at = _now() + RELEASE_SECONDS
        if self._unanswered is not None:
            # The same write without a wait leaves the queue, and a late copy of it then has no effect.
            self._clean_up(self._unanswered, give_up_at)
        status = self._clean_up(_transaction_call([self.condition], [{"delete": self.name}]), give_up_at)
        if status == 412:
            self.lost.set()

    def _clean_up(self, call: _Call, give_up_at: float) -> int:
        call = replace(call, hedges=True, stays_with=self._last_reply, trouble=None, task=None)
        call.is_cancelled = lambda: _now() >= give_up_at
        try:
            return self._keva._send(call).reply.answer.status
        except KevaError:
            return 0  # The key expires.


class Watch(Iterator[Event]):
    """An iterator over the changes of a key or a prefix, without a gap or a duplicate.

    Once a node has answered, the watch resumes after any outage.
    """

    def __init__(self, keva: Keva, path: str, query: dict[str, str], since: int) -> None:
        self._keva = keva
        self._call = _Call("GET", path, {**query, "watch": ""}, b"", keva.timeout, hedges=True, streams=True)
        self._call.task = None
        self._call.trouble = _Trouble(f"the watch of {query.get('prefix', path.removeprefix(key_path('')))}")
        self._closed = threading.Event()
        self._opener: threading.Thread | None = None
        self._opened: _Attempt | Exception | None = None
        self._stream: _Attempt | None = None
        self._since = since
        self._delivered = 0  # Events after `_since`. The next stream repeats them in the same order.
        self._is_listing = False
        self._current_until = 0.0
        self._marks: set[str] = set()  # The folders that are in the middle of a large change.
        self._marks_deadline = math.inf  # After this time, such a folder is an error.
        self._events = self._follow()
        self._mutex = threading.Lock()  # Held while the generator runs.

    def __next__(self) -> Event:
        with self._mutex:
            event = next(self._events, None)
        if event is not None:
            return event
        if self._closed.is_set():
            raise StopIteration
        # The exception may have come between reading an event and returning it, so resuming could skip one.
        raise RuntimeError("an earlier exception has ended this watch; start a new one")

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Ends the iteration. Any thread may call it."""
        self._closed.set()
        if self._stream is not None:
            self._stream.abort()
        if self._mutex.acquire(blocking=False):  # Otherwise the generator wakes up, and ends by itself.
            self._events.close()
            if isinstance(self._opened, _Attempt):
                self._opened.close()
            self._mutex.release()

    def _next_events(self) -> list[Event]:
        """Waits for an event, and returns it with the changes that have arrived after it."""
        events = []
        for event in self:
            events.append(event)
            assert self._stream is not None
            arrived = self._stream.arrived
            if not arrived or arrived[0].get("event") not in ("put", "delete", "expire", "sync"):
                break
        return events

    def _open_early(self) -> None:
        """Opens the stream now, so that no change is missed if the iteration begins later."""

        def work() -> None:
            try:
                self._opened = self._open()
            except Exception as error:
                self._opened = error

        self._opener = _start_thread(work, "keva watch")
        if self._opener is not None:
            self._opener.join(WATCH_START_SECONDS)

    def _open_first(self) -> _Attempt | None:
        if self._opener is not None and self._opener.is_alive():
            while self._opener.is_alive():
                self._opener.join(TICK_SECONDS)
            if isinstance(self._opened, Exception):
                raise self._opened
        # An outage before the iteration may be over.
        return self._opened if isinstance(self._opened, _Attempt) else self._open()

    def _follow(self) -> Generator[Event, None, None]:
        stalls = 0
        stream = self._open_first()
        while stream is not None:
            silence = WATCH_SILENCE_SECONDS
            if "keva-heartbeat" in stream.reply.headers:
                # On a link that loses packets, a long listing must still get through in the end.
                silence = min(silence, HEARTBEAT_SILENCE_SECONDS << stalls)
            try:
                yield from self._read(stream, silence)
            finally:
                self._current_until = 0
                stream.close()
            stalls = stalls + 1 if self._is_listing or self._delivered else 0
            self._keva._leave(stream.node)
            self._closed.wait(PAUSE_SECONDS)
            stream = self._open()

    def _open(self) -> _Attempt | None:
        while True:
            query = {**self._call.query, "since": self._since}
            try:
                stream = self._keva._send(replace(self._call, query=query, is_cancelled=self._closed.is_set))
            except KevaError:
                if self._closed.is_set():
                    return None
                raise

            self._call.timeout = math.inf
            clusters = self._stream.reply.clusters if self._stream else []
            self._stream = stream
            is_replaced = (
                bool(clusters and stream.reply.clusters) and clusters[0] not in stream.reply.clusters
            )
            if not self._closed.is_set() and not (is_replaced and self._since):
                return stream
            # The revisions of another cluster mean something else.
            stream.close()
            self._since = 0

    def _read(self, stream: _Attempt, silence: float) -> Iterator[Event]:
        repeated = self._delivered
        for line in stream.lines(silence):
            kind: Any = "delete" if line["event"] == "expire" else line["event"]
            more = line.get("more", False)
            is_change = kind in ("put", "delete")
            if kind == "reset":
                # A listing cannot be resumed, so a broken one starts again.
                self._since = 0
                self._delivered = 0
                self._is_listing = True
                repeated = 0
            elif is_change and repeated > 0:
                repeated -= 1
                continue
            elif is_change and more and not self._is_listing:
                self._delivered += 1
            elif kind == "bookmark" and not self._is_listing:
                self._current_until = _now() + silence
                if line["revision"] > self._since:
                    self._since = line["revision"]
                    self._delivered = 0
            elif kind == "sync" or (is_change and not self._is_listing):
                self._since = line["revision"]
                self._delivered = 0
                self._is_listing = False
                self._current_until = _now() + silence

            self._follow_marks(line, stream)
            if is_change or kind in ("reset", "sync"):
                more = more or self._is_listing
                yield Event(kind, line.get("key", ""), _decode_value(line), line["revision"], more)

    def _follow_marks(self, line: dict[str, Any], stream: _Attempt) -> None:
        if line["event"] == "reset":
            self._marks.clear()
        elif line.get("mark"):
            self._marks.add(line["key"])
        elif "key" in line:
            self._marks.discard(line["key"])
        elif self._marks and _now() >= self._marks_deadline:
            advice = "if the push, import, restore or undo has stopped, run it again"
            reason = f"{min(self._marks)} is in the middle of a large change; {advice}"
            raise KevaError({stream.node: reason}, 0, False, "unfinished-change")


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


class LiveMapping(Mapping[str, bytes]):
    """A local, read-only copy of the keys below a prefix, which a watch keeps up to date.

    Its keys do not include the prefix. In an outage or during a large push, it keeps their last values.
    """

    def __init__(self, keva: Keva, prefix: str) -> None:
        self._revision = 0
        self._trouble = _Trouble(f"the mapping of {prefix}")
        self._keva = keva
        self._prefix = prefix
        self._version = _Version(_Snapshot(), {}, 0)
        self._forked_until = 0.0  # Until then, lookups wait for the current keys.
        self._is_closed = False
        self._may_lack_slash = prefix != "" and not prefix.endswith("/")
        self._changed = threading.Condition()
        self._watch = self._new_watch()
        self._watch._call.task = _task.get(None)
        self._watch._marks_deadline = _now() + keva.timeout
        self._apply_revision()
        self._watch._marks_deadline = math.inf
        self._watch._call.task = None
        self._start()

    @property
    def revision(self) -> int:
        """The revision of the keys."""
        self._restart_after_fork()
        return self._revision

    @property
    def error(self) -> Exception | None:
        """Why the keys are not being updated, such as an outage or a removed token."""
        self._restart_after_fork()
        return self._trouble.error

    def __getitem__(self, key: str) -> bytes:
        self._restart_after_fork()
        value = self._version.get(key)
        if value is None:
            raise KeyError(key)
        return value

    def __iter__(self) -> Iterator[str]:
        return iter(self.snapshot())

    def __len__(self) -> int:
        self._restart_after_fork()
        return self._version.size

    def items(self) -> ItemsView[str, bytes]:
        return self.snapshot().items()

    def values(self) -> ValuesView[bytes]:
        return self.snapshot().values()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def snapshot(self) -> Mapping[str, bytes]:
        """All keys at one revision. It never changes."""
        self._restart_after_fork()
        return self._version.snapshot()

    def is_current(self) -> bool:
        """Whether a node has confirmed the keys in the last few seconds."""
        self._restart_after_fork()
        return not self._is_closed and not self._watch._marks and _now() < self._watch._current_until

    def wait_for_change(self, revision: int, timeout: float | None = None) -> bool:
        """Waits until `self.revision` differs from `revision`. False after the timeout, or once closed."""
        self._restart_after_fork()
        deadline = math.inf if timeout is None else _now() + timeout
        self._wait_until(lambda: self._revision != revision or _now() >= deadline)
        return self._revision != revision

    def close(self) -> None:
        """Stops the updates. The last values can still be read."""
        self._is_closed = True
        if self._process == os.getpid():
            with self._changed:
                self._watch.close()
                self._changed.notify_all()

    def _new_watch(self) -> Watch:
        watch = self._keva._new_watch(None, self._prefix, 0)
        watch._call.trouble = self._trouble
        return watch

    def _start(self) -> None:
        _new_thread(functools.partial(self._follow, os.getpid()), "keva mapping").start()
        self._process = os.getpid()

    def _wait_until(self, is_done: Callable[[], bool]) -> None:
        with self._changed:
            while not self._is_closed and not is_done() and not _is_cancelled(_task.get(None)):
                self._changed.wait(TICK_SECONDS)  # On Windows, Ctrl-C ends no wait.

    def _restart_after_fork(self) -> None:
        # A fork has no threads, and its connection belongs to the parent. Web servers fork their workers.
        if self._process != os.getpid():
            with _process.restart_mutex:
                if self._process != os.getpid():
                    self._changed = threading.Condition()
                    self._trouble.clear()
                    self._watch = self._new_watch()
                    self._forked_until = _now() + FORK_SECONDS
                    self._start()
        if self._forked_until:
            self._wait_until(lambda: _now() >= self._forked_until or self._trouble.error is not None)

    def _follow(self, process: int) -> None:
        while not self._is_closed and process == os.getpid():
            try:
                self._apply_revision()
            except Exception as error:
                self._trouble.note(error)
                with self._changed:
                    if not self._changed.wait_for(lambda: self._is_closed, LONG_PAUSE_SECONDS):
                        self._watch = self._new_watch()

    def _apply_revision(self) -> None:
        version = self._version
        changes: dict[str, bytes | None] = {}
        process = os.getpid()
        watch = self._watch
        for event in watch:
            if process != os.getpid():
                watch.close()  # A green thread survives a fork, but the child starts its own.
                return
            key = event.key.removeprefix(self._prefix)
            if self._may_lack_slash and key.startswith("/"):
                self._may_lack_slash = False  # One warning is enough.
                advice = f'use the prefix "{self._prefix}/"'
                warnings.warn(f'the mapping of "{self._prefix}" has the key "{key}"; {advice}', stacklevel=4)
            if event.kind == "reset":
                version = _Version(_Snapshot(), {}, 0)
                changes = {}
            elif event.kind == "put":
                changes[key] = event.value
            elif event.kind == "delete":
                changes[key] = None
            if not event.more and not watch._marks:
                version = version.after(changes)
                with self._changed:
                    self._version = version
                    self._revision = event.revision
                    self._forked_until = 0
                    self._changed.notify_all()
                return


class _Trouble:
    """The last error of a watch or a wait that keeps retrying. It is logged once, if the failure lasts."""

    def __init__(self, subject: str) -> None:
        self.subject = subject
        self.clear()

    def clear(self) -> None:
        self.error: Exception | None = None
        self.warn_at: float | None = None

    def note(self, error: Exception) -> None:
        self.error = error
        if self.warn_at is None:
            self.warn_at = _now() + LASTING_SECONDS
        elif _now() >= self.warn_at:
            self.warn_at = math.inf
            _log.warning("%s fails, and keeps trying: %s", self.subject, error)


@dataclass
class _Task:
    """The task of `keva.aio` for which a thread works."""

    is_abandoned: Callable[[], bool]  # Its loop is closed.
    queued_at: float | None = None
    is_cancelled: bool = False


_task: contextvars.ContextVar[_Task] = contextvars.ContextVar("keva task")
_delegated: contextvars.ContextVar[_Attempt] = contextvars.ContextVar("keva attempt")  # To a subclass.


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
    is_cancelled: Callable[[], bool] = lambda: False
    task: _Task | None = field(default_factory=lambda: _task.get(None))
    trouble: _Trouble | None = None
    idempotency_key: str = field(default_factory=lambda: str(uuid.uuid4()))


class _Request(NamedTuple):
    method: str
    target: str
    body: bytes
    headers: dict[str, str]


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
        elif now >= self.due_at(state) and all(attempt.stage != _Stage.RECEIVING for attempt in self.open):
            return self.start_attempt()
        # A node is silent while a request waits, so only another request shows that it is alive.
        if isinstance(state, _Asking) and state.probe is None and now >= state.probe_at:
            state.probe_at = now + PROBE_SECONDS
            state.probe = _Attempt(self.keva, state.attempt.node, 1.5 * PROBE_SECONDS)
            state.probe.start(self.finished, _Request("GET", "/readyz", b"", {}))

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
        nodes = self.keva.nodes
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
        self.keva._was_served = True
        nodes = self.keva.nodes
        if reply.node in nodes:
            self.keva.current = nodes.index(reply.node)
        if reply.clusters and self.call.stays_with is None:
            self.keva._cluster = reply.clusters[0]
            self.keva._first_cluster = self.keva._first_cluster or reply.clusters[0]
        if self.call.trouble is not None:
            self.call.trouble.clear()

    def note_failure(self, reply: _Reply) -> None:
        self.failures.add(reply)
        if self.call.trouble is not None and self.failures.are_all(self.keva.nodes, *_Fault):
            self.call.trouble.note(self.error())

    def pause(self) -> float:
        if self.failures.in_a_row > QUICK_RETRIES_MAX:
            return LONG_PAUSE_SECONDS
        return HEDGE_SECONDS if self.failures.are_all(self.keva.nodes, _Fault.DENIES) else PAUSE_SECONDS

    def consider_giving_up(self, attempt: _Attempt) -> None:
        fault = attempt.reply.fault()
        if fault == _Fault.FINAL or self.failures.are_all(self.keva.nodes, _Fault.REFUSES):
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
        is_everywhere = self.failures.are_all(self.keva.nodes, _Fault.OTHER_CLUSTER, _Fault.REFUSES)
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
        if self.failures.verdict()[0] != 401 or not self.failures.are_all(keva.nodes, *_Fault):
            return False
        if not keva._was_served or (
            self.call.timeout == math.inf and _now() >= self.failures.denied_at + keva.timeout
        ):
            return True
        return keva._access_file is None and self.failures.are_all(keva.nodes, _Fault.DENIES, _Fault.REFUSES)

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


class _Stage(enum.Enum):
    """How far an attempt has come."""

    CONNECTING = enum.auto()
    WITHDRAWN = enum.auto()  # It was aborted, and has sent nothing.
    DELEGATED = enum.auto()  # A subclass has it, and may send it in its own way.
    SENT = enum.auto()  # At least in part.
    RECEIVING = enum.auto()
    ABORTED = enum.auto()


class _Attempt:
    """One request to one node."""

    def __init__(
        self, keva: Keva, node: str, silence: float, *, streams: bool = False, reuses: bool = True
    ) -> None:
        self.keva = keva
        self.node = node
        self.silence = silence
        self.streams = streams
        self.pool = keva._own_pool() if reuses and not streams else None
        self.began_at = _now()
        self.stage = _Stage.CONNECTING
        self.authorization: str | None = None
        self.on_connected: Callable[[_Attempt], None] | None = None
        self.connection: _Connection | None = None
        self.last_progress_at = -math.inf  # Of the connection that has delivered the whole answer.
        self.reply = _Reply.missing(node, "no answer")
        self.arrived: deque[dict[str, Any]] = deque()  # The events that `lines` gives without waiting.

    def start(
        self,
        finished: queue.SimpleQueue[tuple[_Attempt, Exception | None]],
        request: _Request,
        blocks: bool = False,
    ) -> bool:
        """Starts the attempt, which reports to `finished`. Returns whether it reuses a connection."""
        self.authorization = request.headers.get("Authorization")
        delegates = self.keva._overrides_attempt() and not self.streams and request.target != "/readyz"
        kept = self.pool.take(self.node, self.tls(self.node)) if self.pool else None
        self.connection = kept

        def work() -> None:
            crash = None
            try:
                if delegates:
                    self.delegate(request)
                else:
                    self.run(self.node, request)
            except Exception as error:
                crash = error
            self.on_connected = None  # A cycle would keep the connections of a dropped client open.
            finished.put((self, crash))

        # Most answers come at once, and a thread would take longer than they do.
        if kept is not None and not delegates and self.claim(_Stage.SENT) and kept.ask_briefly(request):
            work()
        elif blocks:
            contextvars.copy_context().run(work)
        elif _start_thread(functools.partial(contextvars.copy_context().run, work), REQUEST_THREAD) is None:
            # Requests still work then. But a lock's thread must not block: it has to report a loss in time.
            if threading.current_thread().name == LOCK_THREAD:
                self.close()
                self.reply = _Reply.missing(self.node, "no thread can be started")
                finished.put((self, None))
            else:
                contextvars.copy_context().run(work)
        return kept is not None

    def tls(self, node: str) -> ssl.SSLContext | None:
        return self.keva.tls if node.startswith("https:") else None

    def was_sent(self) -> bool:
        return self.stage not in (_Stage.CONNECTING, _Stage.WITHDRAWN)

    def is_aborted(self) -> bool:
        return self.stage in (_Stage.WITHDRAWN, _Stage.ABORTED)

    def progress_at(self) -> float:
        """When a transfer last progressed. That still counts between its end and the report of its reply."""
        with _process.mutex:
            return self.last_progress_at if self.connection is None else self.connection.progress_at

    def claim(self, stage: _Stage) -> bool:
        """Moves on to this stage, unless it is aborted."""
        with _process.mutex:
            if self.is_aborted():
                return False
            was_connecting = self.stage == _Stage.CONNECTING
            self.stage = stage
            if was_connecting and self.on_connected is not None:
                self.on_connected(self)
            return True

    def delegate(self, request: _Request) -> None:
        """Passes the request to a subclass, which may change it or its answer, or send it in its own way."""
        _delegated.set(self)
        if self.claim(_Stage.DELEGATED):
            unsent = self.reply
            answer = self.keva.attempt(self.node, *request)
            if answer != self.reply.answer:
                self.reply = replace(self.reply, code="", is_from_keva=True)
                self.reply.judge(answer, self.authorization)
            elif self.reply is not unsent and self.stage == _Stage.DELEGATED:
                self.claim(_Stage.CONNECTING)  # It has passed on a failure to connect.
        self.close()

    def run(self, node: str, request: _Request) -> None:
        is_in_doubt = False
        try:
            if self.connection is not None and self.connection.node == node:
                try:
                    return self.ask(self.connection, request)
                except OSError as error:
                    # The node may have closed it a moment before. Or it has failed with the request.
                    if (
                        isinstance(error, TimeoutError)
                        or _is_interruption(error)
                        or self.stage != _Stage.SENT
                        or _now() >= self.began_at + SILENCE_SECONDS
                    ):
                        raise
                    is_in_doubt = True
            self.ask(self.connect(node), request)
        except (OSError, HTTPException) as error:
            if _is_interruption(error):
                raise
            # The text of an HTTPException is the server's, and may repeat the token.
            self.reply = _Reply.missing(
                self.node, str(error) if isinstance(error, OSError) else type(error).__name__
            )
        finally:
            self.reply.is_in_doubt = is_in_doubt
            if not (self.streams and self.reply.answer.status == 200) or self.is_aborted():
                self.close()

    def connect(self, node: str) -> _Connection:
        self.close()
        connection = _Connection(node, self.tls(node))
        self.connection = connection
        connection.open(min(self.silence, SILENCE_SECONDS), self.is_aborted)
        return connection

    def ask(self, connection: _Connection, request: _Request) -> None:
        if not self.claim(_Stage.SENT):
            raise ConnectionAbortedError("cancelled")
        response = connection.ask(request, self.silence)
        status = response.status
        reply = _Reply(self.node, self.reply.answer, "", status, response.headers)
        reply.is_from_keva = any(name.startswith("keva-") for name in reply.headers)

        body = b""
        if reply.is_from_keva:
            self.claim(_Stage.RECEIVING)
        if not (self.streams and reply.is_from_keva and status == 200):
            body = connection.read_body(is_transfer=reply.is_from_keva)
            with _process.mutex:
                self.last_progress_at = connection.progress_at
                if self.pool is not None and response.keeps_connection and not self.is_aborted():
                    self.connection = None
                    self.pool.keep(connection)
        digits = re.search(
            r"[0-9]{1,20}", reply.headers.get("etag") or reply.headers.get("keva-revision") or ""
        )
        reply.judge(
            Answer(status, body, int(digits[0]) if digits else 0), request.headers.get("Authorization")
        )
        self.reply = reply

    def lines(self, silence: float) -> Iterator[dict[str, Any]]:
        """The complete events of a stream, until it ends or is silent."""
        connection = self.connection
        with _Suppress(OSError, HTTPException):
            while connection is not None and connection.process == os.getpid() and not self.is_aborted():
                if not self.arrived:
                    self.arrived.extend(_fields_of_lines(connection.read_lines(silence)))
                event = self.arrived.popleft()
                if "event" not in event:
                    return
                yield event

    def abort(self) -> None:
        """Ends the attempt from any thread."""
        with _process.mutex:
            self.stage = _Stage.ABORTED if self.was_sent() else _Stage.WITHDRAWN
            if self.connection is not None:
                self.connection.interrupt()

    def abort_unless_sent(self) -> bool:
        with _process.mutex:
            if not self.was_sent():
                self.abort()
            return not self.was_sent()

    def close(self) -> None:
        with _process.mutex:
            if self.connection is not None:
                self.connection.disconnect()
            self.connection = None


class _Response(NamedTuple):
    status: int
    headers: dict[str, str]  # With names in lowercase.
    keeps_connection: bool
    body: bytes = b""

    @classmethod
    def parse_whole(cls, received: bytes) -> _Response | None:
        """The usual answer: from Keva, and in one piece. `HTTPResponse` is slow, and can swallow Ctrl-C."""
        head, end, body = received.partition(b"\r\n\r\n")
        status = STATUS_LINE.match(head)
        if not end or status is None or b"\r\nkeva-" not in head.lower():
            return None
        lines = [line.partition(":") for line in head.decode("latin-1").split("\r\n")[1:]]
        headers = {name.lower(): value.strip() for name, _, value in lines}
        length = "0" if status[1] == b"204" else headers.get("content-length")
        if length != str(len(body)) or "transfer-encoding" in headers:
            return None
        return cls(int(status[1]), headers, "close" not in headers.get("connection", "").lower(), body)


class _Connection:
    """An HTTP connection to a node. One thread at a time uses it, and any other may interrupt it."""

    def __init__(self, node: str, tls: ssl.SSLContext | None) -> None:
        self.node = node
        self.tls = tls
        self.process = os.getpid()
        self.stream: _Stream | None = None
        self.response: HTTPResponse | None = None
        self.whole: _Response | None = None
        self.host_header = ""
        self.has_asked = False
        self.progress_at = -math.inf  # When an upload or an answer's body last progressed.
        self.idle_until = 0.0
        self.partial_line = bytearray()

    def open(self, timeout: float, is_aborted: Callable[[], bool]) -> None:
        try:
            url = urlsplit(self.node)
            authority = url.netloc.rpartition("@")[2]
            self.host_header = authority if authority.isascii() else authority.encode("idna").decode()
            with _process.mutex:
                host = _process.host(url.hostname or "", url.port or (443 if self.tls else 80))
        except ValueError as error:
            raise OSError("the address is malformed") from error
        addresses = host.look_up(timeout, is_aborted)
        for address in addresses:
            host.doubtful.add(address)
            try:
                self.dial(address, url.hostname, timeout, is_aborted)
                return host.doubtful.discard(address)
            except OSError as error:
                is_final = isinstance(error, ssl.SSLError) or _is_interruption(error)
                if is_final or address == addresses[-1] or is_aborted():
                    raise

    def dial(
        self, address: _Address, name: str | None, timeout: float, is_aborted: Callable[[], bool]
    ) -> None:
        sock = socket.socket(address[0])
        if self.tls is not None:
            sock = self.tls.wrap_socket(sock, server_hostname=name)
        with _process.mutex:
            self.disconnect()
            self.stream = _Stream(sock)
            if is_aborted():
                raise ConnectionAbortedError("cancelled")
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        with _Suppress(OSError, AttributeError):
            # The system then takes an upload only as fast as the link does.
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NOTSENT_LOWAT, 2 * SEND_BYTES)
        sock.settimeout(timeout)
        sock.connect(address[1])

    def encode(self, request: _Request) -> bytes:
        method, target, body, headers = request
        lines = [
            f"{name}: {value.decode('latin-1') if isinstance(value, bytes) else value}"
            for name, value in headers.items()
        ]
        given = {name.lower() for name in headers}
        if "host" not in given:
            lines.append(f"Host: {self.host_header}")
        if "accept-encoding" not in given:
            lines.append("Accept-Encoding: identity")
        if "content-length" not in given:
            lines.append(f"Content-Length: {len(body)}")
        if not REQUEST_LINE.fullmatch(f"{method} {target}"):
            raise InvalidURL
        if LINE_BREAK.search("".join(lines)):
            raise ValueError("a header has a line break")
        return "\r\n".join([f"{method} {target} HTTP/1.1", *lines, "", ""]).encode("latin-1") + body

    def ask_briefly(self, request: _Request) -> bool:
        """Sends a small request, and waits for one tick. Returns whether the whole answer has arrived."""
        assert self.stream is not None
        if len(request.body) + len(request.target) > SEND_BYTES:
            return False
        with _Suppress(OSError, HTTPException):
            message = self.encode(request)
            self.has_asked = True
            self.stream.socket.settimeout(TICK_SECONDS)
            self.stream.socket.sendall(message)
            received = self.stream.socket.recv(READ_BYTES)
            self.whole = _Response.parse_whole(received)
            self.stream.unread = b"" if self.whole else received
        return self.whole is not None

    def ask(self, request: _Request, silence: float) -> _Response:
        assert self.stream is not None
        if self.whole is not None:
            return self.whole
        if not self.has_asked:
            self.stream.socket.settimeout(SILENCE_SECONDS)
            message = self.encode(request)
            buffered_at = _now() + GRACE_SECONDS  # Until then, only buffers may have taken the pieces.
            for start in range(0, len(message), SEND_BYTES):
                self.stream.socket.sendall(message[start : start + SEND_BYTES])
                if _now() > buffered_at:
                    self.progress_at = _now()
        self.stream.socket.settimeout(
            silence + min(len(request.body) / UPLOAD_BYTES_PER_SECOND, BUFFERED_SECONDS_MAX)
        )
        self.stream.read_head()
        self.response = HTTPResponse(cast(socket.socket, self.stream), method=request.method)
        self.response.begin()
        headers = {name.lower(): value for name, value in self.response.getheaders()}
        return _Response(self.response.status, headers, not self.response.will_close)

    def become_idle(self) -> None:
        self.response = None
        self.whole = None
        self.has_asked = False
        self.progress_at = -math.inf
        self.idle_until = _now() + IDLE_SECONDS_MAX

    def read_body(self, is_transfer: bool) -> bytes:
        if self.whole is not None:
            return self.whole.body
        assert self.response is not None
        body = bytearray()
        while piece := self.response.read1(READ_BYTES):
            body += piece
            if is_transfer:
                self.progress_at = _now()
            if len(body) > ANSWER_BYTES_MAX:
                raise OSError(f"the answer has more than {ANSWER_BYTES_MAX} bytes; read fewer keys at once")
        if self.response.length:
            raise OSError("the answer is incomplete")
        return bytes(body)

    def read_lines(self, silence: float) -> list[bytes]:
        """Waits for the next line of a stream, and returns all that are complete."""
        assert self.stream is not None and self.response is not None
        if self.stream.socket.gettimeout() != silence and self.stream.owns_descriptor():
            self.stream.socket.settimeout(silence)
        lines = self.read_to_line_end()
        # Each event is a chunk, and `HTTPResponse` gives one chunk at a time.
        expected = len(lines) + self.stream.peek(self.response.fp).count(b"}\n")
        while len(lines) < expected:
            lines += self.read_to_line_end()
        return lines

    def read_to_line_end(self) -> list[bytes]:
        assert self.response is not None
        while len(self.partial_line) <= ANSWER_BYTES_MAX and (piece := self.response.read1(READ_BYTES)):
            *lines, rest = piece.split(b"\n")
            if lines:
                lines[0] = bytes(self.partial_line) + lines[0]
                self.partial_line = bytearray(rest)
                return lines
            self.partial_line += rest
        raise OSError("the stream has ended")

    def is_usable(self) -> bool:
        """Whether it is idle: the node has neither closed it, nor sent anything."""
        assert self.stream is not None
        if not self.stream.owns_descriptor():
            return False
        try:
            self.stream.socket.settimeout(0)
            self.stream.socket.recv(1)
        except (BlockingIOError, ssl.SSLWantReadError):
            return not self.stream.unread
        except OSError as error:
            if _is_interruption(error):
                raise
        return False

    def interrupt(self) -> None:
        # After a fork, the parent still uses it.
        if self.stream is not None and self.process == os.getpid():
            self.stream.shut_down()

    def disconnect(self) -> None:
        self.interrupt()  # A fork may have a copy, which would keep it open.
        if self.stream is not None:
            self.stream.release()


class _Stream(io.RawIOBase):
    """A socket for `HTTPResponse`, with the bytes that were read ahead. It outlasts each response."""

    def __init__(self, sock: socket.socket) -> None:
        self.socket = sock
        self.unread = b""
        self.is_peeking = False
        self.inode = self.current_inode()
        _process.streams.add(self)

    def __del__(self, is_finalizing: Callable[[], bool] = sys.is_finalizing) -> None:
        if is_finalizing():
            self.socket.detach()  # The modules may be gone, and the system is about to close it.
        else:
            self.release()

    def current_inode(self) -> int | None:
        """What identifies the socket behind the descriptor. None if there is no socket, and on Windows."""
        with _Suppress(OSError):
            status = os.fstat(self.socket.fileno())
            if stat.S_ISSOCK(status.st_mode):
                return status.st_ino
        return None

    def owns_descriptor(self) -> bool:
        """False after the program has closed all descriptors, as a daemon does. The number may be reused."""
        return self.current_inode() == self.inode

    def release(self) -> None:
        """Closes the descriptor of this process. A copy in another process keeps the connection."""
        if not self.owns_descriptor():
            self.socket.detach()
        self.socket.close()
        self.inode = None

    def shut_down(self) -> None:
        """Ends the connection, and wakes the thread that waits for it."""
        if not self.owns_descriptor():
            return
        # The socket's own method is not for other threads if it has TLS, and libraries replace its class.
        with _Suppress(OSError):
            descriptor = _socket.dup(self.socket.fileno())
            try:
                duplicate = _socket.socket(fileno=descriptor)
            except OSError:
                _socket.close(descriptor)  # That of a mock is no socket.
                raise
            with contextlib.closing(duplicate):
                duplicate.shutdown(socket.SHUT_RDWR)

    def read_head(self) -> None:
        """Reads ahead to the end of the final head. `HTTPResponse` accepts a cut head, and most 1xx."""
        while b"HTTP/".startswith(self.unread[:5]):  # `HTTPResponse` refuses any other protocol.
            if end := HEAD_END.search(self.unread):
                if not INFORMATIONAL_LINE.match(self.unread):
                    return
                self.unread = self.unread[end.end() :]
            elif len(self.unread) > HEAD_BYTES_MAX:
                raise OSError(f"the answer's head has more than {HEAD_BYTES_MAX} bytes")
            elif piece := self.socket.recv(READ_BYTES):
                self.unread += piece
            else:
                raise ConnectionResetError("the connection was closed without a complete answer")

    def close(self) -> None:
        pass

    def makefile(self, _: str) -> IO[bytes]:
        return io.BufferedReader(self, READ_BYTES)

    def readable(self) -> bool:
        return True

    def peek(self, reader: io.BufferedReader | None) -> bytes:
        """The bytes that a reader of this stream has buffered. It does not wait for more."""
        self.is_peeking = True
        try:
            return reader.peek() if reader else b""
        finally:
            self.is_peeking = False

    def readinto(self, buffer: Any) -> int | None:
        if self.is_peeking:
            return None
        if not self.unread:
            if not self.owns_descriptor():
                raise ConnectionAbortedError("the program has closed the connection")
            return self.socket.recv_into(buffer)
        piece = self.unread[: len(buffer)]
        self.unread = self.unread[len(piece) :]
        buffer[: len(piece)] = piece
        return len(piece)


class _Pool:
    """The idle connections of a client in one process, and the queue of its calls."""

    def __init__(self) -> None:
        self.process = os.getpid()
        self.idle: list[_Connection] = []  # The newest is last.
        # By thread, so that its next call takes over a place that Ctrl-C has left behind.
        self.running: set[int] = set()
        self.waiting: dict[int, threading.Event] = {}  # In order.
        self.answered_at = -math.inf  # When a node last gave one of these calls its final answer.

    def deadline(self, call: _Call, queued_at: float) -> float:
        """When a queued call times out. An answer to a call ahead restarts the client's timeout."""
        if call.has_own_timeout:
            return queued_at + call.timeout
        return max(queued_at, self.answered_at) + call.timeout

    def join(self) -> threading.Event | None:
        """Admits this thread's call and returns None, or queues it and returns the event to wait for."""
        thread = threading.get_ident()
        with _process.mutex:
            if thread in self.running or len(self.running) < CALLS_AT_ONCE_MAX:
                self.running.add(thread)
                return None
            return self.waiting.setdefault(thread, threading.Event())

    def leave(self) -> None:
        with _process.mutex:
            if (admitted := self.waiting.pop(threading.get_ident(), None)) is not None:
                admitted.set()  # A signal handler's call may have interrupted another one.
            self.running.discard(threading.get_ident())
            while self.waiting and len(self.running) < CALLS_AT_ONCE_MAX:
                thread = next(iter(self.waiting))
                self.running.add(thread)
                self.waiting.pop(thread).set()

    def take(self, node: str, tls: ssl.SSLContext | None) -> _Connection | None:
        while True:
            with _process.mutex:
                found = next(
                    (connection for connection in reversed(self.idle) if connection.node == node), None
                )
                if found is None:
                    return None
                self.idle.remove(found)
            # A new access file may no longer trust that node.
            if found.tls is tls and _now() < found.idle_until and found.is_usable():
                return found
            found.disconnect()

    def keep(self, connection: _Connection) -> None:
        connection.become_idle()
        with _process.mutex:
            self.idle.append(connection)
            while self.idle and (len(self.idle) > IDLE_CONNECTIONS_MAX or self.idle[0].idle_until < _now()):
                self.idle.pop(0).disconnect()

    def close(self, node: str | None = None) -> None:
        with _process.mutex:
            for connection in [*self.idle]:
                if node in (None, connection.node):
                    self.idle.remove(connection)
                    connection.disconnect()


_Address = tuple[socket.AddressFamily, Any]


class _Host:
    """Resolves one host name, with one lookup at a time, and keeps its last addresses."""

    def __init__(self, name: str, port: int) -> None:
        self.name = name
        self.port = port
        self.addresses: list[_Address] = []
        self.doubtful: set[_Address] = set()  # Their last connect has not succeeded, or not yet.
        self.failure = "the name server does not answer"
        self.lookup = threading.Event()  # It is set at the end.
        self.lookup.set()
        self.overdue_at = 0.0

    def look_up(self, timeout: float, is_aborted: Callable[[], bool]) -> list[_Address]:
        with _process.mutex:
            must_start = self.lookup.is_set()
            if must_start:
                self.overdue_at = _now() + LOOKUP_SECONDS
                self.lookup = threading.Event()
            lookup = self.lookup
        if must_start and _start_thread(self.resolve, "keva lookup") is None:
            self.resolve()
        deadline = self.overdue_at if self.addresses else _now() + timeout
        while not lookup.is_set() and _now() < deadline and not is_aborted():
            lookup.wait(TICK_SECONDS)
        if not self.addresses:
            raise OSError(self.failure)
        return sorted(self.addresses, key=lambda address: address in self.doubtful)

    def resolve(self) -> None:
        try:
            found = socket.getaddrinfo(self.name, self.port, type=socket.SOCK_STREAM)
            self.addresses = [*dict.fromkeys((family, address) for family, _, _, _, address in found)]
            self.doubtful.intersection_update(self.addresses)
        except (OSError, ValueError) as error:
            self.failure = str(error)
        finally:
            self.lookup.set()


class _Process:
    """What all clients share. A fork begins from scratch, because another thread may have had the mutex."""

    def __init__(self) -> None:
        self.reset()
        if hasattr(os, "register_at_fork"):
            os.register_at_fork(after_in_child=self.on_fork)

    def on_fork(self) -> None:
        """Closes the child's copies of all connections, before it can give their numbers to other files."""
        inherited = list(self.streams)
        self.reset()
        for stream in inherited:
            stream.release()

    def reset(self) -> None:
        # Destructors need it in any thread. So it is never held during a wait, even for a thread to start.
        self.mutex = threading.RLock()
        self.restart_mutex = threading.RLock()
        self.host = functools.lru_cache(NAMES_MAX)(_Host)
        self.streams: weakref.WeakSet[_Stream] = weakref.WeakSet()
        self.blocks: set[_LockBlock] = set()  # Those that hold or await a lock in an event loop.


_process = _Process()


class _AccessFile:
    """The credentials, as a configuration file of curl. Its comments hold the nodes and the cluster's CA."""

    def __init__(self, path: str, nodes: Sequence[str]) -> None:
        if "\n" in path or "bearer " in path.lower():
            raise ValueError("give the path of the access file, not its content")
        self.path = path
        self.nodes = _split_list(nodes) if isinstance(nodes, str) else nodes
        self.content: bytes | None = None
        self.text = ""
        self.stamp: tuple[int, ...] = ()

    def load_into(self, keva: Keva) -> None:
        status = os.stat(self.path)
        stamp = (status.st_ino, status.st_size, status.st_mtime_ns, status.st_ctime_ns)
        if stamp == self.stamp:
            return
        if self.content is not None and not stat.S_ISREG(status.st_mode):
            return  # A pipe can be read only once.
        with open(self.path, "rb") as file:
            content = file.read(ACCESS_FILE_BYTES_MAX)
        if content == self.content:
            if time.time() > max(status.st_mtime, status.st_ctime) + FILE_CLOCK_SECONDS:
                self.stamp = stamp
            return
        encoding = "utf-16" if content.startswith((b"\xff\xfe", b"\xfe\xff")) else "utf-8-sig"
        text = "\n".join(line.strip() for line in content.decode(encoding, "replace").splitlines())
        headers = _authorization(self.token(text))
        pins = _option(text, "pinnedpubkey")
        tls = self.tls(text)
        listed = _notes(text, "endpoint") or _notes(text, "nodes") or [""]
        nodes = self.nodes or _split_list(listed[-1])
        if not nodes and self.content is not None:
            nodes = keva.nodes
        # Without a pinned key, a node on this host may have no certificate.
        keva.nodes = [
            _node_url(node, "http" if not pins and _is_loopback(node) else "https")
            for node in nodes or ["127.0.0.1"]
        ]
        keva.headers = {**keva.headers, **headers}
        keva.tls = tls
        self.content = content
        self.text = text

    def token(self, text: str) -> str:
        for header in _option(text, "header|H"):
            if bearer := re.fullmatch(r"authorization:\s*bearer\s+(\S+)\s*", header, re.IGNORECASE):
                return bearer[1]
        tokens = [user.partition(":")[2] for user in _option(text, "user|u")] + _option(text, "oauth2-bearer")
        if not tokens or not tokens[-1]:
            raise ValueError(f"{self.path}: there is no token in it; create the file with keva access add")
        return tokens[-1]

    def tls(self, text: str) -> ssl.SSLContext:
        pins = _option(text, "pinnedpubkey")
        # With a pinned key, only that key's CA counts. Without one, the system's CAs count too.
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT) if pins else ssl.create_default_context()
        authorities = []
        for note in _notes(text, "ca"):
            pin, _, certificate = note.partition(" ")
            if not pins or f"sha256//{pin}" in pins[-1].split(";"):
                with _Suppress(ValueError, ssl.SSLError):
                    authority = base64.b64decode(certificate)
                    tls.load_verify_locations(cadata=authority)
                    authorities.append(authority)
        if pins and not authorities:
            advice = "update the file with keva access add"
            raise ValueError(f"{self.path}: the line '# keva-ca' is missing or damaged; {advice}")
        # The cluster's own CA signs only its nodes, so their names add nothing. Any other CA signs strangers.
        if pins and all(re.search(OWN_CA_NAME, authority) for authority in authorities):
            tls.check_hostname = False
        return _own(tls)


class _Suppress:
    """Like `contextlib.suppress`, but an interruption gets through, whatever its type."""

    def __init__(self, *kinds: type[Exception]) -> None:
        self.kinds = kinds

    def __enter__(self) -> None:
        pass

    def __exit__(self, _: object, error: BaseException | None, __: object) -> bool:
        return isinstance(error, self.kinds) and not _is_interruption(error)


def _is_interruption(error: BaseException) -> bool:
    """Whether the program has raised the error in the middle of the client's work, as a time limit does."""
    # Python gives a signal handler the interrupted frame, which is the one before it in the traceback.
    frames = [frame for frame, _ in traceback.walk_tb(error.__traceback__)]
    for interrupted, frame in itertools.pairwise(frames):
        for variable in list(frame.f_locals.values()):
            arguments = variable if isinstance(variable, tuple) else (variable,)
            if any(argument is interrupted for argument in arguments):
                return True
    # The timers of green threads leave no frame. A socket's own timeout has an errno, or these words.
    has_socket_text = str(error) == "timed out" or str(error).endswith(" operation timed out")
    if isinstance(error, TimeoutError) and error.errno is None and not has_socket_text:
        return threading.current_thread().name != REQUEST_THREAD
    return False


def _own(tls: ssl.SSLContext) -> ssl.SSLContext:
    """Prepares a context that the client has created."""
    # Otherwise OpenSSL 3 writes an alert to a socket that was shut down, which raises SIGPIPE.
    tls.options |= getattr(ssl, "OP_IGNORE_UNEXPECTED_EOF", 0)
    _OWN_CONTEXTS.add(tls)
    return tls


def _option(text: str, names: str) -> list[str]:
    found = re.findall(
        rf'^-*(?:{names})[ \t=:]+(?:"([^"\n]*)"|([^"\n]+?)(?:[ \t]+#.*)?$)', text, re.MULTILINE
    )
    return [quoted or bare for quoted, bare in found]


def _notes(text: str, name: str) -> list[str]:
    return re.findall(rf"^#[ \t]*keva-{name}[ \t]*[:=][ \t]*(.+)$", text, re.MULTILINE)


def _split_list(text: str) -> list[str]:
    return text.replace(",", " ").split()


def _is_loopback(node: str) -> bool:
    return re.fullmatch(r"(localhost|127(\.\d+){3}|\[::1\])(:\d+)?/?", node) is not None


def _node_url(node: str, scheme: str) -> str:
    parts = re.fullmatch(r"(?:(https?)://)?([\w.-]+|\[[\w:.%]+\])(?::(\d{1,5}))?/?", node)
    if parts is None or int(parts[3] or 0) > 0xFFFF:
        raise ValueError("a node must be HOST, HOST:PORT, http://HOST:PORT or https://HOST:PORT")
    return f"{parts[1] or scheme}://{parts[2]}:{parts[3] or DEFAULT_PORT}"


def _authorization(token: str) -> dict[str, str]:
    # The error of http.client would show the token.
    if not re.fullmatch(r"[ -~]*", token.strip()):
        raise ValueError("a token is one line of ASCII; for an access file, use Keva.from_access_file")
    return {"Authorization": f"Bearer {token.strip()}"} if token else {}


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


def _transaction_call(
    conditions: Sequence[Mapping[str, object]],
    then: Sequence[Mapping[str, object]],
    otherwise: Sequence[Mapping[str, object]] = (),
) -> _Call:
    body = {"if": [*map(_encode_value, conditions)], "then": [*map(_encode_value, then)]}
    if otherwise:
        body["else"] = [*map(_encode_value, otherwise)]
    return _Call("POST", TRANSACTION_PATH, {}, json.dumps(body).encode(), accepts=(412,))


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


def _is_refusal(status: int) -> bool:
    """Whether a later retry would get the same status."""
    return 400 <= status < 500 and status not in (408, 429)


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


def _queue_error() -> KevaError:
    return KevaError({"the client": "the time ran out behind its earlier calls"}, 0, False)


def _is_cancelled(task: _Task | None) -> bool:
    return task is not None and (task.is_cancelled or task.is_abandoned())


def _new_thread(work: Callable[[], object], name: str) -> threading.Thread:
    """A thread that gets no SIGPIPE, because another thread may shut down its socket during a write."""
    creator = threading.get_native_id()

    def run() -> None:
        # A green thread shares its signal mask with the whole program.
        if hasattr(signal, "pthread_sigmask") and threading.get_native_id() != creator:
            signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGPIPE])
        work()

    return threading.Thread(target=run, name=name, daemon=True)


def _start_thread(work: Callable[[], object], name: str) -> threading.Thread | None:
    """Starts a thread. Returns None while Python exits, or at the system's limit on threads."""
    if sys.is_finalizing():
        return None  # Python 3.11 would wait forever for a new thread.
    thread = _new_thread(work, name)
    with _Suppress(RuntimeError):
        thread.start()
        return thread
    return None


def _running_loop() -> object:
    # It is slow to import asyncio, and without it there is no loop.
    with _Suppress(KeyError, AttributeError, RuntimeError):
        return sys.modules["asyncio"].get_running_loop()
    return None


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


def _now() -> float:
    """Seconds on a clock that keeps running during a suspend, which time.monotonic() does only on Windows."""
    return time.monotonic() if _CLOCK is None else time.clock_gettime(_CLOCK)
