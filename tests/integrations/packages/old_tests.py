"""Runs the examples of a release's manual with today's packages for Python and Node.js.

The arguments are the release's source with today's src/packages in it, and the directory of the JavaScript
tools. KEVA_BIN is the program for the nodes.
"""

import importlib
import sys
import tempfile
import tomllib
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[3]
RELEASE = Path(sys.argv[1]).resolve()
JAVASCRIPT_TOOLS = Path(sys.argv[2]).resolve()


def main(scratch: str) -> None:
    # The release's folder replaces this one, so that none of today's tests is imported.
    sys.path[0] = str(RELEASE / "tests/integrations/packages")
    sys.argv[1:] = [scratch, str(JAVASCRIPT_TOOLS)]
    installer: Any = importlib.import_module("install_packages")
    installer.VERSION = tomllib.loads((ROOT / "Cargo.toml").read_text())["package"]["version"]
    installer.main()


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as directory:
        main(directory)
