"""Adapts the OpenAPI document before Schemathesis generates requests from it, for scripts/api.sh.

A watch never ends, so it is tested with HEAD and not with GET. Parameters that only work with wait are left
out. Waits are short, and timeouts are long enough never to expire. A list of waiters and the history of
one key, too, are tested with HEAD: they exclude most parameters of GET.

Some parameters exclude one another, which makes almost every random request invalid. With
KEVA_PARAMETERS=apart, only a compatible set stays in the document, chosen with the seed KEVA_SEED.
"""

import faulthandler
import os
import random
from typing import Any

import schemathesis

JsonObject = dict[str, Any]

# A response that never ends escapes the timeout of a request.
# A limit for the whole run would fail on a slow machine.
STANDSTILL_SECONDS_MAX = 300
STANDARD_ERROR = 2

HISTORY_OF_KEY = {"KeyHistory", "RevOfKey", "AfterChange", "ChangeLimit", "PreviousValues"}
ONLY_WITH_HEAD = {"Watch", "Since", "LastEventId", "UntilAbsent", "Waiters", *HISTORY_OF_KEY}
# With these, too, hardly any random listing would be valid.
ONLY_APART = {"Folders", "Contains", "HasTtl", "Preview", "Lines"}
# Even a malformed header is ignored: Idempotency-Key with renew, and Last-Event-ID without watch.
UNCHECKED = {"postKey": "Renew", "headKey": "LastEventId", "headKeys": "LastEventId"}

# Of each of these lists one set of parameters stays.
CHOICES: dict[str, list[list[str]]] = {
    "putKey": [["IfRev"], ["IfAbsent"], ["IfMatch"], ["IfNoneMatch"], [], ["IfAbsent", "WaitInLine", "Ttl"]],
    "postKey": [
        ["Append", "Ttl", "IfAbsent"],
        ["Append", "IfMatch"],
        ["Add", "Ttl", "IfNoneMatch"],
        ["Add", "IfRev"],
        ["Delete", "IfNoneMatch"],
        ["Ttl", "IfAbsent"],
        ["Renew", "Ttl", "IfRev"],
        ["Slots", "WaitInLine", "Ttl"],
    ],
    "deleteKey": [["IfRev"], ["IfAbsent"], ["IfMatch"], ["IfNoneMatch"], [], ["Forget", "IfRev"]],
    "headKey": [
        ["Watch"],
        ["Watch", "Consistency"],
        ["Wait", "IfNoneMatch", "Missing"],
        ["IfMatch", "Consistency"],
        ["Waiters", "Consistency"],
        ["KeyHistory", "RevOfKey", "Consistency"],
    ],
    "listKeys": [
        ["Folders", "Preview", "Limit"],
        ["Count", "IfMatch"],
        ["Limit", "IfNoneMatch"],
        ["Limit", "WaitForAny"],
        ["Contains", "HasTtl", "Preview", "Limit"],
        ["PrefixHistory", "Limit"],
        ["Lines", "Limit"],
    ],
    "headKeys": [["Count", "IfMatch"], ["Limit", "IfNoneMatch"], ["Watch"]],
}
# If one of these parameters stays, every request has those of the others that stay, too.
NEEDS = {"Renew": {"Renew", "Ttl"}, "WaitInLine": {"IfAbsent", "Slots"}}
# With one of these parameters, limit must be a number.
WITHOUT_STREAM = {"WaitForAny", "PrefixHistory", "Preview", "Lines"}
ALWAYS = {"Key", "Timeout", "IdempotencyKey", "Prefix", "Start", "End", "After"}


def name_of(parameter: dict[str, str]) -> str:
    return parameter["$ref"].rsplit("/", 1)[-1]


def note_progress() -> None:
    """After a standstill, the process prints where each thread is, and exits with 1."""
    faulthandler.dump_traceback_later(STANDSTILL_SECONDS_MAX, exit=True, file=STANDARD_ERROR)


@schemathesis.hook
def after_call(context: object, case: object, response: object) -> None:
    note_progress()


@schemathesis.hook
def before_load_schema(context: object, raw_schema: JsonObject) -> None:
    note_progress()
    is_apart = os.environ["KEVA_PARAMETERS"] == "apart"
    operations = [
        (method, operation)
        for item in raw_schema["paths"].values()
        for method, operation in item.items()
        if method != "parameters"
    ]
    for method, operation in operations:
        parameters = operation.get("parameters", [])
        if method == "get":
            parameters = [parameter for parameter in parameters if name_of(parameter) not in ONLY_WITH_HEAD]
        if operation["operationId"] in ("listKeys", "headKeys") and not is_apart:
            parameters = [parameter for parameter in parameters if name_of(parameter) not in ONLY_APART]
        left_out = UNCHECKED.get(operation["operationId"])
        if left_out and not is_apart:
            parameters = [parameter for parameter in parameters if name_of(parameter) != left_out]
        if operation["operationId"] == "putToken":
            # These exclude each other, so each half of a run has one.
            # `rights` takes the same fields as `limits`.
            dropped = ("limits", "replace" if is_apart else "rights")
            parameters = [parameter for parameter in parameters if parameter.get("name") not in dropped]
        if operation["operationId"] in ("listTokens", "headTokens"):
            excluded = "AccessFile" if is_apart else "Usage"
            parameters = [parameter for parameter in parameters if name_of(parameter) != excluded]
        operation["parameters"] = parameters
    parameters = raw_schema["components"]["parameters"]
    for name in ("Wait", "WaitForAny", "WaitInLine"):
        parameters[name]["schema"] = {"type": "string", "enum": ["1ms", "20ms"]}
        parameters[name].pop("example", None)
    parameters["Timeout"]["schema"] = {"type": "string", "enum": ["4s", "5m"]}
    parameters["Timeout"].pop("example", None)
    # A schema has only one of the spellings of a flag.
    for parameter in [*parameters.values(), *(one for _, item in operations for one in item["parameters"])]:
        if parameter.get("schema", {}).get("type") == "boolean":
            parameter["schema"] = {"type": "string", "enum": ["", "true", "1"]}
    # The document says int64 for the sake of generated clients, but Keva accepts any 64 bits.
    for name in ("RevOfKey", "RevOfWrite"):
        parameters[name]["schema"] = {"type": "integer", "minimum": 0, "maximum": 2**64 - 1}
    # A schema cannot express the maximum duration.
    ttl = {"type": "string", "enum": ["1ms", "30s", "15m", "48h", "3650d"]}
    parameters["Ttl"]["schema"] = ttl
    parameters["RenewedTtl"]["schema"] = ttl
    for operation in raw_schema["components"]["schemas"]["Operation"]["oneOf"]:
        if "ttl" in operation["properties"]:
            operation["properties"]["ttl"] = ttl
    if is_apart:
        keep_apart(raw_schema, operations)


def keep_only(raw_schema: JsonObject, operation: JsonObject, kept: set[str]) -> None:
    if "Renew" in kept:
        kept = kept - {"IdempotencyKey"}
    if "PrefixHistory" in kept:
        kept = kept - {"Start", "End", "After"}
    if "Folders" in kept:
        kept = kept - {"Start", "End"}

    components = raw_schema["components"]["parameters"]
    required = {name for needing in kept for name in NEEDS.get(needing, ())}
    parameters = []
    for reference in operation["parameters"]:
        name = name_of(reference)
        if name not in kept:
            continue

        if name == "Limit" and kept & WITHOUT_STREAM:
            parameters.append({**components[name], "schema": components[name]["schema"]["oneOf"][0]})
        elif name in required:
            # A copy, because other operations share the component.
            parameters.append({**components[name], "required": True})
        else:
            parameters.append(reference)

    if "Slots" in kept:
        parameters.append({**components["Key"], "schema": {"type": "string", "enum": ["a/1", "a/2", "b/1"]}})
    operation["parameters"] = parameters


def keep_apart(raw_schema: JsonObject, operations: list[tuple[str, JsonObject]]) -> None:
    seed = random.Random(int(os.environ["KEVA_SEED"]))
    for _, operation in operations:
        choices = CHOICES.get(operation["operationId"])
        if choices:
            keep_only(raw_schema, operation, ALWAYS.union(seed.choice(choices)))
        if operation["operationId"] == "deleteKeys":
            operation["parameters"] = [
                parameter for parameter in operation["parameters"] if name_of(parameter) != "All"
            ]
    components = raw_schema["components"]
    components["parameters"]["PrefixToDelete"]["required"] = True
    # Schemathesis takes 0 for a list of tags.
    for name in ("IfMatch", "IfNoneMatch"):
        components["parameters"][name]["schema"] = {"type": "string", "enum": ["*", '"12"', '"1", W/"2"']}
