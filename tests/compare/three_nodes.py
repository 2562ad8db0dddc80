"""Scenarios with three nodes, some of which are missing."""

import masks
import setups
from session import Session

SHORT_TIMEOUT = "max_value_size = '32KiB'\nrequest_timeout = '100ms'"
# A node without a leader asks for votes from time to time.
NO_LEADER: masks.Masks = [(r"\b(pre-candidate|candidate|follower)\b *", "<role>"), (r"ROLE +", "ROLE ")]


def healthy_then_degraded(session: Session) -> None:
    setups.three(session)
    for node in (1, 2):
        session.node = node
        session.ask_all("cluster")
    session.node = 1
    session.run_all("cluster")
    session.ask_all("leader")

    session.name = "degraded"
    session.cluster.kill(3)
    for node in (2, 1):
        session.node = node
        session.wait_for("/v1/cluster", r'(?s)"summary": "degraded.*n3 is down')
        session.ask_all("cluster")
    session.run_all("cluster")
    session.ask_all("members")


def unknown_outcome(session: Session) -> None:
    """The leader takes writes that no other node confirms."""
    setups.three(session)
    for node in (2, 3):
        session.cluster.freeze(node)
    session.ask_all("unconfirmed")


def restart_alone(session: Session) -> None:
    # The others may commit the last write before n1 has it on disk. Alone, n1 would then not apply it.
    session.wait_for("/metrics", r"(?s)\nkeva_applied_index (\d+)\n.*\nkeva_synced_index \1\n")
    session.disconnect()
    for node in (1, 2, 3):
        session.cluster.stop(node)
    settings = session.cluster.directory / "keva.toml"
    settings.write_text(settings.read_text().replace("'20s'", "'100ms'"))
    session.masks += NO_LEADER
    session.cluster.start(1)
    session.wait_for("/v1/cluster", r"(?s)n2 is down.*n3 is down")


def lone(session: Session) -> None:
    setups.three(session)
    session.ask("PUT /v1/storage/key/app/a | < 1")
    restart_alone(session)
    session.ask_all("cluster")
    session.run_all("lone")

    session.name = "recovered"
    session.disconnect()
    session.cluster.stop(1)
    session.run("keva recover --working-directory data1")
    session.run("keva recover --yes --working-directory data1")
    session.cluster.start(1)
    session.wait_for("/readyz", "^ok")

    session.name = "given-up"
    session.cluster.start(2)
    session.node = 2
    session.wait_for("/v1/storage/key/a", "given-up")
    session.ask_all("given-up")


def lone_with_tokens(session: Session) -> None:
    root = setups.guarded(session, nodes=3)
    session.ask("PUT /v1/storage/key/app/a | < 1")
    restart_alone(session)
    for name, token in {"root": root, "prefix": "prefix", "unknown": "unknown", "none": None}.items():
        session.name = f"lone-tokens-{name}"
        session.token = token
        session.ask_all("lone")


def not_founded(session: Session) -> None:
    session.masks += masks.SEVERAL_NODES
    setups.configure(session, 3, limits=SHORT_TIMEOUT)
    session.cluster.start(1)
    session.wait_for("/livez", "ok")
    session.ask_all("cluster")


def removal(session: Session) -> None:
    setups.three(session)
    session.run("keva remove n3")
    session.note("the removed node", f"exit code {session.cluster.nodes[3].wait(30)}")
    session.run("keva remove n3")
