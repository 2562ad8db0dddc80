"""Runs the programs in libraries/, which use the packages under libraries that replace or close sockets.

The argument is a directory with the packages that libraries/ lists: the virtual environment python, and
javascript/node_modules. KEVA_BIN is the program for the nodes.
"""

import shutil
import sys
import tempfile
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2]))

from harness.commands import attempt, enter_home
from package_files import copy_modules
from secured_cluster import SecuredCluster

HERE = Path(__file__).resolve().parent
LIBRARIES = Path(sys.argv[1]).resolve()
INTERPRETERS = {".py": str(LIBRARIES / "python/bin/python"), ".mjs": "node"}
PROGRAMS = (
    "under_http_mock.mjs nock",
    "under_http_mock.mjs msw",
    "under_green_threads.py eventlet",
    "under_green_threads.py gevent",
    "under_daemon.py detached",
    "under_daemon.py attached",
    "under_mocket.py",
)


def passes(program: str, scheme: str, cluster: SecuredCluster) -> bool:
    """Whether the program prints "done", and nothing else. The exit code of a daemon would say nothing."""
    words = program.split()
    nodes = ",".join(f"{scheme}://{address}" for address in cluster.addresses)
    variables = [f"KEVA_ACCESS_FILE={cluster.access_file}", f"KEVA_ENDPOINT={nodes}"]
    result = attempt("env", *variables, INTERPRETERS[Path(words[0]).suffix], *words)
    output = result.stdout + result.stderr
    if result.returncode != 0 or output != "done\n":
        print(f"FAILED {program}, {scheme}: exit code {result.returncode}\n{output}", flush=True)
        return False
    print(f"ok {program}, {scheme}", flush=True)
    return True


def main(scratch: Path) -> None:
    enter_home(scratch)
    shutil.copytree(HERE / "libraries", scratch, dirs_exist_ok=True)
    copy_modules(scratch)
    (scratch / "node_modules").symlink_to(LIBRARIES / "javascript/node_modules")
    cluster = SecuredCluster(scratch / "cluster")
    try:
        cluster.create()
        results = [passes(program, scheme, cluster) for program in PROGRAMS for scheme in ("http", "https")]
    finally:
        cluster.kill_all()
    sys.exit(not all(results))


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as directory:
        main(Path(directory))
