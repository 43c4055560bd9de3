"""`nsctl top` moves to another member of its cluster, under the rules of the other clients."""

import contextlib
import json
import subprocess

from faults import URI, Background, Tap, followers, killed, single_node
from test_registries import broadcasts
from test_start_ns import wait_until

import hearth


class CountingTap(Tap):
    """A tap that knows its open connections."""

    def __init__(self, node):
        self.clients = set()
        super().__init__(node)

    def _copy(self, client):
        self.clients.add(client)
        super()._copy(client)
        self.clients.remove(client)

    def await_learning(self):
        """Waits until `top` has asked for the members, and has closed the connection that it has opened for that."""
        wait_until(lambda: self.count(b"'addresses'") and len(self.clients) == 1)


@contextlib.contextmanager
def top(*options):
    """Yields the growing list of the documents that `top` prints, once it has the first."""
    command = [hearth.program("nsctl"), *options, "-o", "json", "top", "--interval", "0.2"]
    documents = []
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:

        def read():
            for line in process.stdout:
                documents.append(json.loads(line))

        reader = Background(read)
        try:
            wait_until(lambda: documents)
            yield documents
        finally:
            process.kill()
            reader.thread.join()


def next_documents(documents):
    """Returns two documents whose questions were asked after this call."""
    start = len(documents) + 1
    wait_until(lambda: len(documents) >= start + 2)
    return documents[start : start + 2]


def test_top_moves_to_another_member_unless_it_must_not_learn(cluster):
    first, second = followers(cluster)
    others = [node.location for node in cluster.nodes if node is not first]
    with CountingTap(first) as tap, top("-n", tap.location) as moving, top("-n", first.location, "--no-learn") as alone:
        tap.await_learning()
        with killed(first):
            hearth.connect(second).register("top.a", URI)
            wait_until(lambda: moving[-1]["answered"] and moving[-1]["address"] in others)
            wait_until(lambda: any(change["name"] == "top.a" for it in moving for change in it["changes"]))
            wait_until(lambda: not alone[-1]["answered"])
            for document in next_documents(alone):
                assert not document["answered"]
                assert [error.partition(": ")[0] for error in document["errors"]] == [first.location]


def test_top_does_not_move_to_another_cluster_at_the_address_of_a_member(hearth_cluster):
    with CountingTap(hearth_cluster.nodes[0]) as tap, top("-n", tap.location) as documents:
        tap.await_learning()
        for node in hearth_cluster.nodes:
            node.kill()
        wait_until(lambda: not documents[-1]["answered"])
        with single_node("-p", str(node.port)):
            assert not any(document["answered"] for document in next_documents(documents))


def test_top_proves_the_cluster_key_only_to_a_named_server(monkeypatch, tmp_path):
    key_file = tmp_path / "key"
    key_file.write_text("0123456789abcdef" * 4)
    key_file.chmod(0o600)
    with single_node() as node:
        with Tap(node) as found, broadcasts(monkeypatch, found.location), top("--cluster-key-file", key_file):
            wait_until(lambda: found.count(b"'members'"))
        with Tap(node) as named, top("--cluster-key-file", key_file, "-n", named.location):
            wait_until(lambda: named.count(b"'members'"))
    assert not found.count(b"'challenge'")
    # One for the first view, one for the later ones, and one for learning the members.
    assert named.count(b"'challenge'") >= 3
