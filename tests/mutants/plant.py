"""Checks that each bug in rules.toml fits the source. With a directory, also plants them in a copy there.

Planted bugs show that the tests find what they are meant to find: see scripts/mutants.sh. In the copy, the
environment variable KEVA_MUTANT switches one on. The program itself has none of them.
"""

import argparse
import re
import subprocess
import sys
import tomllib
from dataclasses import dataclass
from functools import cache
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
RULES = "tests/mutants/rules.toml"
COPIED = ("Cargo.toml", "Cargo.lock", "README.md", "keva.toml", "scripts", "src", "tests")
NO_WARNINGS = b"#![allow(warnings)] "
# Appended to lib.rs in the copy.
SWITCH = b"""
extern crate self as keva;

#[cfg(not(debug_assertions))]
compile_error!("planted bugs must not get into a release build");

/// Whether this bug is planted.
pub fn planted(name: &str) -> bool {
    static SELECTED: std::sync::OnceLock<String> = std::sync::OnceLock::new();
    SELECTED.get_or_init(|| std::env::var("KEVA_MUTANT").unwrap_or_default()) == name
}
"""


@dataclass
class Place:
    """An entry of rules.toml: one piece of code that a bug replaces."""

    bug: str
    file: str
    code: str
    broken: str
    after: str = ""
    test: str = ""
    simulator: str = ""


def parse_places(rules: str) -> list[Place]:
    bugs = tomllib.loads(rules)
    return [Place(bug, **entry) for bug in sorted(bugs) for entry in bugs[bug]]


@cache
def condense(text: str) -> tuple[str, list[int]]:
    """Removes whitespace and trailing commas. Also returns the position of each remaining character."""
    positions = [found.start() for found in re.finditer(r"[^\s,]|,(?!\s*[)\]}])", text)]
    return "".join(text[position] for position in positions), positions


def find(text: str, place: Place) -> list[tuple[int, int]]:
    """The start and end of each occurrence of the place's code."""
    condensed, positions = condense(text)
    before = condense(place.after)[0]
    wanted = condense(place.after + place.code)[0]
    starts = [found.start() for found in re.finditer(f"(?={re.escape(wanted)})", condensed)]
    return [(positions[start + len(before)], positions[start + len(wanted) - 1] + 1) for start in starts]


def test_modules(place: Place) -> list[str]:
    """The paths of the test modules that an entry names, without ".rs". Each is a file, a folder, or both."""
    if not place.test:
        return []
    program, *filters = [word for word in place.test.split() if not word.startswith("--")]
    folder = "src" if program == "lib" else f"tests/{program}"
    modules = [name.rsplit("::", 1)[0].removesuffix("::tests").replace("::", "/") for name in filters]
    return [f"{folder}/{module}" for module in modules] or [folder]


def git(*arguments: str) -> str:
    result = subprocess.run(
        ["git", *arguments], cwd=ROOT, encoding="utf-8", stdout=subprocess.PIPE, check=False
    )
    if result.returncode != 0:
        sys.exit("Cannot compare the planted bugs with that commit. Name a later one, or leave out --since.")
    return result.stdout


def changed_bugs(places: list[Place], commit: str) -> set[str]:
    """The bugs whose entry, source file or named tests differ from those in a commit."""
    old_places = parse_places(git("show", f"{commit}:{RULES}"))
    changed_files = git("diff", "--name-only", commit, "--").splitlines()
    bugs = set()
    for place in places:
        tests = [module + ending for module in test_modules(place) for ending in (".rs", "/")]
        if place not in old_places or any(file.startswith((place.file, *tests)) for file in changed_files):
            bugs.add(place.bug)
    return bugs


def problems_of(place: Place) -> list[str]:
    files = [place.file] + [f"{module}.rs" for module in test_modules(place) if not (ROOT / module).is_dir()]
    missing = [f"there is no {file}" for file in files if not (ROOT / file).is_file()]
    if missing:
        return missing

    count = len(find((ROOT / place.file).read_text("utf-8"), place))
    if count != 1:
        return [f"{place.file} has {count} times: {place.after} {place.code}"]
    return []


def plant(text: str, places: list[Place]) -> str:
    """Pieces may contain each other."""
    insertions = []
    for place in places:
        [(start, end)] = find(text, place)
        opening = f'if ::keva::planted("{place.bug}") {{ {place.broken} }} else {{ '
        closing = " }"
        is_statement = place.code.rstrip().endswith((";", "}"))
        if not is_statement:
            opening = f"({opening}"
            closing = f"{closing})"
        # At one position the shorter piece ends first, and the longer one begins first.
        insertions.append((end, end - start, closing))
        insertions.append((start, sys.maxsize - (end - start), opening))

    insertions.sort(key=lambda insertion: insertion[:2])
    for position, _, insertion in reversed(insertions):
        text = text[:position] + insertion + text[position:]
    return text


def planted_content(name: str, places: list[Place]) -> bytes:
    content = (ROOT / name).read_bytes()
    here = [place for place in places if place.file == name]
    if here:
        content = plant(content.decode(), here).encode()
    if name == "src/lib.rs":
        return NO_WARNINGS + content + SWITCH
    if name == "tests/model/model.rs":
        return NO_WARNINGS + content
    return content


def copied_files(root: Path) -> set[str]:
    paths = [path for name in COPIED for path in (root / name, *root.glob(f"{name}/**/*"))]
    return {str(path.relative_to(root)) for path in paths if path.is_file()}


def write_copy(copy: Path, places: list[Place]) -> None:
    """Writes only the files that have changed, to limit recompilation."""
    names = copied_files(ROOT)
    for name in copied_files(copy) - names:
        (copy / name).unlink()
    for name in names:
        content = planted_content(name, places)
        target = copy / name
        if not target.exists() or target.read_bytes() != content:
            target.parent.mkdir(parents=True, exist_ok=True)
            target.write_bytes(content)
        # Some tests run scripts from the copy.
        target.chmod((ROOT / name).stat().st_mode)


def write_list(file: Path, places: list[Place]) -> None:
    """A line for each bug: its name, the test that finds it, and options for the simulator."""
    lines: dict[str, str] = {}
    for place in places:
        lines.setdefault(place.bug, f"{place.bug}|{place.test}|{place.simulator}\n")
    file.write_text("".join(lines.values()))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--below", type=Path, help="write planted/ and planted.list into this directory")
    parser.add_argument(
        "--since", help="print the bugs whose entries or files have changed since this commit"
    )
    options = parser.parse_args()

    places = parse_places((ROOT / RULES).read_text("utf-8"))
    problems = [f"{place.bug}: {problem}" for place in places for problem in problems_of(place)]
    if problems:
        sys.exit(
            "Planted bugs no longer fit the source. Update `code` and `broken` in tests/mutants/rules.toml. "
            "`code` must match exactly once:\n" + "\n".join(problems)
        )
    if options.since:
        for bug in sorted(changed_bugs(places, options.since)):
            print(bug)
    if options.below:
        write_copy(options.below / "planted", places)
        write_list(options.below / "planted.list", places)


if __name__ == "__main__":
    main()
