"""The known differences from a release: the reasons in COMMIT.toml, and their new answers in COMMIT.txt."""

import hashlib
import re
import tomllib
from dataclasses import dataclass, field
from pathlib import Path

# By case and reason: the lines that the new answer has lost and gained, with their - or +.
Changes = dict[str, dict[str, list[str]]]

HEADER = "# Each reason, its cases, and how exactly their answers change. Written by compare.sh --record.\n"
# A pattern that is found in one of these says nothing about an answer.
ARBITRARY_LINES = ("+qzxj", "-qzxj", "+qzxj 7319, {Wvk}", "+HTTP/1.1 599 Qzxj", "+exit code 99")


@dataclass
class Known:
    """An entry of COMMIT.toml: see known/README.md."""

    reason: str
    cases: list[str]
    lines: list[str] = field(default_factory=list)
    document: bool = False

    def covers(self, line: str) -> bool:
        return not self.lines or any(re.search(pattern, line) for pattern in self.lines)


def read_known(file: Path) -> list[Known]:
    content = tomllib.loads(file.read_text("utf-8"))
    return [Known(**entry) for entry in content.get("difference", [])]


def without_answer(known: list[Known], recorded: Changes | None) -> list[str]:
    """The reasons that do not state the new answer. If nothing is recorded, their patterns must do that."""
    if recorded is None:
        return [entry.reason for entry in known if any(map(entry.covers, ARBITRARY_LINES))]
    stated = {reason for by_reason in recorded.values() for reason in by_reason}
    return [entry.reason for entry in known if entry.reason not in stated]


def explain(case: str, diff: list[str], known: list[Known]) -> tuple[dict[str, list[str]], list[str]]:
    """Gives each changed line to one reason. Returns the lines by reason, and those that have none."""
    left = [line for line in diff if line.startswith(("-", "+"))]
    by_reason: dict[str, list[str]] = {}
    # A reason for the whole answer comes first, so that the answer is recorded in one piece.
    for entry in sorted(known, key=lambda entry: bool(entry.lines)):
        if not any(re.search(pattern, case) for pattern in entry.cases):
            continue
        covered = [printable(line) for line in left if entry.covers(line)]
        left = [line for line in left if not entry.covers(line)]
        if covered:
            by_reason.setdefault(entry.reason, []).extend(digest(covered) if entry.document else covered)
    return by_reason, left


def printable(line: str) -> str:
    return "".join(character if character.isprintable() else ascii(character)[1:-1] for character in line)


def digest(lines: list[str]) -> list[str]:
    """The text of a document is reviewed in its source. A new status or exit code stays readable."""
    outcome = [line for line in lines if re.match(r"\+(HTTP/1\.1|exit code) \d", line)]
    checksum = hashlib.sha256("\n".join(lines).encode()).hexdigest()[:16]
    return [*outcome, f"~{len(lines)} changed lines, SHA-256 {checksum}"]


def write_changes(file: Path, changes: Changes) -> None:
    """Cases that change in the same way share a paragraph."""
    sections: dict[str, dict[str, str]] = {}
    for case, by_reason in changes.items():
        for reason, lines in by_reason.items():
            headings = sections.setdefault(reason, {})
            change = "\n".join(lines)
            headings[change] = headings.get(change, "") + f"=== {case}\n"

    text = HEADER
    for reason, headings in sorted(sections.items()):
        text += f"\n## {reason}\n"
        for change, heading in headings.items():
            text += f"\n{heading}{change}\n"
    file.write_text(text, "utf-8")


def read_changes(file: Path) -> Changes:
    changes: Changes = {}
    for section in file.read_text("utf-8").split("\n## ")[1:]:
        reason, *paragraphs = section.rstrip("\n").split("\n\n")
        for paragraph in paragraphs:
            lines = paragraph.split("\n")
            cases = [line.removeprefix("=== ") for line in lines if line.startswith("=== ")]
            for case in cases:
                changes.setdefault(case, {})[reason] = lines[len(cases) :]
    return changes
