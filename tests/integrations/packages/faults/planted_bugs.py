"""Bugs for copies of the clients. Each names the check that must find it, and a schedule to provoke it."""

from typing import NamedTuple

from workload import ASYNCIO, NODE_JS, PYTHON


class Bug(NamedTuple):
    language: str
    name: str
    check: str
    schedule: str
    old: str
    new: str

    @property
    def worker(self) -> str:
        return f"{self.language}-{self.name}"


def in_both(
    name: str, check: str, schedule: str, python: tuple[str, str], node_js: tuple[str, str]
) -> list[Bug]:
    """For each language: a text that the client has once, and its replacement."""
    return [Bug(PYTHON, name, check, schedule, *python), Bug(NODE_JS, name, check, schedule, *node_js)]


UNTOLD_IN_PYTHON = (
    "self.lost = threading.Event()",
    "self.lost = threading.Event(); self.lost.set = lambda: 0",
)
UNTOLD_IN_NODE_JS = ("signal: this.controller.signal,", "signal: new AbortController().signal,")

BUGS = [
    Bug(ASYNCIO, "loss-is-not-told", "holders", "cut-holders-off", "_call_in(loop, self.on_lost)", "None"),
    *in_both(
        "loss-is-not-told",
        check="holders",
        schedule="cut-holders-off",
        python=UNTOLD_IN_PYTHON,
        node_js=UNTOLD_IN_NODE_JS,
    ),
    *in_both(
        "loss-is-not-told-after-a-pause",
        check="holders",
        schedule="pause-holders",
        python=UNTOLD_IN_PYTHON,
        node_js=UNTOLD_IN_NODE_JS,
    ),
    *in_both(
        "loss-is-told-late",
        check="holders",
        schedule="cut-holders-off",
        python=("self._ttl * 2 / 3", "self._ttl * 3"),
        node_js=("(this.ttlMs * 2) / 3", "this.ttlMs * 3"),
    ),
    *in_both(
        "ttl-counts-from-the-answer",
        check="holders",
        schedule="delay-grants",
        python=("return self._renew()", "return True"),
        node_js=("isHeld = await this.renew(this.signal);", "isHeld = true;"),
    ),
    *in_both(
        "fencing-number-is-constant",
        check="fencing",
        schedule="take-turns",
        python=("self.fencing_number = reply.answer.revision", "self.fencing_number = 1"),
        node_js=("this.fencingNumber = reply.answer.revision;", "this.fencingNumber = 1;"),
    ),
    *in_both(
        "watch-resumes-from-now",
        check="watches",
        schedule="miss-history",
        python=('"since": self._since}', '**({} if self._since else {"since": 0})}'),
        node_js=("since: this.since }", "...(this.since ? {} : { since: 0 }) }"),
    ),
    *in_both(
        "watch-resumes-too-early",
        check="watches",
        schedule="restart-each-node",
        python=('"since": self._since}', '"since": max(self._since - 20, 0)}'),
        node_js=("since: this.since }", "since: Math.max(this.since - 20, 0) }"),
    ),
    *in_both(
        "watch-stops-silently",
        check="watches",
        schedule="restart-each-node",
        python=("self._keva._leave(stream.node)", "threading.Event().wait(3600)"),
        node_js=("this.session.leave(stream.node);", "await sleep(3_600_000);"),
    ),
    *in_both(
        "watch-fails-with-its-node",
        check="crashes",
        schedule="restart-each-node",
        python=("self._keva._leave(stream.node)", "raise ConnectionError"),
        node_js=("this.session.leave(stream.node);", "throw new Error();"),
    ),
    *in_both(
        "mapping-ignores-a-reset",
        check="mappings",
        schedule="miss-history",
        python=("  version = _Version(_Snapshot(), {}, 0)", "  pass"),
        node_js=("items.clear();", ""),
    ),
    *in_both(
        "mapping-ignores-a-deletion",
        check="mappings",
        schedule="miss-history",
        python=("changes[key] = None", "pass"),
        node_js=("items.delete(key);", ""),
    ),
    *in_both(
        "mapping-stops-silently",
        check="mappings",
        schedule="restart-each-node",
        python=("self._keva._leave(stream.node)", "threading.Event().wait(3600)"),
        node_js=("this.session.leave(stream.node);", "await sleep(3_600_000);"),
    ),
    *in_both(
        "retry-has-a-new-idempotency-key",
        check="counters",
        schedule="delay-answers",
        python=("= call.idempotency_key", "= _Call(call.method, call.path, {}).idempotency_key"),
        node_js=("= call.idempotencyKey;", "= crypto.randomUUID();"),
    ),
    *in_both(
        "error-denies-the-write",
        check="counters",
        schedule="lose-answers",
        python=("self.maybe_applied = maybe_applied", "self.maybe_applied = False"),
        node_js=("this.maybeApplied = maybeApplied;", "this.maybeApplied = false;"),
    ),
]
