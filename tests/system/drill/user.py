"""A user who asks each host all the time, with a new connection for each request."""

import itertools
import threading
import time
from dataclasses import dataclass
from typing import Self

from hosts import Host
from services import fetch

PAUSE_SECONDS = 0.05
TIMEOUT_SECONDS = 1.0


@dataclass
class Outage:
    host: Host
    # From the start of the first request that failed to the end of the last.
    at: float
    until: float
    # The next good answer, which may have waited for the host too.
    served_at: float = 0


class User:
    def __init__(self, hosts: list[Host], port: int) -> None:
        self.port = port
        self.outages: list[Outage] = []
        self.answers: dict[Host, set[str | None]] = {host: set() for host in hosts}
        self.is_done = threading.Event()
        self.threads = [threading.Thread(target=self.ask, args=[host], daemon=True) for host in hosts]

    def __enter__(self) -> Self:
        for thread in self.threads:
            thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.is_done.set()
        for thread in self.threads:
            thread.join()

    def ask(self, host: Host) -> None:
        outage = None
        while not self.is_done.wait(PAUSE_SECONDS):
            asked_at = time.time()
            answer = fetch(host.address, self.port, TIMEOUT_SECONDS)
            self.answers[host].add(answer)
            # Only a good configuration answers with its version.
            if answer and answer.isdigit():
                if outage:
                    outage.served_at = time.time()
                outage = None
            elif outage:
                outage.until = time.time()
            else:
                outage = Outage(host, asked_at, time.time())
                self.outages.append(outage)

    def excuse(self, hosts: list[Host]) -> None:
        """Forgets their failures so far, once the requests under way have ended."""
        time.sleep(TIMEOUT_SECONDS + PAUSE_SECONDS)
        for outage in list(self.outages):
            if outage.host in hosts:
                self.outages.remove(outage)

    def disturbed(self) -> list[Host]:
        """In the order of their first failure."""
        return list(dict.fromkeys(outage.host for outage in self.outages))

    def seconds(self, host: Host) -> float:
        """From its first failure until it served again after its last."""
        own = [outage for outage in self.outages if outage.host is host]
        return max(own[-1].until, own[-1].served_at) - own[0].at if own else 0

    def overlaps(self) -> list[tuple[Outage, Outage]]:
        pairs = itertools.combinations(self.outages, 2)
        return [(one, other) for one, other in pairs if one.at < other.until and other.at < one.until]
