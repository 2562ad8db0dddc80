"""A secured cluster of three nodes, and its workers. All files are in the current directory."""

import json
import os
import sys
import time
from pathlib import Path

from harness.cluster import Cluster, port
from harness.commands import attempt, run, wait_for
from network import Host
from records import Recorder, Records
from workload import (
    ACCESS_FILE,
    ASYNCIO,
    COUNTERS,
    KEVA_LOCK,
    LOCK,
    LOCK_TTL_SECONDS,
    NODE_JS,
    PREFIX,
    kind_of,
)

HERE = Path(__file__).resolve().parent
KEVA = os.environ["KEVA_BIN"]
# The least history, so that a watch soon misses more than a node has kept.
LIMITS = "[limits]\nhistory_size = '64KiB'\nmax_value_size = '16KiB'\n"
# The trial's own requests outlast each fault.
AS_ROOT = ("--access-file", "root.access", "--timeout", "100s")


def worker_command(worker: str) -> list[str]:
    if kind_of(worker) == NODE_JS:
        return ["node", f"workers/{worker}/worker.mjs", worker]
    if kind_of(worker) == KEVA_LOCK:
        lock = [KEVA, "lock", LOCK, "--ttl", f"{LOCK_TTL_SECONDS}s", "--access-file", ACCESS_FILE]
        command = [sys.executable, "-BS", str(HERE / "locked_command.py"), worker]
        return ["sh", "-c", 'while sleep 0.1; do "$@"; done', "-", *lock, "--", *command]
    program = HERE / ("aio_worker.py" if kind_of(worker) == ASYNCIO else "worker.py")
    return ["env", f"PYTHONPATH=workers/{worker}", sys.executable, "-B", str(program), worker]


class Testbed:
    def __init__(self) -> None:
        self.recorder = Recorder("trial")
        self.records = Records(Path())
        names = ["n1", "n2", "n3", *sorted(os.listdir("workers"))]
        hosts = [Host(name, number, self.recorder) for number, name in enumerate(names, 1)]
        self.nodes = hosts[:3]
        self.workers = hosts[3:]
        # The workers that also watch, map and count.
        self.clients = [worker for worker in self.workers if kind_of(worker.name) != KEVA_LOCK]

    def start_nodes(self) -> None:
        cluster = Cluster(KEVA, Path.cwd())
        cluster.remote_addresses = {node.number: node.address for node in self.nodes}
        cluster.configure(cluster.remote_addresses.keys(), f"secret_file = 'keva.secret'\n{LIMITS}")
        run(KEVA, "secret", "keva.secret")
        run(KEVA, "token", "--config-file", "keva.toml", "root", "root.access")

        for node in self.nodes:
            node.command = cluster.command(node.number, disk=Path("/run"))
            node.start()
        self.await_health()
        # The lock is a key, and no folder.
        rights = ["--read", PREFIX, "--write", COUNTERS, "--write", LOCK, "--force"]
        run(KEVA, "access", "add", "worker", *rights, *AS_ROOT)

    def start_workers(self) -> None:
        for worker in self.workers:
            worker.command = worker_command(worker.name)
            worker.start()

    def ask(self, node: Host, path: str, method: str = "GET") -> str | None:
        url = f"https://{node.address}:{port(node.number)}{path}"
        done = attempt("curl", "-sf", "--max-time", "10", "-K", "root.access", "-X", method, url)
        if done.returncode != 0:
            return None
        return done.stdout.strip()

    def await_health(self) -> None:
        wait_for("all nodes are ready", lambda: all(self.ask(node, "/readyz") for node in self.nodes))

    def leader(self) -> Host:
        def find() -> Host | None:
            name = self.ask(self.nodes[0], "/v1/cluster/leader")
            return next((node for node in self.nodes if node.name == name), None)

        return wait_for("the cluster has a leader", find)

    def other_nodes(self, node: Host) -> list[Host]:
        return [other for other in self.nodes if other is not node]

    def other_workers(self, worker: Host) -> list[Host]:
        return [other for other in self.workers if other is not worker]

    def transaction(self, operations: list[dict[str, str]]) -> int:
        answer = run(KEVA, "txn", *AS_ROOT, lines=json.dumps({"then": operations}))
        return int(json.loads(answer)["revision"])

    def read(self, prefix: str) -> dict[str, str]:
        lines = run(KEVA, "get", "--prefix", prefix, *AS_ROOT).splitlines()
        entries = [json.loads(line) for line in lines]
        return {entry["key"]: entry["value"] for entry in entries}

    def await_record(self, kind: str, hosts: list[Host], seconds: float) -> bool:
        """Whether one of the hosts makes a new record of this kind in time."""
        names = {host.name for host in hosts}
        started = time.monotonic()
        while time.monotonic() < started + seconds:
            if any(record["host"] in names for record in self.records.of(kind, since=started)):
                return True
            time.sleep(0.05)
        return False
