"""An administrator at the fourth host, who runs the manual's loops over SSH. sudo asks for a password."""

import os
import pty
import select
import subprocess
import time
from dataclasses import dataclass
from pathlib import Path

from harness.commands import Failure
from hosts import SETUP, Host, on_monitor

# As in setup.sh.
PASSWORD = "correct horse"
PROMPT = b"password for admin: "
POLL_SECONDS = 0.1
STEP_SECONDS_MAX = 20 * 60
READ_BYTES = 4096


@dataclass(frozen=True)
class Session:
    """The result of one step at the terminal."""

    code: int
    output: str


def read_terminal(terminal: int) -> bytes | None:
    """The new output, which may be empty. None after the last program has closed the terminal."""
    if not select.select([terminal], [], [], POLL_SECONDS)[0]:
        return b""
    try:
        return os.read(terminal, READ_BYTES)
    except OSError:
        return None


class Administrator:
    def __init__(self, directory: Path, hosts: list[Host]) -> None:
        self.directory = directory
        self.hosts = hosts

    def run(self, step: str) -> str:
        """Runs a step of setup.sh, which must succeed. Returns its output."""
        session = self.attempt(step, PASSWORD)
        if session.code != 0:
            raise Failure(f"the step {step} has ended with {session.code}:\n{session.output}")
        return session.output

    def attempt(self, step: str, password: str) -> Session:
        """Even if the step fails, it must leave no secret and no token in a home directory."""
        terminal, other_end = pty.openpty()
        # The drill keeps its secret and its access files there.
        script = f"HOME=/srv/host1 {SETUP} {step}"
        command = ["setsid", "--ctty", "--wait", *on_monitor(self.directory, script)]
        process = subprocess.Popen(command, stdin=other_end, stdout=other_end, stderr=other_end)
        os.close(other_end)
        try:
            output = self.attend(terminal, password)
        finally:
            os.close(terminal)

        for host in self.hosts:
            home = host.root / "home/admin"
            strays = [*home.glob("*.secret"), *home.glob("*.access")]
            if strays:
                raise Failure(f"the step {step} has left {strays}")
        return Session(process.wait(), output)

    def attend(self, terminal: int, password: str) -> str:
        """Types the password at each prompt, until the step ends. Returns the output."""
        deadline = time.monotonic() + STEP_SECONDS_MAX
        output = b""
        answered = 0
        while (more := read_terminal(terminal)) is not None:
            output += more
            if output.count(PROMPT) > answered:
                os.write(terminal, f"{password}\n".encode())
                answered += 1
            self.boot_hosts()
            if time.monotonic() > deadline:
                raise Failure(f"a step does not end:\n{output.decode(errors='replace')}")
        return output.decode(errors="replace").replace("\r\n", "\n")

    def boot_hosts(self) -> None:
        """In a namespace, a reboot only ends the host."""
        for host in self.hosts:
            if host.process.poll() is not None:
                host.await_off()
                host.power_on()
