"""Faults of a group whose disk has no reservation. The next host must wait until the last one has let go."""

import json
import re
import time
from collections.abc import Callable
from functools import partial

from guests import Guest
from harness.commands import Failure
from outages import OUTAGE_SECONDS, move, reboot
from pair import WRITES_MIN, Pair, await_condition, keva

CONFIRMATION = re.compile(r"keva (rm \S+\.mounted/\S+ --if-rev \d+)")


def await_confirmation_request(pair: Pair) -> list[str]:
    """Waits until the service is down and names a command, and returns the words of that command."""
    found: list[str] = []

    def is_requested() -> bool:
        verdict = json.loads(keva("services", "db", "--json"))["services"][0]
        for problem in verdict["problems"]:
            if verdict["state"] == "down" and (match := CONFIRMATION.search(problem["text"])):
                found.extend(match[1].split())
        return bool(found)

    await_condition("keva services names the command that confirms the loss", is_requested)
    if pair.second.attempt("mountpoint /data")[0] == 0:
        raise Failure("the standby has mounted the disk of a host that may still write")
    return found


def interrupt(pair: Pair, begin: Callable[[Guest], object], end: Callable[[Guest], object]) -> None:
    """The first host returns with its old state. Only then does the second one start, without an operator."""
    until = time.monotonic() + OUTAGE_SECONDS
    begin(pair.first)
    await_confirmation_request(pair)
    time.sleep(max(0, until - time.monotonic()))
    await_confirmation_request(pair)
    end(pair.first)
    pair.await_writes(pair.second)


def confirm_power_cut(pair: Pair) -> None:
    pair.first.power_off()
    keva(*await_confirmation_request(pair))
    pair.await_writes(pair.second)
    pair.first.power_on()
    pair.first.await_boot()


def boot_after_power_cut(pair: Pair) -> None:
    pair.first.power_off()
    await_confirmation_request(pair)
    pair.first.power_on()
    pair.await_writes(pair.second)
    pair.first.await_boot()


def lose_majority(pair: Pair) -> None:
    pair.stop_node()
    await_condition("the holder unmounts", lambda: pair.first.attempt("mountpoint /data")[0] != 0)
    pair.start_node()
    started = time.monotonic()
    await_condition(
        f"a host acknowledges {WRITES_MIN} writes",
        lambda: any(pair.has_served(host, started) for host in pair.hosts),
    )
    await_condition("the other host is ready", lambda: "ready" in map(pair.state, pair.hosts))


UNFENCED: dict[str, Callable[[Pair], None]] = {
    "move": move,
    "reboot": reboot,
    "lost-majority": lose_majority,
    "power": confirm_power_cut,
    "power-and-boot": boot_after_power_cut,
    "cable": partial(interrupt, begin=Guest.pull_cable, end=Guest.plug_cable),
    "pause": partial(interrupt, begin=Guest.pause, end=Guest.resume),
    "pause-with-clock": partial(interrupt, begin=Guest.pause_with_clock, end=Guest.resume_with_clock),
}
