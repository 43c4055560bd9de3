"""The names of the measured registries, and the quickest way to register them."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from itertools import islice
from typing import Any

import Pyro4
import Pyro5.api

BATCH_LEN = 1000
#: The tag of all names, and that of the first 20.
COMMON_TAG, RARE_TAG = "instrument", "crate-0"

#: A method, its arguments and its keyword arguments.
Call = tuple[str, Sequence[Any], dict[str, Any]]


def name(number: int) -> str:
    """Half of the names begin with `east.`. Their order has nothing to do with that of their numbers."""
    return f"{'west' if number % 2 else 'east'}.hall{number // 2 % 50:02}.probe-{number * 2654435761 % 16**7:07x}"


def uri(number: int) -> str:
    return f"PYRO:obj_{number:08}@host{number % 500}.example.org:{40000 + number % 1000}"


def tags(number: int) -> list[str]:
    return [COMMON_TAG, name(number)[:4], f"crate-{number // 20}"]


def stock_proxy(pyro: str, endpoint: str, serializer: str = "marshal", target: str = "Pyro.NameServer") -> Any:
    proxy = (Pyro4.Proxy if pyro == "Pyro4" else Pyro5.api.Proxy)(f"PYRO:{target}@{endpoint}")
    proxy._pyroSerializer = serializer
    return proxy


def run_batch(proxy: Any, calls: Sequence[Call]) -> list[Any]:
    """Returns the results, and raises the exception that has ended the batch."""
    results: list[Any] = proxy._pyroInvokeBatch(calls)
    if hasattr(results[-1], "raiseIt"):
        results[-1].raiseIt()
    return results


def register(pyro: str, endpoint: str, numbers: Iterable[int], prefix: str = "") -> None:
    calls: Iterator[Call] = (("register", (prefix + name(it), uri(it), False, tags(it)), {}) for it in numbers)
    # The marshal of Pyro5 cannot send a batch.
    with stock_proxy(pyro, endpoint, "msgpack") as proxy:
        while batch := list(islice(calls, BATCH_LEN)):
            run_batch(proxy, batch)
