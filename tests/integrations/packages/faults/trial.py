"""One trial: starts the testbed, injects faults, and records the end.

run.py starts it as process 1 of new namespaces, so all hosts, links and processes end with it.
"""

import sys
import time
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[3]))

from harness.commands import Failure, enter_home, wait_for
from injector import Injector
from network import become_router
from records import Record
from schedules import AIMED, RandomSchedule
from testbed import Testbed
from workload import COUNTERS, PREFIX, STEP_KEY
from writer import Writer

# After this time without faults, the checks judge a watch or a mapping that is still behind.
CATCH_UP_SECONDS = 30
# A watch that resumes too early then has changes to repeat.
WRITES_BEFORE_FAULTS = 25


def await_clients(testbed: Testbed) -> None:
    def are_all_working() -> bool:
        names = {worker.name for worker in testbed.clients}
        return all(names <= hosts_of(testbed.records.of(kind)) for kind in ("event", "mapping", "addition"))

    wait_for("all workers watch, map and count", are_all_working)


def hosts_of(records: list[Record]) -> set[str]:
    return {record["host"] for record in records}


def await_last_write(testbed: Testbed, writer: Writer) -> None:
    writer.stopping.set()
    writer.join()
    # No worker can have seen this write before now.
    started = time.monotonic()
    writer.write()
    step = str(writer.step)

    while time.monotonic() < started + CATCH_UP_SECONDS:
        events = testbed.records.of("event", since=started)
        copies = testbed.records.of("mapping", since=started)
        watched = hosts_of([event for event in events if event["key"] == STEP_KEY and event["value"] == step])
        mapped = hosts_of([copy for copy in copies if copy["keys"].get(STEP_KEY) == step])
        time.sleep(0.5)
        if all(worker.name in watched & mapped or worker.has_ended() for worker in testbed.clients):
            return


def run_trial(schedule: str, seed: int, minutes: float) -> None:
    enter_home(Path.cwd())
    become_router()
    testbed = Testbed()
    testbed.start_nodes()
    writer = Writer(testbed)
    writer.write()
    writer.start()
    testbed.start_workers()
    await_clients(testbed)
    wait_for("the prefix has a history", lambda: writer.step > WRITES_BEFORE_FAULTS)

    injector = Injector(testbed, writer)
    if schedule == "random":
        RandomSchedule(injector, seed).run(minutes)
    else:
        AIMED[schedule](injector)

    testbed.await_health()
    if not writer.is_alive():
        raise Failure("the writer has failed")
    await_last_write(testbed, writer)
    for worker in testbed.workers:
        worker.kill()
    testbed.recorder.record("end", keys=testbed.read(PREFIX), counters=testbed.read(COUNTERS))
    for node in testbed.nodes:
        node.kill()


if __name__ == "__main__":
    try:
        run_trial(sys.argv[1], int(sys.argv[2]), float(sys.argv[3]))
    except Failure as failure:
        sys.exit(f"the trial cannot go on: {failure}")
