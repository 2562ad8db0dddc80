"""Measures the clients for Python and Node.js. scripts/bench.sh --clients runs it."""

import contextlib
import json
import os
import platform
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from statistics import median
from typing import Any

from harness.commands import enter_home, run
from read_rates import measure_reads
from secured_cluster import NODES, PROGRAM, SecuredCluster

HERE = Path(__file__).resolve().parent
PACKAGES = HERE.parents[2] / "src/packages"
CLIENTS = ("Python", "asyncio", "Node.js")
BURST_CALLS = 10_000
LOCK_TTL_SECONDS = 3
TIMEOUT_SECONDS = 1
ROUNDS = 5


class Caller(subprocess.Popen[str]):
    """A new process with one client, which uses TLS."""

    def __init__(self, client: str, cluster: SecuredCluster, addresses: list[str]) -> None:
        command = [sys.executable, "-B", str(HERE / "timed_calls.py"), client]
        if client == "Node.js":
            command = ["node", "timed_calls.mjs"]
        variables = cluster.variables()
        variables["KEVA_ENDPOINT"] = ",".join(f"https://{address}" for address in addresses)
        variables["PYTHONPATH"] = str(PACKAGES / "python")
        super().__init__(command, env=variables, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)

    def call(self, method: str, count: int = 1, timeout: float = 30, ttl: float = 0) -> Any:
        """With `ttl`, the process holds a lock meanwhile."""
        assert self.stdin is not None and self.stdout is not None
        order = {"method": method, "count": count, "timeout": timeout, "ttl": ttl}
        print(json.dumps(order), file=self.stdin, flush=True)
        return json.loads(self.stdout.readline())

    def time_write(self) -> float:
        result = self.call("put")
        assert result["failures"] == 0, "a write has failed"
        return float(result["seconds"])

    def time_overrun(self, count: int) -> float:
        results = [self.call(method, count, TIMEOUT_SECONDS) for method in ("put", "get")]
        assert all(result["failures"] == count for result in results), "a call has succeeded in an outage"
        return float(max(result["seconds"] for result in results) - TIMEOUT_SECONDS)


@contextlib.contextmanager
def host_that_is_off(address: str) -> Iterator[str]:
    """Linux drops the packets to a listener whose queue is full."""
    with socket.create_server((address, 0), backlog=0) as listener:
        port = listener.getsockname()[1]
        with socket.create_connection((address, port)):
            yield f"{address}:{port}"


@contextlib.contextmanager
def frozen(cluster: SecuredCluster, *nodes: int) -> Iterator[None]:
    for node in nodes:
        cluster.freeze(node)
    yield
    for node in nodes:
        cluster.nodes[node].send_signal(signal.SIGCONT)
    cluster.wait_until_healthy()


def elect(cluster: SecuredCluster, node: int) -> None:
    cluster.wait_for(node, f"/v1/cluster/leader?to=n{node}", lambda _: True, "POST")


def measure_bursts(cluster: SecuredCluster) -> None:
    print(f"\n{BURST_CALLS} calls at once, under a lock of {LOCK_TTL_SECONDS} s")
    for client in ("asyncio", "Node.js"):
        for method in ("get", "put"):
            with Caller(client, cluster, cluster.addresses) as caller:
                result = caller.call(method, BURST_CALLS, ttl=LOCK_TTL_SECONDS)
            text = "{seconds:4.1f} s, {failures} failed, {total} connections, at most {peak} at a time"
            lock = "held" if result["held"] else "LOST"
            print(f"  {client:8} {method}  {text.format(**result)}, lock {lock}", flush=True)


def measure_writes(cluster: SecuredCluster, off: str) -> None:
    print(f"\nSeconds for a write while the first host is silent; median and longest of {ROUNDS}")
    elect(cluster, 1)
    for client in CLIENTS:
        times: dict[str, list[float]] = {"new connection": [], "kept connection": []}
        for _ in range(ROUNDS):
            with Caller(client, cluster, [off, *cluster.addresses[1:]]) as caller:
                times["new connection"].append(caller.time_write())
            with Caller(client, cluster, cluster.addresses) as caller:
                caller.time_write()
                with frozen(cluster, 0):
                    times["kept connection"].append(caller.time_write())
        for name, seconds in times.items():
            print(f"  {client:8} {name:16} {median(seconds):.2f}  {max(seconds):.2f}", flush=True)


def measure_overruns(cluster: SecuredCluster, off: str) -> None:
    print(f"\nSeconds by which reads and writes outlast a timeout of {TIMEOUT_SECONDS} s; the longest")
    for client in CLIENTS:
        count = 1 if client == "Python" else 100
        with Caller(client, cluster, [off]) as caller:
            overruns = {"host off": caller.time_overrun(count)}
        for name, nodes in (("no majority", NODES[1:]), ("all frozen", NODES)):
            with Caller(client, cluster, cluster.addresses) as caller:
                caller.time_write()
                with frozen(cluster, *nodes):
                    overruns[name] = caller.time_overrun(count)
        text = ", ".join(f"{name} {seconds:.2f}" for name, seconds in overruns.items())
        print(f"  {client:8} {count:3} at once: {text}", flush=True)


def measure(cluster: SecuredCluster) -> None:
    versions = [run(program, "--version").splitlines()[0] for program in (PROGRAM, "etcd", "node")]
    print("{}, {}, Node.js {}, Python {}".format(*versions, platform.python_version()))
    print(
        f"{os.cpu_count()} cores, load average {os.getloadavg()[0]:.1f} (a busy machine spoils the figures)"
    )
    cluster.create()
    elect(cluster, 0)
    measure_reads(cluster)
    measure_bursts(cluster)
    with host_that_is_off(cluster.address) as off:
        measure_writes(cluster, off)
        measure_overruns(cluster, off)


def main() -> None:
    with tempfile.TemporaryDirectory(prefix="keva-bench-") as scratch:
        enter_home(Path(scratch))
        shutil.copy(HERE / "timed_calls.mjs", scratch)
        shutil.copytree(PACKAGES / "node", scratch, dirs_exist_ok=True)
        cluster = SecuredCluster(Path(scratch, "cluster"))
        try:
            measure(cluster)
        finally:
            cluster.kill_all()


if __name__ == "__main__":
    main()
