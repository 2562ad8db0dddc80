"""The reads per second of one Python caller: with the client, with http.client, and with etcd3gw."""

import contextlib
import ssl
import subprocess
import time
from collections.abc import Callable, Iterator
from http.client import HTTPConnection, HTTPSConnection
from statistics import median

from etcd3gw.client import Etcd3Client
from etcd3gw.exceptions import Etcd3Exception
from harness.commands import run, wait_for
from keva import Keva, key_path
from secured_cluster import NODES, SecuredCluster

KEY = "bench/key"
VALUE = b"v" * 256
ROUNDS = 41
ROUND_SECONDS = 0.2
ETCD_PEER_PORT = 9470
ETCD_CLIENT_PORT = 9480

Reader = Callable[[], object]


def client_reader(cluster: SecuredCluster, scheme: str) -> Reader:
    keva = Keva.from_access_file(cluster.access_file, [f"{scheme}://{node}" for node in cluster.addresses])
    keva.put(KEY, VALUE)
    return lambda: (answer := keva.get(KEY)) and answer.value


def bare_reader(cluster: SecuredCluster, connection: HTTPConnection) -> Reader:
    path = key_path(KEY)
    headers = {"Authorization": f"Bearer {cluster.token}"}

    def read() -> bytes:
        connection.request("GET", path, headers=headers)
        return connection.getresponse().read()

    return read


def etcd_command(address: str, node: int) -> list[str]:
    peers = [f"https://{address}:{ETCD_PEER_PORT + each}" for each in NODES]
    own = f"https://{address}:{ETCD_CLIENT_PORT + node}"
    members = ",".join(f"e{each}={peers[each]}" for each in NODES)
    return f"""etcd --name e{node} --initial-cluster {members} --logger zap --log-level fatal
        --listen-peer-urls {peers[node]} --initial-advertise-peer-urls {peers[node]} --peer-auto-tls
        --listen-client-urls {own} --advertise-client-urls {own} --cert-file etcd.pem --key-file etcd.key
    """.split()


def is_etcd_leader(client: Etcd3Client) -> bool:
    try:
        status = client.status()
    except Etcd3Exception:
        return False
    return bool(status.get("leader") == status["header"]["member_id"])


@contextlib.contextmanager
def etcd_reader(address: str) -> Iterator[Reader]:
    key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", "etcd.key"]
    names = ["-subj", "/CN=etcd", "-addext", f"subjectAltName=IP:{address}"]
    run("openssl", "req", "-x509", *key, *names, "-out", "etcd.pem")
    with contextlib.ExitStack() as stack:
        clients = []
        for node in NODES:
            stack.callback(stack.enter_context(subprocess.Popen(etcd_command(address, node))).kill)
            port = ETCD_CLIENT_PORT + node
            clients.append(Etcd3Client(address, port, "https", "etcd.pem", timeout=30, api_path="/v3/"))
        leader = wait_for("etcd has a leader", lambda: next(filter(is_etcd_leader, clients), None))
        leader.put(KEY, VALUE)
        yield lambda: leader.get(KEY)[0]


def rate(read: Reader) -> float:
    read()  # It may have to connect.
    count = 0
    started = time.monotonic()
    while (seconds := time.monotonic() - started) < ROUND_SECONDS:
        assert read() == VALUE
        count += 1
    return count / seconds


def compare(title: str, client: Reader, others: dict[str, Reader]) -> None:
    readers = {"the client": client, **others}
    rounds = [{name: rate(read) for name, read in readers.items()} for _ in range(ROUNDS)]
    print(f"\nReads per second of one Python caller, {title}; median of {ROUNDS} rounds")
    for name in readers:
        line = f"  {name:12} {median(rates[name] for rates in rounds):6.0f}"
        if name in others:
            ratios = sorted(rates["the client"] / rates[name] for rates in rounds)
            line += f"  the client has {median(ratios):.2f} times that ({ratios[0]:.2f} to {ratios[-1]:.2f})"
        print(line, flush=True)


def measure_reads(cluster: SecuredCluster) -> None:
    first = cluster.addresses[0]
    plain = bare_reader(cluster, HTTPConnection(first))
    compare("without TLS", client_reader(cluster, "http"), {"http.client": plain})
    tls = ssl.create_default_context(cadata=cluster.keva("access", "show", "--ca"))
    encrypted = bare_reader(cluster, HTTPSConnection(first, context=tls))
    with etcd_reader(cluster.address) as etcd:
        compare("with TLS", client_reader(cluster, "https"), {"http.client": encrypted, "etcd3gw": etcd})
