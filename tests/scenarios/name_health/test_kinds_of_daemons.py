"""What a `pyro` check finds, and what it leaves in the log, for daemons of every kind."""

import logging
import os

import pytest
from checked import CHECKS, PYRO, Worker, start
from lab.processes import certify, until

CA, CERTIFICATE, KEY = "ca.pem", "daemon.pem", "daemon-key.pem"
SSL = {"SSL": True, "SSL_SERVERCERT": CERTIFICATE, "SSL_SERVERKEY": KEY}
# For each kind: the families, the options of the worker, and whether a check sees its objects.
KINDS = {
    "plain": ((4, 5), {}, True),
    "compressed": ((4, 5), {"objects": 20, "config": {"COMPRESSION": True}}, True),
    "unix": ((4, 5), {}, True),
    "ssl": ((4, 5), {"config": SSL}, True),
    "mutual": ((4, 5), {"config": {**SSL, "SSL_REQUIRECLIENTCERT": True, "SSL_CACERTS": CA}}, True),
    "pickle": ((4,), {"objects": 20, "config": {"SERIALIZERS_ACCEPTED": {"pickle"}}}, True),
    "msgpack": ((4,), {"objects": 20, "config": {"SERIALIZERS_ACCEPTED": {"msgpack"}}}, True),
    "key": ((4,), {"key": b"secret"}, False),
    "key and ssl": ((4,), {"key": b"secret", "config": SSL}, False),
    "validator": ((4, 5), {"validates": True}, False),
}


@pytest.mark.slow
def test_daemons_of_every_kind_are_healthy_and_log_no_warning(nodes):
    certify("daemon")
    workers, seeing = {}, set()
    for kind, (families, options, sees_objects) in KINDS.items():
        for family in families:
            for server in ("thread", "multiplex"):
                name = f"{kind} {family} {server}"
                place = {"unixsocket": f"{os.getcwd()}/{family}{server}"} if kind == "unix" else {}
                config = {"SERVERTYPE": server, **options.get("config", {})}
                workers[name] = Worker(family, **{**options, "config": config}, **place)
                if sees_objects:
                    seeing.add(name)
    full = [Worker(family, config={"THREADPOOL_SIZE": 1, "THREADPOOL_SIZE_MIN": 1}) for family in (4, 5)]
    holders = [PYRO[worker.family].Proxy(worker.uri()) for worker in full]
    for holder in holders:
        holder.where()

    node = start(*CHECKS, "--health-interval", "0.5", "--tls-cert", CERTIFICATE, "--tls-key", KEY, "--tls", "optional")
    for name, worker in workers.items():
        node.register(name, worker.uri(), "there")
        node.register("gone " + name, worker.uri(99), "gone")
        # With this many, a check asks for the list of all objects.
        for number in range(1, 8 if "objects" in KINDS[name.rsplit(" ", 2)[0]][1] else 0):
            node.register(f"{name} {number}", worker.uri(number))
    for worker in full:
        node.register(f"full {worker.family}", worker.uri())

    blind = sorted("gone " + name for name in workers.keys() - seeing)
    until("missing objects are noticed wherever a check can ask", lambda: node.tagged("gone") == blind)
    node.let_check(2 * len(workers))
    assert node.tagged("gone") == blind
    assert node.metrics()['hearth_health_transitions_total{state="unhealthy"}'] == len(seeing)
    assert node.summary()["unhealthy_daemons"] == 0
    for name in [*workers, "full 4", "full 5"]:
        assert node.state(name) == "healthy", node.record(name)
    for name, worker in workers.items():
        # A validator is called once, because nothing else shows that there is one.
        assert worker.log() == (["a wrong password"] if "validator" in name else []), (name, worker.log())
    for worker in full:
        assert {text.split(":")[0] for text in worker.log()} == {"client connection was denied"}, worker.log()

    def refusal_counts():
        return [worker.log(logging.DEBUG).count("handshake failed, reason:") for worker in workers.values()]

    # The protocol is remembered, so not even the debug log has another failed handshake.
    refused = refusal_counts()
    node.let_check(2 * len(workers))
    assert refusal_counts() == refused

    for worker in workers.values():
        worker.pause()
    until("all are hung", lambda: node.summary()["unhealthy_daemons"] == len(workers))
    for name in workers:
        assert "hung" in node.record(name)["health_reason"], node.record(name)
    for worker in workers.values():
        worker.resume()
    until("all are back", lambda: node.summary()["unhealthy_daemons"] == 0)
    for holder in holders:
        holder._pyroRelease()
