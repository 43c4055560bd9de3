"""A client of a name server that uses the real Pyro4 or Pyro5, and is controlled line by line.

usage: pyro_client.py Pyro4|Pyro5 SECONDS

Each line of standard input is a JSON object. Standard output has one line with the answer to each:

    {"do": "locate"}                                searches as Pyro does; the answer is the URI
    {"do": "locate", "host": h, "port": p}          connects to this name server
    {"do": "locate", .., "keep": true}              and keeps the proxy after errors, as most programs do
    {"do": "register", "name": n, "uri": u, "tags": [..], "safe": false}
    {"do": "set_metadata", "name": n, "tags": [..]}
    {"do": "lookup", "name": n}                     the answer is [uri, [tags]]
    {"do": "remove", "name": n}                     the answer is a number
    {"do": "list", "prefix": p}                     the answer is {name: [uri, [tags]]}

    {"ok": value}        the answer of the name server
    {"raised": text}     the exception of the name server
    {"unsent": text}     the request was not sent, because there is no connection
    {"lost": text}       the connection was lost after the request was sent

SECONDS is Pyro's limit on the time for an answer. Any other exception is a bug and ends the program.
"""

import json
import select
import sys

FAMILY, TIMEOUT = sys.argv[1], float(sys.argv[2])

if FAMILY == "Pyro4":
    import Pyro4
    import Pyro4.errors as errors
    from Pyro4 import config, locateNS as locate_ns
else:
    import Pyro5.errors as errors
    from Pyro5 import config
    from Pyro5.api import locate_ns

config.COMMTIMEOUT = TIMEOUT
# Neither this program nor Pyro may retry a request.
config.MAX_RETRIES = 0

proxy = None
keeps = False


def leave():
    global proxy
    if proxy is not None and not keeps:
        proxy._pyroRelease()
        proxy = None


def locate(host=None, port=None, keep=False):
    global proxy, keeps
    leave()
    try:
        proxy = locate_ns() if host is None else locate_ns(host, port, broadcast=False)
        proxy._pyroBind()
    except (errors.PyroError, OSError) as error:
        leave()
        return {"unsent": words(error)}
    keeps = keep
    return {"ok": str(proxy._pyroUri)}


def has_ended():
    """Returns true if the server has closed the idle connection."""
    connection = proxy._pyroConnection
    return connection is None or bool(select.select([connection.sock], [], [], 0)[0])


def call(do, **arguments):
    if keeps:
        # Pyro would do this within the call, whose error would not tell whether the request was sent.
        try:
            proxy._pyroBind()
        except (errors.CommunicationError, OSError) as error:
            return {"unsent": words(error)}
    elif proxy is None or has_ended():
        leave()
        return {"unsent": "there is no connection"}
    try:
        return {"ok": CALLS[do](**arguments)}
    except errors.NamingError as error:
        return {"raised": str(error)}
    except (errors.CommunicationError, OSError) as error:
        leave()
        return {"lost": words(error)}


def words(error):
    return "%s: %s" % (type(error).__name__, error)


def entry(found):
    uri, tags = found
    return [str(uri), sorted(tags or [])]


CALLS = {
    "register": lambda name, uri, tags, safe: proxy.register(name, uri, safe=safe, metadata=tags),
    "set_metadata": lambda name, tags: proxy.set_metadata(name, tags),
    "lookup": lambda name: entry(proxy.lookup(name, return_metadata=True)),
    "remove": lambda name: proxy.remove(name),
    "list": lambda prefix: {
        name: entry(found) for name, found in proxy.list(prefix=prefix, return_metadata=True).items()
    },
}

for line in sys.stdin:
    asked = json.loads(line)
    answer = locate(**{k: v for k, v in asked.items() if k != "do"}) if asked["do"] == "locate" else call(**asked)
    print(json.dumps(answer), flush=True)
