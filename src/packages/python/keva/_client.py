"""The client, which turns each request into a call."""

from __future__ import annotations

import functools
import json
import os
import ssl
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import replace
from datetime import timedelta
from typing import Any, Self
from urllib.parse import parse_qsl

from ._access_file import _OWN_CONTEXTS, _AccessFile, _authorization, _node_url, _own, _split_list
from ._attempt import _Attempt, _delegated
from ._call import _Call, _transaction_call
from ._clock import _now, _seconds
from ._connection import _Request
from ._encoding import _decode_item, _decode_listing, _decode_value, _parameter_text, _to_bytes, key_path
from ._errors import KevaError, _queue_error
from ._exchange import _Exchange
from ._fallback import FALLBACK_SECONDS
from ._hold import HeldKey
from ._limits import DEFAULT_PORT, SILENCE_SECONDS, TICK_SECONDS, WAIT_SECONDS_MAX
from ._lock import _LockBlock
from ._mapping import LiveMapping
from ._pool import _Pool
from ._shared import _process
from ._threads import _Suppress
from ._types import Answer, Item, Outcome, Parameter, Value
from ._watch import Watch

LISTING_ATTEMPTS_MAX = 3  # Behind a proxy, a listing that has ended early can look like a whole answer.
KEYS_PATH = "/v1/storage/keys"


class Keva:
    """A client for one cluster, which retries and fails over between `nodes`.

    Threads may share it, and other processes may get a copy. It works after a fork. `timeout` is in seconds,
    for each call. Calls block: for an event loop, use `keva.aio`.

    The client keeps its connections, and runs 20 calls at a time. Further calls wait in its queue, and do not
    time out while that moves. A call's own `timeout` includes its time in the queue. Locks, watches and calls
    with `wait` bypass the queue.

    Certificates are always verified. With `ca_file`, the client accepts only that CA, and checks the host
    name. For a cluster without tokens, give http:// addresses, and neither a token nor a CA.
    """

    def __init__(
        self, nodes: list[str], token: str | None = "", ca_file: str | None = None, timeout: float = 30
    ) -> None:
        if not nodes or not all(node.startswith(("http://", "https://")) for node in nodes):
            raise ValueError(
                "give a list of nodes that begin with http:// or https://, such as ['https://host1:8380']"
            )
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

        If the file has a pinned key, the client accepts only the cluster's CA from the file, under any host
        name. Otherwise it also accepts the system's CAs, and checks the name. Name your own CA in
        SSL_CERT_FILE.

        If all nodes refuse a token that has worked before, a call waits up to `timeout` for the file to get a
        new one. A write that may have been applied is not repeated with a new token: it fails.
        """
        keva = cls([f"http://127.0.0.1:{DEFAULT_PORT}"], timeout=timeout)
        keva._access_file = _AccessFile(os.path.abspath(path), nodes)
        keva._access_file.load_into(keva)
        return keva

    @classmethod
    def from_environment(cls, timeout: float = 30) -> Self:
        """Creates a client from KEVA_ACCESS_FILE and KEVA_ENDPOINT, as the keva command does.

        With neither variable, the client tries 127.0.0.1:8380.
        """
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

        Text is stored as UTF-8. Parameters are those of the API, such as ttl=60 or if_absent=True: see
        `request`.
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
        """Sends any request of the API except a watch. It tries the next node if one fails.

        `ttl`, `wait` and `timeout` are seconds, or text such as "1h". `ttl` can also be "keep". `timeout`
        replaces that of the client. True sets a flag, and false leaves it out. A condition that is None is an
        error, so a write never loses its condition. The node refuses an unknown parameter.

        The next node is tried after no answer, after an answer without Keva's headers, and after a status
        such as 401 or 503. A read waits for a silent node for half a second, and a write for at most 7
        seconds. A refusal that every node would repeat is a KevaError at once: for example 412, 304 after a
        wait, or the code "over-quota".

        Each retry of a write has the same Idempotency-Key, so the cluster applies it once. The retries of a
        write with an unknown outcome end after 5 minutes. A call outlasts `timeout` only while it waits, is
        queued, or transfers data. With a `timeout` of 0, it makes one attempt of up to 7 seconds.

        The client switches to another cluster only if its own does not answer, and never to one that began
        empty. A held lock never switches.
        """
        return self._send(self._prepare(method, path, body, parameters)).reply.answer

    def attempt(self, node: str, method: str, target: str, body: bytes, headers: dict[str, str]) -> Answer:
        """Sends one request to one node, without a retry.

        A subclass that overrides this method gets each request, except for watches.
        """
        attempt = _delegated.get(None) or _Attempt(self, node, SILENCE_SECONDS, reuses=False)
        attempt.run(node, _Request(method, target, b"" if body is None else _to_bytes(body), headers))
        return attempt.reply.answer

    def list(self, prefix: str = "", *, timeout: Parameter = None) -> Iterator[Item]:
        """The keys that begin with `prefix`, sorted, as they were at one revision.

        It reads all of them first, up to 256 MiB of JSON.
        """
        yield from self._listing(prefix, timeout)

    def transaction(
        self,
        conditions: Sequence[Mapping[str, object]],
        then: Sequence[Mapping[str, object]],
        otherwise: Sequence[Mapping[str, object]] = (),
        *,
        timeout: Parameter = None,
    ) -> Outcome:
        """Runs `then` if all conditions are true, and else `otherwise`. A value may be text or bytes.

        A false condition is no error. To require that the items of a `list` are unchanged, give a condition
        with `prefix`, their highest revision (or 0) as `rev`, and their number as `count`.
        """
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

        The watch fails if no node answers at its start, or if the cluster refuses it. It outlasts any later
        outage, and warns once after 10 seconds.

        It connects during this call. To end it, leave its `with` block, or call `close`: `break` alone leaves
        the connection open. An exception during the wait for an event also ends it.
        """
        watch = self._new_watch(key, prefix, since)
        watch._open_early()
        return watch

    def mapping(
        self,
        prefix: str,
        *,
        stale: bool = False,
        cache: str | os.PathLike[str] | None = None,
        fallback_after: float = FALLBACK_SECONDS,
    ) -> LiveMapping:
        """Reads the keys that begin with `prefix`, and keeps them up to date until it is closed.

        End the prefix of a folder with a slash: with "app/flags", the key "app/flags/dark" is called "/dark".
        The changes of one write, or of one large change, become visible together. A new mapping waits for the
        end of a large change, and fails after `timeout` with the code "unfinished-change". An open mapping
        does not keep the program from exiting.

        If no majority answers for `fallback_after` seconds, it may start with older keys: with `stale` from
        one node, and with `cache` from that file, in which it saves its keys. With `stale` and `cache`, the
        higher revision wins. A refused token is no outage, so the mapping then fails.

        Give each prefix and cluster its own cache, in a folder that exists. It cannot be the cache of "keva
        env". Changes are saved at most once a second, and at the end. A problem with the file is only a
        warning. The file is not encrypted. It is no backup: the current keys replace it, even if there are
        none.
        """
        return LiveMapping(self, prefix, stale, cache, fallback_after)

    def lock(
        self,
        name: str,
        ttl: float | timedelta = 30,
        wait: float | timedelta | None = None,
        on_lost: Callable[[], object] | None = None,
        *,
        slots: int | None = None,
        value: str = "",
    ) -> _LockBlock:
        """Returns a lock for a `with` block, which first waits in the queue for up to `wait` seconds.

        It is the same lock as that of "keva lock", and is not reentrant. The lock of a dead holder expires
        after `ttl` seconds, at least 1. Make that longer than ten round trips to a node plus one leader
        election. The lock counts as lost after two thirds of `ttl` without a renewal. A loss raises no error,
        and does not stop your code. It sets `lock.lost`, and calls `on_lost` in another thread.

        After `wait`, the call fails with LockTimeout, or with KevaError during an outage. Without `wait`, it
        outlasts any outage once it has reached a node. A frozen waiter stays in the queue. If it gets the
        lock, the next waiter must wait for `ttl`.

        With `slots`, that many clients can hold it at once. Give all clients the same `slots`: the client
        does not check that, and a holder without slots does not exclude one with them. Fencing numbers do not
        work with slots.

        The key has HOST:PID:RANDOM, and then a space and `value`. A forked child does not hold its parent's
        lock. The client installs no signal handler, so SIGTERM ends a program without a release, unless you
        handle it.
        """
        return _LockBlock(self, name, ttl, wait, on_lost, slots, value)

    def hold(self, key: str, value: Value, ttl: float | timedelta = 30) -> HeldKey:
        """Returns a key for a `with` block, which writes it, keeps it alive, and deletes it at the end.

        After a crash, the key expires within `ttl` seconds, at least 1. Only the first write can fail. Later,
        the client outlasts any outage, and writes the key again if it is gone. This is not a lock: it
        replaces any value, and the client that began last wins.
        """
        return HeldKey(self, key, value, ttl)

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
