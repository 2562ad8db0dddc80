"""Plays cases.toml against the three clients. Arguments: a scratch directory, and optionally part of a name.

Each package plays twice: as its modules, and as the joined file of the manual. KEVA_BIN is the program for
the nodes and for that manual. KEVA_CASE_DRIVER is the program built from rust/, for the Rust cases.
"""

import base64
import contextlib
import itertools
import json
import math
import os
import re
import shutil
import signal
import socket
import ssl
import stat
import subprocess
import sys
import threading
import time
import tomllib
import traceback
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, NamedTuple

sys.path.append(str(Path(__file__).resolve().parents[2]))

from harness.commands import enter_home
from mock_servers import MockServer, Relay
from package_files import copy_joined, copy_modules
from secured_cluster import NODES, PATIENCE_SECONDS, PROGRAM, SecuredCluster, run, wait_until

HERE = Path(__file__).resolve().parent
# Most of a case is waiting.
CASES_AT_ONCE = 6
RUST_DRIVER = os.environ.get("KEVA_CASE_DRIVER", "")
DRIVERS = {
    "python": [sys.executable, "-B", "case_driver.py"],
    "node": ["node", "case_driver.mjs"],
    "rust": [os.path.abspath(RUST_DRIVER)],
}


class Client(NamedTuple):
    language: str
    joined: Path | None = None  # The directory with the joined files, if it uses those.

    def __str__(self) -> str:
        return f"joined {self.language}" if self.joined else self.language


def matches(expected: Any, found: Any) -> bool:
    if isinstance(expected, dict):
        return isinstance(found, dict) and all(matches(expected[name], found.get(name)) for name in expected)
    if isinstance(expected, list):
        return isinstance(found, list) and len(found) == len(expected) and all(map(matches, expected, found))
    if isinstance(expected, str) and expected.startswith("~"):
        return re.search(expected[1:], str(found), re.DOTALL) is not None
    if isinstance(expected, str) and expected.startswith(">"):
        return isinstance(found, int) and found > int(expected[1:])
    if isinstance(expected, str) and re.fullmatch(r"<\d+", expected):
        return isinstance(found, int) and found < int(expected[1:])
    return bool(expected == found)


def step_for(language: str, common_step: dict[str, Any]) -> dict[str, Any] | None:
    """None if this client skips the step."""
    step = dict(common_step)
    changes = dict(step.pop("rust", {}))
    if language != "rust" or not changes:
        return step
    del changes["reason"]
    if changes.get("skip"):
        return None
    if "step" in changes:
        return dict(changes["step"])
    if "gives" in changes:
        step.pop("fails", None)
    return {**step, **changes}


def read_cases() -> list[dict[str, Any]]:
    """Refuses a difference without a reason, and a reason without a difference."""
    table = tomllib.loads((HERE / "cases.toml").read_text())
    unused = set(table["reasons"])
    for case in table["case"]:
        differences = [step["rust"] for step in case["steps"] if "rust" in step]
        if "languages" in case:
            differences.append(case)
        for difference in differences:
            if not table["reasons"].get(difference.get("reason")):
                sys.exit(f'the clients differ in "{case["name"]}"; name a reason from [reasons]')
            unused.discard(difference["reason"])
    if unused:
        sys.exit(f"no case has the reasons {sorted(unused)}; remove them")
    return list(table["case"])


class Play:
    """One case with one client. The methods that begin with `world_` are the steps around the client."""

    def __init__(self, directory: Path, cluster: SecuredCluster, stack: contextlib.ExitStack) -> None:
        self.directory = directory
        self.cluster = cluster
        self.stack = stack
        self.mocks: dict[str, MockServer] = {}
        self.relays: dict[str, Relay] = {}
        self.commands: dict[str, subprocess.Popen[bytes]] = {}
        self.replies: dict[str, Any] = {}
        self.values: dict[str, Any] = {"P": directory.name, "TOKEN": cluster.token, "NULL": None}
        self.values["LONG_NAME"] = "x" * 250
        self.values["ACCESS"] = str(cluster.access_file)
        self.values["CONTENT"] = cluster.access_file.read_text()
        for node in NODES:
            self.values[f"NODE{node}"] = cluster.addresses[node]

    def spawn(self, command: list[str], **options: Any) -> subprocess.Popen[bytes]:
        process = subprocess.Popen(command, cwd=self.directory, stdin=subprocess.PIPE, **options)
        self.stack.enter_context(process)
        self.stack.callback(process.kill)
        return process

    def play(self, client: Client, case: dict[str, Any]) -> None:
        language = client.language
        if client.joined is None:
            copy_modules(self.directory)
        else:
            copy_joined(client.joined, self.directory)
        for name in ("python_habits.py", "case_driver.py", "case_driver.mjs"):
            shutil.copy(HERE / name, self.directory)
        variables = {**os.environ, "NODE_NO_WARNINGS": "1", **case.get("variables", {})}
        with open(self.directory / "errors", "w") as errors:
            self.driver = self.spawn(DRIVERS[language], env=variables, stdout=subprocess.PIPE, stderr=errors)
        threading.Thread(target=self.read_replies, daemon=True).start()
        if case.get("open", True):
            self.step({"do": "open", "file": "$ACCESS"}, "open")
        for number, common_step in enumerate(case["steps"], 1):
            step = step_for(language, common_step)
            if step is None:
                continue
            try:
                self.step(step, str(number))
            except AssertionError as error:
                output = (self.directory / "errors").read_text()
                raise AssertionError(f"step {number}, {step}: {error}\n{output}") from None

        assert self.driver.stdin is not None
        self.driver.stdin.close()
        wait_until("the program to exit by itself", lambda: self.driver.poll() is not None)
        output = (self.directory / "errors").read_text()
        assert (self.driver.returncode, output) == (0, ""), output
        assert self.cluster.token not in json.dumps(self.replies), "the client has shown its token"

    def read_replies(self) -> None:
        for line in self.driver.stdout or []:
            reply = json.loads(line)
            self.replies[reply["id"]] = reply

    def fill_in(self, value: Any) -> Any:
        if isinstance(value, dict):
            return {name: self.fill_in(field) for name, field in value.items()}
        if isinstance(value, list):
            return [self.fill_in(item) for item in value]
        if not isinstance(value, str):
            return value
        if re.fullmatch(r"\$\w+", value):
            return self.values[value[1:]]
        return re.sub(r"\$(\w+)", lambda found: str(self.values[found[1]]), value)

    def step(self, step: dict[str, Any], name: str) -> None:
        step = self.fill_in(step)
        checks = {key: step.pop(key) for key in ("gives", "fails", "save", "within", "after") if key in step}
        began = time.monotonic()
        if "world" in step:
            reply = {"result": getattr(self, "world_" + step.pop("world"))(**step)}
        elif "start" in step:
            return self.send({"id": step.pop("start"), **step})
        else:
            name = step.get("join", name)
            if "do" in step:
                self.send({"id": name, **step})
            wait_until("the result", lambda: name in self.replies or self.driver.poll() is not None)
            reply = self.replies.get(name, {"error": "the program has ended"})

        seconds = time.monotonic() - began
        if "fails" in checks:
            assert matches(checks["fails"], reply.get("error")), reply
        else:
            assert "error" not in reply, reply
            assert matches(checks.get("gives", "~"), reply["result"]), reply
        assert checks.get("after", 0) <= seconds <= checks.get("within", seconds), f"it took {seconds:.1f} s"
        if "save" in checks:
            self.values[checks["save"]] = reply["result"]

    def send(self, step: dict[str, Any]) -> None:
        assert self.driver.stdin is not None
        self.driver.stdin.write(json.dumps(step).encode() + b"\n")
        self.driver.stdin.flush()

    def world_mock(self, name: str, rules: list[dict[str, Any]], tls: bool = False) -> None:
        if name in self.mocks:
            self.mocks[name].rules = rules
            return
        mock = MockServer(rules, self.cluster.addresses[0], self.other_authority() if tls else None)
        mock.begin()
        self.stack.callback(mock.end)
        self.mocks[name] = mock
        self.values[name] = f"{'https' if tls else 'http'}://{mock.address()}"
        self.values[f"{name}_port"] = mock.socket.getsockname()[1]

    def other_authority(self) -> ssl.SSLContext:
        """A server's own CA, with a certificate only for the name localhost."""
        key = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout other.key"
        command = f"openssl req -x509 {key} -addext subjectAltName=DNS:localhost -out other.pem"
        run([*command.split(), "-subj", "/CN=Keva cluster CA"], self.directory)
        certificate = ssl.PEM_cert_to_DER_cert((self.directory / "other.pem").read_text())
        self.values["OTHER_CA"] = base64.b64encode(certificate).decode()
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(self.directory / "other.pem", self.directory / "other.key")
        return tls

    def world_relay(self, name: str, node: int = 0, delay: float = 0, rate: float = math.inf) -> None:
        relay = Relay(self.cluster.addresses[node], delay, rate)
        relay.begin()
        self.stack.callback(relay.end)
        self.values[name] = relay.address()
        self.relays[name] = relay

    def world_connections(self, name: str) -> int:
        """How many the relay has ever had."""
        return len(self.relays[name].clients)

    def world_address(self, name: str, is_off: bool) -> None:
        """It refuses connections. Or it ignores them, as a host that is off, because its backlog is full."""
        listener = self.stack.enter_context(socket.socket())
        listener.bind(("127.0.0.1", 0))
        if is_off:
            listener.listen(0)
            self.stack.enter_context(socket.create_connection(listener.getsockname()))
        self.values[name] = "http://{}:{}".format(*listener.getsockname())

    def world_requests(self, name: str, pattern: str, count: int = 0) -> list[str]:
        """Waits for `count` requests that match. Returns the different matches."""

        def find() -> list[str]:
            searches = [re.search(pattern, request) for request in self.mocks[name].requests]
            return [found[0] for found in searches if found]

        wait_until(f"requests like {pattern}", lambda: len(find()) >= count)
        return list(dict.fromkeys(find()))

    def world_disconnected(self, name: str) -> None:
        wait_until("the client to close its connections", lambda: not self.mocks[name].silent_connections)

    def world_file(self, name: str, text: str, replace: Any = (), encoding: str = "utf-8") -> None:
        for pattern, replacement in replace:
            text = re.sub(pattern, replacement, text, flags=re.MULTILINE)
        (self.directory / name).write_bytes(text.encode(encoding))

    def world_rename(self, name: str, to: str) -> None:
        (self.directory / name).replace(self.directory / to)

    def world_content(self, name: str, pattern: str = "") -> str:
        """Waits until the file exists, and matches the pattern. Returns its text."""
        file = self.directory / name
        wait_until(f"{pattern} in {name}", lambda: file.exists() and re.search(pattern, file.read_text()))
        return file.read_text()

    def world_mode(self, name: str, to: int | None = None) -> int:
        file = self.directory / name
        if to is not None:
            file.chmod(to)
        return stat.S_IMODE(file.stat().st_mode)

    def world_link(self, name: str, to: str) -> None:
        (self.directory / name).symlink_to(to)

    def world_folder(self, name: str) -> None:
        (self.directory / name).mkdir()

    def world_keva(self, command: str) -> str:
        return self.cluster.keva(*command.split(), directory=self.directory).strip()

    def world_keva_lock(self, name: str, options: str = "") -> None:
        """Holds the lock until `keva_unlock`."""
        command = [PROGRAM, "lock", name, *options.split(), "--", "cat"]
        self.commands[name] = self.spawn(command, env=self.cluster.variables())

    def world_keva_unlock(self, name: str) -> int:
        self.commands[name].communicate(timeout=PATIENCE_SECONDS)
        return self.commands[name].returncode

    def world_line(self, name: str, length: int, at: int | None = None) -> None:
        """Waits until the line has this length, and its first client waits at that node."""

        def is_reached(line: Any) -> bool:
            nodes = [waiter.get("node") for waiter in line["waiters"]]
            return len(nodes) == length and (at is None or nodes[0] == f"n{at}")

        self.cluster.wait_for(NODES[-1], f"/v1/storage/key/{name}?waiters", is_reached)

    def world_pause_client(self) -> None:
        self.driver.send_signal(signal.SIGSTOP)
        os.waitpid(self.driver.pid, os.WUNTRACED)

    def world_resume_client(self) -> None:
        self.driver.send_signal(signal.SIGCONT)

    def world_freeze(self, node: int) -> None:
        self.cluster.freeze(node)

    def world_kill(self, nodes: list[int]) -> None:
        for node in nodes:
            self.cluster.kill(node)

    def world_restart(self, empty: bool = False, new_secret: bool = False, backup: str = "") -> None:
        self.cluster.kill_all()
        if new_secret:
            (self.cluster.directory / "keva.secret").unlink()
            run([PROGRAM, "secret", "keva.secret"], self.cluster.directory)
        for node in NODES:
            if empty:
                shutil.rmtree(self.cluster.directory / f"data{node}")
            if backup and node == NODES[0]:
                directory = self.cluster.directory / f"data{node}"
                self.world_keva(f"restore {backup} --node-identity n{node} --working-directory {directory}")
            self.cluster.start(node)
        if new_secret:
            self.cluster.access_file.unlink()
        self.cluster.update_access_file()


def play_case(directory: Path, shared: SecuredCluster, client: Client, case: dict[str, Any]) -> bool:
    directory.mkdir()
    began = time.monotonic()
    try:
        with contextlib.ExitStack() as stack:
            cluster = shared
            if case.get("own_cluster"):
                cluster = SecuredCluster(directory / "cluster")
                stack.callback(cluster.kill_all)
                cluster.create()
                cluster.wait_for(0, f"/v1/cluster/leader?to=n{NODES[-1]}", lambda _: True, "POST")
            Play(directory, cluster, stack).play(client, case)
    except Exception as error:
        reason = str(error) if isinstance(error, AssertionError) else traceback.format_exc()
        print(f"FAILED {client}: {case['name']}\n{reason}\n", end="", flush=True)
        return False
    print(f"ok {time.monotonic() - began:4.1f} s {client}: {case['name']}\n", end="", flush=True)
    return True


def main() -> None:
    scratch = Path(sys.argv[1]).resolve()
    enter_home(scratch)
    part = sys.argv[2] if len(sys.argv) > 2 else ""
    joined = scratch / "joined"
    run([str(HERE / "joined.sh"), str(joined)], scratch, KEVA_BIN=PROGRAM)
    # In two rounds, so that the same busy case does not run five times at once.
    rounds = [[Client(language) for language in DRIVERS], [Client("python", joined), Client("node", joined)]]
    plays = []
    for clients, case in itertools.product(rounds, read_cases()):
        for client in clients:
            if client.language in case.get("languages", DRIVERS) and part in f"{client}: {case['name']}":
                plays.append((client, case))
    assert plays, f"no case has {part} in its name"
    if not RUST_DRIVER and any(client.language == "rust" for client, _ in plays):
        sys.exit("the Rust cases need their driver; set KEVA_CASE_DRIVER, or run scripts/check.sh packages")

    shared = SecuredCluster(scratch / "shared")
    pool = ThreadPoolExecutor(CASES_AT_ONCE)
    try:
        shared.create()
        futures = []
        for number, (client, case) in enumerate(plays):
            futures.append(pool.submit(play_case, scratch / f"case{number}", shared, client, case))
        passed = sum(future.result() for future in futures)
    finally:
        pool.shutdown(cancel_futures=True)
        shared.kill_all()
    print(f"{passed} of {len(plays)} passed")
    sys.exit(passed != len(plays))


if __name__ == "__main__":
    main()
