"""Changes the watched keys, without the clients under test. Its records say what a watch must deliver."""

import threading

from testbed import Testbed
from workload import PREFIX, STEP_KEY

PAUSE_SECONDS = 0.15
# A key is never written again after its deletion, so no later write repairs a mapping that has missed one.
KEYS_KEPT = 8
FLOOD_WRITES = 8
FLOOD_VALUE = "x" * 16_000


class Writer(threading.Thread):
    def __init__(self, testbed: Testbed) -> None:
        super().__init__(daemon=True)
        self.testbed = testbed
        self.step = 0
        self.stopping = threading.Event()

    def write(self) -> None:
        self.step += 1
        # None stands for a deletion. Several changes share a revision, so a stream can break between them.
        changes: dict[str, str | None] = {f"{PREFIX}key/{self.step}": f"value {self.step}"}
        if self.step > KEYS_KEPT:
            changes[f"{PREFIX}key/{self.step - KEYS_KEPT}"] = None
        changes[STEP_KEY] = str(self.step)

        operations = []
        for key, value in changes.items():
            if value is None:
                operations.append({"delete": key})
            else:
                operations.append({"put": key, "value": value})
        revision = self.testbed.transaction(operations)
        self.testbed.recorder.record("write", revision=revision, changes=changes)

    def flood(self) -> None:
        """Pushes all earlier changes out of the nodes' history."""
        for _ in range(FLOOD_WRITES):
            self.testbed.transaction([{"put": "flood", "value": FLOOD_VALUE}])

    def run(self) -> None:
        while not self.stopping.wait(PAUSE_SECONDS):
            self.write()
