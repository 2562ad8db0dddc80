"""Ways to break the testbed. Each repairs what it has broken, unless the trial fails meanwhile."""

import contextlib
import time
from collections.abc import Callable, Iterator
from pathlib import Path

from harness.commands import wait_for
from network import Host, both_ways, set_drops
from testbed import Testbed
from workload import LOCK, LOCK_TTL_SECONDS, keep_file
from writer import Writer

# Longer than a client waits on a silent watch.
SILENCE_SECONDS = 7
# Two holders get this long to work beside each other.
OVERLAP_SECONDS = 0.5

Fault = contextlib.AbstractContextManager[None]


@contextlib.contextmanager
def killed(*hosts: Host) -> Iterator[None]:
    for host in hosts:
        host.kill()
    yield
    for host in hosts:
        host.start()


@contextlib.contextmanager
def paused(*hosts: Host) -> Iterator[None]:
    for host in hosts:
        host.pause()
    yield
    for host in hosts:
        host.resume()


@contextlib.contextmanager
def dropped(routes: list[tuple[Host, Host]]) -> Iterator[None]:
    set_drops("add", routes)
    yield
    set_drops("delete", routes)


class Injector:
    def __init__(self, testbed: Testbed, writer: Writer) -> None:
        self.testbed = testbed
        self.writer = writer

    def cut_off(self, *workers: Host) -> Fault:
        routes = []
        for worker in workers:
            routes += both_ways(worker, self.testbed.nodes)
        return dropped(routes)

    def drop_answers(self, worker: Host) -> Fault:
        return dropped([(node, worker) for node in self.testbed.nodes])

    def await_work(self, *workers: Host) -> None:
        names = " or ".join(worker.name for worker in workers)
        wait_for(f"{names} has the lock", lambda: self.testbed.await_record("work", list(workers), 1))

    @contextlib.contextmanager
    def holding(self, worker: Host) -> Iterator[None]:
        """The worker has the lock, and does not release it."""
        keep = Path(keep_file(worker.name))
        keep.touch()
        # The first record may be the last of a hold that has not seen the file.
        self.await_work(worker)
        self.await_work(worker)
        yield
        keep.unlink()

    def take_lock_from(self, worker: Host, fault: Callable[[Host], Fault]) -> None:
        """The fault lasts until the next holder works."""
        with self.holding(worker):
            with fault(worker):
                self.await_work(*self.testbed.other_workers(worker))
                time.sleep(OVERLAP_SECONDS)
            # A worker that wakes must stop by itself, and not because its turn is over.
            if fault is paused:
                self.testbed.await_record("lost", [worker], LOCK_TTL_SECONDS)

    def delay_grant(self, worker: Host) -> None:
        """The worker reads its grant only after that has expired, and while another worker has the lock."""
        holder, *others = self.testbed.other_workers(worker)
        with self.holding(holder):
            wait_for("all other workers wait in line", self.is_line_full)
            worker.pause()
        # The holder joins the line again, after the paused worker.
        self.await_work(*others)
        with self.holding(holder):
            worker.resume()
            time.sleep(3 * OVERLAP_SECONDS)

    def is_line_full(self) -> bool:
        line = self.testbed.ask(self.testbed.nodes[0], f"/v1/storage/key/{LOCK}?waiters") or ""
        return len(line.splitlines()) >= len(self.testbed.workers) - 1

    def miss_history(self, *workers: Host) -> None:
        """The watches of the workers can continue only with a reset."""
        with self.cut_off(*workers):
            time.sleep(SILENCE_SECONDS)
            self.writer.flood()
        # A watch that never continues is for the checks to report.
        for worker in workers:
            self.testbed.await_record("event", [worker], 2 * SILENCE_SECONDS)

    def restart_each_node(self) -> None:
        """Every watch must resume, whichever node it uses."""
        for node in self.testbed.nodes:
            with killed(node):
                time.sleep(1)
            self.testbed.await_health()

    def stalled_commits(self, leader: Host) -> Fault:
        """The leader appends writes and cannot answer. They take effect when the followers continue."""
        transfer = f"/v1/cluster/leader?to={leader.name}"
        wait_for(f"{leader.name} leads", lambda: self.testbed.ask(leader, transfer, "POST"))
        return paused(*self.testbed.other_nodes(leader))
