"""Resolves a URI again and again with the real Pyro4 or Pyro5.

usage: resolver.py Pyro4|Pyro5 URI

Each line of standard output is [TIME, OBJECT]: nanoseconds of the monotonic clock, and the object id of the answer.
"""

import importlib
import json
import sys
import time

family, uri = sys.argv[1:]
pyro = importlib.import_module("Pyro4" if family == "Pyro4" else "Pyro5.api")

while True:
    found = pyro.resolve(uri)
    print(json.dumps([time.monotonic_ns(), found.object]))
    time.sleep(0.02)
