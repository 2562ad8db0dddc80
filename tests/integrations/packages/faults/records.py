"""What the processes of a trial have seen. All append to one file, with the times of one monotonic clock."""

import json
import os
import time
from pathlib import Path
from typing import Any

FILE = "records.jsonl"

# Each has "kind", "time" and "host". That of a worker also has "process", which is new after a restart.
Record = dict[str, Any]


class Recorder:
    def __init__(self, host: str) -> None:
        self.host = host
        self.process = f"{host}.{time.monotonic_ns()}"
        self.file = os.open(FILE, os.O_WRONLY | os.O_APPEND | os.O_CREAT)

    def record(self, kind: str, **fields: object) -> None:
        record = {"kind": kind, "time": time.monotonic(), "host": self.host, "process": self.process}
        line = json.dumps(record | fields)
        # The first line break ends a record that a kill has cut short.
        os.write(self.file, f"\n{line}\n".encode())


class Records:
    """Reads the file, even while it grows."""

    def __init__(self, directory: Path) -> None:
        self.path = directory / FILE
        self.offset = 0
        self.by_kind: dict[str, list[Record]] = {}

    def read_new(self) -> None:
        with self.path.open("rb") as file:
            file.seek(self.offset)
            complete, separator, _ = file.read().rpartition(b"\n")
        self.offset += len(complete) + len(separator)
        for line in complete.splitlines():
            try:
                record = json.loads(line)
            except ValueError:
                continue
            self.by_kind.setdefault(record["kind"], []).append(record)

    def of(self, kind: str, since: float = 0) -> list[Record]:
        self.read_new()
        return [record for record in self.by_kind.get(kind, []) if record["time"] >= since]


def group(records: list[Record], field: str) -> dict[str, list[Record]]:
    groups: dict[str, list[Record]] = {}
    for record in records:
        groups.setdefault(record[field], []).append(record)
    return groups
