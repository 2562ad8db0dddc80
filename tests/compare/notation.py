r"""The notation of the files in requests/ and commands/.

Each line is one case. Empty lines and lines that begin with # are skipped. `((a|b))` makes one case for each
alternative. A command is a line for sh. A request is

    METHOD TARGET | Header: value | Header: value | < BODY

Host is added unless it is given, and Content-Length if there is a body. A request may contain `\r`, `\n`,
`\xNN`, `$(TEXT*COUNT)` for a repeated text, `$host`, `$revision` for that of the last successful PUT or
POST, and `$next` for the one after it.
"""

import re
from pathlib import Path

HERE = Path(__file__).parent
ALTERNATIVES = re.compile(r"\(\((.*?)\)\)(?!\))")


def cases(file: str) -> list[str]:
    lines = (HERE / f"{file}.txt").read_text(encoding="utf-8").splitlines()
    return [case for line in lines if line and not line.startswith("#") for case in expand(line)]


def expand(line: str) -> list[str]:
    found = ALTERNATIVES.search(line)
    if not found:
        return [line]
    before = line[: found.start()]
    endings = expand(line[found.end() :])
    return [before + choice + ending for choice in found[1].split("|") for ending in endings]


def to_bytes(text: str) -> bytes:
    text = re.sub(r"\$\((.+?)\*(\d+)\)", lambda found: found[1] * int(found[2]), text)
    data = text.encode().replace(rb"\r", b"\r").replace(rb"\n", b"\n")
    return re.sub(rb"\\x([0-9a-f]{2})", lambda found: bytes([int(found[1], 16)]), data)


def to_request(line: str, host: str, token: str | None) -> bytes:
    head, has_body, body = line.partition(" | <")
    start, *headers = head.split(" | ")
    content = to_bytes(body.removeprefix(" "))
    names = [header.partition(":")[0] for header in headers]

    if "Host" not in names:
        headers.append(f"Host: {host}")
    if token:
        headers.append(f"Authorization: Bearer {token}")
    if has_body and "Transfer-Encoding" not in names:
        headers.append(f"Content-Length: {len(content)}")
    if " HTTP/" not in start:
        start += " HTTP/1.1"
    return to_bytes("\r\n".join([start, *headers, "", ""])) + content
