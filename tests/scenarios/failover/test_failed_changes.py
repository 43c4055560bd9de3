"""A change that has failed at one node does not replace a later one that another node has acknowledged."""

import pytest
from lab.lab import VOTERS
from lab.processes import until

PUT = """curl -X PUT --json '{"uri": "PYRO:lamp@bench:4001"}' localhost:9093/api/v1/names/lab.lamp"""
CALL = """
import Pyro5.api, Pyro5.errors
ns = Pyro5.api.locate_ns("{host}")
ns._pyroTimeout = {timeout}
try:
    ns.register("lab.lamp", "PYRO:lamp@bench:4001")
    print("acknowledged")
except Pyro5.errors.PyroError as error:
    print(error)
"""


@pytest.mark.slow
@pytest.mark.hosts(*VOTERS)
@pytest.mark.parametrize(
    ("call_timeout", "own_timeout", "is_http"),
    [
        pytest.param(1, None, False, id="told while the connection to the leader still stands"),
        pytest.param(600, 4, False, id="the program gives up"),
        pytest.param(600, 4, True, id="curl gives up"),
    ],
)
def test_a_failed_registration_stays_behind_a_later_one(lab, call_timeout, own_timeout, is_http):
    lab.init("", settings=f"call-timeout = {call_timeout}")
    lab.start()
    lab.retry("", "nsctl --config lab/admin/nsctl.toml cluster transfer-leader 1")
    # gamma has a session, and its connection to the leader.
    lab.retry("", "nsctl -n gamma register --replace lab.lamp PYRO:lamp@bench:4000")
    with lab.fault("gamma", "cut off"):
        if is_http:
            lab.run("gamma", f"{PUT} --max-time {own_timeout}", 28)
        else:
            assert lab.python("", CALL.format(host="gamma", timeout=own_timeout)) != "acknowledged"
        if own_timeout:
            # A node resets its connection for a caller that it answers, and otherwise when the leader stays silent.
            standing = "ss -Htn state established dport = :9092"
            until("gamma gives its connections up", lambda: not lab.run("gamma", standing))
        lab.retry("", "nsctl -n alpha register --replace lab.lamp PYRO:lamp@bench:4002")
    # This change follows all that gamma itself still sends.
    lab.retry("", "nsctl -n gamma register --replace lab.dome PYRO:dome@bench:4003")
    closing = "ss -Htn state fin-wait-1 dport = :9092"
    until("the system has nothing left to send", lambda: not lab.run("gamma", closing))
    assert lab.retry("", "nsctl -n alpha lookup lab.lamp") == "PYRO:lamp@bench:4002\n"
