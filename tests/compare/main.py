"""Runs each scenario with two programs, and reports how their answers differ: see scripts/compare.sh."""

import argparse
import signal
import subprocess
import sys
import tempfile
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1]))

import one_node
import three_nodes
from completeness import untried
from harness.commands import Failure
from notation import HERE
from reasons import read_changes, read_known, without_answer, write_changes
from report import report_differences, report_wrong_answers
from session import Record, Session
from setups import new_cluster

FILES = ("routes", "keys", "listings", "transactions", "terraform", "terraform-locks", "patroni")
CLIENTS = ("none", "anonymous", "unknown", "reader", "prefix", "file", "writer", "root")
# Those that wait longest come first.
SCENARIOS: dict[str, Callable[[Session], None]] = {
    "lone-tokens": three_nodes.lone_with_tokens,
    "lone": three_nodes.lone,
    "healthy": three_nodes.healthy_then_degraded,
    "unknown-outcome": three_nodes.unknown_outcome,
    "not-founded": three_nodes.not_founded,
    "removal": three_nodes.removal,
    "wrappers": one_node.wrappers,
    "commands": one_node.commands,
    "access-commands": one_node.access_commands,
    "help": one_node.help_pages,
    "slow-clients": one_node.slow_clients,
    "too-many-clients": one_node.too_many_clients,
    "full": one_node.full,
    "framing": one_node.framing,
    "waits": one_node.waits,
    "renewals": partial(one_node.requests, "renewals"),
    "lines": one_node.lines,
    "coordination": one_node.coordination_commands,
    "history": partial(one_node.requests, "history"),
    "undo": one_node.history_commands,
    "watches": one_node.watches,
    "shutdown": one_node.shutdown,
    "tokens": one_node.tokens,
    "revocation": one_node.revocation,
    **{file: partial(one_node.requests, file) for file in FILES},
    **{f"rights-{client}": partial(one_node.rights, client) for client in CLIENTS},
}
SESSIONS_AT_ONCE = 6
KNOWN = HERE / "known"


def version_of(program: Path) -> str:
    return subprocess.check_output([program, "--version"], env={}, text=True).split()[-1]


def play(name: str, program: Path, directory: Path, secret: bytes, old: Path) -> Record:
    session = Session(name, new_cluster(program, directory), version_of(program), secret, old)
    try:
        SCENARIOS[name](session)
    except (Failure, OSError, ValueError, LookupError, subprocess.SubprocessError) as error:
        last = next(reversed(session.record.answers), "its start")
        failure = f"{name} broke off with {program}: {error!r}\n  after {last}"
        for log in sorted(directory.glob("*.log")):
            for line in log.read_text().splitlines()[-3:]:
                failure += f"\n  {log.name}: {line}"
        session.record.failures.append(failure)
    finally:
        session.disconnect()
        session.cluster.kill_all()
    return session.record


def play_all(names: list[str], old: Path, new: Path) -> tuple[Record, Record]:
    with tempfile.TemporaryDirectory(prefix="keva-compare-") as scratch:
        # With one secret, both programs must derive the same root token and key.
        subprocess.run([old, "secret", "secret"], cwd=scratch, env={}, check=True, capture_output=True)
        secret = Path(scratch, "secret").read_bytes()

        pool = ThreadPoolExecutor(SESSIONS_AT_ONCE)
        try:
            futures = [
                pool.submit(play, name, program, Path(scratch, side, name), secret, old)
                for name in names
                for side, program in (("old", old), ("new", new))
            ]
            records = [future.result() for future in futures]
        finally:
            pool.shutdown(cancel_futures=True)
    return merge(records[0::2]), merge(records[1::2])


def merge(records: list[Record]) -> Record:
    merged = Record()
    for record in records:
        merged.answers |= record.answers
        merged.successes |= record.successes
        merged.failures += record.failures
        merged.usage += record.usage
    return merged


def untried_in(new: Record) -> list[str]:
    openapi = new.answers["routes: GET /v1/openapi.json"][1]
    return [f"no case succeeds with {name}" for name in untried(openapi, new.usage, new.successes)]


def known_file_of(program: Path) -> Path | None:
    """Releases may share a version number, and a debug build has no commit in its version."""
    version = version_of(program.resolve())
    for file in sorted(KNOWN.glob("*.toml")):
        if version.endswith(file.stem) or file.stem in program.name:
            return file
    return None


def save(record: Record, file: Path) -> None:
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text("".join("\n".join([f"=== {case}", *parts, ""]) for case, parts in record.answers.items()))


def parse(arguments: list[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="compare.sh")
    parser.add_argument("old", type=Path)
    parser.add_argument("new", type=Path)
    parser.add_argument("--only", default="")
    parser.add_argument("--known", type=Path)
    parser.add_argument("--record", action="store_true")
    parser.add_argument("--save", type=Path)
    options = parser.parse_args(arguments)

    options.names = [name for name in SCENARIOS if name.startswith(options.only)]
    if not options.names:
        parser.error(f"the scenarios are {', '.join(SCENARIOS)}")
    if options.known and not options.known.is_file():
        parser.error(f"there is no file {options.known}")
    options.known = options.known or known_file_of(options.old)
    if options.record and options.only:
        parser.error("--record needs all scenarios; leave out --only")
    if options.record and not (options.known and options.known.suffix == ".toml"):
        parser.error("--record needs a .toml file with reasons; name it with --known")
    return options


def main(arguments: list[str]) -> int:
    options = parse(arguments)
    known = []
    recorded = None
    if options.known:
        print(f"the known differences are in {options.known}")
        known = read_known(options.known)
        if options.known.suffix == ".toml" and options.known.with_suffix(".txt").exists():
            recorded = read_changes(options.known.with_suffix(".txt"))
    unstated = without_answer(known, recorded)
    if unstated and not options.record:
        print("FAILED these reasons do not state the new answer; see --record:", *unstated, sep="\n    ")
        return 1

    old, new = play_all(options.names, options.old.resolve(), options.new.resolve())
    if options.save:
        save(old, options.save / "old.txt")
        save(new, options.save / "new.txt")

    changes, count = report_differences(old, new, known)
    failures = old.failures + new.failures
    is_complete = not failures and not options.only
    if options.record and is_complete:
        write_changes(options.known.with_suffix(".txt"), changes)
        recorded = changes
    if recorded is not None:
        count += report_wrong_answers(changes, recorded)
    if is_complete:
        failures += untried_in(new)
        failures += [f"no longer differs: {reason}" for reason in without_answer(known, changes)]
        failures += [f"recorded, but not run: {case}" for case in recorded or {} if case not in changes]

    for failure in failures:
        print(f"FAILED {failure}")
    print(f"{len(new.answers)} cases, {count} unexplained differences, {len(failures)} other failures")
    return 1 if count or failures else 0


if __name__ == "__main__":
    # Ends like Ctrl-C, so that the nodes are stopped.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        sys.exit(main(sys.argv[1:]))
    except KeyboardInterrupt:
        sys.exit(130)
