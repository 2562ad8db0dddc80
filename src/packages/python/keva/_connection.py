"""Transport: HTTP on one socket."""

from __future__ import annotations

import _socket
import contextlib
import io
import math
import os
import re
import socket
import ssl
import stat
import sys
from collections.abc import Callable
from http.client import HTTPException, HTTPResponse, InvalidURL
from typing import IO, Any, NamedTuple, cast
from urllib.parse import urlsplit

from ._clock import _now
from ._limits import GRACE_SECONDS, READ_BYTES, SILENCE_SECONDS, TICK_SECONDS
from ._shared import _Address, _process
from ._threads import _is_interruption, _Suppress

IDLE_SECONDS_MAX = 30  # A router may have forgotten an older connection.
SEND_BYTES = 1 << 13  # An idle connection takes so much at once. A larger request is an upload.
UPLOAD_BYTES_PER_SECOND = 16_000  # The slowest link over which a large value still gets through.
BUFFERED_SECONDS_MAX = 8  # For the end of an upload, which has left this host but not reached the node.
ANSWER_BYTES_MAX = 256 << 20  # Also for a whole listing, and for one event of a watch.
HEAD_BYTES_MAX = 1 << 20
REQUEST_LINE = re.compile(r"[!-~]+ [!-~]+")
LINE_BREAK = re.compile(r"[\r\n]")
STATUS_LINE = re.compile(rb"HTTP/1\.1 ([2-5][0-9]{2}) ")
INFORMATIONAL_LINE = re.compile(rb"HTTP/1\.[01] 1[0-9]{2}\s")
HEAD_END = re.compile(rb"\n\r?\n")


class _Request(NamedTuple):
    method: str
    target: str
    body: bytes
    headers: dict[str, str]


class _Response(NamedTuple):
    status: int
    headers: dict[str, str]  # With names in lowercase.
    keeps_connection: bool
    body: bytes = b""

    @classmethod
    def parse_whole(cls, received: bytes) -> _Response | None:
        """The usual answer: from Keva, and in one piece. `HTTPResponse` is slow, and can swallow Ctrl-C."""
        head, end, body = received.partition(b"\r\n\r\n")
        status = STATUS_LINE.match(head)
        if not end or status is None or b"\r\nkeva-" not in head.lower():
            return None
        lines = [line.partition(":") for line in head.decode("latin-1").split("\r\n")[1:]]
        headers = {name.lower(): value.strip() for name, _, value in lines}
        length = "0" if status[1] == b"204" else headers.get("content-length")
        if length != str(len(body)) or "transfer-encoding" in headers:
            return None
        return cls(int(status[1]), headers, "close" not in headers.get("connection", "").lower(), body)


class _Connection:
    """An HTTP connection to a node. One thread at a time uses it, and any other may interrupt it."""

    def __init__(self, node: str, tls: ssl.SSLContext | None) -> None:
        self.node = node
        self.tls = tls
        self.process = os.getpid()
        self.stream: _Stream | None = None
        self.response: HTTPResponse | None = None
        self.whole: _Response | None = None
        self.host_header = ""
        self.has_asked = False
        self.progress_at = -math.inf  # When an upload or an answer's body last progressed.
        self.idle_until = 0.0
        self.partial_line = bytearray()

    def open(self, timeout: float, is_aborted: Callable[[], bool]) -> None:
        try:
            url = urlsplit(self.node)
            authority = url.netloc.rpartition("@")[2]
            self.host_header = authority if authority.isascii() else authority.encode("idna").decode()
            with _process.mutex:
                host = _process.host(url.hostname or "", url.port or (443 if self.tls else 80))
        except ValueError as error:
            raise OSError("the address is malformed") from error
        addresses = host.look_up(timeout, is_aborted)
        for address in addresses:
            host.doubtful.add(address)
            try:
                self.dial(address, url.hostname, timeout, is_aborted)
                return host.doubtful.discard(address)
            except OSError as error:
                is_final = isinstance(error, ssl.SSLError) or _is_interruption(error)
                if is_final or address == addresses[-1] or is_aborted():
                    raise

    def dial(
        self, address: _Address, name: str | None, timeout: float, is_aborted: Callable[[], bool]
    ) -> None:
        sock = socket.socket(address[0])
        if self.tls is not None:
            sock = self.tls.wrap_socket(sock, server_hostname=name)
        with _process.mutex:
            self.disconnect()
            self.stream = _Stream(sock)
            if is_aborted():
                raise ConnectionAbortedError("cancelled")
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        with _Suppress(OSError, AttributeError):
            # The system then takes an upload only as fast as the link does.
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NOTSENT_LOWAT, 2 * SEND_BYTES)
        sock.settimeout(timeout)
        sock.connect(address[1])

    def encode(self, request: _Request) -> bytes:
        method, target, body, headers = request
        lines = [
            f"{name}: {value.decode('latin-1') if isinstance(value, bytes) else value}"
            for name, value in headers.items()
        ]
        given = {name.lower() for name in headers}
        if "host" not in given:
            lines.append(f"Host: {self.host_header}")
        if "accept-encoding" not in given:
            lines.append("Accept-Encoding: identity")
        if "content-length" not in given:
            lines.append(f"Content-Length: {len(body)}")
        if not REQUEST_LINE.fullmatch(f"{method} {target}"):
            raise InvalidURL
        if LINE_BREAK.search("".join(lines)):
            raise ValueError("a header has a line break")
        return "\r\n".join([f"{method} {target} HTTP/1.1", *lines, "", ""]).encode("latin-1") + body

    def ask_briefly(self, request: _Request) -> bool:
        """Sends a small request, and waits for one tick. Returns whether the whole answer has arrived."""
        assert self.stream is not None
        if len(request.body) + len(request.target) > SEND_BYTES:
            return False
        with _Suppress(OSError, HTTPException):
            message = self.encode(request)
            self.has_asked = True
            self.stream.socket.settimeout(TICK_SECONDS)
            self.stream.socket.sendall(message)
            received = self.stream.socket.recv(READ_BYTES)
            self.whole = _Response.parse_whole(received)
            self.stream.unread = b"" if self.whole else received
        return self.whole is not None

    def ask(self, request: _Request, silence: float) -> _Response:
        assert self.stream is not None
        if self.whole is not None:
            return self.whole
        if not self.has_asked:
            self.stream.socket.settimeout(SILENCE_SECONDS)
            message = self.encode(request)
            buffered_at = _now() + GRACE_SECONDS  # Until then, only buffers may have taken the pieces.
            for start in range(0, len(message), SEND_BYTES):
                self.stream.socket.sendall(message[start : start + SEND_BYTES])
                if _now() > buffered_at:
                    self.progress_at = _now()
        self.stream.socket.settimeout(
            silence + min(len(request.body) / UPLOAD_BYTES_PER_SECOND, BUFFERED_SECONDS_MAX)
        )
        self.stream.read_head()
        self.response = HTTPResponse(cast(socket.socket, self.stream), method=request.method)
        self.response.begin()
        headers = {name.lower(): value for name, value in self.response.getheaders()}
        return _Response(self.response.status, headers, not self.response.will_close)

    def become_idle(self) -> None:
        self.response = None
        self.whole = None
        self.has_asked = False
        self.progress_at = -math.inf
        self.idle_until = _now() + IDLE_SECONDS_MAX

    def read_body(self, is_transfer: bool) -> bytes:
        if self.whole is not None:
            return self.whole.body
        assert self.response is not None
        body = bytearray()
        while piece := self.response.read1(READ_BYTES):
            body += piece
            if is_transfer:
                self.progress_at = _now()
            if len(body) > ANSWER_BYTES_MAX:
                raise OSError(f"the answer has more than {ANSWER_BYTES_MAX} bytes; read fewer keys at once")
        if self.response.length:
            raise OSError("the answer is incomplete")
        return bytes(body)

    def read_lines(self, silence: float) -> list[bytes]:
        """Waits for the next line of a stream, and returns all that are complete."""
        assert self.stream is not None and self.response is not None
        if self.stream.socket.gettimeout() != silence and self.stream.owns_descriptor():
            self.stream.socket.settimeout(silence)
        lines = self.read_to_line_end()
        # Each event is a chunk, and `HTTPResponse` gives one chunk at a time.
        expected = len(lines) + self.stream.peek(self.response.fp).count(b"}\n")
        while len(lines) < expected:
            lines += self.read_to_line_end()
        return lines

    def read_to_line_end(self) -> list[bytes]:
        assert self.response is not None
        while len(self.partial_line) <= ANSWER_BYTES_MAX and (piece := self.response.read1(READ_BYTES)):
            *lines, rest = piece.split(b"\n")
            if lines:
                lines[0] = bytes(self.partial_line) + lines[0]
                self.partial_line = bytearray(rest)
                return lines
            self.partial_line += rest
        raise OSError("the stream has ended")

    def is_usable(self) -> bool:
        """Whether it is idle: the node has neither closed it, nor sent anything."""
        assert self.stream is not None
        if not self.stream.owns_descriptor():
            return False
        try:
            self.stream.socket.settimeout(0)
            self.stream.socket.recv(1)
        except (BlockingIOError, ssl.SSLWantReadError):
            return not self.stream.unread
        except OSError as error:
            if _is_interruption(error):
                raise
        return False

    def interrupt(self) -> None:
        # After a fork, the parent still uses it.
        if self.stream is not None and self.process == os.getpid():
            self.stream.shut_down()

    def disconnect(self) -> None:
        self.interrupt()  # A fork may have a copy, which would keep it open.
        if self.stream is not None:
            self.stream.release()


class _Stream(io.RawIOBase):
    """A socket for `HTTPResponse`, with the bytes that were read ahead. It outlasts each response."""

    def __init__(self, sock: socket.socket) -> None:
        self.socket = sock
        self.unread = b""
        self.is_peeking = False
        self.inode = self.current_inode()
        _process.streams.add(self)

    def __del__(self, is_finalizing: Callable[[], bool] = sys.is_finalizing) -> None:
        if is_finalizing():
            self.socket.detach()  # The modules may be gone, and the system is about to close it.
        else:
            self.release()

    def current_inode(self) -> int | None:
        """What identifies the socket behind the descriptor. None if there is no socket, and on Windows."""
        with _Suppress(OSError):
            status = os.fstat(self.socket.fileno())
            if stat.S_ISSOCK(status.st_mode):
                return status.st_ino
        return None

    def owns_descriptor(self) -> bool:
        """False after the program has closed all descriptors, as a daemon does. The number may be reused."""
        return self.current_inode() == self.inode

    def release(self) -> None:
        """Closes the descriptor of this process. A copy in another process keeps the connection."""
        if not self.owns_descriptor():
            self.socket.detach()
        self.socket.close()
        self.inode = None

    def shut_down(self) -> None:
        """Ends the connection, and wakes the thread that waits for it."""
        if not self.owns_descriptor():
            return
        # The socket's own method is not for other threads if it has TLS, and libraries replace its class.
        with _Suppress(OSError):
            descriptor = _socket.dup(self.socket.fileno())
            try:
                duplicate = _socket.socket(fileno=descriptor)
            except OSError:
                _socket.close(descriptor)  # That of a mock is no socket.
                raise
            with contextlib.closing(duplicate):
                duplicate.shutdown(socket.SHUT_RDWR)

    def read_head(self) -> None:
        """Reads ahead to the end of the final head. `HTTPResponse` accepts a cut head, and most 1xx."""
        while b"HTTP/".startswith(self.unread[:5]):  # `HTTPResponse` refuses any other protocol.
            if end := HEAD_END.search(self.unread):
                if not INFORMATIONAL_LINE.match(self.unread):
                    return
                self.unread = self.unread[end.end() :]
            elif len(self.unread) > HEAD_BYTES_MAX:
                raise OSError(f"the answer's head has more than {HEAD_BYTES_MAX} bytes")
            elif piece := self.socket.recv(READ_BYTES):
                self.unread += piece
            else:
                raise ConnectionResetError("the connection was closed without a complete answer")

    def close(self) -> None:
        pass

    def makefile(self, _: str) -> IO[bytes]:
        return io.BufferedReader(self, READ_BYTES)

    def readable(self) -> bool:
        return True

    def peek(self, reader: io.BufferedReader | None) -> bytes:
        """The bytes that a reader of this stream has buffered. It does not wait for more."""
        self.is_peeking = True
        try:
            return reader.peek() if reader else b""
        finally:
            self.is_peeking = False

    def readinto(self, buffer: Any) -> int | None:
        if self.is_peeking:
            return None
        if not self.unread:
            if not self.owns_descriptor():
                raise ConnectionAbortedError("the program has closed the connection")
            return self.socket.recv_into(buffer)
        piece = self.unread[: len(buffer)]
        self.unread = self.unread[len(piece) :]
        buffer[: len(piece)] = piece
        return len(piece)
