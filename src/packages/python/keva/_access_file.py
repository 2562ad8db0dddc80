"""Reads the token, the nodes and the CA from an access file, and again when it changes."""

from __future__ import annotations

import base64
import os
import re
import ssl
import stat
import time
import weakref
from collections.abc import Sequence
from typing import TYPE_CHECKING

from ._limits import DEFAULT_PORT
from ._threads import _Suppress

if TYPE_CHECKING:
    from ._client import Keva


ACCESS_FILE_BYTES_MAX = 1 << 20
FILE_CLOCK_SECONDS = 2  # Two changes within this time may leave a file with the same times.
OWN_CA_NAME = rb"\x55\x04\x03\x0c\x15Keva cluster [0-9a-f]{8}"  # The common name, in DER.

_OWN_CONTEXTS: weakref.WeakSet[ssl.SSLContext] = weakref.WeakSet()


class _AccessFile:
    """The credentials, as a configuration file of curl. Its comments hold the nodes and the cluster's CA."""

    def __init__(self, path: str, nodes: Sequence[str]) -> None:
        if "\n" in path or "bearer " in path.lower():
            raise ValueError("give the path of the access file, not its content")
        self.path = path
        self.nodes = _split_list(nodes) if isinstance(nodes, str) else nodes
        self.content: bytes | None = None
        self.text = ""
        self.stamp: tuple[int, ...] = ()

    def load_into(self, keva: Keva) -> None:
        status = os.stat(self.path)
        stamp = (status.st_ino, status.st_size, status.st_mtime_ns, status.st_ctime_ns)
        if stamp == self.stamp:
            return
        if self.content is not None and not stat.S_ISREG(status.st_mode):
            return  # A pipe can be read only once.
        with open(self.path, "rb") as file:
            content = file.read(ACCESS_FILE_BYTES_MAX)
        if content == self.content:
            if time.time() > max(status.st_mtime, status.st_ctime) + FILE_CLOCK_SECONDS:
                self.stamp = stamp
            return
        encoding = "utf-16" if content.startswith((b"\xff\xfe", b"\xfe\xff")) else "utf-8-sig"
        text = "\n".join(line.strip() for line in content.decode(encoding, "replace").splitlines())
        headers = _authorization(self.token(text))
        pins = _option(text, "pinnedpubkey")
        tls = self.tls(text)
        listed = _notes(text, "endpoint") or _notes(text, "nodes") or [""]
        nodes = self.nodes or _split_list(listed[-1])
        if not nodes and self.content is not None:
            nodes = keva.nodes
        # Without a pinned key, a node on this host may have no certificate.
        keva.nodes = [
            _node_url(node, "http" if not pins and _is_loopback(node) else "https")
            for node in nodes or ["127.0.0.1"]
        ]
        keva.headers = {**keva.headers, **headers}
        keva.tls = tls
        self.content = content
        self.text = text

    def token(self, text: str) -> str:
        for header in _option(text, "header|H"):
            if bearer := re.fullmatch(r"authorization:\s*bearer\s+(\S+)\s*", header, re.IGNORECASE):
                return bearer[1]
        tokens = [user.partition(":")[2] for user in _option(text, "user|u")] + _option(text, "oauth2-bearer")
        if not tokens or not tokens[-1]:
            raise ValueError(f"{self.path}: there is no token in it; create the file with keva access add")
        return tokens[-1]

    def tls(self, text: str) -> ssl.SSLContext:
        pins = _option(text, "pinnedpubkey")
        # With a pinned key, only that key's CA counts. Without one, the system's CAs count too.
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT) if pins else ssl.create_default_context()
        authorities = []
        for note in _notes(text, "ca"):
            pin, _, certificate = note.partition(" ")
            if not pins or f"sha256//{pin}" in pins[-1].split(";"):
                with _Suppress(ValueError, ssl.SSLError):
                    authority = base64.b64decode(certificate)
                    tls.load_verify_locations(cadata=authority)
                    authorities.append(authority)
        if pins and not authorities:
            advice = "update the file with keva access add"
            raise ValueError(f"{self.path}: the line '# keva-ca' is missing or damaged; {advice}")
        # The cluster's own CA signs only its nodes, so their names add nothing. Any other CA signs strangers.
        if pins and all(re.search(OWN_CA_NAME, authority) for authority in authorities):
            tls.check_hostname = False
        return _own(tls)


def _own(tls: ssl.SSLContext) -> ssl.SSLContext:
    """Prepares a context that the client has created."""
    # Otherwise OpenSSL 3 writes an alert to a socket that was shut down, which raises SIGPIPE.
    tls.options |= getattr(ssl, "OP_IGNORE_UNEXPECTED_EOF", 0)
    _OWN_CONTEXTS.add(tls)
    return tls


def _option(text: str, names: str) -> list[str]:
    found = re.findall(
        rf'^-*(?:{names})[ \t=:]+(?:"([^"\n]*)"|([^"\n]+?)(?:[ \t]+#.*)?$)', text, re.MULTILINE
    )
    return [quoted or bare for quoted, bare in found]


def _notes(text: str, name: str) -> list[str]:
    return re.findall(rf"^#[ \t]*keva-{name}[ \t]*[:=][ \t]*(.+)$", text, re.MULTILINE)


def _split_list(text: str) -> list[str]:
    return text.replace(",", " ").split()


def _is_loopback(node: str) -> bool:
    return re.fullmatch(r"(localhost|127(\.\d+){3}|\[::1\])(:\d+)?/?", node) is not None


def _node_url(node: str, scheme: str) -> str:
    parts = re.fullmatch(r"(?:(https?)://)?([\w.-]+|\[[\w:.%]+\])(?::(\d{1,5}))?/?", node)
    if parts is None or int(parts[3] or 0) > 0xFFFF:
        raise ValueError("a node must be HOST, HOST:PORT, http://HOST:PORT or https://HOST:PORT")
    return f"{parts[1] or scheme}://{parts[2]}:{parts[3] or DEFAULT_PORT}"


def _authorization(token: str) -> dict[str, str]:
    # The error of http.client would show the token.
    if not re.fullmatch(r"[ -~]*", token.strip()):
        raise ValueError("a token is one line of ASCII; for an access file, use Keva.from_access_file")
    return {"Authorization": f"Bearer {token.strip()}"} if token else {}
