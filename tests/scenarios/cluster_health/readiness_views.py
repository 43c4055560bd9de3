"""Compares all the places that show whether a node is ready, for `test_readiness.py`."""

import contextlib
import json
import re
import socket
import urllib.error
import urllib.request
from concurrent.futures import ThreadPoolExecutor

from lab.drawn_cluster import CLIENT
from lab.lab import FLOATING
from lab.processes import PATIENCE, until

#: The places that a node has only once it has started.
OWN_VERDICTS = ["ready of cluster health", "ready of the API's health", "ready of the API's member"]


def get(host, route):
    """Returns the status and the text of an HTTP answer, or no status."""
    try:
        with urllib.request.urlopen(f"http://{host}:9093/{route}", timeout=PATIENCE / 4) as answer:
            return answer.status, answer.read().decode()
    except urllib.error.HTTPError as error:
        return error.code, error.read().decode()
    except OSError:
        return None, ""


def passes(host, probe):
    return {200: True, 503: False}.get(get(host, probe)[0])


def metric(host, name):
    found = re.search(rf"(?m)^{name} (\d+)", get(host, "metrics")[1])
    return found and int(found[1])


def answers_broadcast(host):
    with socket.socket(type=socket.SOCK_DGRAM) as asker, contextlib.suppress(TimeoutError):
        asker.setsockopt(socket.SOL_SOCKET, socket.SO_BROADCAST, 1)
        asker.settimeout(1)
        asker.sendto(b"GET_NSURI", ("10.9.0.255", 9091))
        while asker.recvfrom(100)[1][0] != socket.gethostbyname(host):
            pass
        return True
    return False


def health(cluster, host):
    return cluster.ask(f"health -n {host}")[1]


def may_stop(cluster, host, seconds=PATIENCE - 20):
    printed = cluster.lab.run("", f"nsctl cluster wait lab {host} --may-stop --timeout {seconds}; echo $?")
    print(printed, end="")
    return {"0": True, "4": False}[printed.split()[-1]]


def views(cluster, host, witness):
    """Returns what each place shows of `host`: at that node, and at the sound voter `witness`. None is no answer."""
    # Each of these may wait seconds for a member that does not answer.
    questions = [
        lambda: json.loads(get(host, "api/v1/cluster")[1] or "{}"),
        lambda: health(cluster, host),
        lambda: health(cluster, witness),
        lambda: cluster.lab.nsctl(f"-n {witness} cluster status", None),
        lambda: answers_broadcast(host),
    ]
    with ThreadPoolExecutor(len(questions)) as pool:
        api, own_verdict, verdict, table, broadcast = pool.map(lambda ask: ask(), questions)
    member = next((it for it in api.get("members", []) if it["id"] == api["answered_by"]), {})
    own = [own_verdict, api.get("health", {}), member]
    row = re.search(rf"(?m)^\d+ +\S+ +\S+ +\w+ +(\w+) .* {host}:9092", table)
    return {
        **{place: it.get("ready") for place, it in zip(OWN_VERDICTS, own, strict=True)},
        "/livez": passes(host, "livez"),
        "/readyz": passes(host, "readyz"),
        "/readyz?floating": passes(host, f"readyz?floating={FLOATING}"),
        "/readyz of the witness": passes(witness, "readyz"),
        "hearth_ready": metric(host, "hearth_ready"),
        "broadcast": broadcast,
        "row": row and row[1] == "ready",
        "ready rows of voters": len(re.findall(" yes +ready ", table)),
        "voters_ready": verdict.get("voters_ready"),
        "may_fail": verdict.get("may_fail"),
        "hearth_cluster_may_fail": metric(witness, "hearth_cluster_may_fail"),
        "may_stop": [it for node, it in enumerate(cluster.voters, 1) if node in verdict.get("may_stop", [])],
    }


def compare(cluster, host, *, ready, writes=False, draws_clients=False, has_started=True):
    """Waits until all places agree about the only node that may be broken, in a cluster with three voters.

    It `draws_clients` by /readyz and broadcasts if it is `ready`, and also if its read mode ignores its condition.
    """
    witness = next(it for it in cluster.voters if it != host)
    draws_clients, is_learner = draws_clients or ready, host not in cluster.voters
    has_spare = writes or is_learner
    expected = {
        **dict.fromkeys(OWN_VERDICTS, ready if has_started else None),
        **dict.fromkeys(["/livez", "/readyz of the witness"], True),
        **dict.fromkeys(["hearth_ready", "row"], ready),
        **dict.fromkeys(["/readyz", "broadcast"], draws_clients),
        **dict.fromkeys(["ready rows of voters", "voters_ready"], 3 if ready or is_learner else 2),
        **dict.fromkeys(["may_fail", "hearth_cluster_may_fail"], int(has_spare)),
        "/readyz?floating": writes and cluster.setup.floating,
        "may_stop": cluster.voters if has_spare else [host],
    }

    def agree():
        wrong = {place: it for place, it in views(cluster, host, witness).items() if it != expected[place]}
        print(f"wrong about {host}: {wrong}")
        return not wrong

    until(f"all places agree about {host}", agree)
    assert may_stop(cluster, host)
    assert may_stop(cluster, witness) if has_spare else not may_stop(cluster, witness, seconds=1)
    if draws_clients:
        until("a lookup", lambda: "PYRO:lamp@" in cluster.lab.run(CLIENT, f"nsctl -n {host} lookup lab.lamp", None))


def recovers(cluster, host):
    """Waits until a voter is sound again. At first it gets only the probe of keepalived, and a lookup comes last."""
    until(f"{host} takes writes", lambda: passes(host, f"readyz?floating={FLOATING}"))
    until(f"{host} calls the cluster healthy", lambda: metric(host, "hearth_cluster_healthy"))
    compare(cluster, host, ready=True, writes=True)
