"""Uses a node through the package keva_client, which scripts/api.sh has generated.

The argument is the node's URL.
"""

import importlib.util
import re
import sys
from io import BytesIO
from types import ModuleType

import httpx
from keva_client import Client
from keva_client.types import File

# Text must not gain quotes, JSON must not be formatted again, and other bytes must not be decoded.
VALUES = [b"blue", b'{ "colour":  "blue" }', bytes(range(256))]


def operation(tag: str, name: str) -> ModuleType:
    return importlib.import_module(f"keva_client.api.{tag}.{name}")


def check_every_operation_exists(url: str) -> None:
    """The generator only warns when it leaves an operation out."""
    missing = []
    for item in httpx.get(f"{url}/v1/openapi.json").json()["paths"].values():
        for method, description in item.items():
            if method == "parameters":
                continue
            name = re.sub("([A-Z])", r"_\1", description["operationId"]).lower()
            module = f"keva_client.api.{description['tags'][0]}.{name}"
            # A name that Python has already, such as help, gets an underscore.
            if not importlib.util.find_spec(module) and not importlib.util.find_spec(f"{module}_"):
                missing.append(description["operationId"])
    assert not missing, f"the client lacks {missing}"


def check_values_are_unchanged(client: Client, tag: str, write: str, read: str) -> None:
    for value in VALUES:
        written = operation(tag, write).sync_detailed(
            "generated/name", client=client, body=File(BytesIO(value))
        )
        assert written.status_code == 200, f"{write}: {written}"

        found = operation(tag, read).sync("generated/name", client=client)
        assert isinstance(found, File), f"{read} returns {found!r} instead of bytes"
        assert found.payload.read() == value, f"{write} and {read} have changed {value!r}"


def check_flags_arrive(client: Client) -> None:
    for status in (200, 412):
        answer = operation("keys", "put_key").sync_detailed(
            "generated/lock", client=client, body=File(BytesIO(b"holder")), if_absent=True
        )
        assert answer.status_code == status, f"if_absent: {answer}"


def main(url: str) -> None:
    check_every_operation_exists(url)
    with Client(base_url=url) as client:
        check_values_are_unchanged(client, "keys", "put_key", "get_key")
        check_values_are_unchanged(client, "keys", "post_key", "get_key")
        check_values_are_unchanged(client, "terraform", "post_state", "get_state")
        check_flags_arrive(client)


main(sys.argv[1])
