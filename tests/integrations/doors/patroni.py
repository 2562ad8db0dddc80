"""The client, the probe and the report of patroni.sh. They work with files in the current directory.

acknowledged  a line for each acknowledged row: number, time sent, time acknowledged, host, timeline
primaries     a line for each round of the probe: time, then HOST:TIMELINE for each server that accepts writes
faults        a line for each fault: kind, host, time
"""

import itertools
import os
import statistics
import sys
import threading
import time

import psycopg2

HOSTS = ["host1", "host2", "host3"]
WRITE_PAUSE = 0.05
PROBE_PAUSE = 0.2
TIMELINE = "('x' || left(pg_walfile_name(pg_current_wal_lsn()), 8))::bit(32)::int"
# Without the TCP settings, a client waits for a dead host for many minutes.
OPTIONS = (
    "dbname=app user=app connect_timeout=2 tcp_user_timeout=2000 keepalives_idle=1 keepalives_interval=1"
)

# The words of each line of a file.
Lines = list[list[str]]


class Server:
    def __init__(self, address: str) -> None:
        self.address = address
        self.connection: psycopg2.extensions.connection | None = None

    def ask(self, query: str) -> int | None:
        """Returns the first value of the committed query, or None if it failed."""
        try:
            if not self.connection:
                self.connection = psycopg2.connect(f"{self.address} {OPTIONS}")
                self.connection.autocommit = True
            with self.connection.cursor() as cursor:
                cursor.execute(query)
                # PostgreSQL reports success with a warning if it stops waiting for the standby.
                # That counts, too.
                row = cursor.fetchone()
                assert row, f"no row for: {query}"
                value: int | None = row[0]
                return value
        except psycopg2.Error:
            self.connection = None
            return None


def write() -> None:
    primary = Server(f"host={','.join(HOSTS)} target_session_attrs=read-write")
    with open("acknowledged", "w", buffering=1) as file:
        for number in itertools.count():
            sent = time.time()
            timeline = primary.ask(f"INSERT INTO numbers VALUES ({number}) RETURNING {TIMELINE}")
            if timeline:
                assert primary.connection
                print(number, sent, time.time(), primary.connection.info.host, timeline, file=file)
            time.sleep(WRITE_PAUSE if timeline else PROBE_PAUSE)


def probe() -> None:
    # Unix sockets reach a host even without its cable.
    servers = {host: Server(f"host={os.path.abspath(host)}/run/postgresql") for host in HOSTS}
    query = f"SELECT CASE WHEN NOT pg_is_in_recovery() THEN {TIMELINE} END"
    with open("primaries", "w", buffering=1) as file:
        while True:
            started = time.time()
            timelines = {host: server.ask(query) for host, server in servers.items()}
            print(
                started,
                *(f"{host}:{timeline}" for host, timeline in timelines.items() if timeline),
                file=file,
            )
            time.sleep(PROBE_PAUSE)


def exit_process(failure: threading.ExceptHookArgs) -> None:
    print(failure, flush=True)
    os._exit(1)


def run() -> None:
    # If one of the two ends, so does the other, and the test fails for lack of writes.
    threading.excepthook = exit_process
    threading.Thread(target=probe, daemon=True).start()
    write()


def lines(name: str) -> Lines:
    with open(name) as file:
        return [line.split() for line in file]


def check_primaries(rows: Lines, rounds: Lines, faults: Lines) -> None:
    for at, *primaries in rounds:
        assert len(primaries) <= 1, f"two primaries at {at}: {primaries}"
    probed = [tuple(primary.split(":")) for _, *primaries in rounds for primary in primaries]
    written: list[tuple[str, ...]] = [(host, timeline) for *_, host, timeline in rows]
    assert set(written) <= set(probed), f"the probe missed a primary: {set(written) - set(probed)}"
    owners: dict[str, str] = {}
    for history in probed, written:
        for (_, before), (host, timeline) in itertools.pairwise(history):
            assert int(before) <= int(timeline), f"{host} went back from timeline {before} to {timeline}"
            assert owners.setdefault(timeline, host) == host, f"timeline {timeline} has two primaries"
    for kind, host, at in faults:
        if kind == "unplug_primary":
            seen = next(primaries for started, *primaries in rounds if float(started) > float(at))
            assert seen and seen[0].startswith(host), f"the probe did not reach {host} without its cable"
    pause = max(float(after[0]) - float(before[0]) for before, after in itertools.pairwise(rounds))
    print(f"never two primaries: {len(rounds)} probes, at most {pause:.1f} s apart, {len(owners)} timelines")


def print_times(rows: Lines, faults: Lines) -> None:
    writes = [(float(sent), float(acknowledged)) for _, sent, acknowledged, *_ in rows]
    starts = [float(at) for *_, at in faults]
    times: dict[str, list[float]] = {}
    pauses: dict[str, list[float]] = {}
    for (kind, *_), start, end in zip(faults, starts, starts[1:] + [float("inf")], strict=False):
        acknowledged = [at for sent, at in writes if start < sent < end]
        times.setdefault(kind, []).append(acknowledged[0] - start)
        pauses.setdefault(kind, []).extend(
            after - before for before, after in itertools.pairwise(acknowledged)
        )
    print("seconds to the next acknowledged write, and the longest pause between later writes:")
    print(f"{'fault':20} count    min median    max  pause")
    for kind, seconds in times.items():
        figures = min(seconds), statistics.median(seconds), max(seconds), max(pauses[kind], default=0)
        print(f"{kind:20} {len(seconds):5}", *(f"{figure:6.2f}" for figure in figures))


def report() -> None:
    rows = lines("acknowledged")
    faults = lines("faults")
    print_times(rows, faults)
    check_primaries(rows, lines("primaries"), faults)


{"run": run, "report": report}[sys.argv[1]]()
