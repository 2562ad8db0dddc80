"""Scenarios with one node, where revisions are the same in each run."""

import json
import re
import signal
import subprocess

import masks
import notation
import setups
from completeness import subcommands
from session import Pending, Session, wait_until

KEY = "/v1/storage/key"
UPLOADS = (f"PUT {KEY}/a", "POST /v1/terraform/a", "PUT /v2/keys/a")


def requests(file: str, session: Session) -> None:
    setups.single(session, "[access]\nhost_names = ['keva.test']")
    session.ask_all(file)


def framing(session: Session) -> None:
    setups.single(session)
    for text in notation.cases("requests/framing"):
        session.send_bytes(text)

    for upload in (*UPLOADS, "POST /v1/storage/txn"):
        pending = session.begin(f"{upload} | Expect: 100-continue | Content-Length: 7")
        interim = pending.connection.read_head()
        session.note(f"before the body of {upload}", interim.head)
        if interim.status == 100:
            pending.connection.send(b"value=1")
            session.finish(pending)


def slow_clients(session: Session) -> None:
    setups.single(session, limits=f"{setups.LIMITS}\nhead_timeout = '2s'\nstall_timeout = '300ms'")
    session.send_bytes(r"GET /livez HTTP/1.1\r\nHo", closes=False)
    for upload in (*UPLOADS, "PUT /nothing"):
        session.send_bytes(rf"{upload} HTTP/1.1\r\nHost: n1\r\nContent-Length: 9\r\n\r\nv", closes=False)


def too_many_clients(session: Session) -> None:
    setups.single(session, limits=f"{setups.LIMITS}\nclient_connections = 2")
    watches = []

    # The connection that has asked for readiness may still count. With only one watch, a third would not end.
    def add_watch() -> bool:
        connection = session.connect()
        connection.send(session.encode(f"GET {KEY}/a?watch"))
        if connection.read_head().status == 200:
            watches.append(connection)
        else:
            connection.close()
        return len(watches) == 2

    wait_until("two watches have all connections", add_watch)
    session.ask_all("surplus")


def full(session: Session) -> None:
    limits = "request_timeout = '20s'"
    setups.single(session, limits=limits)
    for batch in range(11):
        puts = [{"put": f"many/{batch}/{number}", "value": ""} for number in range(1000)]
        session.peek(f"POST /v1/storage/txn | < {json.dumps({'then': puts})}")
    for number in range(16):
        session.peek(f"PUT {KEY}/large/{number} | < $(x*1000000)")

    # Far above the limit, the answers do not depend on how exactly a node counts.
    session.cluster.stop(1)
    setups.single(session, limits=f"{limits}\nmemory_max = '16MiB'")
    session.ask_all("full")


def wake(session: Session, lines: list[str], change: str) -> None:
    polls = [session.begin(case) for line in lines for case in notation.expand(line)]
    session.wait_for_watchers(len(polls))
    session.ask(change)
    for poll in polls:
        session.finish(poll)


def waits(session: Session) -> None:
    setups.single(session)
    session.ask(f"PUT {KEY}/w/old | < 1")
    listings = [
        "GET /v1/storage/keys?prefix=w/&wait=1m&since=$revision((|&count|&consistency=stale))",
        "GET /v1/storage/keys?prefix=w/&wait=1m&since=$revision&values | Accept: application/json",
    ]
    changes = [
        f"GET {KEY}/w/a?wait=1m&since=$revision",
        f'((GET|HEAD)) {KEY}/w/a?wait=1m&missing=404 | If-None-Match: "$revision"',
        "GET /v2/keys/w/a?wait=true&waitIndex=$next",
    ]
    wake(session, [*listings, f"GET {KEY}/w/a?wait=1m"], f"PUT {KEY}/w/a | < 1")
    wake(session, [*listings, *changes], f"PUT {KEY}/w/a?ttl=1h | < 2")
    wake(session, [*listings, *changes, f"GET {KEY}/w/a?wait=1m&if_absent"], f"DELETE {KEY}/w/a")

    session.ask(f"PUT {KEY}/short?ttl=100ms | < 1")
    session.wait_for("/v1/storage/keys?prefix=short&count", "^0")
    session.ask(f"GET {KEY}/short")


def lines(session: Session) -> None:
    setups.single(session)
    session.ask_all("lines")

    def join(line: str, listing: str, count: int) -> Pending:
        pending = session.begin(line)
        session.wait_for(f"{KEY}/{listing}?waiters", f"(?m)^{count} ")
        return pending

    repeated = f"PUT {KEY}/lock?if_absent&wait=1m | Idempotency-Key: first | < first"
    replaced = join(repeated, "lock", 1)
    second = join(rf"PUT {KEY}/lock?if_absent&wait=1m | < \xff two", "lock", 2)
    slot = join(f"PUT {KEY}/s/c?slots=2&wait=1m | < third", "s/", 1)
    first = session.begin(repeated)
    session.finish(replaced)
    session.ask(f"PUT {KEY}/s/d?slots=1&wait=1m | < other slots")
    for line in notation.expand(f"GET {KEY}/((lock|s/|s/c))?waiters | Accept: ((*/*|application/json))"):
        session.ask(line)

    for key, waiter in (("lock", first), ("lock", second), ("s/a", slot)):
        session.ask(f"DELETE {KEY}/{key}")
        session.finish(waiter)


def watches(session: Session) -> None:
    setups.single(session)
    session.ask(f"PUT {KEY}/w/old | < 1")
    session.ask(f"PUT {KEY}/w/a | < first")
    streams = [session.begin(line) for line in notation.cases("requests/watches")]
    session.wait_for_watchers(len(streams))
    session.ask_all("changes")
    session.ask(f"PUT {KEY}/w/a | < the-end")
    for stream in streams:
        session.finish(stream, last="the-end")


def shutdown(session: Session) -> None:
    setups.single(session)
    session.ask(f"PUT {KEY}/a | < 1")
    lines = [
        f"GET {KEY}/a?watch",
        f"GET {KEY}/b?wait=1m",
        "GET /v1/storage/keys?wait=1m&since=$revision",
        "GET /v2/keys/a?wait=true&waitIndex=1000",
    ]
    open_requests = [session.begin(line) for line in lines]
    for start in UPLOADS:
        upload = session.begin(f"{start} | Expect: 100-continue | Content-Length: 7")
        upload.connection.read_head()
        open_requests.append(upload)
    session.wait_for_watchers(len(lines))

    session.cluster.nodes[1].send_signal(signal.SIGTERM)
    for pending in open_requests:
        session.finish(pending)
        pending.connection.close()
    session.disconnect()
    session.note("the node", f"exit code {session.cluster.nodes[1].wait()}")


def rights(token: str, session: Session) -> None:
    anonymous = "[anonymous]\nread = ['shared/']\nwrite = ['app/']" if token == "anonymous" else ""
    root = setups.guarded(session, anonymous=anonymous)
    for key in ("app/a", "shared/a", "other/a"):
        session.ask(f"PUT {KEY}/{key} | < 1")
    session.token = {"root": root, "none": None, "anonymous": None}.get(token, token)
    session.ask_all("rights")


def tokens(session: Session) -> None:
    setups.guarded(session)
    session.ask_all("tokens")
    session.token = None
    session.ask_all("credentials")
    session.tls = None
    session.ask_all("credentials")


def revocation(session: Session) -> None:
    root = setups.guarded(session)
    session.ask(f"PUT {KEY}/app/a | < 1")
    fewer_rights = f'{{"sha256":"{setups.sha256("prefix")}","read":["shared/"]}}'
    changes = {
        "prefix": f"PUT /v1/access/prefix?replace | < {fewer_rights}",
        "writer": "DELETE /v1/access/writer",
    }
    lines = [
        f"GET {KEY}/app/a?watch",
        f"GET {KEY}/app/b?wait=1m",
        "GET /v2/keys/app/a?wait=true&waitIndex=99",
    ]

    for token, change in changes.items():
        session.token = token
        open_requests = [session.begin(line) for line in lines]
        upload = session.begin(f"PUT {KEY}/app/a | Expect: 100-continue | Content-Length: 1")
        upload.connection.read_head()

        session.token = root
        session.wait_for_watchers(len(lines))
        session.ask(change)
        upload.connection.send(b"2")
        for pending in [*open_requests, upload]:
            session.finish(pending)
            pending.connection.close()


def commands(session: Session) -> None:
    setups.single(session)
    session.run_all("keys")
    session.run_all("backups")
    session.disconnect()
    session.note("the node", f"exit code {session.cluster.stop(1)}")
    session.run_all("stopped")


def wrappers(session: Session) -> None:
    setups.single(session)
    session.masks += masks.BENCH
    session.run_all("wrappers")


def coordination_commands(session: Session) -> None:
    setups.single(session)
    session.run_all("coordination")


def history_commands(session: Session) -> None:
    setups.single(session)
    session.run_all("history")


def access_commands(session: Session) -> None:
    setups.guarded(session)
    session.masks += masks.NEW_TOKENS
    session.run_all("access")


def help_pages(session: Session) -> None:
    """Both programs are asked for the pages of the older one: those must go on answering."""
    setups.single(session)
    session.run_all("usage")
    session.record.usage = session.run("keva --help")
    for command in subcommands(subprocess.check_output([session.old, "--help"], text=True)):
        for line in notation.expand(f"keva (({command} --help|{command} -h|manual {command}))"):
            session.run(line)

    session.run("keva help")
    for topic in re.findall(r"(?m)^  ([\w-]+)  ", subprocess.check_output([session.old, "help"], text=True)):
        session.run(f"keva help {topic}")
        session.ask(f"GET /help/{topic}")
        session.ask(f"GET /help/{topic} | Accept: text/html")
