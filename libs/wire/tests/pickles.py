"""The Python side of `pickles.rs`: random values as pickles, and what Python reads from Hearth's pickles.

    pickles.py write SEED COUNT     prints one JSON object a pickle: `by`, `payload`, `shown`
    pickles.py read                 takes `by` and `payload`, one JSON object a line, and prints `shown`, `traceback`
"""

import collections
import datetime
import decimal
import json
import pickle
import random
import sys
import uuid

import cloudpickle
import dill
import Pyro4.core
import Pyro4.errors
import Pyro4.futures
import Pyro4.util

PICKLERS = {"pickle": pickle, "dill": dill, "cloudpickle": cloudpickle}
TEXTS = ["", "a", "PYRO:o@h:1", "it's", 'q"', "\\n", "line\n", "\r\0\x1a", "é", "日本", "\U0001f600", "\ud800x", "\\u0041"]


def shown(value):
    """`repr()` as Hearth's tests write it: sets in order, objects without address."""
    kind = type(value)
    if kind is Pyro4.core.URI:
        return f"<URI; {value.asString()}>"
    if kind in (tuple, list):
        items = ", ".join(map(shown, value))
        return f"[{items}]" if kind is list else f"({items},)" if len(value) == 1 else f"({items})"
    if kind in (set, frozenset) and value:
        items = "{" + ", ".join(sorted(map(shown, value))) + "}"
        return items if kind is set else f"frozenset({items})"
    if kind in (dict, collections.OrderedDict):
        return "{" + ", ".join(f"{shown(key)}: {shown(item)}" for key, item in value.items()) + "}"
    if kind is bytearray:
        return repr(bytes(value))
    if isinstance(value, BaseException):
        return f"{kind.__name__}({', '.join(map(shown, value.args))})"
    if kind.__module__ in ("datetime", "decimal"):
        return f"<{kind.__module__}.{kind.__name__} object>"
    if kind.__module__ in ("uuid", "Pyro4.core", "Pyro4.futures"):
        return f"<{kind.__name__} object>"
    return repr(value)


def number(rng):
    return rng.choice([
        # No `Ellipsis`: dill pickles it as a call of `eval`, which Hearth refuses.
        lambda: rng.choice([None, True, False]),
        lambda: rng.randrange(-300, 300),
        lambda: rng.choice([-1, 1]) * rng.getrandbits(rng.choice([8, 16, 31, 32, 63, 64, 65, 300, 2100])),
        lambda: rng.uniform(-10, 10) * 10.0 ** rng.randrange(-300, 300),
        lambda: rng.choice([0.0, -0.0, 1e16, 1e-5, float("inf"), float("-inf"), float("nan")]),
    ])()


def text(rng):
    if rng.random() < 0.5:
        return rng.choice(TEXTS)
    # Characters that are printable, or not, in every version of Unicode.
    ranges = [range(0x80), range(0x180), range(0x4E00, 0x9FA5), range(0x1F600, 0x1F640)]
    return "".join(chr(rng.choice(rng.choice(ranges))) for _ in range(rng.choice([3, 3, 3, 9, 260])))


def hashable(rng):
    return rng.choice([
        lambda: text(rng),
        lambda: rng.randrange(-9, 999),
        lambda: tuple(text(rng) for _ in range(rng.randrange(3))),
        lambda: bytes(rng.randrange(256) for _ in range(rng.randrange(5))),
    ])()


def leaf(rng):
    return rng.choice([
        lambda: number(rng),
        lambda: text(rng),
        lambda: hashable(rng),
        lambda: bytearray(rng.randrange(256) for _ in range(rng.randrange(5))),
        lambda: complex(rng.randrange(-9, 9), rng.randrange(1, 9) / 8),
        lambda: Pyro4.core.URI(rng.choice(["PYRO:o@h:1", "PYRO:o@./u:/x.sock", "PYRO:o@[::1]:5", "PYRONAME:n", "PYROMETA:a"])),
        lambda: rng.choice([ValueError, KeyError, OSError, Pyro4.errors.NamingError])(text(rng)),
        lambda: Pyro4.futures._ExceptionWrapper(Pyro4.errors.NamingError(text(rng))),
        lambda: Pyro4.core.Proxy("PYRO:o@h:1"),
        lambda: datetime.datetime(rng.randrange(1, 9999), 2, 3, 4, 5, 6, 7, rng.choice([None, datetime.timezone.utc])),
        lambda: rng.choice([datetime.date(2020, 2, 3), datetime.time(4, 5), datetime.timedelta(1, 2, 3)]),
        lambda: rng.choice([decimal.Decimal("1.5"), uuid.UUID(int=rng.getrandbits(128))]),
    ])()


def value(rng, depth, made):
    """Any value. `made` holds earlier parts, which it may refer to again."""
    if made and rng.random() < 0.1:
        return rng.choice(made)
    if depth == 0 or rng.random() < 0.3:
        new = leaf(rng)
    else:
        count = rng.choice([0, 1, 2, 3, 4, 9])
        items = [value(rng, depth - 1, made) for _ in range(count)]
        new = rng.choice([
            lambda: items,
            lambda: tuple(items),
            lambda: {hashable(rng): item for item in items},
            lambda: collections.OrderedDict((hashable(rng), item) for item in items),
            lambda: {hashable(rng) for _ in items},
            lambda: frozenset(hashable(rng) for _ in items),
        ])()
    made.append(new)
    return new


def write(seed, count):
    rng = random.Random(seed)
    for _ in range(count):
        new = value(rng, 4, [])
        expected = shown(new)
        for name, pickler in PICKLERS.items():
            for protocol in range(pickle.HIGHEST_PROTOCOL + 1):
                payload = pickler.dumps(new, protocol).hex()
                print(json.dumps({"by": f"{name} {protocol}", "payload": payload, "shown": expected}))


def read():
    for line in sys.stdin:
        request = json.loads(line)
        payload = bytes.fromhex(request["payload"])
        loaded = PICKLERS[request["by"]].loads(payload)
        # Pyro's own way to read a reply gives the same.
        assert shown(Pyro4.util.get_serializer(request["by"]).loads(payload)) == shown(loaded)
        print(json.dumps({"shown": shown(loaded), "traceback": getattr(loaded, "_pyroTraceback", None)}))


if __name__ == "__main__":
    if sys.argv[1] == "write":
        write(int(sys.argv[2]), int(sys.argv[3]))
    else:
        read()
