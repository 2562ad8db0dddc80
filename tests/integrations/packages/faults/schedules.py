"""Which faults a trial injects, and in which order."""

import random
import time
from collections.abc import Callable
from functools import partial

from harness.commands import wait_for
from injector import Fault, Injector, dropped, killed, paused
from network import Host, both_ways
from workload import CLIENTS, KINDS, kind_of

# A node gives a write up after 5 seconds, and the client then sends it again.
RETRY_SECONDS = 6


class RandomSchedule:
    """Rounds of all faults, each round in another order."""

    def __init__(self, injector: Injector, seed: int) -> None:
        self.injector = injector
        self.testbed = injector.testbed
        self.dice = random.Random(seed)

    def node(self) -> Host:
        return self.dice.choice(self.testbed.nodes)

    def worker(self, kind: str = "") -> Host:
        kind = kind or self.dice.choice(KINDS)
        return self.dice.choice([worker for worker in self.testbed.workers if kind_of(worker.name) == kind])

    def isolated(self, node: Host) -> Fault:
        return dropped(both_ways(node, self.testbed.other_nodes(node)))

    def apply(self, fault: Callable[[], Fault]) -> None:
        # From shorter than a renewal's interval to longer than two TTLs.
        with fault():
            time.sleep(self.dice.uniform(0.3, 7))

    def lasting_faults(self) -> dict[str, Callable[[], Fault]]:
        nodes = self.testbed.nodes
        leader = self.testbed.leader
        return {
            "kill a node": lambda: killed(self.node()),
            "kill the leader": lambda: killed(leader()),
            "kill all nodes": lambda: killed(*nodes),
            "pause a node": lambda: paused(self.node()),
            "pause the leader": lambda: paused(leader()),
            "pause both followers": lambda: self.injector.stalled_commits(self.node()),
            "cut the leader off from the other nodes": lambda: self.isolated(leader()),
            "cut the link of two nodes": lambda: dropped(both_ways(nodes[0], [self.dice.choice(nodes[1:])])),
            "cut a node off from the workers": lambda: dropped(both_ways(self.node(), self.testbed.workers)),
            "cut a worker off from two nodes": lambda: dropped(
                both_ways(self.worker(), self.dice.sample(nodes, 2))
            ),
            "kill a worker": lambda: killed(self.worker()),
            "pause a worker": lambda: paused(self.worker()),
        }

    def strand_holder(self, worker: Host) -> None:
        """The holder reaches only the leader, and that reaches no other node."""
        with self.injector.holding(worker):
            leader = self.testbed.leader()
            with self.isolated(leader), dropped(both_ways(worker, self.testbed.other_nodes(leader))):
                self.injector.await_work(*self.testbed.other_workers(worker))

    def faults_of(self, kind: str) -> dict[str, Callable[[], None]]:
        injector = self.injector
        worker = self.worker(kind)
        faults: dict[str, Callable[[], None]] = {
            f"pause a holder ({kind})": partial(injector.take_lock_from, worker, paused),
            f"cut a holder off ({kind})": partial(injector.take_lock_from, worker, injector.cut_off),
            f"strand a holder with the old leader ({kind})": partial(self.strand_holder, worker),
            f"delay a grant ({kind})": partial(injector.delay_grant, worker),
        }
        if kind in CLIENTS:
            faults[f"miss the history ({kind})"] = partial(injector.miss_history, worker)
        return faults

    def catalogue(self) -> dict[str, Callable[[], None]]:
        injector = self.injector
        faults: dict[str, Callable[[], None]] = {
            "restart each node": injector.restart_each_node,
            "kill a holder": partial(injector.take_lock_from, self.worker(), killed),
            "drop the answers to a holder": partial(
                injector.take_lock_from, self.worker(), injector.drop_answers
            ),
            "lose the answers to writes": partial(lose_answers, injector),
        }
        for name, fault in self.lasting_faults().items():
            faults[name] = partial(self.apply, fault)
        for kind in KINDS:
            faults |= self.faults_of(kind)
        return faults

    def run(self, minutes: float) -> None:
        started = time.monotonic()
        self.testbed.recorder.record("catalogue", faults=list(self.catalogue()))
        waiting: list[tuple[str, Callable[[], None]]] = []
        while time.monotonic() < started + 60 * minutes:
            if not waiting:
                waiting = list(self.catalogue().items())
                self.dice.shuffle(waiting)
            name, inject = waiting.pop()
            print(f"{time.monotonic() - started:4.0f} s  {name}", flush=True)
            self.testbed.recorder.record("fault", name=name)
            inject()
            # Often too short for a full recovery, so the next fault hits that.
            time.sleep(self.dice.uniform(0, 2))


def take_turns(injector: Injector) -> None:
    for worker in 2 * injector.testbed.workers:
        injector.await_work(worker)


def cut_holders_off(injector: Injector) -> None:
    for worker in injector.testbed.clients:
        injector.take_lock_from(worker, injector.cut_off)


def pause_holders(injector: Injector) -> None:
    for worker in injector.testbed.clients:
        injector.take_lock_from(worker, paused)


def delay_grants(injector: Injector) -> None:
    for worker in injector.testbed.clients:
        injector.delay_grant(worker)


def miss_history(injector: Injector) -> None:
    injector.miss_history(*injector.testbed.clients)


def delay_answers(injector: Injector) -> None:
    # The workers' additions begin at the first node, and move on to the second.
    for leader in injector.testbed.nodes[:2]:
        with injector.stalled_commits(leader):
            time.sleep(RETRY_SECONDS)
        injector.testbed.await_health()


def lose_answers(injector: Injector) -> None:
    """The outage lasts until each worker has given an addition up."""
    testbed = injector.testbed
    names = {worker.name for worker in testbed.clients}
    started = time.monotonic()

    def have_all_given_up() -> bool:
        additions = testbed.records.of("addition", since=started)
        return names == {
            record["host"] for record in additions if record["outcome"] in ("uncertain", "refused")
        }

    with injector.stalled_commits(testbed.nodes[0]):
        wait_for("each worker gives an addition up", have_all_given_up)


# Each provokes certain bugs, without luck.
AIMED: dict[str, Callable[[Injector], None]] = {
    "take-turns": take_turns,
    "cut-holders-off": cut_holders_off,
    "pause-holders": pause_holders,
    "delay-grants": delay_grants,
    "miss-history": miss_history,
    "restart-each-node": Injector.restart_each_node,
    "delay-answers": delay_answers,
    "lose-answers": lose_answers,
}
