"""Programs that use this release's Python client."""

import Pyro5.api  # noqa: F401

import hearth


def test_a_client_publishes_and_is_elected(hearth_ns):
    ns = hearth.connect(f"{hearth_ns.host}:{hearth_ns.port}", timeout=30)
    ns.register("lab.camera", "PYRO:camera@neptune:4001", metadata={"camera"})
    assert str(ns.lookup("lab.camera")) == "PYRO:camera@neptune:4001"
    assert ns.get("lab.camera")["metadata"] == ["camera"]

    with hearth.publish("lab.lamp", "PYRO:lamp@neptune:4002", metadata={"lamp"}, ns=ns):
        assert ns.list("lab.lamp") == {"lab.lamp": "PYRO:lamp@neptune:4002"}
        assert hearth.wait_for("lab.lamp", timeout=30, ns=ns)["uri"] == "PYRO:lamp@neptune:4002"
    assert ns.list("lab.lamp") == {}
    by_position = hearth.connect(hearth_ns.location, pyro="Pyro5").list(None, "lab.*", True)
    by_keyword = ns.list(regex="lab.*", return_metadata=True)
    assert list(by_position["lab.camera"][1]) == list(by_keyword["lab.camera"][1]) == ["camera"]

    tokens = []
    for _ in range(2):
        with hearth.elect("lab.dome", "PYRO:dome@neptune:4003", ns=ns) as term:
            assert not term.lost.is_set()
            tokens.append(term.token)
    assert tokens[0] < tokens[1]
    ns.close()
