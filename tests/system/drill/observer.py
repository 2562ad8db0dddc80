"""Records what happens on all hosts, in one order and on one clock. It asks Keva nothing."""

import contextlib
import selectors
import socket
import struct
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Literal

from subjects import ADDRESSES

SUBJECTS = {address: subject for subject, address in ADDRESSES.items()}
PROBE_SECONDS = 0.02
RESPONDER_PORT = 7

# From linux/netlink.h and linux/rtnetlink.h.
SOL_NETLINK = 270
NETLINK_LISTEN_ALL_NSID = 8
RTMGRP_IPV4_IFADDR = 0x10
RTMGRP_IPV6_IFADDR = 0x100
RTM_NEWADDR = 20
# The type of the message, the family, the index of the interface, and the length of the first attribute.
# That attribute is the address, and its length includes its header.
ADDRESS_MESSAGE = struct.Struct("=4xH10xB3xIH2x")
ATTRIBUTE_HEADER_BYTES = 4

Kind = Literal[
    "takes", "drops", "answers", "off", "freezes", "wakes", "suspends", "resumes", "fault", "repaired", "says"
]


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
        # Each floating address that is present, with the index of its interface.
        self.present: set[tuple[int, str]] = set()
        # The host that answered last at each address.
        self.answering: dict[str, str] = {}
        self.programs: dict[socket.socket, list[str]] = {}
        # For subjects that send no events: a function that tells whether a host has one, by host and subject.
        self.sensors: dict[tuple[str, str], Callable[[], bool]] = {}
        self.sensed: set[tuple[str, str]] = set()
        self.log = log.open("w", buffering=1)
        self.mutex = threading.Lock()
        self.selector = selectors.DefaultSelector()

        # One socket for all namespaces keeps the kernel's order, so no overlap is too short to be seen.
        kernel = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, socket.NETLINK_ROUTE)
        kernel.setsockopt(SOL_NETLINK, NETLINK_LISTEN_ALL_NSID, 1)
        kernel.bind((0, RTMGRP_IPV4_IFADDR | RTMGRP_IPV6_IFADDR))
        self.selector.register(kernel, selectors.EVENT_READ, self.read_address)

        listener = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        # The whole path may be too long for a socket.
        with contextlib.chdir(socket_path.parent):
            listener.bind(socket_path.name)
        socket_path.chmod(0o666)
        listener.listen()
        self.selector.register(listener, selectors.EVENT_READ, self.accept)

        self.probes: dict[str, socket.socket] = {}
        for subject, address in ADDRESSES.items():
            probe = socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET, socket.SOCK_DGRAM)
            self.probes[subject] = probe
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
            self.read_sensors()
            for subject, probe in self.probes.items():
                # The buffer fills while no host has the address.
                with contextlib.suppress(OSError):
                    probe.sendto(b"?", socket.MSG_DONTWAIT, (ADDRESSES[subject], RESPONDER_PORT))
            probe_at = time.monotonic() + PROBE_SECONDS
            while time.monotonic() < probe_at:
                for key, _ in self.selector.select(probe_at - time.monotonic()):
                    key.data(key.fileobj)

    def read_sensors(self) -> None:
        sensed = set()
        for place, sensor in list(self.sensors.items()):
            # A sensor's file is gone while its unit or its host is off.
            with contextlib.suppress(OSError):
                if sensor():
                    sensed.add(place)
        for host, subject in self.sensed - sensed:
            self.record(host, "drops", subject)
        for host, subject in sensed - self.sensed:
            self.record(host, "takes", subject)
        self.sensed = sensed

    def read_address(self, kernel: socket.socket) -> None:
        message = kernel.recv(4096)
        message_type, family, index, length = ADDRESS_MESSAGE.unpack_from(message)
        packed = message[ADDRESS_MESSAGE.size :][: length - ATTRIBUTE_HEADER_BYTES]
        host = self.interfaces.get(index)
        subject = SUBJECTS.get(socket.inet_ntop(family, packed))
        if not host or not subject:
            return

        if message_type != RTM_NEWADDR:
            self.present.discard((index, subject))
            self.record(host, "drops", subject)
        # The kernel reports each new lifetime like a new address.
        elif (index, subject) not in self.present:
            self.present.add((index, subject))
            self.record(host, "takes", subject)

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
