"""Gives each worker a directory with its own copy of a client, which may have a planted bug."""

import shutil
import sys
from pathlib import Path

from planted_bugs import Bug
from workload import ASYNCIO, NODE_JS, PYTHON, kind_of

HERE = Path(__file__).resolve().parent
PACKAGES = HERE.parents[3] / "src/packages"
SOURCES = {PYTHON: PACKAGES / "python", ASYNCIO: PACKAGES / "python", NODE_JS: PACKAGES / "node"}
MODULES = {PYTHON: "keva/_*.py", ASYNCIO: "keva/aio.py", NODE_JS: "lib/*.mjs"}


def module_of(bug: Bug) -> Path:
    """The module that has the bug's text, relative to its package."""
    package = SOURCES[bug.language]
    found = []
    for module in package.glob(MODULES[bug.language]):
        found += [module] * module.read_text().count(bug.old)
    if len(found) != 1:
        sys.exit(f"FAILED: update the bug {bug.worker}: {package} must have this text once: {bug.old}")
    return found[0].relative_to(package)


def install_worker(trial: Path, worker: str, bug: Bug | None = None) -> None:
    directory = trial / "workers" / worker
    directory.mkdir(parents=True)
    kind = kind_of(worker)
    if kind in SOURCES:
        shutil.copytree(SOURCES[kind], directory, dirs_exist_ok=True)
    if bug:
        module = directory / module_of(bug)
        module.write_text(module.read_text().replace(bug.old, bug.new))
    if kind == NODE_JS:
        shutil.copy(HERE / "worker.mjs", directory)
