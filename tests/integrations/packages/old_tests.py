"""Runs the examples of a release's manual with today's packages for Python and Node.js.

The arguments are the release's source with today's src/packages in it, and the directory of the JavaScript
tools. KEVA_BIN is the program for the nodes.
"""

import functools
import importlib
import os
import shutil
import sys
import tempfile
import tomllib
from pathlib import Path
from typing import Any

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[2]
RELEASE = Path(sys.argv[1]).resolve()
JAVASCRIPT_TOOLS = Path(sys.argv[2]).resolve()
PROGRAM = os.path.abspath(os.environ["KEVA_BIN"])


def install_for_node(installer: Any) -> Path:
    """Returns a project with the package, the joined file of today's manual, and the release's examples."""
    project: Path = installer.SCRATCH / "node"
    installer.run([str(HERE / "joined.sh"), str(project)], installer.SCRATCH, KEVA_BIN=PROGRAM)
    (project / "package.json").write_text("{}")
    package = str(RELEASE / "src/packages/node")
    installer.run(["npm", "--offline", "--no-audit", "install", "--install-links", package], project)
    installer.add_examples(project, "mjs")
    shutil.copy(project / "node_modules/keva-client/keva.d.mts", project)
    installer.check_with_typescript(project, installer.EXAMPLES)
    return project


def main(scratch: str) -> None:
    # The release's folder replaces this one, so that none of today's tests is imported.
    sys.path[0] = str(RELEASE / "tests/integrations/packages")
    sys.argv[1:] = [scratch, str(JAVASCRIPT_TOOLS)]
    installer: Any = importlib.import_module("install_packages")
    installer.VERSION = tomllib.loads((ROOT / "Cargo.toml").read_text())["package"]["version"]
    # The manual promises nothing about the files inside a package, on which the release's own step relies.
    installer.install_for_node = functools.partial(install_for_node, installer)
    installer.main()


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as directory:
        main(directory)
