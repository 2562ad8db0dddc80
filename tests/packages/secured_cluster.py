"""Three real nodes on the loopback interface, with a secret and tokens."""

import json
import os
import random
import signal
import subprocess
import time
from collections.abc import Callable
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

PATIENCE_SECONDS = 60
POLL_SECONDS = 0.02
NODES = range(3)
# Below the ports that the kernel gives to connections. Each cluster has its own loopback address.
PEER_PORT = 18370
CLIENT_PORT = 18380
PROGRAM = os.path.abspath(os.environ["KEVA_BIN"])
ENVIRONMENT = {name: value for name, value in os.environ.items() if not name.startswith("KEVA_")}

# The nodes must be stopped even if the test is.
signal.signal(signal.SIGTERM, signal.default_int_handler)


def wait_until(subject: str, condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + PATIENCE_SECONDS
    while not condition():
        assert time.monotonic() < deadline, f"waited in vain for {subject}"
        time.sleep(POLL_SECONDS)


def run(command: list[str], directory: Path, **variables: str) -> str:
    result = subprocess.run(
        command,
        cwd=directory,
        env={**ENVIRONMENT, **variables},
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=5 * PATIENCE_SECONDS,
    )
    assert result.returncode == 0, f"{command} has failed:\n{result.stdout}{result.stderr}"
    return result.stdout


class SecuredCluster:
    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.host = f"127.{random.randint(1, 254)}.{random.randint(0, 255)}.{random.randint(2, 254)}"
        self.addresses = [f"{self.host}:{CLIENT_PORT + node}" for node in NODES]
        self.access_file = directory / "root.access"
        self.processes: dict[int, subprocess.Popen[bytes]] = {}
        self.token = ""

    def create(self) -> None:
        self.directory.mkdir()
        settings = "secret_file = 'keva.secret'\n[anonymous]\n"
        for node in NODES:
            settings += f"[[node]]\nidentity = 'host{node}'\naddress = '{self.host}'\n"
            settings += f"keva_port = {PEER_PORT + node}\nuser_port = {CLIENT_PORT + node}\n"
        (self.directory / "keva.toml").write_text(settings)
        run([PROGRAM, "secret", "keva.secret"], self.directory)
        for node in NODES:
            self.start(node)
        self.update_access_file()
        self.token = self.keva("access", "show", "--token").strip()
        self.wait_until_healthy()

    def update_access_file(self) -> None:
        options = ["--secret-file", "keva.secret", "--endpoint", ",".join(self.addresses)]
        run([PROGRAM, "access", "add", "root", *options], self.directory)

    def start(self, node: int) -> None:
        options = ["--config-file", "keva.toml", "--node-identity", f"host{node}"]
        command = [PROGRAM, *options, "--working-directory", f"host{node}"]
        with open(self.directory / f"host{node}.log", "ab") as log:
            self.processes[node] = subprocess.Popen(command, cwd=self.directory, env=ENVIRONMENT, stderr=log)

    def kill(self, node: int) -> None:
        process = self.processes.pop(node)
        process.kill()
        process.wait()

    def freeze(self, node: int) -> None:
        self.processes[node].send_signal(signal.SIGSTOP)
        os.waitpid(self.processes[node].pid, os.WUNTRACED)

    def stop(self) -> None:
        for node in list(self.processes):
            self.kill(node)

    def variables(self) -> dict[str, str]:
        return {"KEVA_ACCESS_FILE": str(self.access_file), "XDG_CACHE_HOME": str(self.directory)}

    def keva(self, *arguments: str, directory: Path | None = None) -> str:
        return run([PROGRAM, *arguments], directory or self.directory, **self.variables())

    def wait_until_healthy(self) -> None:
        for node in NODES:
            self.wait_for(node, "/readyz?strict", lambda _: True)

    def wait_for(self, node: int, target: str, condition: Callable[[Any], bool], method: str = "GET") -> None:
        """Asks for `target` until it succeeds, and the condition is true for its JSON."""

        def is_true() -> bool:
            connection = HTTPConnection(self.addresses[node], timeout=PATIENCE_SECONDS)
            headers = {"Authorization": f"Bearer {self.token}", "Accept": "application/json"}
            try:
                connection.request(method, target, headers=headers)
                response = connection.getresponse()
                body = response.read()
                return response.status == 200 and condition(json.loads(body) if body[:1] == b"{" else None)
            except OSError:
                return False
            finally:
                connection.close()

        wait_until(target, is_true)
