"""Records what happens on all hosts, in one order and on one clock. It asks Keva nothing."""

import contextlib
import selectors
import socket
import struct
import threading
import time
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Literal

ADDRESSES = {"floating-address": "192.0.2.100", "keepalived": "192.0.2.200"}
PROBE_SECONDS = 0.02
RESPONDER_PORT = 7

# From linux/netlink.h and linux/rtnetlink.h.
SOL_NETLINK = 270
NETLINK_LISTEN_ALL_NSID = 8
RTMGRP_IPV4_IFADDR = 0x10
RTM_NEWADDR = 20
# The type of the message, the index of the interface, and the first attribute, which is the address.
ADDRESS_MESSAGE = struct.Struct("=4xH14xI4x4s")

Kind = Literal["takes", "drops", "answers", "off", "freezes", "wakes", "fault", "repaired"]


@dataclass(frozen=True)
class Event:
    at: float
    host: str
    kind: Kind
    subject: str


def clock_time(at: float) -> str:
    return time.strftime("%H:%M:%S", time.gmtime(at)) + f".{int(at % 1 * 1000):03}"


class Observer:
    def __init__(self, socket_path: Path, log: Path) -> None:
        self.events: list[Event] = []
        # The host of each interface index.
        self.interfaces: dict[int, str] = {}
        # The host that answered last at each address.
        self.answering: dict[str, str] = {}
        self.programs: dict[socket.socket, list[str]] = {}
        self.log = log.open("w", buffering=1)
        self.mutex = threading.Lock()
        self.selector = selectors.DefaultSelector()

        # One socket for all namespaces keeps the kernel's order, so no overlap is too short to be seen.
        kernel = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, socket.NETLINK_ROUTE)
        kernel.setsockopt(SOL_NETLINK, NETLINK_LISTEN_ALL_NSID, 1)
        kernel.bind((0, RTMGRP_IPV4_IFADDR))
        self.selector.register(kernel, selectors.EVENT_READ, self.read_address)

        listener = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        # The whole path may be too long for a socket.
        with contextlib.chdir(socket_path.parent):
            listener.bind(socket_path.name)
        socket_path.chmod(0o666)
        listener.listen()
        self.selector.register(listener, selectors.EVENT_READ, self.accept)

        self.probes = {subject: socket.socket(type=socket.SOCK_DGRAM) for subject in ADDRESSES}
        for subject, probe in self.probes.items():
            self.selector.register(probe, selectors.EVENT_READ, partial(self.read_answer, subject))
        self.thread = threading.Thread(target=self.run, daemon=True)
        self.thread.start()

    def record(self, host: str, kind: Kind, subject: str = "") -> None:
        with self.mutex:
            event = Event(time.time(), host, kind, subject)
            self.events.append(event)
            print(clock_time(event.at), host, kind, subject, file=self.log)

    def find(self, kind: Kind, subject: str, since: float = 0) -> list[Event]:
        recent = (event for event in self.events if event.at >= since)
        return [event for event in recent if event.kind == kind and event.subject == subject]

    def run(self) -> None:
        while True:
            for subject, probe in self.probes.items():
                # The buffer fills while no host has the address.
                with contextlib.suppress(OSError):
                    probe.sendto(b"?", socket.MSG_DONTWAIT, (ADDRESSES[subject], RESPONDER_PORT))
            probe_at = time.monotonic() + PROBE_SECONDS
            while time.monotonic() < probe_at:
                for key, _ in self.selector.select(probe_at - time.monotonic()):
                    key.data(key.fileobj)

    def read_address(self, kernel: socket.socket) -> None:
        message_type, index, changed = ADDRESS_MESSAGE.unpack_from(kernel.recv(4096))
        host = self.interfaces.get(index)
        for subject, address in ADDRESSES.items():
            if host and address == socket.inet_ntoa(changed):
                self.record(host, "takes" if message_type == RTM_NEWADDR else "drops", subject)

    def read_answer(self, subject: str, probe: socket.socket) -> None:
        host = probe.recv(64).decode()
        if self.answering.get(subject) != host:
            self.answering[subject] = host
            self.record(host, "answers", subject)

    def accept(self, listener: socket.socket) -> None:
        self.selector.register(listener.accept()[0], selectors.EVENT_READ, self.read_program)

    def read_program(self, program: socket.socket) -> None:
        words = program.recv(64).decode().split()
        if words:
            self.programs[program] = words
            self.record(words[0], "takes", words[1])
            return
        if program in self.programs:
            host, subject = self.programs.pop(program)
            self.record(host, "drops", subject)
        self.selector.unregister(program)
        program.close()
