"""The rows for the calls of the packages."""

from collections.abc import Sequence

from . import checks
from .actions import Call
from .cases import CHANGED, CHANGED_KEYS, ETCDCTL_GET_PREFIX, FEW_KEYS, MANY_KEYS, VALUE, WATCH
from .model import FIXED, Baseline, Case, Check, Input, Job, Step
from .steps import new_keys, old_keys

LIST_TARGET = 1.0

# For each method: its input, its preparation, and its check.
CALLS: dict[str, tuple[Input, Sequence[Step], Check]] = {
    "get": (VALUE, [new_keys], checks.prints_bytes_read),
    "put": (VALUE, [], checks.has_one_new_value),
    "delete": (VALUE, [old_keys], checks.has_no_keys),
    "add": (FIXED, [], checks.has_counted),
    "list": (MANY_KEYS, [new_keys], checks.prints_bytes_read),
    "transaction": (FEW_KEYS, [], checks.has_new_values),
    "watch": (CHANGED_KEYS, CHANGED, checks.prints_bytes_read),
    "mapping": (MANY_KEYS, [new_keys], checks.prints_bytes_read),
    "mapping change": (MANY_KEYS, [old_keys], checks.has_one_new_value),
    "lock": (FIXED, [], checks.has_no_keys),
}


def call(client: str, method: str) -> Job:
    _, given, check = CALLS[method]
    return Job(given, Call(client, method), check)


def baseline(client: str, method: str) -> Baseline | None:
    match method:
        case "list":
            return ETCDCTL_GET_PREFIX._replace(target=LIST_TARGET)
        case "watch" if client == "asyncio":
            return Baseline("python watch", call("python", "watch"))
        case "watch":
            return Baseline("keva watch", WATCH)
        case "mapping":
            return Baseline(f"{client} list", call(client, "list"))
        case "mapping change":
            return Baseline(f"{client} put", call(client, "put"))
        case "lock":
            return None
        case _:
            return Baseline("http.client", call("http", method))


PACKAGE_CASES = [
    Case(f"{client} {method}", size, call(client, method), baseline(client, method))
    for client in ("python", "asyncio", "node")
    for method, (size, _, _) in CALLS.items()
]
