"""Uses the client of `keva help clients`, as drive.mjs does. The arguments are the nodes.

After its checks, it adds 1 to a counter for each line of standard input, and prints the sum.
"""

import json
import sys
from collections.abc import Callable
from pathlib import Path

from keva import Keva, KevaError

PATIENCE_SECONDS = 240
ODD_KEY = "app/../a b+c%2F?d#é"


def failure(call: Callable[[], object]) -> KevaError:
    try:
        call()
    except KevaError as error:
        return error
    raise AssertionError("the request has succeeded")


def check_keys(keva: Keva) -> None:
    value = bytes(range(256))
    assert keva.get(ODD_KEY) is None
    revision = keva.put(ODD_KEY, value, if_absent="")
    keva.put("app/empty", b"")
    assert keva.get(ODD_KEY) == (200, value, revision)
    listing = keva.request("GET", "/v1/storage/keys?values", prefix="app/..")
    assert json.loads(listing.value)["keys"][0]["key"] == ODD_KEY

    assert failure(lambda: keva.put(ODD_KEY, b"other", if_rev=revision - 1)).status == 412
    keva.delete(ODD_KEY, if_rev=revision)
    assert keva.get(ODD_KEY) is None

    keva.put("app/text", "é")
    text = keva.get("app/text")
    assert text is not None and text.value == "é".encode(), text

    transaction = json.dumps({"then": [{"get": "app/empty"}]}).encode()
    assert json.loads(keva.request("POST", "/v1/storage/txn", transaction).value)["succeeded"]
    assert keva.add("app/large", 2**62 + 1) == 2**62 + 1


def check_failures(keva: Keva, token: str) -> None:
    closed = keva.nodes[0].rsplit(":", 1)[0] + ":1"
    second = Keva([closed, *keva.nodes], token, "ca.pem", PATIENCE_SECONDS)
    refused = failure(lambda: second.put("other", b""))
    assert refused.status == 403 and "may not write" in str(refused), refused
    assert f"{closed}: " in str(refused), refused

    unverified = failure(lambda: Keva(keva.nodes, token, timeout=0).put("app/never", b""))
    assert unverified.status == 0 and not unverified.maybe_applied, unverified
    assert keva.get("app/never") is None


def main() -> None:
    nodes = sys.argv[1:]
    token = Path("web.token").read_text()
    checker = Keva(nodes, token, "ca.pem", PATIENCE_SECONDS)
    check_keys(checker)
    check_failures(checker, token)

    keva = Keva(nodes, token, "ca.pem", PATIENCE_SECONDS)
    for _ in sys.stdin:
        print(keva.add("app/counter", 1), flush=True)


main()
