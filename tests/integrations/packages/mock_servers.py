"""Servers that fail in ways that a real node cannot be asked to."""

import contextlib
import json
import queue
import re
import socket
import socketserver
import ssl
import threading
import time
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler
from typing import Any

Rule = dict[str, Any]


class LoopbackServer(socketserver.ThreadingTCPServer):
    daemon_threads = True
    request_queue_size = 64

    def begin(self) -> None:
        threading.Thread(target=self.serve_forever, args=[0.05], daemon=True).start()

    def end(self) -> None:
        self.shutdown()
        self.server_close()

    def address(self) -> str:
        return "{}:{}".format(*self.socket.getsockname())

    def handle_error(self, request: object, client_address: object) -> None:
        """Clients close their connections at any time."""


class MockServer(LoopbackServer):
    """Answers each request by the first rule that matches it. cases.toml describes the rules."""

    def __init__(self, rules: list[Rule], node: str, tls: ssl.SSLContext | None) -> None:
        super().__init__(("127.0.0.1", 0), MockHandler)
        self.rules = rules
        self.node = node
        self.requests: list[str] = []
        self.silent_connections: set[object] = set()
        if tls is not None:
            self.socket = tls.wrap_socket(self.socket, server_side=True, do_handshake_on_connect=False)


class MockHandler(BaseHTTPRequestHandler):
    server: MockServer

    def handle(self) -> None:
        is_first = True
        while self.serve(is_first):
            is_first = False

    def serve(self, is_first: bool) -> bool:
        """Returns whether the connection is kept."""
        self.raw_requestline = self.rfile.readline()
        if not self.parse_request():
            return False
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        headers = " ".join(f"{name}={value}" for name, value in sorted(self.headers.items()))
        request = f"{self.command} {self.path} {headers} {body.decode(errors='replace')}"
        rules = [rule for rule in self.server.rules if not (is_first and rule.get("reused"))]
        rule = next(rule for rule in rules if re.search(rule.get("on", ""), request))
        self.server.requests.append(request)

        time.sleep(rule.get("delay", 0))
        status, reply_headers, reply = self.forward(body) if rule.get("forward") else self.compose(rule)
        if rule.get("foreign"):
            reply_headers = {name: value for name, value in reply_headers.items() if "Keva-" not in name}
        if "raw" in rule:
            length = re.search(r"cut=(\d+)", self.path)
            self.wfile.write(rule["raw"].encode()[: int(length[1]) if length else None])
        elif rule.get("answer", True):
            reply_headers.update(
                {"Content-Length": str(len(reply))} if rule.get("keep") else {"Connection": "close"}
            )
            head = "".join(f"{name}: {value}\r\n" for name, value in reply_headers.items())
            self.wfile.write(f"HTTP/1.1 {status} Status\r\n{head}\r\n".encode() + reply)
        if rule.get("silent"):
            self.server.silent_connections.add(self)
            with contextlib.suppress(OSError):
                self.rfile.read()
            self.server.silent_connections.remove(self)
        return bool(rule.get("keep"))

    def compose(self, rule: Rule) -> tuple[int, dict[str, str], bytes]:
        body = "".join(json.dumps(event) + "\n" for event in rule.get("events", [])) + rule.get("body", "")
        if "code" in rule:
            body = json.dumps({"code": rule["code"], "detail": body or "refused", "applied": "no"})
        return rule.get("status", 200), {"Keva-Node": "mock", **rule.get("headers", {})}, body.encode()

    def forward(self, body: bytes) -> tuple[int, dict[str, str], bytes]:
        with contextlib.closing(HTTPConnection(self.server.node)) as connection:
            connection.request(self.command, self.path, body, dict(self.headers))
            response = connection.getresponse()
            return response.status, dict(response.getheaders()), response.read()


class Relay(LoopbackServer):
    """Leads to a node from an address that its certificate does not have, and delays each direction."""

    def __init__(self, node: str, delay: float, rate: float) -> None:
        super().__init__(("127.0.0.2", 0), RelayHandler)
        self.node = node
        self.delay = delay
        self.rate = rate  # Bytes per second.
        self.clients: list[object] = []


class RelayHandler(socketserver.BaseRequestHandler):
    server: Relay

    def handle(self) -> None:
        self.server.clients.append(self.client_address)
        time.sleep(2 * self.server.delay)  # The handshake of TCP.
        host, port = self.server.node.split(":")
        with socket.create_connection((host, int(port))) as node:
            threading.Thread(target=self.copy, args=[self.request, node], daemon=True).start()
            self.copy(node, self.request)

    def copy(self, source: socket.socket, target: socket.socket) -> None:
        pieces: queue.SimpleQueue[tuple[float, bytes]] = queue.SimpleQueue()

        def receive() -> None:
            with contextlib.suppress(OSError):
                while piece := source.recv(1 << 14):
                    time.sleep(len(piece) / self.server.rate)
                    pieces.put((time.monotonic() + self.server.delay, piece))
            pieces.put((0, b""))

        target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        threading.Thread(target=receive, daemon=True).start()
        with contextlib.suppress(OSError):
            for due_at, piece in iter(pieces.get, (0, b"")):
                time.sleep(max(due_at - time.monotonic(), 0))
                target.sendall(piece)
            target.shutdown(socket.SHUT_WR)
