"""Tests that this host's node serves right lookups while it draws clients, by a broadcast's answer or by `/readyz`.

It prints a line for each round that fails, and exits after some good ones in a row. It runs on the node's own host, so
that no firewall is in its way, and the node does not take it for a client that has arrived from another machine.
"""

import argparse
import importlib
import os
import socket
import sys
import time
from http.client import HTTPConnection

GOOD_ROUNDS = 4
BROADCAST_PORT, HTTP_PORT = 9091, 9093

parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("family", choices=["Pyro4", "Pyro5"])
parser.add_argument("--known", nargs="+", required=True, help="names that the node must have")
parser.add_argument("--unknown", required=True, help="a name that it must not have")
parser.add_argument("--linearizable", action="store_true", help="fail at the first wrong answer")
parser.add_argument("--sound", action="store_true", help="the node must draw clients in both ways")
options = parser.parse_args()
pyro = importlib.import_module("Pyro4" if options.family == "Pyro4" else "Pyro5.api")
errors = importlib.import_module(f"{options.family}.errors")
pyro.config.COMMTIMEOUT = 10
host = socket.gethostname()


def answers_broadcast() -> bool:
    with socket.socket(type=socket.SOCK_DGRAM) as line:
        line.settimeout(5 if options.sound else 0.5)
        line.sendto(b"GET_NSURI", (host, BROADCAST_PORT))
        try:
            return line.recv(100).startswith(b"PYRO:")
        except OSError:
            return False


def is_ready() -> bool:
    connection = HTTPConnection(host, HTTP_PORT, timeout=5)
    try:
        connection.request("GET", "/readyz")
        return connection.getresponse().status == 200
    except OSError:
        return False
    finally:
        connection.close()


def has(name: str) -> bool:
    with pyro.Proxy(f"PYRO:Pyro.NameServer@{host}:9090") as ns:
        if key := os.environb.get(b"PYRO_HMAC_KEY"):
            ns._pyroHmacKey = key
        try:
            return bool(ns.lookup(name).object == name.removeprefix("lab."))
        except errors.NamingError as error:
            if "unknown name" in str(error):
                return False
            raise


def complaint() -> str | None:
    ways = ["broadcasts"] * answers_broadcast() + ["/readyz"] * is_ready()
    answers = f"answers {' and '.join(ways) or 'nothing'}"
    if options.sound and len(ways) < 2:
        return f"is sound, but only {answers}"
    if not ways:
        return None
    try:
        wrong = [f"lacks {name}" for name in options.known if not has(name)]
        wrong += [f"has {options.unknown}"] * has(options.unknown)
    except (errors.PyroError, OSError) as error:
        return f"{answers}, but fails with {type(error).__name__}: {error}"
    text = f"{answers}, but {' and '.join(wrong)}" if wrong else None
    if text and options.linearizable:
        sys.exit(text)
    return text


good = 0
while good < GOOD_ROUNDS:
    time.sleep(0.5)
    good += 1
    if found := complaint():
        print(found, flush=True)
        good = 0
