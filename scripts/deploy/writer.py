"""Registers a new name each second until the file `enough` exists, and then counts the failed and the lost ones."""

import os
import sys
import time

import Pyro5.api
import Pyro5.errors


def connect(host: str) -> Pyro5.api.Proxy:
    proxy = Pyro5.api.Proxy(f"PYRO:Pyro.NameServer@{host}:9090")
    proxy._pyroTimeout = 30
    return proxy


def main(host: str) -> None:
    prefix = f"roll.{time.time_ns()}."
    times: list[float] = []
    acknowledged: set[str] = set()
    while not os.path.exists("enough"):
        start, name = time.monotonic(), f"{prefix}{len(times)}"
        try:
            with connect(host) as ns:
                ns.register(name, "PYRO:x@bench:1")
            acknowledged.add(name)
        except Pyro5.errors.PyroError as error:
            print(time.strftime("%X"), error)
        times.append(time.monotonic() - start)
        time.sleep(1)
    with connect(host) as ns:
        lost = acknowledged - set(ns.list(prefix=prefix))
    failed_count = len(times) - len(acknowledged)
    print(f"{failed_count} of {len(times)} writes failed, {len(lost)} were lost; the longest took {max(times):.1f} s")


if __name__ == "__main__":
    main(sys.argv[1])
