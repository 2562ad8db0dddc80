"""Clusters of three Keva or etcd nodes on free loopback ports, and access to their keys over HTTP."""

import base64
import contextlib
import json
import socket
import time
from abc import ABC, abstractmethod
from collections.abc import Sequence
from http.client import HTTPConnection
from pathlib import Path
from typing import Any, NamedTuple

from harness.commands import Failure, run, wait_for

from .processes import Process, running, wait_until_quiet

NODES = range(3)
TRANSACTION_KEYS_MAX = 1000
TIMEOUT_SECONDS = 60
# etcd writes its database up to 100 ms after it has answered.
ETCD_COMMIT_SECONDS = 0.12


def free_ports(count: int) -> list[int]:
    with contextlib.ExitStack() as stack:
        listeners = [stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(count)]
        return [listener.getsockname()[1] for listener in listeners]


def request(
    port: int, method: str, target: str, body: object = None, accept: str = "application/json"
) -> str:
    with contextlib.closing(HTTPConnection("127.0.0.1", port, timeout=TIMEOUT_SECONDS)) as connection:
        connection.request(method, target, None if body is None else json.dumps(body), {"Accept": accept})
        response = connection.getresponse()
        text = response.read().decode()
    if response.status >= 300:
        raise Failure(f"status {response.status} for {method} {target}: {text}")
    return text


class Store(ABC):
    """A cluster. Its nodes run until `stack` is closed."""

    def __init__(self, directory: Path, stack: contextlib.ExitStack) -> None:
        directory.mkdir()
        self.directory = directory
        self.stack = stack
        self.nodes: list[Process] = []
        ports = free_ports(2 * len(NODES))
        self.client_ports, self.peer_ports = ports[: len(NODES)], ports[len(NODES) :]
        self.leader_port = self.client_ports[0]

    def start_node(self, words: Sequence[str]) -> None:
        with (self.directory / f"n{len(self.nodes)}.log").open("w") as log:
            self.nodes.append(self.stack.enter_context(running(words, self.directory, stderr=log)))

    def find_leader(self) -> None:
        def look() -> int | None:
            for number, node in enumerate(self.nodes):
                if node.poll() is not None:
                    raise Failure(f"a node has exited:\n{(self.directory / f'n{number}.log').read_text()}")
            with contextlib.suppress(OSError, Failure):
                return next(filter(self.is_leader, self.client_ports), None)
            return None

        self.leader_port = wait_for(f"the cluster {self.directory.name} has a leader", look)

    def write(self, keys: Sequence[str], value: str) -> int:
        """Gives all keys one value, and returns the last revision."""
        starts = range(0, len(keys), TRANSACTION_KEYS_MAX)
        return max(self.write_batch(keys[start : start + TRANSACTION_KEYS_MAX], value) for start in starts)

    def settle(self) -> None:
        """Waits until the nodes have finished the work for earlier requests."""
        wait_until_quiet(self.nodes)

    @abstractmethod
    def is_leader(self, port: int) -> bool: ...

    @abstractmethod
    def variables(self, port: int) -> dict[str, str]:
        """The environment variables that direct a client to `port`."""

    @abstractmethod
    def write_batch(self, keys: Sequence[str], value: str) -> int: ...

    @abstractmethod
    def read(self, prefix: str) -> dict[str, str]: ...

    @abstractmethod
    def delete(self, prefix: str) -> None: ...

    @abstractmethod
    def drop_history(self) -> None: ...


class Counts(NamedTuple):
    requests: int
    leader_syncs: int


class Keva(Store):
    """With `has_secret`, commands use TLS and root's token."""

    def __init__(self, directory: Path, stack: contextlib.ExitStack, has_secret: bool) -> None:
        super().__init__(directory, stack)
        self.access_file = directory / "root.access" if has_secret else None
        self.metrics_requests = 0
        settings = "secret_file = 'keva.secret'\n[anonymous]\nwrite = ['']\n" if has_secret else ""
        for node in NODES:
            settings += f"[[node]]\nidentity = 'n{node}'\naddress = '127.0.0.1'\n"
            settings += f"user_port = {self.client_ports[node]}\nkeva_port = {self.peer_ports[node]}\n"
        (directory / "keva.toml").write_text(settings)
        if self.access_file:
            run("keva", "secret", directory / "keva.secret")
            run("keva", "token", "--config-file", directory / "keva.toml", "root", self.access_file)
        for node in NODES:
            options = f"--config-file keva.toml --node-identity n{node} --working-directory n{node}"
            self.start_node(["keva", *options.split()])
        self.find_leader()
        self.command("status", "--strict", "--wait", f"{TIMEOUT_SECONDS}s")

    def command(self, *arguments: str) -> str:
        settings = [f"{name}={value}" for name, value in self.variables(self.leader_port).items()]
        return run("env", *settings, "keva", *arguments)

    def is_leader(self, port: int) -> bool:
        status = json.loads(request(port, "GET", "/v1/cluster"))
        return bool(status["role"] == "leader")

    def variables(self, port: int) -> dict[str, str]:
        access = {"KEVA_ACCESS_FILE": str(self.access_file)} if self.access_file else {}
        return {"KEVA_ENDPOINT": f"127.0.0.1:{port}", **access}

    def write_batch(self, keys: Sequence[str], value: str) -> int:
        body = {"then": [{"put": key, "value": value} for key in keys]}
        answer = request(self.leader_port, "POST", f"/v1/storage/txn?timeout={TIMEOUT_SECONDS}s", body)
        return int(json.loads(answer)["revision"])

    def read(self, prefix: str) -> dict[str, str]:
        items = map(json.loads, self.command("get", "--prefix", prefix, "--force").splitlines())
        return {item["key"]: item["value"] for item in items}

    def delete(self, prefix: str) -> None:
        request(self.leader_port, "DELETE", f"/v1/storage/keys?prefix={prefix}")

    def drop_history(self) -> None:
        size = json.loads(request(self.leader_port, "GET", "/v1/cluster"))["history"]["keep"]
        self.command("history", "--keep", "0")
        self.command("history", "--keep", f"{size >> 20}MiB")

    def counts(self) -> Counts:
        """The totals in the nodes' metrics, without the requests for them."""
        metrics = {port: request(port, "GET", "/metrics", accept="text/plain") for port in self.client_ports}

        def total(name: str, text: str) -> int:
            values = [int(line.split()[-1]) for line in text.splitlines() if line.startswith(name)]
            if not values:
                raise Failure(f"there is no metric {name}")
            return sum(values)

        requests = sum(total("keva_http_requests_total", text) for text in metrics.values())
        syncs = total("keva_sync_duration_seconds_count", metrics[self.leader_port])
        counts = Counts(requests - self.metrics_requests, syncs)
        self.metrics_requests += len(metrics)
        return counts


def encode(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def decode(text: str) -> str:
    return base64.b64decode(text).decode()


def key_range(prefix: str) -> dict[str, str]:
    return {"key": encode(prefix), "range_end": encode(prefix[:-1] + chr(ord(prefix[-1]) + 1))}


class Etcd(Store):
    def __init__(self, directory: Path, stack: contextlib.ExitStack) -> None:
        super().__init__(directory, stack)
        peers = [f"http://127.0.0.1:{port}" for port in self.peer_ports]
        members = ",".join(f"n{node}={peers[node]}" for node in NODES)
        for node in NODES:
            own = f"http://127.0.0.1:{self.client_ports[node]}"
            command = f"""etcd --name n{node} --initial-cluster {members} --logger zap --log-level error
                --listen-peer-urls {peers[node]} --initial-advertise-peer-urls {peers[node]}
                --listen-client-urls {own} --advertise-client-urls {own}
                --max-txn-ops {TRANSACTION_KEYS_MAX}"""
            self.start_node(command.split())
        self.find_leader()

    def call(self, method: str, body: object) -> Any:
        return json.loads(request(self.leader_port, "POST", f"/v3/{method}", body))

    def settle(self) -> None:
        time.sleep(ETCD_COMMIT_SECONDS)
        super().settle()

    def is_leader(self, port: int) -> bool:
        status = json.loads(request(port, "POST", "/v3/maintenance/status", {}))
        return bool(status.get("leader") == status["header"]["member_id"])

    def variables(self, port: int) -> dict[str, str]:
        return {"ETCDCTL_ENDPOINTS": f"127.0.0.1:{port}", "ETCDCTL_COMMAND_TIMEOUT": f"{TIMEOUT_SECONDS}s"}

    def write_batch(self, keys: Sequence[str], value: str) -> int:
        puts = [{"request_put": {"key": encode(key), "value": encode(value)}} for key in keys]
        return int(self.call("kv/txn", {"success": puts})["header"]["revision"])

    def read(self, prefix: str) -> dict[str, str]:
        items = self.call("kv/range", key_range(prefix)).get("kvs", [])
        return {decode(item["key"]): decode(item.get("value", "")) for item in items}

    def delete(self, prefix: str) -> None:
        self.call("kv/deleterange", key_range(prefix))

    def drop_history(self) -> None:
        # A revision can be compacted only once.
        revision = self.write(["compacted"], "")
        self.call("kv/compaction", {"revision": revision, "physical": True})
        self.call("maintenance/defragment", {})
