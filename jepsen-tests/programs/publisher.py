"""Keeps a name with hearth.publish, and calls the name server meanwhile.

usage: publisher.py Pyro4|Pyro5 SERVER NAME URI

It exits with a traceback if a call hangs.
"""

import contextlib
import faulthandler
import importlib
import logging
import sys
import time

import hearth

#: Seconds after which a call hangs: the client's timeout for a dead connection, then for the search, and some to spare.
HANG = 30

family, server, name, uri = sys.argv[1:]
logging.basicConfig(format="%(relativeCreated)d ms: %(message)s")
errors = importlib.import_module(f"{family}.errors")
ns = hearth.connect(server, pyro=family)
with hearth.publish(name, uri, ns=hearth.connect(server, pyro=family, timeout=120)):
    while True:
        for call in (lambda: ns.lookup(name), lambda: ns.remove("absent")):
            faulthandler.dump_traceback_later(HANG, exit=True)
            with contextlib.suppress(errors.NamingError, errors.CommunicationError):
                call()
            time.sleep(0.5)
