"""`host = "0.0.0.0"` for all hosts takes nothing from the clients that the cluster has served before."""

import pytest


@pytest.mark.slow
@pytest.mark.hosts("alpha", "desk")
def test_a_broadcast_gives_tls_clients_a_name_that_the_certificate_covers(lab):
    lab.init("--client-tls", settings='host = "0.0.0.0"', voters=["alpha"])
    lab.start(["alpha"])
    code = "import Pyro5.api; print(Pyro5.api.locate_ns()._pyroUri.host)"
    assert lab.python("desk", code, "PYRO_SSL=1 PYRO_SSL_CACERTS=$LAB/lab/admin/ca.pem") == "alpha"
