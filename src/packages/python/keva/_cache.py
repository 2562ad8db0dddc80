"""The cache file of a mapping: a line with a checksum, and a line of JSON. Node.js has the same format."""

from __future__ import annotations

import json
import os
import stat
import threading
import uuid
import zlib

from ._encoding import _decode_value, _encode_value
from ._errors import _log
from ._snapshot import _Keys
from ._threads import _is_interruption, _Suppress

CACHE_MAGIC = b"keva-mapping-cache "
CACHE_BYTES_MAX = 500 << 20
WRITABLE_BY_OTHERS = 0o022  # By the group, or by all users.
READABLE_BY_OTHERS = 0o044
PRIVATE_MODE = 0o600
# An open follows no symbolic link, and does not block on a named pipe. Windows has neither flag.
CAREFUL_FLAGS = getattr(os, "O_NOFOLLOW", 0) | getattr(os, "O_NONBLOCK", 0)


class _Cache:
    """Loads and saves the last keys of a mapping. A problem with the file is only a warning."""

    def __init__(self, path: str | os.PathLike[str], prefix: str) -> None:
        self.path = os.path.abspath(path)
        self.prefix = prefix
        self.saved: _Keys | None = None
        self.is_foreign = False  # The user may need that file, so it is never overwritten.
        self.has_warned = False
        self.mutex = threading.RLock()  # Held during a save.

    def load(self) -> _Keys | None:
        try:
            self.saved = self.decode(self.read())
        except FileNotFoundError:
            pass
        except (OSError, ValueError) as error:
            if _is_interruption(error):
                raise
            self.is_foreign = isinstance(error, OSError)
            advice = (
                "remove it, or name another file" if self.is_foreign else "the next values will replace it"
            )
            _log.warning("cannot use the cache %s: %s; %s", self.path, error, advice)
        return self.saved

    def read(self) -> bytes:
        """Raises OSError for a file that is not a cache, and ValueError for a cache that may be forged."""
        with open(self.path, "rb", opener=_open_privately) as file:
            status = os.fstat(file.fileno())
            if not stat.S_ISREG(status.st_mode) or status.st_size > CACHE_BYTES_MAX:
                raise OSError("it is not the cache of a mapping")
            content = file.read(status.st_size)
        # A crash can leave a part of the file, or zeros.
        if not CACHE_MAGIC.startswith(content[: len(CACHE_MAGIC)]) and any(content):
            raise OSError("it is not the cache of a mapping")
        if hasattr(os, "geteuid") and (status.st_uid != os.geteuid() or status.st_mode & WRITABLE_BY_OTHERS):
            raise ValueError("another user can write it")
        if status.st_mode & READABLE_BY_OTHERS:
            with _Suppress(OSError):  # The file system may be read-only.
                os.chmod(self.path, PRIVATE_MODE)
        return content

    def decode(self, content: bytes) -> _Keys:
        header, _, body = content.partition(b"\n")
        if header != _cache_header(body):
            raise ValueError("it is damaged")
        fields = json.loads(body)
        if fields["prefix"] != self.prefix:
            raise ValueError(f'it is for the prefix "{fields["prefix"]}", and each prefix needs its own file')
        return _Keys(fields["revision"], {item["key"]: _decode_value(item) for item in fields["keys"]})

    def encode(self, keys: _Keys) -> bytes:
        items = [_encode_value({"key": key, "value": value}) for key, value in keys.values.items()]
        fields = {"prefix": self.prefix, "revision": keys.revision, "keys": items}
        body = json.dumps(fields).encode() + b"\n"
        return _cache_header(body) + b"\n" + body

    def save(self, keys: _Keys) -> bool:
        """Returns False if the save must be tried again."""
        if self.is_foreign or keys == self.saved:
            return True
        try:
            self.replace(self.encode(keys))
        except OSError as error:
            if _is_interruption(error):
                raise
            self.discard_if_outdated(keys)
            if not self.has_warned:
                advice = "fix that, or these values may be missing in an outage"
                _log.warning("cannot write the cache %s: %s; %s", self.path, error, advice)
            self.has_warned = True
            return False
        self.saved = keys
        self.has_warned = False
        return True

    def replace(self, content: bytes) -> None:
        if len(content) > CACHE_BYTES_MAX:
            raise OSError(f"it would have more than {CACHE_BYTES_MAX} bytes")
        # Several processes may share the cache.
        temporary = f"{self.path}.{uuid.uuid4().hex}.part"
        try:
            with open(temporary, "xb", opener=_open_privately) as file:
                file.write(content)
                file.flush()
                os.fsync(file.fileno())
            os.replace(temporary, self.path)
        except BaseException:
            with _Suppress(OSError):
                os.remove(temporary)
            raise
        with _Suppress(OSError):  # Not every system can sync a folder.
            _sync_file(os.path.dirname(self.path), os.O_RDONLY)

    def discard_if_outdated(self, keys: _Keys) -> None:
        """Empties the file, so that an outage brings no older values back. Its folder may be read-only."""
        if self.saved is not None and self.saved.values != keys.values:
            with _Suppress(OSError):
                _sync_file(self.path, os.O_WRONLY | os.O_TRUNC | CAREFUL_FLAGS)
                self.saved = None


def _cache_header(body: bytes) -> bytes:
    return CACHE_MAGIC + b"1 %08x" % zlib.crc32(body)


def _open_privately(path: str, flags: int) -> int:
    return os.open(path, flags | CAREFUL_FLAGS, PRIVATE_MODE)


def _sync_file(path: str, flags: int) -> None:
    descriptor = os.open(path, flags)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
