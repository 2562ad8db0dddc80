"""scripts/shared-disk.sh starts this as process 1 of new namespaces, and describes the options."""

import argparse
import sys
import time
from collections.abc import Callable
from pathlib import Path
from subprocess import TimeoutExpired

sys.path.append(str(Path(__file__).resolve().parents[2]))

from bridges import BRIDGES
from guests import make_switches
from harness.commands import Failure, enter_home
from operations import OPERATIONS
from outages import OUTAGES
from pair import STORAGES, Pair
from storage_changes import STORAGE_CHANGES
from unfenced import UNFENCED


def scenarios_of(storage: str) -> dict[str, Callable[[Pair], None]]:
    return OUTAGES | OPERATIONS | STORAGE_CHANGES | BRIDGES if storage == "reserved" else UNFENCED


def play(pair: Pair, name: str) -> None:
    started = time.monotonic()
    print(time.strftime("%H:%M:%S", time.gmtime()), name, end="")
    try:
        scenarios_of(pair.storage)[name](pair)
        if pair.state(pair.first) != "active":
            pair.move_to(pair.first)
            print("; moved back", end="")
        pair.check_data()
    finally:
        print(f"; {time.monotonic() - started:.0f} s")


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="shared-disk.sh", usage="see scripts/shared-disk.sh --help")
    parser.add_argument("directory", type=Path)
    parser.add_argument("--scenarios", type=lambda text: text.split(","))
    parser.add_argument("--storage", choices=STORAGES, default="reserved")
    options = parser.parse_args()
    known = scenarios_of(options.storage)
    options.scenarios = options.scenarios or list(known)
    for name in options.scenarios:
        if name not in known:
            parser.error(f"there is no scenario {name}; choose from {', '.join(known)}")
    return options


def main() -> int:
    options = parse_options()
    logs = options.directory / "logs"
    print("setting up three hosts")
    make_switches()
    enter_home(options.directory / "run")
    pair = Pair(options.storage)
    try:
        pair.set_up()
        for name in options.scenarios:
            play(pair, name)
    except (Failure, TimeoutExpired) as failure:
        print(f"FAILED: {failure}\nthe logs are in {logs}")
        return 1
    finally:
        for guest in pair.guests:
            (logs / guest.name).write_text(guest.journal())
    print(f"all scenarios have passed; the logs are in {logs}")
    return 0


if __name__ == "__main__":
    sys.exit(main())
