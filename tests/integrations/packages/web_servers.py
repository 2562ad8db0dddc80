"""Runs the web servers of the help with the installed packages, and stops them with signals.

The arguments are those of install_packages.py, and a directory with the packages that web/ lists: the virtual
environment python, and javascript/node_modules.
"""

import contextlib
import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator
from http.client import HTTPConnection
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2]))

import install_packages as packages
from harness.cluster import own_address
from harness.commands import enter_home
from install_packages import HERE, SCRATCH, WEB_EXAMPLES, expect
from secured_cluster import PATIENCE_SECONDS, SecuredCluster, run, wait_until

FRAMEWORKS = Path(sys.argv[3]).resolve()
PORT = 8000
LEADING = "leading with the number"


def install_for_python() -> Path:
    project = packages.install_for_python()
    [frameworks] = FRAMEWORKS.glob("python/lib/*/site-packages")
    [own] = project.glob("venv/lib/*/site-packages")
    (own / "frameworks.pth").write_text(str(frameworks))
    files = [name for name in WEB_EXAMPLES if name.endswith(".py")]
    for name in files:
        shutil.copy(SCRATCH / "examples" / name, project)
    packages.check_with_mypy(project, files)
    return project


def install_for_node() -> Path:
    project = packages.install_for_node()
    shutil.copytree(FRAMEWORKS / "javascript/node_modules", project / "node_modules", dirs_exist_ok=True)
    shutil.copy(SCRATCH / "examples/express_app.mjs", project)
    packages.check_with_typescript(project, {"express_app"})
    return project


def command_of(example: Path) -> list[str]:
    """The first line of a web server has its command."""
    command = example.read_text().splitlines()[0].partition(": ")[2].split()
    if example.suffix == ".py":
        return ["venv/bin/python", "-m", *(command or [example.stem])]
    return command


class Server:
    def __init__(self, example: Path, cluster: SecuredCluster) -> None:
        self.address = own_address()
        self.output = example.with_name(f"{self.address}.out")
        command = command_of(example)
        self.contenders = int(command[command.index("--workers") + 1]) if "--workers" in command else 1
        variables = {
            "KEVA_ACCESS_FILE": str(cluster.directory / "web.access"),
            # gunicorn must not kill a worker that hangs, which would hide it.
            "GUNICORN_CMD_ARGS": f"--bind {self.address}:{PORT} --graceful-timeout {2 * PATIENCE_SECONDS}",
            "UVICORN_HOST": self.address,
            "HOST": self.address,
        }
        with self.output.open("w") as file:
            self.process = subprocess.Popen(
                command,
                cwd=example.parent,
                env=os.environ | variables,
                stdout=file,
                stderr=file,
                start_new_session=True,
            )

    def answer(self) -> bytes | None:
        with contextlib.closing(HTTPConnection(self.address, PORT, PATIENCE_SECONDS)) as connection:
            try:
                connection.request("GET", "/")
            except ConnectionRefusedError:
                return None
            response = connection.getresponse()
            assert response.status == 200
            return response.read()

    def stop(self, number: signal.Signals) -> None:
        assert self.process.poll() is None, "the server has ended by itself"
        if number == signal.SIGINT:
            os.killpg(self.process.pid, number)  # As a terminal does.
        else:
            self.process.send_signal(number)
        assert self.process.wait(PATIENCE_SECONDS) in (0, -number)


@contextlib.contextmanager
def started(example: Path, cluster: SecuredCluster) -> Iterator[Server]:
    server = Server(example, cluster)
    try:
        yield server
    except BaseException:
        print(server.output.read_text(), file=sys.stderr)
        with contextlib.suppress(ProcessLookupError):
            os.killpg(server.process.pid, signal.SIGKILL)
        raise


def await_waiters(cluster: SecuredCluster, count: int) -> None:
    cluster.wait_for(0, "/v1/storage/key/app/leader?waiters", lambda line: len(line["waiters"]) == count)


def check_flags(server: Server, cluster: SecuredCluster) -> None:
    wait_until("the server answers", server.answer)
    assert server.answer() == b"old"
    cluster.keva("put", "app/flags/checkout", "new")
    wait_until("the server has the new flag", lambda: server.answer() == b"new")
    cluster.keva("delete", "app/flags/checkout")


def check_example(example: Path, number: signal.Signals, cluster: SecuredCluster) -> None:
    with started(example, cluster) as leader:
        expect(leader.output, LEADING)
        with started(example, cluster) as standby:
            await_waiters(cluster, 2 * leader.contenders - 1)
            if example.name in WEB_EXAMPLES:
                check_flags(standby, cluster)
            standby.stop(number)
            assert LEADING not in standby.output.read_text()
        await_waiters(cluster, leader.contenders - 1)
        assert "app/leader" in cluster.keva("keys", "app/")
        leader.stop(number)
        assert cluster.keva("keys", "app/") == "", "the lock is not free"
    if example.name in WEB_EXAMPLES:
        output = leader.output.read_text() + standby.output.read_text()
        assert "Traceback" not in output and "Warning" not in output, output


def main() -> None:
    # The servers would inherit that a background command ignores Ctrl-C.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    enter_home(SCRATCH)
    packages.make_clone()
    run([str(HERE / "examples.sh"), "examples", "--web"], SCRATCH)
    projects = {".py": install_for_python(), ".mjs": install_for_node()}
    print("mypy and TypeScript accept the web servers", flush=True)

    cluster = SecuredCluster(SCRATCH / "cluster")
    try:
        cluster.create()
        cluster.keva("access", "add", "web", "--write", "app/")
        for name in (*WEB_EXAMPLES, "leader.py"):
            for number in (signal.SIGTERM, signal.SIGINT):
                check_example(projects[Path(name).suffix] / name, number, cluster)
                print(f"{name} ends at {number.name}, and its lock is free", flush=True)
    finally:
        cluster.kill_all()


if __name__ == "__main__":
    main()
