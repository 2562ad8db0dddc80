"""Runs a release's own tests of the packages for Python and Node.js, for the stage "old-tests".

The arguments are the release's source with today's src/packages in it, the directory of the JavaScript tools,
and the release's list in tests/compare/known. KEVA_BIN is the program for the nodes.
"""

import importlib
import sys
import tempfile
import tomllib
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[2]
RELEASE = Path(sys.argv[1]).resolve()
JAVASCRIPT_TOOLS = Path(sys.argv[2]).resolve()
KNOWN = Path(sys.argv[3])
LANGUAGES = ("python", "node")
# The name of install_packages.py in the list.
INSTALLATION = "packages: installation"


def choose_cases(cases: list[dict[str, Any]], listed: set[str]) -> list[dict[str, Any]]:
    """Returns the cases that are not listed, once for each language. Exits if a listed name is unknown."""
    chosen = []
    unknown = listed - {INSTALLATION}
    for case in cases:
        for language in case.get("languages", LANGUAGES):
            if language not in LANGUAGES:
                continue
            name = f"{language}: {case['name']}"
            unknown.discard(name)
            if name not in listed:
                chosen.append({**case, "languages": [language]})
    if unknown:
        sys.exit(f"the release has no test {min(unknown)}; correct {KNOWN}")
    return chosen


def main(scratch: str) -> None:
    lines = KNOWN.read_text("utf-8").splitlines()
    listed = {line for line in lines if ": " in line and not line.startswith("#")}

    # The release's folder replaces this one, so that none of today's tests is imported.
    sys.path[0] = str(RELEASE / "tests/packages")
    player: Any = importlib.import_module("play_cases")
    cases = choose_cases(player.read_cases(), listed)

    if INSTALLATION not in listed:
        sys.argv[1:] = [tempfile.mkdtemp(dir=scratch), str(JAVASCRIPT_TOOLS)]
        installer: Any = importlib.import_module("install_packages")
        installer.VERSION = tomllib.loads((ROOT / "Cargo.toml").read_text())["package"]["version"]
        installer.main()

    sys.argv[1:] = [tempfile.mkdtemp(dir=scratch)]
    player.read_cases = lambda: cases
    player.main()


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as directory:
        main(directory)
