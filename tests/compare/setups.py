"""The clusters that scenarios begin with."""

import hashlib
import json
import re
import ssl
from functools import partial
from pathlib import Path

import masks
from harness.cluster import Cluster, port
from session import Session, wait_until

LIMITS = "max_value_size = '32KiB'\nrequest_timeout = '20s'"
# The rights of the tokens that a guarded cluster stores. Each token is its own name.
STORED_TOKENS = {
    "reader": {"read": [""]},
    "prefix": {"read": ["shared/"], "write": ["app/", "terraform/app/"]},
    "writer": {"write": [""]},
}


def sha256(token: str) -> str:
    return hashlib.sha256(token.encode()).hexdigest()


def new_cluster(program: Path, directory: Path) -> Cluster:
    # Messages contain the name of the program.
    (directory / "bin").mkdir(parents=True)
    (directory / "bin/keva").symlink_to(program)

    cluster = Cluster(directory / "bin/keva", directory)
    cluster.environment["PATH"] = f"{directory}/bin:/usr/bin:/bin"
    cluster.environment["ADDRESS"] = cluster.address
    cluster.environment["KEVA_ENDPOINT"] = f"{cluster.address}:{port(1)}"
    return cluster


def configure(session: Session, nodes: int, settings: str = "", limits: str = LIMITS) -> None:
    session.cluster.configure(range(1, nodes + 1), f"{settings}\n[limits]\n{limits}\n", "wait_time = 8\n")


def single(session: Session, settings: str = "", limits: str = LIMITS) -> None:
    configure(session, 1, settings, limits)
    session.cluster.start(1)
    session.wait_for("/readyz", "^ok")


def three(session: Session, settings: str = "") -> None:
    """Three voters, of which n1 leads."""
    session.masks += masks.SEVERAL_NODES
    configure(session, 3, settings)
    for node in (1, 2, 3):
        session.cluster.start(node)
    session.wait_for("/v1/cluster", '"summary": "healthy')
    wait_until("n1 leads", lambda: session.peek("POST /v1/cluster/leader?to=n1").status == 200)

    for node in (3, 2, 1):
        session.node = node
        session.wait_for("/readyz", "^ok")
        session.wait_for("/v1/cluster", r'(?s)"summary": "healthy.*"leader": "n1"')


def guarded(session: Session, nodes: int = 1, anonymous: str = "") -> str:
    """A cluster that asks for tokens. The session then uses TLS and the root token, which is returned."""
    secret = session.cluster.directory / "keva.secret"
    secret.touch(0o600)
    secret.write_bytes(session.secret)
    access_file = session.shell("keva token root root.access --secret-file keva.secret; cat root.access")[1]
    root: str = re.findall(r"Bearer ([\w-]+)", access_file)[0]
    session.token = root
    session.tls = ssl.create_default_context(cadata=session.shell("keva ca --secret-file keva.secret")[1])
    session.tls.check_hostname = False

    settings = f"secret_file = 'keva.secret'\n{anonymous}\n"
    settings += f"[[token]]\nname = 'file'\nsha256 = '{sha256('file')}'\nwrite = ['app/']\n"
    if nodes == 1:
        single(session, settings)
    else:
        three(session, settings)

    for name in STORED_TOKENS:
        wait_until(f"the token {name} is stored", partial(store_token, session, name))
    return root


def store_token(session: Session, name: str) -> bool:
    """Fails until the leader knows that all nodes can store tokens."""
    body = json.dumps({"sha256": sha256(name), **STORED_TOKENS[name]})
    return session.peek(f"PUT /v1/access/{name} | < {body}").status == 200
