"""Hides what differs between two runs of one program. A masked JSON text is still JSON."""

import re
from collections.abc import Callable

Masks = list[tuple[str, str | Callable[[re.Match[str]], str]]]

# The metrics whose values do not depend on timing.
STEADY_METRICS = (
    "build_info|is_leader|has_leader|works|problems|is_voter|members|keys|data_bytes|peer_connected|disk_full"
    "|failures_tolerated|key_request_duration_seconds_count"
)

ALWAYS: Masks = [
    (r"^Date: \w{3}, \d\d \w{3} \d{4} \d\d:\d\d:\d\d GMT", "Date: <date>"),
    (r"\d{4}-\d\d-\d\dT[\d:.-]+Z", "<time>"),
    (r"\bn[0-9a-f]{16}\b", "<node ID>"),
    (r"(?<!\.)\b[0-9a-f]{16}\b", "<ID>"),
    (r"by process \d+", "by process <ID>"),
    # After a restore, revisions continue from the clock. A number keeps JSON valid.
    (r"\b0*[1-9]\d{13,14}\b", "90000000000000"),
    # keva recover names the last entry, and each election adds one.
    (r"(?<=first line is above )\d+", "<revision>"),
    (r"(?s)(?<=BEGIN CERTIFICATE-----\n).*?(?=\n-----END)", "<certificate>"),
    (r"^# keva-ca: \S{44} \S+$", "# keva-ca: <key> <certificate>"),
    (r'"crc32c":"[0-9a-f]{8}"', '"crc32c":"<checksum>"'),
    (r'("last_contact_ms": ?)\d+', r'\1"<duration>"'),
    (rf"^((?!keva_(?:{STEADY_METRICS})\b)(?:keva|process)_\w+(?:{{.*}})?) [\d.e+-]+$", r"\1 <value>"),
    (r"^(n\d .*?) +\d+ms +", r"\1 <duration> "),
    (r" HEARD +", " HEARD "),
    # The counts and times in keva access list.
    (r"^TOKEN +REQUESTS .*\n(?:.+\n)+\nNODE +COUNTS(?:\nn\d .*)+", "<usage>"),
    (r"(?<=<dt>Memory).*?</dd>", lambda found: re.sub(r"[\d.]+( [KMGT]?i?B)?", "<size>", found[0])),
]

# With several nodes, elections and races decide the terms, the revisions and how far a node is behind.
SEVERAL_NODES: Masks = [
    (r'^(Keva-Revision: |X-Etcd-Index: |ETag: (?:W/)?"|id: |term: )\d+', r"\1<n>"),
    (r'("(?:revision|modifiedIndex|term|commit|applied|last|configuration)": ?)\d+', r'\1"<n>"'),
    (r'("oldest_revision": ?)\d+', r'\1"<n>"'),
    (r'("(?:match|lag|behind|last_contact_ms)": ?)(?:\d+|null|"<duration>")', r'\1"<n>"'),
    (r"\b(revision|term|entry|entries:|entries 1 to|committed,|up to) \d+", r"\1 <n>"),
    (r"for (\d+ seconds?|less than a second)", "for <duration>"),
    (r"^(n\d .* (?:up|down)) +\S+ +\S+ +", r"\1 <lag> <duration> "),
    (r"(<td>voter</td><td>)[^<]*", r"\1<lag>"),
]

# Commands create tokens at random.
NEW_TOKENS: Masks = [(r"keva_[\w-]{43}", "<token>"), (r"\b[0-9a-f]{64}\b", "<hash>")]

BENCH: Masks = [(r"\d+ per second", "<n> per second"), (r"[\d.]+ ms", "<duration>")]

# The cases whose text is help. It changes with each edit, and the tests of the manual check it.
HELP = re.compile(
    r"(GET|HEAD) /help\b"
    r"|keva (help|manual|completions)\b"
    r"|keva ([a-z-]+ )*(-h|--help)$"
    r"|keva access$"
)

# The length of these bodies depends on something that is masked, so HEAD cannot show it.
VARYING_LENGTH = re.compile(
    r"HEAD /(|help[^? ]*|v1/access\?file|v1/cluster|v1/version|v1/openapi.json|metrics|.*text/html)(\?|$| )"
)


def apply(masks: Masks, text: str) -> str:
    for pattern, replacement in masks:
        text = re.sub(pattern, replacement, text, flags=re.MULTILINE)
    return re.sub(r'(?i)(ttl"?: ?"?)(\d{4,})(ms|)\b', round_ttl, text)


def without_help(case: str, parts: tuple[str, ...]) -> tuple[str, ...]:
    """Of help, only the status or the exit code counts, the headers, and whether there is a text."""
    if not HELP.match(case):
        return parts
    # The policy has the checksums of the page's script and style.
    head = re.sub(r"(?m)^(Content-Security-Policy: ).*", r"\1<policy>", parts[0])
    return (head, *("<help>" if text else "" for text in parts[1:]))


def round_ttl(found: re.Match[str]) -> str:
    """The cases use whole hours, so the time that is left rounds to the time that was set."""
    step = 600_000 if found[3] else 600
    return f"{found[1]}{round(int(found[2]) / step) * step}{found[3]}"
