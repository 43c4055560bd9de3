"""Nodes with the page, and changes of their names over HTTP."""

import json
import os
import time
import urllib.error
import urllib.parse
import urllib.request

import hearth
from lab.processes import reserved_port

# The longest time in seconds that a node may take to start, on a busy machine.
START_SECONDS_MAX = 120


class Node(hearth.Server):
    """A process of hearthd. It can be killed and started again on the same ports."""

    def __init__(self, arguments=(), token=None):
        self.token = token
        port, http = reserved_port(), reserved_port()
        self.url = "http://127.0.0.1:%d/" % http
        self.pyro_port = str(port)
        environment = {name: value for name, value in os.environ.items() if not name.startswith(("PYRO", "HEARTH_"))}
        options = ["-n", "127.0.0.1", "-p", str(port), "-x", "--http", "127.0.0.1:%d" % http]
        super().__init__([*options, *arguments], environment)
        self.launch()

    def wait_ready(self):
        """Waits until the node answers lookups."""
        deadline = time.monotonic() + START_SECONDS_MAX
        while True:
            try:
                return self.request("GET", "names?limit=1")
            except (OSError, urllib.error.URLError) as error:
                if not self.is_running:
                    raise self.failure() from error
                assert time.monotonic() < deadline, self.url
            time.sleep(0.05)

    def request(self, method, path, body=None):
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(self.url + "api/v1/" + path, data, {"Content-Type": "application/json"}, method=method)
        if self.token:
            request.add_header("Authorization", "Bearer " + self.token.encode().decode("latin-1"))
        with urllib.request.urlopen(request, timeout=120) as answer:
            text = answer.read()
        return json.loads(text) if text else None

    def register(self, name, uri="PYRO:obj@127.0.0.1:4000", tags=()):
        self.request("PUT", "names/" + urllib.parse.quote(name, safe=""), {"uri": uri, "metadata": list(tags)})

    def remove(self, name):
        self.request("DELETE", "names/" + urllib.parse.quote(name, safe=""))


def start_cluster(folder, count=3, arguments=()):
    peers = ["127.0.0.1:%d" % reserved_port() for _ in range(count)]
    founders = ",".join("%d=%s" % (index + 1, peer) for index, peer in enumerate(peers))
    nodes = [Node([
        "--node-id", str(index + 1), "--peer-addr", peer, "--initial-cluster", founders, *arguments,
        "-s", "rocksdb:" + os.path.join(folder, "node%d" % (index + 1))]) for index, peer in enumerate(peers)]
    for node in nodes:
        node.wait_ready()
    return nodes
