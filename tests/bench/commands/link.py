"""A slow link: a TCP proxy on the loopback interface that delays the data, but does not limit its rate."""

import contextlib
import queue
import socket
import socketserver
import threading
import time
from collections.abc import Iterator

ROUND_TRIP_SECONDS = 0.05
CHUNK_BYTES = 1 << 20
SHUTDOWN_POLL_SECONDS = 0.01


def forward(source: socket.socket, target: socket.socket) -> None:
    """Copies one direction until it ends. Each chunk arrives half a round trip after it was sent."""
    in_flight: queue.SimpleQueue[tuple[float, bytes]] = queue.SimpleQueue()

    def receive() -> None:
        with contextlib.suppress(OSError):
            while chunk := source.recv(CHUNK_BYTES):
                in_flight.put((time.monotonic(), chunk))
        in_flight.put((time.monotonic(), b""))

    threading.Thread(target=receive, daemon=True).start()
    with contextlib.suppress(OSError):
        target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        while True:
            sent_at, chunk = in_flight.get()
            time.sleep(max(0, sent_at + ROUND_TRIP_SECONDS / 2 - time.monotonic()))
            if not chunk:
                break
            target.sendall(chunk)
    with contextlib.suppress(OSError):
        target.shutdown(socket.SHUT_WR)


@contextlib.contextmanager
def slow_link(port: int) -> Iterator[int]:
    """Yields the port of a proxy for `port`."""

    class Connection(socketserver.BaseRequestHandler):
        def handle(self) -> None:
            time.sleep(ROUND_TRIP_SECONDS)  # The handshake of TCP.
            with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", port)) as node:
                answers = threading.Thread(target=forward, args=(node, self.request), daemon=True)
                answers.start()
                forward(self.request, node)
                answers.join()

    class Proxy(socketserver.ThreadingTCPServer):
        daemon_threads = True
        request_queue_size = socket.SOMAXCONN

    with Proxy(("127.0.0.1", 0), Connection) as proxy:
        threading.Thread(target=proxy.serve_forever, args=(SHUTDOWN_POLL_SECONDS,), daemon=True).start()
        try:
            yield proxy.server_address[1]
        finally:
            proxy.shutdown()
