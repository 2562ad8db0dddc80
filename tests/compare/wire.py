"""An HTTP client that sends any bytes, and keeps a response as it came."""

import socket
import ssl
from dataclasses import dataclass

# Seconds after which a program counts as hanging.
PATIENCE = 30


def decode(data: bytes) -> str:
    return data.decode(errors="backslashreplace")


@dataclass
class Response:
    head: str
    body: str = ""

    @property
    def status(self) -> int:
        return int(self.head.split()[1])

    @property
    def closes(self) -> bool:
        return self.header("Connection") == "close"

    def header(self, name: str) -> str | None:
        for line in self.head.split("\r\n")[1:]:
            found, _, value = line.partition(": ")
            if found.lower() == name.lower():
                return value
        return None


class Connection:
    def __init__(self, address: str, port: int, tls: ssl.SSLContext | None = None) -> None:
        self.socket = socket.create_connection((address, port), timeout=PATIENCE)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if tls:
            self.socket = tls.wrap_socket(self.socket, server_hostname=address)
        self.input = self.socket.makefile("rb")

    def send(self, data: bytes) -> None:
        self.socket.sendall(data)

    def close(self) -> None:
        self.input.close()
        self.socket.close()

    def read_head(self) -> Response:
        head = b""
        while (line := self.input.readline()) != b"\r\n":
            if not line:
                raise ConnectionError(f"the connection ended in a head: {head!r}")
            head += line
        return Response(decode(head))

    def read_body(self, response: Response, last: str | None = None) -> None:
        """Reads the body, or a stream up to the end of the first line that contains `last`."""
        length = response.header("Content-Length")
        if response.status in (100, 204, 304):
            return
        if length is not None:
            body = self.input.read(int(length))
            if len(body) < int(length):
                raise ConnectionError("the connection ended in a body")
            response.body = decode(body)
            return

        is_chunked = response.header("Transfer-Encoding") == "chunked"
        try:
            while piece := self.read_piece(is_chunked):
                response.body += piece
                if last is not None and last in response.body:
                    before, _, rest = response.body.partition(last)
                    response.body = before + last + rest.partition("\n")[0]
                    return
        except ConnectionAbortedError as error:
            response.body += f"({error})"

    def read_piece(self, is_chunked: bool) -> str:
        if not is_chunked:
            return decode(self.input.readline())
        size = self.input.readline()
        if not size:
            raise ConnectionAbortedError("the stream has no last chunk")
        piece = self.input.read(int(size, 16))
        if self.input.readline() != b"\r\n":
            raise ConnectionError("a chunk does not end with CR LF")
        return decode(piece)

    def read_rest(self) -> str:
        return decode(self.input.read())
