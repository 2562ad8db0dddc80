"""Three real nodes on the loopback interface, with a secret and tokens."""

import json
import os
import re
import signal
import subprocess
from collections.abc import Callable
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

from harness.cluster import Cluster, port
from harness.commands import wait_for

PATIENCE_SECONDS = 60
POLL_SECONDS = 0.02
NODES = range(3)
PROGRAM = os.path.abspath(os.environ["KEVA_BIN"])

# The nodes must be stopped even if the test is.
signal.signal(signal.SIGTERM, signal.default_int_handler)


def wait_until(subject: str, condition: Callable[[], object]) -> None:
    wait_for(subject, condition, POLL_SECONDS)


def run(command: list[str], directory: Path, **variables: str) -> str:
    result = subprocess.run(
        command,
        cwd=directory,
        env={**os.environ, **variables},
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=5 * PATIENCE_SECONDS,
    )
    assert result.returncode == 0, f"{command} has failed:\n{result.stdout}{result.stderr}"
    return result.stdout


class SecuredCluster(Cluster):
    def __init__(self, directory: Path) -> None:
        super().__init__(PROGRAM, directory)
        self.addresses = [f"{self.address}:{port(node)}" for node in NODES]
        # With only an access file, a command would also try the default address of this machine.
        self.environment["KEVA_ENDPOINT"] = ",".join(self.addresses)
        self.access_file = directory / "root.access"
        self.token = ""

    def create(self) -> None:
        self.directory.mkdir()
        self.configure(NODES, "secret_file = 'keva.secret'\n[anonymous]\n")
        run([PROGRAM, "secret", "keva.secret"], self.directory)
        for node in NODES:
            self.start(node)
        self.update_access_file()
        self.token = self.keva("access", "show", "--token").strip()
        self.wait_until_healthy()

    def update_access_file(self) -> None:
        command = [PROGRAM, "access", "add", "root", "--secret-file", "keva.secret"]
        run(command, self.directory, **self.environment)
        # The nodes join in any order, and the cases count on which one a client asks first.
        nodes = f"# keva-nodes: {','.join(self.addresses)}"
        ordered = self.directory / "ordered.access"
        ordered.touch(0o600)
        ordered.write_text(re.sub(r"(?m)^# keva-nodes:.*", nodes, self.access_file.read_text()))
        ordered.replace(self.access_file)

    def variables(self) -> dict[str, str]:
        return {**self.environment, "KEVA_ACCESS_FILE": str(self.access_file)}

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
