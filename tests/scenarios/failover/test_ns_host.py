"""`PYRO_NS_HOST` in a network in which somebody tries out another server."""

import pytest
from lab.lab import FLOATING

pytestmark = [pytest.mark.slow, pytest.mark.hosts("alpha", "beta", "gamma", "desk")]


def test_hearths_clients_stay_with_the_cluster_of_the_named_host(lab):
    def look_up(host):
        for client in "nsctl lookup lamp", "python -c 'import hearth; print(hearth.connect().lookup(\"lamp\"))'":
            # A call may fail while the nodes elect a leader. The other server would answer it.
            assert lab.retry("desk", f"PYRO_NS_HOST={host} {client}").splitlines()[-1] == "PYRO:lamp@lab:1"

    # Without keepalived, no node holds the floating address.
    lab.init()
    lab.start()
    lab.spawn("desk", "trial", "hearthd -n 0.0.0.0")
    lab.retry("desk", "nsctl -n localhost register lamp PYRO:lamp@trial:1")
    lab.retry("desk", "nsctl -n alpha register lamp PYRO:lamp@lab:1")
    look_up("alpha")
    look_up(FLOATING)
    with lab.fault("alpha", "cut off"):
        look_up("alpha")
    with lab.fault("alpha", "unplugged"):
        look_up(lab.hosts["alpha"].address)
