"""Three full nodes, each in a control group with a memory limit, beside all greedy clients at once.

No node may end. Another client holds a lock, reads and watches meanwhile. Needs root and KEVA_BIN.
Exits with 3 if no control group can be made.
"""

import argparse
import contextlib
import functools
import hashlib
import http.client
import json
import os
import random
import resource
import socket
import ssl
import subprocess
import sys
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2]))

from harness.cluster import Cluster, own_address, port
from harness.commands import enter_home, run, wait_for
from neighbours import KEY, KEYS, LARGE, LARGE_KEYS, TXN, all_neighbours, request, sessions

PROGRAM = os.path.abspath(os.environ["KEVA_BIN"])
NODES = (1, 2, 3)
ADDRESS = own_address()
TLS = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
TLS.check_hostname = False
TLS.verify_mode = ssl.CERT_NONE


def make_group(name: str, mebibytes: int, stack: contextlib.ExitStack) -> Path:
    """With version 2, a group that has processes cannot have such groups below it."""
    group = Path("/sys/fs/cgroup") / name
    settings = {"memory.max": mebibytes << 20, "memory.swap.max": 0}
    for line in Path("/proc/self/cgroup").read_text().splitlines():
        _, controllers, own = line.split(":", 2)
        if controllers == "memory":
            group = Path(f"/sys/fs/cgroup/memory{own}") / name
            settings = {"memory.limit_in_bytes": mebibytes << 20, "memory.swappiness": 0}
    try:
        group.mkdir()
        stack.callback(group.rmdir)
        for file, value in settings.items():
            (group / file).write_text(str(value))
    except OSError as error:
        print(f"cannot make a control group: {error}", file=sys.stderr)
        sys.exit(3)
    return group


def start(mebibytes: int, stack: contextlib.ExitStack) -> list[subprocess.Popen[bytes]]:
    # The files of a tmpfs would count as memory.
    enter_home(Path(stack.enter_context(tempfile.TemporaryDirectory(dir="/var/tmp"))))
    run(PROGRAM, "secret", "keva.secret")
    run(PROGRAM, "token", "--secret-file", "keva.secret", "root", "root.access")
    cluster = Cluster(PROGRAM, Path.cwd(), ADDRESS)
    cluster.configure(NODES, "secret_file = 'keva.secret'\n[anonymous]\n")

    for node in NODES:
        group = make_group(f"keva-{os.getpid()}-{node}", mebibytes, stack)
        cluster.start(node, launcher=["sh", "-c", 'echo $$ >"$0/cgroup.procs" && exec "$@"', str(group)])
        stack.callback(cluster.kill, node)
    return list(cluster.nodes.values())


def connect(node: int, uses_tls: bool = False) -> socket.socket:
    connection = socket.create_connection((ADDRESS, port(node)), timeout=10)
    return TLS.wrap_socket(connection) if uses_tls else connection


def ask(node: int, token: str, line: str, body: bytes = b"") -> int:
    """The status of the response, or 0 without one."""
    with contextlib.suppress(OSError, http.client.HTTPException), connect(node) as connection:
        connection.sendall(request(token, line, body))
        with http.client.HTTPResponse(connection) as response:
            response.begin()
            return response.status
    return 0


def fill(root: str, mebibytes: int) -> int:
    """Writes keys until the cluster is full. Returns the number of their groups."""
    wait_for("n1 leads", lambda: ask(1, root, "POST /v1/cluster/leader?to=n1") == 200)
    for name in ("greedy", "modest"):
        rights = {"sha256": hashlib.sha256(name.encode()).hexdigest(), "write": [f"{name[0]}/"]}
        assert ask(1, root, f"PUT /v1/access/{name}", json.dumps(rights).encode()) == 200
    for key in ("m/lock?ttl=1h", "m/news", "g/x"):
        assert ask(1, root, f"PUT {KEY}{key}", b"v") == 200
    # A large value needs all the memory that it counts for, and a small one less.
    for number in range(max(LARGE_KEYS, mebibytes * 2 // 5)):
        assert ask(1, root, f"PUT {KEY}g/large/{number}", LARGE) == 200

    groups = 0
    while (status := ask(1, root, TXN, sessions(groups))) == 200:
        groups += 1
    assert status == 507, status
    return groups


def live_modestly(until: float, failures: list[str]) -> None:
    watch = connect(1)
    watch.sendall(request("modest", f"GET {KEYS}?prefix=m/&watch"))
    watch.recv(1 << 16)
    times = []
    while time.monotonic() < until and not failures:
        for line in (f"POST {KEY}m/lock?renew&ttl=15s", f"GET {KEY}m/lock", f"PUT {KEY}m/news"):
            began = time.monotonic()
            status = ask(random.choice(NODES), "modest", line, b"v" if line.startswith("PUT") else b"")
            times.append(time.monotonic() - began)
            if status != 200:
                failures.append(f"{line} got {status}")
        events = b""
        with contextlib.suppress(OSError):
            while b"m/news" not in events and (piece := watch.recv(1 << 16)):
                events += piece
        if b"m/news" not in events or b"reset" in events:
            failures.append(f"the watch got {events!r}")
        time.sleep(0.2)
    times.sort()
    print(f"{len(times)} modest requests: median {times[len(times) // 2]:.3f} s, longest {times[-1]:.3f} s")


def observe(nodes: list[subprocess.Popen[bytes]], until: float, failures: list[str]) -> None:
    peaks = [0] * len(nodes)
    while time.monotonic() < until and not failures:
        for position, node in enumerate(nodes):
            if node.poll() is not None:
                log = Path(f"n{position + 1}.log").read_text()[-500:]
                failures.append(f"n{position + 1} has ended with {node.returncode}: {log}")
                continue
            _, resident, shared, *_ = Path(f"/proc/{node.pid}/statm").read_text().split()
            peaks[position] = max(peaks[position], (int(resident) - int(shared)) * resource.getpagesize())
        time.sleep(0.02)
    print("most memory of the nodes, without mapped files:", *(f"{peak >> 20} MiB" for peak in peaks))


def connect_greedily() -> socket.socket:
    """Most connections go to the first node, so that it reaches its limit of them."""
    connection = connect(random.choice((1, 1, 1, 1, *NODES)), uses_tls=random.random() < 0.5)
    connection.settimeout(2)
    return connection


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--mebibytes", type=int, default=64, help="the limit of each node")
    parser.add_argument("--seconds", type=int, default=600)
    parser.add_argument("--only", default="", help="only the clients whose name has this text")
    arguments = parser.parse_args()
    resource.setrlimit(resource.RLIMIT_NOFILE, (4096, 4096))

    failures: list[str] = []
    with contextlib.ExitStack() as stack:
        nodes = start(arguments.mebibytes, stack)
        root = Path("root.access").read_text().split("Bearer ")[1].split('"')[0]
        neighbours = all_neighbours(fill(root, arguments.mebibytes))
        until = time.monotonic() + arguments.seconds
        with ThreadPoolExecutor() as executor:
            modest = executor.submit(live_modestly, until, failures)
            for name, neighbour in neighbours.items():
                if arguments.only in name:
                    greedy = functools.partial(neighbour.run, connect_greedily, until)
                    threading.Thread(target=greedy, daemon=True).start()
            observe(nodes, until, failures)
            modest.result()
        if ask(1, root, "DELETE /v1/access/greedy") != 200:
            failures.append("root cannot remove the token")
        print("exit codes of the nodes:", *(node.poll() for node in nodes))
    print("\n".join(failures) or "passed")
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main())
