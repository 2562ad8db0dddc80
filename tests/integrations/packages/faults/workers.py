"""Gives each worker a directory with its own copy of a client, which may have a planted bug."""

import shutil
import sys
from pathlib import Path

from planted_bugs import Bug
from workload import ASYNCIO, NODE_JS, PYTHON, kind_of

HERE = Path(__file__).resolve().parent
PACKAGES = HERE.parents[3] / "src/packages"
SOURCES = {
    PYTHON: PACKAGES / "python/keva/__init__.py",
    ASYNCIO: PACKAGES / "python/keva/aio.py",
    NODE_JS: PACKAGES / "node/keva.mjs",
}
COPIES = {PYTHON: "keva.py", ASYNCIO: "keva/aio.py", NODE_JS: "keva.mjs"}


def planted_source(bug: Bug) -> str:
    path = SOURCES[bug.language]
    source = path.read_text()
    if source.count(bug.old) != 1:
        sys.exit(f"FAILED: update the bug {bug.worker}: {path} must have this text once: {bug.old}")
    return source.replace(bug.old, bug.new)


def install_worker(trial: Path, worker: str, bug: Bug | None = None) -> None:
    directory = trial / "workers" / worker
    directory.mkdir(parents=True)
    kind = kind_of(worker)
    if kind == ASYNCIO:
        (directory / "keva").mkdir()
        shutil.copy(SOURCES[PYTHON], directory / "keva")
    if bug:
        (directory / COPIES[kind]).write_text(planted_source(bug))
    elif kind in SOURCES:
        shutil.copy(SOURCES[kind], directory / COPIES[kind])
    if kind == NODE_JS:
        shutil.copy(HERE / "worker.mjs", directory)
