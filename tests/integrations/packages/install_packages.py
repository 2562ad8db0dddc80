"""Builds and installs both packages as a user would, and runs the examples of the help with them.

The arguments are a scratch directory, and the directory of the JavaScript tools.
"""

import contextlib
import importlib.util
import json
import os
import re
import shutil
import subprocess
import sys
import tomllib
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2]))

from harness.commands import enter_home
from secured_cluster import NODES, PROGRAM, SecuredCluster, run, wait_until

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[2]
SCRATCH = Path(sys.argv[1]).resolve()
JAVASCRIPT_TOOLS = Path(sys.argv[2]).resolve()
CLONE = SCRATCH / "clone"
VERSION = tomllib.loads((ROOT / "Cargo.toml").read_text())["package"]["version"]
PYTHON_SOURCE = ROOT / "src/packages/python/keva/__init__.py"
NODE_SOURCE = ROOT / "src/packages/node/keva.mjs"
JOINED = SCRATCH / "joined"
# The examples that check_examples() runs.
EXAMPLES = {"hello", "flags", "leader", "follow", "fenced", "settings", "register", "example"}
# Those that web_servers.py runs.
WEB_EXAMPLES = ("flask_app.py", "fastapi_app.py", "express_app.mjs")


def check_sources() -> None:
    python = tomllib.loads((ROOT / "src/packages/python/pyproject.toml").read_text())["project"]
    node = json.loads((ROOT / "src/packages/node/package.json").read_text())
    for manifest in (python, node):
        assert manifest["version"] == VERSION, f"set the version of each package in src/packages to {VERSION}"
        assert "dependencies" not in manifest
    assert f'__version__ = "{VERSION}"' in PYTHON_SOURCE.read_text()
    declarations = NODE_SOURCE.with_suffix(".d.mts").read_text()
    assert "NonShared" not in declarations, "older versions of @types/node lack that type; declare Buffer"
    assert "@typedef" not in declarations, "a comment of the source is left over in keva.d.mts"

    page = "".join((ROOT / f"src/help/{name}.md").read_text() for name in ("clients", "client-recipes"))
    assert len(re.findall("^```(python|js)$", page, re.MULTILINE)) == 2 * len(EXAMPLES) + len(WEB_EXAMPLES), (
        "run each example here"
    )


def check_joined_files() -> None:
    """Their types show a module that the build has left out, and a name that two modules define."""
    run([str(HERE / "joined.sh"), str(JOINED)], SCRATCH, KEVA_BIN=PROGRAM)
    run([sys.executable, "-m", "mypy", "--strict", "keva.py"], JOINED)
    run([str(HERE / "declarations.sh"), str(JAVASCRIPT_TOOLS), str(JOINED)], SCRATCH, KEVA_BIN=PROGRAM)
    is_current = (JOINED / "keva.d.mts").read_text() == NODE_SOURCE.with_suffix(".d.mts").read_text()
    command = f"KEVA_BIN={PROGRAM} tests/integrations/packages/declarations.sh {JAVASCRIPT_TOOLS}"
    assert is_current, f"keva.d.mts is stale; run {command}"


def make_clone() -> None:
    shutil.copytree(ROOT / "src/packages", CLONE / "src/packages")
    settings = ["-c", "user.name=Keva", "-c", "user.email=keva@example.org", "-c", "commit.gpgsign=false"]
    for command in (["init"], ["add", "."], [*settings, "commit", "--message", "Add the packages"]):
        run(["git", *command], CLONE)


def install_for_python() -> Path:
    """Returns a project whose virtual environment has the wheel."""
    # Only the build back end is visible, so that pip needs no registry.
    back_end = importlib.util.find_spec("flit_core")
    assert back_end is not None and back_end.origin is not None, "install tests/requirements.txt"
    path = SCRATCH / "back-end"
    path.mkdir()
    (path / "flit_core").symlink_to(Path(back_end.origin).parent)

    package = CLONE / "src/packages/python"
    build = (
        "import sys, flit_core.buildapi as api; api.build_wheel(sys.argv[1]); api.build_sdist(sys.argv[1])"
    )
    run([sys.executable, "-B", "-c", build, str(SCRATCH)], package)
    sources = {
        "sdist": str(SCRATCH / f"keva_client-{VERSION}.tar.gz"),
        "clone": str(package),
        "git": f"git+{CLONE.as_uri()}#subdirectory=src/packages/python",
        "wheel": str(SCRATCH / f"keva_client-{VERSION}-py3-none-any.whl"),
    }
    for name, source in sources.items():
        project = SCRATCH / f"python-{name}"
        run([sys.executable, "-m", "venv", "--without-pip", str(project / "venv")], SCRATCH)
        options = ["--no-index", "--no-build-isolation", "--no-cache-dir", "--disable-pip-version-check"]
        pip = [sys.executable, "-m", "pip", "--python", "venv/bin/python"]
        run([*pip, "install", *options, source], project, PYTHONPATH=str(path))
        installed = Path(run(["venv/bin/python", "-c", "import keva; print(keva.__file__)"], project).strip())
        assert installed.is_relative_to(project) and installed.read_text() == PYTHON_SOURCE.read_text()

    add_examples(project, "py")
    check_with_mypy(project, [f"{name}.py" for name in EXAMPLES])
    return project


def check_with_mypy(project: Path, files: list[str]) -> None:
    run([sys.executable, "-m", "mypy", "--strict", "--python-executable", "venv/bin/python", *files], project)


def install_for_node() -> Path:
    """Returns a project that has the built package."""
    package = CLONE / "src/packages/node"
    npm = ["npm", "--offline", "--no-audit", "--no-fund"]
    run([*npm, "pack", "--pack-destination", str(SCRATCH)], package)
    sources = {"clone": ["--install-links", str(package)], "built": [f"../keva-client-{VERSION}.tgz"]}
    for name, source in sources.items():
        project = SCRATCH / f"node-{name}"
        project.mkdir()
        (project / "package.json").write_text("{}")
        run([*npm, "install", *source], project)
        installed = (project / "node_modules/keva-client/keva.mjs").resolve()
        assert installed.is_relative_to(project) and installed.read_text() == NODE_SOURCE.read_text()
        run(["node", "--input-type=module", "--eval", 'import { Keva } from "keva-client"'], project)

    add_examples(project, "mjs")
    # Two examples import the client as a file.
    run([str(HERE / "joined.sh"), str(project)], SCRATCH, KEVA_BIN=PROGRAM)
    shutil.copy(installed.with_suffix(".d.mts"), project)
    check_with_typescript(project, EXAMPLES)
    return project


def check_with_typescript(project: Path, names: set[str]) -> None:
    for name in names:
        shutil.copy(project / f"{name}.mjs", project / f"typed-{name}.mts")
    options = ["--strict", "--noEmit", "--module", "nodenext", "--target", "es2025", "--lib", "es2025"]
    types = ["--types", "node", "--typeRoots", str(JAVASCRIPT_TOOLS / "node_modules/@types")]
    typed = [f"typed-{name}.mts" for name in names]
    run([str(JAVASCRIPT_TOOLS / "node_modules/.bin/tsc"), *options, *types, *typed], project)


def add_examples(project: Path, extension: str) -> None:
    for name in EXAMPLES:
        shutil.copy(SCRATCH / f"examples/{name}.{extension}", project)
    shutil.copy(HERE / f"earlier/first_example.{extension}", project)


class Project:
    """Runs the examples of one language, with a token that may write only app/."""

    def __init__(self, directory: Path, interpreter: str, extension: str, cluster: SecuredCluster) -> None:
        self.directory = directory
        self.interpreter = interpreter
        self.extension = extension
        shutil.copy(cluster.directory / "web.access", directory)
        (directory / "web.token").write_text(cluster.keva("access", "show", "web.access", "--token"))
        (directory / "ca.pem").write_text(cluster.keva("access", "show", "web.access", "--ca"))
        for file in directory.glob(f"*example.{extension}"):
            text = file.read_text()
            for node in NODES:
                text = text.replace(f"host{node + 1}:8380", cluster.addresses[node])
            file.write_text(text)

    def run(self, name: str) -> str:
        command = [self.interpreter, f"{name}.{self.extension}"]
        return run(command, self.directory, KEVA_ACCESS_FILE="web.access")

    @contextlib.contextmanager
    def start(self, name: str) -> Iterator[Path]:
        """Runs an example that never ends. Gives the file with its output."""
        command = [self.interpreter, f"{name}.{self.extension}"]
        variables = {**os.environ, "KEVA_ACCESS_FILE": "web.access"}
        output = self.directory / f"{name}.out"
        with open(output, "w") as file:
            process = subprocess.Popen(command, cwd=self.directory, env=variables, stdout=file)
        try:
            yield output
            assert process.poll() is None, f"{command} has ended"
        finally:
            process.kill()
            process.wait()


def expect(output: Path, text: str) -> None:
    wait_until(f"{text!r} in {output}", lambda: text in output.read_text())


def check_examples(project: Project, cluster: SecuredCluster) -> None:
    cluster.keva("delete", "--prefix", "app/", "--force")
    assert project.run("example") == "1\n"
    assert project.run("first_example") == "2\n"
    assert project.run("fenced") == "saved\n"
    cluster.keva("put", "app/settings/workers", "8")
    assert project.run("settings") == "workers: 8 (current)\n"
    with project.start("register") as service:
        expect(service, "serving\n")
        assert cluster.keva("get", "app/web/host1").strip() == "192.0.2.7:80"
    with project.start("flags") as flags, project.start("follow") as changes:
        expect(flags, "checkout: old\n")
        expect(changes, "reset  \nsync  \n")
        assert project.run("hello") == "app/flags/checkout new\n"
        expect(flags, "checkout: old\ncheckout: new\n")
        expect(changes, "put app/flags/checkout new\n")


def check_election(first: Project, second: Project, cluster: SecuredCluster) -> None:
    cluster.keva("delete", "--prefix", "app/", "--force")
    with first.start("leader") as leader:
        expect(leader, "\n")
        with second.start("leader") as standby:
            cluster.wait_for(0, "/v1/storage/key/app/leader?waiters", lambda line: len(line["waiters"]) == 1)
            assert standby.read_text() == ""
            cluster.keva("delete", "app/leader")
            expect(standby, "\n")
            # The former leader notices its loss, and joins the line.
            cluster.wait_for(0, "/v1/storage/key/app/leader?waiters", lambda line: len(line["waiters"]) == 1)
            numbers = [int(output.read_text().splitlines()[0].split()[-1]) for output in (leader, standby)]
            assert numbers[0] < numbers[1], numbers


def check_outage(python: Project, node: Project) -> None:
    """Each program starts from the cache that the other language has written."""
    caches = [project.directory / "settings.cache" for project in (python, node)]
    contents = [cache.read_bytes() for cache in caches]
    for cache, content in zip(caches, reversed(contents), strict=True):
        cache.write_bytes(content)
    for project in (python, node):
        assert project.run("settings") == "workers: 8 (stale)\n"


def main() -> None:
    enter_home(SCRATCH)
    check_sources()
    check_joined_files()
    make_clone()
    run([str(HERE / "examples.sh"), "examples"], SCRATCH)
    with ThreadPoolExecutor() as pool:
        for_python = pool.submit(install_for_python)
        for_node = pool.submit(install_for_node)
    directories = [for_python.result(), for_node.result()]
    print("both packages install, and their types accept the examples", flush=True)

    cluster = SecuredCluster(SCRATCH / "cluster")
    try:
        cluster.create()
        cluster.keva("access", "add", "web", "--write", "app/")
        python = Project(directories[0], "venv/bin/python", "py", cluster)
        node = Project(directories[1], "node", "mjs", cluster)
        check_examples(python, cluster)
        check_examples(node, cluster)
        check_election(python, node, cluster)
        check_election(node, python, cluster)
    finally:
        cluster.kill_all()
    check_outage(python, node)
    print("all examples run against a secured cluster")


if __name__ == "__main__":
    main()
