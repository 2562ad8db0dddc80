#!/usr/bin/python3 -IS
"""A guest's service for plain files. It stores each datagram as a file, and answers after the sync."""

import os
import socket

PORT = 9000
DIRECTORY = "/data/spool"


def main() -> None:
    os.chdir(DIRECTORY)
    directory = os.open(".", os.O_RDONLY)
    server = socket.socket(type=socket.SOCK_DGRAM)
    server.bind(("", PORT))
    while True:
        name, client = server.recvfrom(64)
        with open(name, "wb", buffering=0) as file:
            file.write(name + b"\n")
            os.fsync(file)
        os.fsync(directory)
        server.sendto(name, client)


if __name__ == "__main__":
    main()
