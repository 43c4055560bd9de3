"""Carries one TCP port each way over a virtio port: from the kubelet to the API server, and back.

usage: relay.py LINE LISTEN_HOST:PORT TARGET_HOST:PORT

LINE is the port's device in the guest, and its socket on the host.
A message is a connection's number, a length, and data.
"""

import itertools
import os
import socket
import struct
import sys
import threading
from contextlib import suppress

listen, target = ((host, int(port)) for host, port in (text.split(":") for text in sys.argv[2:]))
if in_guest := sys.argv[1].startswith("/dev/"):
    line = os.open(sys.argv[1], os.O_RDWR)
else:
    unix = socket.socket(socket.AF_UNIX)
    unix.connect(sys.argv[1])
    line = unix.detach()
reader, writer, lock = os.fdopen(line, "rb"), os.fdopen(os.dup(line), "wb"), threading.Lock()
peers: dict[int, socket.socket] = {}


def send(number: int, data: bytes) -> None:
    with lock:
        writer.write(struct.pack("II", number, len(data)) + data)
        writer.flush()


def pump(number: int) -> None:
    with suppress(OSError):
        while data := peers[number].recv(16384):
            send(number, data)
    send(number, b"")


def add(number: int, peer: socket.socket) -> None:
    peers[number] = peer
    threading.Thread(target=pump, args=[number], daemon=True).start()


def accept(server: socket.socket) -> None:
    # The guest's connections have the odd numbers.
    for number in itertools.count(int(in_guest), 2):
        add(number, server.accept()[0])


threading.Thread(target=accept, args=[socket.create_server(listen)], daemon=True).start()
while head := reader.read(8):
    number, size = struct.unpack("II", head)
    data = reader.read(size)
    if number not in peers:
        peer = socket.socket()
        peer.connect_ex(target)
        add(number, peer)
    with suppress(OSError):
        if data:
            peers[number].sendall(data)
        else:
            peers[number].shutdown(socket.SHUT_WR)
