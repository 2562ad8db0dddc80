"""A client's connection. It sends exactly the given bytes, because each header changes the count."""

import socket
import ssl

from harness.commands import Failure

TIMEOUT_SECONDS = 120


def request(method: str, target: str, body: bytes | None = None, headers: str = "") -> bytes:
    length = "" if body is None else f"Content-Length: {len(body)}\r\n"
    head = f"{method} {target} HTTP/1.1\r\nHost: 127.0.0.1\r\n{headers}{length}\r\n"
    return head.encode() + (body or b"")


class Connection:
    def __init__(self, port: int, has_tls: bool = False) -> None:
        self.socket = socket.create_connection(("127.0.0.1", port), timeout=TIMEOUT_SECONDS)
        if has_tls:
            # The node is one that this program has just started.
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            context.check_hostname = False
            context.verify_mode = ssl.CERT_NONE
            self.socket = context.wrap_socket(self.socket)
        self.stream = self.socket.makefile("rb")

    def close(self) -> None:
        self.stream.close()
        self.socket.close()

    def send(self, data: bytes) -> None:
        self.socket.sendall(data)

    def read_head(self) -> int:
        """Returns the length of the body. Fails unless the status is 200."""
        status = self.stream.readline()
        if not status.startswith(b"HTTP/1.1 200"):
            raise Failure(f"a request got {status!r}")
        length = 0
        while line := self.stream.readline().strip():
            name, _, value = line.partition(b":")
            if name == b"Content-Length":
                length = int(value)
        return length

    def read_response(self) -> bytes:
        return self.stream.read(self.read_head())

    def ask(self, data: bytes) -> bytes:
        self.send(data)
        return self.read_response()

    def read_until(self, text: bytes) -> None:
        """Reads a stream up to the next line that has `text`."""
        while line := self.stream.readline():
            if text in line:
                return
        raise Failure(f"a stream has ended without {text!r}")
