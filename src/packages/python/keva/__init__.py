# keva.py: a client for Keva, with fail-over, watches and locks. Its manual is "keva help clients".
# SPDX-License-Identifier: Apache-2.0
from __future__ import annotations

import base64
import contextlib
import functools
import json
import math
import os
import queue
import re
import socket
import ssl
import sys
import threading
import time
import uuid
import warnings
from collections.abc import Callable, Generator, ItemsView, Iterator, Mapping, Sequence, ValuesView
from dataclasses import dataclass, field, replace
from http.client import HTTPConnection, HTTPException, HTTPResponse
from types import MappingProxyType
from typing import Any, Literal, NamedTuple, Self
from urllib.parse import parse_qsl, quote, urlencode, urlsplit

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

WAIT_SECONDS_MAX = 300  # The longest wait that a node allows.
RESEND_SECONDS = 40  # A waiting request is sent again before a proxy's usual timeout of a minute.
PROBE_SECONDS = 1.0  # It checks its node this often, and leaves a node that is silent for 1.5 times as long.
HEARTBEAT_SILENCE_SECONDS = 3
WATCH_SILENCE_SECONDS = 30  # For older nodes, which send no heartbeats.
RENEWAL_SECONDS_MAX = 1.0  # A holder notices within this time that its key was deleted.
RELEASE_SECONDS = 5
TTL_SECONDS_MIN = 1
LOCK_THREAD = "keva lock"

ANSWER_BYTES_MAX = 256 << 20  # Also for one event of a watch.
READ_BYTES = 1 << 16
ACCESS_FILE_BYTES_MAX = 1 << 20
OWN_CA_NAME = rb"\x55\x04\x03\x0c\x15Keva cluster [0-9a-f]{8}"  # The common name, in DER.
DEFAULT_PORT = 8380
KEYS_PATH = "/v1/storage/keys"
TRANSACTION_PATH = "/v1/storage/txn"


class Answer(NamedTuple):
    status: int
    value: bytes
    revision: int


class Item(NamedTuple):
    key: str
    value: bytes
    revision: int


class Outcome(NamedTuple):
    succeeded: bool
    revision: int
    results: list[dict[str, Any]]


class Event(NamedTuple):
    kind: Literal["reset", "put", "delete", "sync"]
    key: str  # Empty for "reset" and "sync".
    value: bytes  # Empty except for "put".
    revision: int
    more: bool  # More events of this revision, or of this reset, follow.


class KevaError(Exception):
    def __init__(self, errors: dict[str, str], status: int, maybe_applied: bool, code: str = "") -> None:
        super().__init__("; ".join(f"{node}: {error}" for node, error in errors.items()))
        self.status = status
        self.maybe_applied = maybe_applied
        self.code = code


class LockTimeout(KevaError):
    """Another client still holds the lock at the end of the wait."""


def key_path(key: str) -> str:
    return "/v1/storage/key/" + quote(key, safe="")


class Keva:
    """A client for one cluster. Threads may share it."""

    def __init__(
        self, nodes: list[str], token: str = "", ca_file: str | None = None, timeout: float = 30
    ) -> None:
        if not nodes or not all(node.startswith(("http://", "https://")) for node in nodes):
            raise ValueError("give a list of nodes, such as ['https://host1:8380']")
        self.nodes = nodes
        self.current = 0
        self.headers = _authorization(token)
        if ca_file is not None:
            self.tls = ssl.create_default_context(cafile=ca_file)
        self.timeout = timeout
        self._access_file: _AccessFile | None = None
        self._cluster = ""
        self._was_served = False
        self._trusted: set[str] = set()  # Proxies that remove Keva's headers.

    @functools.cached_property
    def tls(self) -> ssl.SSLContext:
        return ssl.create_default_context()  # It is slow to load the system's CAs, and few clients need them.

    @classmethod
    def from_access_file(
        cls, path: str | os.PathLike[str], nodes: Sequence[str] = (), timeout: float = 30
    ) -> Self:
        """The client follows later changes of the file. `nodes` replace those that the file names."""
        keva = cls([f"http://127.0.0.1:{DEFAULT_PORT}"], timeout=timeout)
        keva._access_file = _AccessFile(os.path.abspath(path), nodes)
        keva._access_file.load_into(keva)
        return keva

    @classmethod
    def from_environment(cls, timeout: float = 30) -> Self:
        """Uses KEVA_ACCESS_FILE and KEVA_ENDPOINT, as the keva command does."""
        nodes = _split_list(os.environ.get("KEVA_ENDPOINT", ""))
        if path := os.environ.get("KEVA_ACCESS_FILE"):
            return cls.from_access_file(path, nodes, timeout)
        return cls([_node_url(node, "http") for node in nodes or ["127.0.0.1"]], timeout=timeout)

    def get(self, key: str, **parameters: str | int) -> Answer | None:
        """The key's value as bytes, with its revision. None if the key does not exist."""
        answer = self.request("GET", key_path(key), b"", **parameters)
        return None if answer.status == 204 else answer

    def put(self, key: str, value: bytes | str, **parameters: str | int) -> int:
        """Returns the revision of the write. Parameters are those of the API: ttl="1h", if_absent=""."""
        if isinstance(value, int | float):
            raise TypeError("a value is text or bytes; convert it, for example with json.dumps")
        return self.request("PUT", key_path(key), value, **parameters).revision

    def delete(self, key: str, **parameters: str | int) -> None:
        """Deletes the key. Parameters are those of the API, such as if_rev=7."""
        self.request("DELETE", key_path(key), b"", **parameters)

    def add(self, key: str, amount: int) -> int:
        """Adds to the number in the key, and returns the sum. A missing key counts as 0."""
        return int(self.request("POST", key_path(key), add=amount).value)

    def request(self, method: str, path: str, body: bytes | str = b"", **parameters: str | int) -> Answer:
        """Any request of the API except a watch. It tries the next node if one fails."""
        if isinstance(body, str):
            body = body.encode()
        path, _, query_text = path.partition("?")
        query = {**dict(parse_qsl(query_text, keep_blank_values=True)), **parameters}
        call = _Call(method, path, query, body, self.timeout, hedges=method == "GET" or "renew" in query)
        wait = _seconds(str(query.get("wait")))
        if 0 < wait <= WAIT_SECONDS_MAX:  # The node explains what is wrong with any other.
            call.wait_until = _now() + wait
        return self._send(call).answer

    def attempt(self, node: str, method: str, target: str, body: bytes, headers: dict[str, str]) -> Answer:
        """One request to one node, without a retry."""
        attempt = _Attempt(self, node, SILENCE_SECONDS)
        attempt.run(method, target, body, headers)
        return attempt.answer

    def list(self, prefix: str = "") -> Iterator[Item]:
        """The keys that begin with `prefix`, sorted. Each page is read at its own revision."""
        query = {"prefix": prefix, "values": ""}
        while True:
            page = json.loads(self.request("GET", KEYS_PATH, b"", **query).value)
            for item in page["keys"]:
                yield Item(item["key"], _decode_value(item), item["revision"])
            if page.get("next") is None:
                return
            query["after"] = page["next"]

    def transaction(
        self,
        conditions: Sequence[Mapping[str, object]],
        then: Sequence[Mapping[str, object]],
        otherwise: Sequence[Mapping[str, object]] = (),
    ) -> Outcome:
        """Runs `then` if all conditions are true, and else `otherwise`. A value may be text or bytes."""
        call = _transaction_call(conditions, then, otherwise, self.timeout)
        answer = self._send(call).answer
        if answer.status == 412:
            return Outcome(False, answer.revision, [])
        outcome = json.loads(answer.value)
        for result in outcome["results"]:
            if "get" in result and (result.get("value") is not None or "value_base64" in result):
                result["value"] = _decode_value(result)
                result.pop("value_base64", None)
        return Outcome(outcome["succeeded"], outcome["revision"], outcome["results"])

    def watch(self, key: str | None = None, *, prefix: str | None = None, since: int = 0) -> Watch:
        """The changes after the revision `since`. By default: "reset", all keys, "sync", and the changes."""
        if key is not None and prefix is None:
            return Watch(self, key_path(key), {}, since)
        if prefix is not None and key is None:
            return Watch(self, KEYS_PATH, {"prefix": prefix}, since)
        raise ValueError("give either a key or a prefix")

    def mapping(self, prefix: str) -> LiveMapping:
        """Reads the keys that begin with `prefix`, and keeps them up to date until it is closed."""
        return LiveMapping(self, prefix)

    @contextlib.contextmanager
    def lock(
        self,
        name: str,
        ttl: float = 30,
        wait: float | None = None,
        on_lost: Callable[[], object] | None = None,
    ) -> Iterator[Lock]:
        """Waits in line for up to `wait` seconds, and holds the lock during the block."""
        if not isinstance(ttl, int | float) or not isinstance(wait, int | float | None):
            raise TypeError("ttl and wait are in seconds; give a number, such as 10")
        if not TTL_SECONDS_MIN <= ttl < math.inf:
            raise ValueError(f"ttl is in seconds, and must be at least {TTL_SECONDS_MIN}")
        deadline = math.inf if wait is None else _now() + wait
        if not self._was_served:
            self.get(
                name
            )  # A wrong address fails here. Once a node has answered, the wait outlasts an outage.
        while True:
            # Each try has its own value, so a late grant of an earlier try is never taken for this one.
            lock = Lock(self, name, ttl)
            try:
                if lock._take(deadline):
                    threading.Thread(target=lock._keep, args=[on_lost], name=LOCK_THREAD, daemon=True).start()
                    yield lock
                    return
            finally:
                lock._release()
            if _now() >= deadline:
                raise LockTimeout({name: "another client holds the lock"}, 412, False, "lock-timeout")
            time.sleep(min(HEDGE_SECONDS, max(deadline - _now(), 0)))

    def _send(self, call: _Call) -> _Attempt:
        return _Exchange(self, call).run()

    def _reload(self) -> None:
        if sys.is_finalizing():
            return  # Python has removed open() by then.
        if self._access_file is not None:
            # The file may be missing or incomplete while it is replaced. Its last content stays in use.
            with contextlib.suppress(OSError, ValueError):
                self._access_file.load_into(self)

    def _leave(self, node: str) -> None:
        nodes = self.nodes
        if nodes[self.current % len(nodes)] == node:
            self.current = (self.current + 1) % len(nodes)


class Lock:
    """A held lock. It counts as lost after two thirds of its TTL without a renewal."""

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
        self._last_reply: _Attempt | None = None
        self._unanswered: _Call | None = None

    def is_held(self) -> bool:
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

    def _write(self, deadline: float) -> _Attempt | None:
        query = {"if_absent": "", "ttl": self._ttl_text}
        call = _Call("PUT", key_path(self.name), query, self.value.encode(), math.inf, accepts=(412,))
        call.is_harmless_twice = True
        give_up_at = max(deadline, _now()) + SILENCE_SECONDS
        call.is_cancelled = lambda: _now() >= give_up_at
        self._unanswered = call
        try:
            reply = self._join_line(call, deadline)
        except KevaError as error:
            if error.code == "answer-gone":
                return None
            raise
        if reply.answer.status != 412 or not reply.is_in_doubt:
            self._unanswered = None
        return reply

    def _join_line(self, call: _Call, deadline: float) -> _Attempt:
        if _now() >= deadline:
            return self._keva._send(replace(call, hedges=True))
        try:
            return self._keva._send(replace(call, wait_until=deadline))
        except KevaError as error:
            if error.status not in (400, 409) or not error.code:
                raise
        # The line is full, or the nodes are too old to have one. A wrong request is refused here again.
        return self._keva._send(call)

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
            reply = self._ask(_Call("POST", key_path(self.name), query, accepts=(400, 409, 412)))
            if reply.answer.status != 200 and self.is_held():
                # Older nodes have no renewals. And the revision may be that of our own unanswered write.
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

    def _ask(self, call: _Call) -> _Attempt:
        call = replace(call, hedges=True, stays_with=self._last_reply)
        call.is_cancelled = lambda: not self.is_held()
        return self._keva._send(call)

    def _release(self) -> None:
        if self._process != os.getpid():
            return  # The lock belongs to the parent of this fork.
        if self._last_reply is None and self._unanswered is None:
            return
        self.is_held()  # It sets `lost` if the block has outlasted the lock.
        self._released.set()
        give_up_at = _now() + RELEASE_SECONDS
        if self._unanswered is not None:
            # The same write without a wait leaves the line, and a late copy of it then has no effect.
            self._clean_up(self._unanswered, give_up_at)
        status = self._clean_up(_transaction_call([self.condition], [{"delete": self.name}]), give_up_at)
        if status == 412:
            self.lost.set()

    def _clean_up(self, call: _Call, give_up_at: float) -> int:
        call = replace(call, hedges=True, stays_with=self._last_reply)
        call.is_cancelled = lambda: _now() >= give_up_at
        try:
            return self._keva._send(call).answer.status
        except KevaError:
            return 0  # The key expires.


class Watch(Iterator[Event]):
    """Events without a gap or a duplicate. Once a node has answered, it outlasts any outage."""

    def __init__(self, keva: Keva, path: str, query: dict[str, str], since: int) -> None:
        self._keva = keva
        self._call = _Call("GET", path, {**query, "watch": ""}, b"", keva.timeout, hedges=True, streams=True)
        self._closed = threading.Event()
        self._stream: _Attempt | None = None
        self._since = since
        self._delivered = 0  # Events after `_since`. The next stream repeats them in the same order.
        self._is_listing = False
        self._current_until = 0.0
        self._events = self._follow()
        self._mutex = threading.Lock()  # Held while the generator runs.

    def __next__(self) -> Event:
        with self._mutex:
            return next(self._events)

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
            self._mutex.release()

    def _follow(self) -> Generator[Event, None, None]:
        stalls = 0
        while stream := self._open():
            silence = WATCH_SILENCE_SECONDS
            if "keva-heartbeat" in stream.headers:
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
            clusters = self._stream.clusters if self._stream else []
            self._stream = stream
            is_replaced = bool(clusters and stream.clusters) and clusters[0] not in stream.clusters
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

            if is_change or kind in ("reset", "sync"):
                more = more or self._is_listing
                yield Event(kind, line.get("key", ""), _decode_value(line), line["revision"], more)


class LiveMapping(Mapping[str, bytes]):
    """The keys below a prefix, without the prefix. In an outage, it keeps their last values."""

    def __init__(self, keva: Keva, prefix: str) -> None:
        self.revision = 0
        self.error: Exception | None = None  # Why the watch has failed, such as a removed token.
        self._keva = keva
        self._prefix = prefix
        self._items: dict[str, bytes] = {}  # Replaced and never changed, so readers need no mutex.
        self._is_closed = False
        self._may_lack_slash = prefix != "" and not prefix.endswith("/")
        self._changed = threading.Condition()
        self._watch = keva.watch(prefix=prefix)
        self._apply_revision()
        self._start()

    def __getitem__(self, key: str) -> bytes:
        return self.snapshot()[key]

    def __iter__(self) -> Iterator[str]:
        return iter(self.snapshot())

    def __len__(self) -> int:
        return len(self.snapshot())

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
        return MappingProxyType(self._items)

    def is_current(self) -> bool:
        """Whether a node has confirmed the keys in the last few seconds."""
        self._restart_after_fork()
        return not self._is_closed and _now() < self._watch._current_until

    def wait_for_change(self, revision: int, timeout: float | None = None) -> bool:
        """Waits until `self.revision` differs from `revision`. False after the timeout, or once closed."""
        self._restart_after_fork()
        with self._changed:
            self._changed.wait_for(lambda: self.revision != revision or self._is_closed, timeout)
            return self.revision != revision

    def close(self) -> None:
        self._is_closed = True
        if self._process == os.getpid():
            with self._changed:
                self._watch.close()
                self._changed.notify_all()

    def _start(self) -> None:
        self._process = os.getpid()
        threading.Thread(target=self._follow, name="keva mapping", daemon=True).start()

    def _restart_after_fork(self) -> None:
        # A fork has no threads, and its connection belongs to the parent. Web servers fork their workers.
        if self._process != os.getpid() and not self._is_closed:
            self._process = os.getpid()
            self._changed = threading.Condition()
            self._watch = self._keva.watch(prefix=self._prefix)
            self._start()

    def _follow(self) -> None:
        while not self._is_closed:
            try:
                self._apply_revision()
            except Exception as error:
                self.error = error
                with self._changed:
                    if not self._changed.wait_for(lambda: self._is_closed, LONG_PAUSE_SECONDS):
                        self._watch = self._keva.watch(prefix=self._prefix)

    def _apply_revision(self) -> None:
        items = dict(self._items)
        for event in self._watch:
            key = event.key.removeprefix(self._prefix)
            if self._may_lack_slash and key.startswith("/"):
                self._may_lack_slash = False  # One warning is enough.
                advice = f'use the prefix "{self._prefix}/"'
                warnings.warn(f'the mapping of "{self._prefix}" has the key "{key}"; {advice}', stacklevel=4)
            if event.kind == "reset":
                items.clear()
            elif event.kind == "put":
                items[key] = event.value
            elif event.kind == "delete":
                items.pop(key, None)
            if not event.more:
                with self._changed:
                    self._items = items
                    self.revision = event.revision
                    self.error = None
                    self._changed.notify_all()
                return


@dataclass
class _Call:
    """A request, and how to retry it. A copy has the same idempotency key."""

    method: str
    path: str
    query: Mapping[str, object]
    body: bytes = b""
    timeout: float = math.inf
    hedges: bool = False
    is_harmless_twice: bool = False  # So is every call that hedges.
    streams: bool = False
    accepts: tuple[int, ...] = ()  # Refusals that are answers, not errors.
    wait_until: float | None = None
    stays_with: _Attempt | None = None  # Only the cluster that gave this reply may answer.
    is_cancelled: Callable[[], bool] = lambda: False
    idempotency_key: str = field(default_factory=lambda: str(uuid.uuid4()))


class _Exchange:
    """Sends a call to one node after the other. Each attempt has a thread, so none can block the caller."""

    def __init__(self, keva: Keva, call: _Call) -> None:
        self.keva = keva
        self.call = call
        self.cluster = keva._cluster
        if call.stays_with is not None:
            self.cluster = next(iter(call.stays_with.clusters), "")
        self.index = keva.current
        self.finished: queue.SimpleQueue[_Attempt] = queue.SimpleQueue()
        self.open: list[_Attempt] = []
        self.latest: _Attempt | None = None
        self.probe: _Attempt | None = None
        self.due_at = _now()
        self.probe_at = math.inf
        self.deadline = _now() + call.timeout
        self.failures = 0
        self.errors: dict[str, str] = {}
        self.refusing: set[str] = set()  # Addresses at which no node accepts the request.
        self.in_other_cluster: set[str] = set()
        self.status = 0
        self.code = ""
        self.maybe_applied = False

    def run(self) -> _Attempt:
        try:
            while not self.call.is_cancelled():
                self.start_what_is_due()
                try:
                    attempt = self.finished.get(timeout=TICK_SECONDS)
                except queue.Empty:
                    continue
                if attempt is self.probe:
                    self.on_probe(attempt)
                elif attempt in self.open and self.is_answer(attempt):
                    return attempt
            raise self.error()
        finally:
            for attempt in self.open:
                attempt.abort()
            if self.probe is not None:
                self.probe.abort()

    def start_what_is_due(self) -> None:
        now = _now()
        if self.latest is not None and now >= self.deadline:
            if not self.open:
                raise self.error()
        elif now >= self.due_at and not any(attempt.is_receiving for attempt in self.open):
            self.start_attempt()
        # A node is silent while a request waits, so only another request shows that it is alive.
        if self.latest is not None and self.probe is None and now >= self.probe_at:
            self.probe_at = now + PROBE_SECONDS
            self.probe = _Attempt(self.keva, self.latest.node, 1.5 * PROBE_SECONDS)
            self.probe.start(self.finished, "GET", "/readyz", b"", {})

    def start_attempt(self) -> None:
        call = self.call
        self.keva._reload()
        headers = {**self.keva.headers, "Keva-Cluster": self.cluster or "?1"}
        if self.could_apply_twice(headers):
            self.errors["the access file"] = "it has another token now, so the write was not repeated"
            raise self.error()
        nodes = self.keva.nodes
        node = nodes[self.index % len(nodes)]
        self.index += 1
        at_node = [attempt for attempt in self.open if attempt.node == node]
        if len(at_node) >= OPEN_PER_NODE_MAX:
            if call.wait_until is None:
                return
            at_node[0].abort()
            self.open.remove(at_node[0])
            self.maybe_applied = True

        query = {**call.query, "timeout": NODE_TIMEOUT}
        wait = 0.0
        self.due_at = _now() + (HEDGE_SECONDS if call.hedges else math.inf)
        if call.wait_until is not None:
            # Earlier attempts stay open: closing one would give up its place in line before this one has it.
            wait = min(max(call.wait_until - _now(), 0.001), WAIT_SECONDS_MAX)
            query["wait"] = f"{math.ceil(wait * 1000)}ms"
            self.due_at = _now() + RESEND_SECONDS
            self.probe_at = _now() + HEDGE_SECONDS
        if call.method != "GET":
            headers["Idempotency-Key"] = call.idempotency_key
        if "values" in query:
            headers["Accept"] = "application/json"  # Older nodes insist on it.
        if call.streams:
            headers.update({"Accept": "application/x-ndjson", "Keva-Heartbeat": "?1"})
        self.latest = _Attempt(self.keva, node, wait + SILENCE_SECONDS, call.streams)
        self.open.append(self.latest)
        self.latest.start(self.finished, call.method, f"{call.path}?{urlencode(query)}", call.body, headers)

    def could_apply_twice(self, headers: dict[str, str]) -> bool:
        """The cluster remembers an idempotency key under the name of the token."""
        if self.latest is None or self.call.hedges or self.call.is_harmless_twice:
            return False
        return self.is_in_doubt() and self.latest.authorization != headers.get("Authorization")

    def is_in_doubt(self) -> bool:
        return self.maybe_applied or bool(self.open)

    def on_probe(self, probe: _Attempt) -> None:
        self.probe = None
        if self.latest not in self.open or self.latest.node != probe.node:
            return
        if probe.http_status in TRY_NEXT:
            self.errors[probe.node] = probe.reason
            self.due_at = _now()
            if _now() >= self.deadline:
                raise self.error()
        elif self.call.wait_until is not None and _now() < self.call.wait_until:
            self.deadline = _now() + self.call.timeout
            self.failures = 0

    def is_answer(self, attempt: _Attempt) -> bool:
        """Raises an error that no other node can mend."""
        self.open.remove(attempt)
        if attempt.crash is not None:
            raise attempt.crash
        status = attempt.answer.status
        if attempt.is_from_keva and (200 <= status < 300 or status in self.call.accepts):
            attempt.is_in_doubt = self.is_in_doubt()
            self.keva._was_served = True
            nodes = self.keva.nodes
            if attempt.node in nodes:
                self.keva.current = nodes.index(attempt.node)
            if attempt.clusters and self.call.stays_with is None:
                self.keva._cluster = attempt.clusters[0]
            return True

        self.status = status
        # A lock acts on other codes, such as "other-cluster", so those count only if they end the call.
        self.code = attempt.code if status in TRY_NEXT else ""
        self.errors[attempt.node] = attempt.reason
        # A proxy may have passed the request on before it failed.
        if status in OUTCOME_UNKNOWN or (status >= 500 and not attempt.is_from_keva):
            self.maybe_applied = True
        if not self.may_retry(attempt):
            raise self.error(attempt.code)
        self.keva._leave(attempt.node)
        if attempt is self.latest:
            self.failures += 1
            pause = PAUSE_SECONDS if self.failures <= QUICK_RETRIES_MAX else LONG_PAUSE_SECONDS
            self.due_at = _now() + pause
            self.probe_at = math.inf
        return False

    def may_retry(self, attempt: _Attempt) -> bool:
        status = attempt.answer.status
        if attempt.code == "other-cluster":
            self.in_other_cluster.add(attempt.node)
            is_everywhere = set(self.keva.nodes) <= self.in_other_cluster | self.refusing
            if self.call.stays_with is not None:
                return not is_everywhere and attempt.node != self.call.stays_with.node
            # Another cluster is right after a restore. But it may be a mere copy, so it is the last resort.
            is_late = _now() >= self.deadline - self.call.timeout / 2
            if is_everywhere or is_late or self.failures > QUICK_RETRIES_MAX:
                self.cluster = ""
                self.keva._cluster = ""
            return True
        if not attempt.is_from_keva or status == 421:
            if _is_refusal(status):
                self.refusing.add(attempt.node)
            return not self.refusing.issuperset(self.keva.nodes)
        if status == 401:
            self.keva._reload()
            return attempt.authorization != self.keva.headers.get("Authorization")
        return attempt.code == "taken-over" or (status in TRY_NEXT and attempt.code != "answer-gone")

    def error(self, code: str = "") -> KevaError:
        errors = {**{attempt.node: "no answer" for attempt in self.open}, **self.errors}
        return KevaError(errors, self.status, self.is_in_doubt(), code or self.code)


class _Attempt:
    """One request to one node, on a connection of its own."""

    def __init__(self, keva: Keva, node: str, silence: float, streams: bool = False) -> None:
        self.keva = keva
        self.node = node
        self.silence = silence
        self.streams = streams
        self.authorization: str | None = None
        self.http_status = 0
        self.headers: dict[str, str] = {}
        self.clusters: list[str] = []  # The cluster's ID, and after a recovery also the one before.
        self.answer = Answer(0, b"", 0)
        self.code = ""
        self.reason = ""
        self.crash: Exception | None = None
        self.is_from_keva = False
        self.is_receiving = False
        self.is_in_doubt = False  # Another attempt of the same call may have taken effect.
        self.is_aborted = False
        self.process = os.getpid()
        self.mutex = threading.RLock()
        self.handle: socket.socket | None = None  # A duplicate, with which another thread ends a read.
        self.socket: socket.socket | None = None
        self.response: HTTPResponse | None = None

    def start(self, finished: queue.SimpleQueue[_Attempt], *request: Any) -> None:
        def work() -> None:
            try:
                self.run(*request)
            except Exception as error:
                self.crash = error  # A wrong argument, which the caller's thread raises.
            finished.put(self)

        if sys.is_finalizing():
            work()  # Python 3.11 would wait forever for a new thread.
            return
        try:
            threading.Thread(target=work, name="keva request", daemon=True).start()
        except RuntimeError as error:
            # Python starts no thread while it exits, or at the system's limit. Requests still work then.
            # But the thread of a lock must never block: it has to report the loss in time.
            if threading.current_thread().name == LOCK_THREAD:
                self.reason = str(error)
                finished.put(self)
            else:
                work()

    def run(self, method: str, target: str, body: bytes, headers: dict[str, str]) -> None:
        self.authorization = headers.get("Authorization")
        stays_open = False
        try:
            response = self.send(method, target, body, headers)
            self.is_from_keva = any(name.startswith("keva-") for name in self.headers)
            if response.status in (*range(200, 300), 304) and not self.is_from_keva:
                self.is_from_keva = target not in ("/readyz", "/v1/cluster") and self.is_keva_behind_proxy()
            stays_open = self.streams and self.is_from_keva and response.status == 200
            self.is_receiving = self.is_from_keva
            self.judge(response.status, b"" if stays_open else _read_body(response))
        except (OSError, HTTPException) as error:
            # The text of an HTTPException is the server's, and may repeat the token.
            self.reason = str(error) if isinstance(error, OSError) else type(error).__name__
            self.answer = Answer(0, self.reason.encode(), 0)
            self.is_from_keva = False
        finally:
            if not stays_open or self.is_aborted:
                self.close()

    def send(self, method: str, target: str, body: bytes, headers: dict[str, str]) -> HTTPResponse:
        url = urlsplit(self.node)
        connection = HTTPConnection(url.netloc)
        try:
            address = (connection.host, url.port or (443 if url.scheme == "https" else 80))
            self.socket = socket.create_connection(address, min(self.silence, SILENCE_SECONDS))
        except ValueError as error:
            raise OSError("the address is malformed") from error
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        with self.mutex:
            if self.is_aborted:
                raise ConnectionAbortedError("cancelled")
            self.handle = self.socket.dup()
        if url.scheme == "https":
            self.socket = self.keva.tls.wrap_socket(self.socket, server_hostname=connection.host)
        self.socket.settimeout(self.silence)
        connection.sock = self.socket
        connection.request(method, target, body, headers)
        # getresponse() would close the socket of a stream, whose timeout is yet to be set.
        self.response = HTTPResponse(self.socket, method=method)
        self.response.begin()
        self.http_status = self.response.status
        self.headers = {name.lower(): value for name, value in self.response.getheaders()}
        self.clusters = self.headers.get("keva-cluster", "").split()
        return self.response

    def is_keva_behind_proxy(self) -> bool:
        """Any web server says 200. Without Keva's headers, that counts only if the address proves itself."""
        if self.node not in self.keva._trusted:
            proof = _Attempt(self.keva, self.node, SILENCE_SECONDS)
            proof.run("GET", "/v1/cluster", b"", self.keva.headers)
            has_headers = any(name.startswith("keva-") for name in proof.headers)
            if not has_headers and (
                proof.code or {"summary", "members"} <= _fields(proof.answer.value).keys()
            ):
                self.keva._trusted.add(self.node)
        return self.node in self.keva._trusted

    def judge(self, status: int, body: bytes) -> None:
        problem = _fields(body) if status >= 400 else {}
        self.reason = f"status {status}"
        if {"code", "detail", "applied"} <= problem.keys():
            self.is_from_keva = True
            self.code = str(problem["code"])
            self.reason = f"{problem['detail']} ({status} {self.code})"
        elif not self.is_from_keva:
            self.reason += " from a server that is not Keva; check the address, and any proxy there"
            status = status if status >= 400 else 0
        if self.authorization:
            self.reason = self.reason.replace(self.authorization.split()[-1], "TOKEN")
        revision = self.headers.get("etag") or self.headers.get("keva-revision") or ""
        digits = re.search(r"[0-9]{1,20}", revision)
        self.answer = Answer(status, body, int(digits[0]) if digits else 0)

    def lines(self, silence: float) -> Iterator[dict[str, Any]]:
        """The complete events of a stream, until it ends or is silent."""
        assert self.socket is not None and self.response is not None
        with contextlib.suppress(OSError, HTTPException):
            self.socket.settimeout(silence)
            while not self.is_aborted and self.process == os.getpid():
                line = self.response.readline(ANSWER_BYTES_MAX)
                event = _fields(line)
                if not line.endswith(b"\n") or "event" not in event:
                    return
                yield event

    def abort(self) -> None:
        """Ends the connection from any thread."""
        if self.process != os.getpid():
            return  # The parent of this fork still uses it.
        with self.mutex:
            self.is_aborted = True
            if self.handle is not None:
                with contextlib.suppress(OSError):
                    self.handle.shutdown(socket.SHUT_RDWR)
                self.handle.close()

    def close(self) -> None:
        self.abort()
        if self.response is not None:
            self.response.close()
        if self.socket is not None:
            self.socket.close()


class _AccessFile:
    """A configuration file of curl. Its comments name the nodes, and hold the cluster's CA."""

    def __init__(self, path: str, nodes: Sequence[str]) -> None:
        if "\n" in path or "bearer " in path.lower():
            raise ValueError("give the path of the access file, not its content")
        self.path = path
        self.nodes = _split_list(nodes) if isinstance(nodes, str) else nodes
        self.content: bytes | None = None

    def load_into(self, keva: Keva) -> None:
        if self.content is not None and not os.path.isfile(self.path):
            return  # A pipe can be read only once.
        with open(self.path, "rb") as file:
            content = file.read(ACCESS_FILE_BYTES_MAX)
        if content == self.content:
            return
        encoding = "utf-16" if content.startswith((b"\xff\xfe", b"\xfe\xff")) else "utf-8-sig"
        text = "\n".join(line.strip() for line in content.decode(encoding, "replace").splitlines())
        headers = _authorization(self.token(text))
        pins = _option(text, "pinnedpubkey")
        tls = self.tls(text, pins)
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

    def token(self, text: str) -> str:
        for header in _option(text, "header|H"):
            if bearer := re.fullmatch(r"authorization:\s*bearer\s+(\S+)\s*", header, re.IGNORECASE):
                return bearer[1]
        tokens = [user.partition(":")[2] for user in _option(text, "user|u")] + _option(text, "oauth2-bearer")
        if not tokens or not tokens[-1]:
            raise ValueError(f"{self.path}: there is no token in it; create the file with keva access add")
        return tokens[-1]

    def tls(self, text: str, pins: list[str]) -> ssl.SSLContext:
        # With a pinned key, only that key's CA counts. Without one, the system's CAs count too.
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT) if pins else ssl.create_default_context()
        authorities = []
        for note in _notes(text, "ca"):
            pin, _, certificate = note.partition(" ")
            if not pins or f"sha256//{pin}" in pins[-1].split(";"):
                with contextlib.suppress(ValueError, ssl.SSLError):
                    authority = base64.b64decode(certificate)
                    tls.load_verify_locations(cadata=authority)
                    authorities.append(authority)
        if pins and not authorities:
            advice = "update the file with keva access add"
            raise ValueError(f"{self.path}: the line '# keva-ca' is missing or damaged; {advice}")
        # The cluster's own CA signs only its nodes, so their names add nothing. Any other CA signs strangers.
        if pins and all(re.search(OWN_CA_NAME, authority) for authority in authorities):
            tls.check_hostname = False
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


def _transaction_call(
    conditions: Sequence[Mapping[str, object]],
    then: Sequence[Mapping[str, object]],
    otherwise: Sequence[Mapping[str, object]] = (),
    timeout: float = math.inf,
) -> _Call:
    body = {"if": [*map(_encode_value, conditions)], "then": [*map(_encode_value, then)]}
    if otherwise:
        body["else"] = [*map(_encode_value, otherwise)]
    return _Call("POST", TRANSACTION_PATH, {}, json.dumps(body).encode(), timeout, accepts=(412,))


def _encode_value(step: Mapping[str, object]) -> dict[str, object]:
    encoded = dict(step)
    value = step.get("value")
    if isinstance(value, bytes | bytearray):
        del encoded["value"]
        encoded["value_base64"] = base64.b64encode(value).decode()
    return encoded


def _decode_value(fields: Mapping[str, Any]) -> bytes:
    if "value_base64" in fields:
        return base64.b64decode(fields["value_base64"])
    return str(fields.get("value", "")).encode()


def _is_refusal(status: int) -> bool:
    """Whether a later retry would get the same status."""
    return 400 <= status < 500 and status not in (408, 429)


def _fields(body: bytes) -> dict[str, Any]:
    try:
        fields = json.loads(body)
    except ValueError:
        return {}
    return fields if isinstance(fields, dict) else {}


def _read_body(response: HTTPResponse) -> bytes:
    body = bytearray()
    while piece := response.read(READ_BYTES):
        body += piece
        if len(body) > ANSWER_BYTES_MAX:
            raise OSError(f"the answer has more than {ANSWER_BYTES_MAX} bytes")
    if response.length:
        raise OSError("the answer is incomplete")
    return bytes(body)


def _seconds(duration: str) -> float:
    """0 for anything but a duration such as "60s"."""
    parts = re.fullmatch(r"([0-9]+)(ms|s|m)", duration)
    return int(parts[1]) * {"ms": 0.001, "s": 1, "m": 60}[parts[2]] if parts else 0


def _now() -> float:
    """Seconds on a clock that keeps running during a suspend, which time.monotonic() does only on Windows."""
    for name in ("CLOCK_BOOTTIME", "CLOCK_MONOTONIC"):  # The first for Linux, the second for macOS.
        if hasattr(time, name):
            return time.clock_gettime(getattr(time, name))
    return time.monotonic()
