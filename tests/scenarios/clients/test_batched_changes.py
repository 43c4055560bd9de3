"""Batches of changes, and large removals, through the real Pyro5 and beside its own name server."""

from concurrent.futures import ThreadPoolExecutor

import Pyro5.api
import Pyro5.errors
import Pyro5.nameserver
import pytest

from hearth.leases.lock_lease import new_lock_lease

URI = "PYRO:obj@10.0.0.9:4000"


@pytest.fixture
def proxies(nodes):
    port = nodes.start().port
    ns, registry = (Pyro5.api.Proxy(f"PYRO:{it}@127.0.0.1:{port}") for it in ("Pyro.NameServer", "Hearth.Registry"))
    with ns, registry:
        yield ns, registry


def run(proxy, *calls):
    """Returns the results, of which the last may be the text of an exception."""
    results = proxy._pyroInvokeBatch([(method, args, {}) for method, *args in calls])
    return [str(it.exception) if hasattr(it, "exception") else it for it in results]


def log_entries(registry, since):
    """Returns the number of log entries that have changed names."""
    return len({change["revision"].split(".")[0] for change in registry.events(since)["events"]})


def test_changes_of_all_kinds_take_one_round(proxies):
    ns, registry = proxies
    ns.register("old.1", URI)
    since = registry.events()["revision"]
    results = run(
        ns,
        ("register", "a.1", URI, True),
        ("set_metadata", "a.1", ["t"]),
        ("register", "b.1", URI, True),
        ("remove", None, "a."),
        ("remove", None, None, r"(b|old)\.\d"),
        ("register", "b.1", URI, True),
        ("register", "b.1", URI, True),
        ("register", "never", URI),
    )
    assert results == [None, None, None, 1, 2, None, "name already registered: b.1"]
    assert set(ns.list()) == {"Pyro.NameServer", "b.1"}
    assert log_entries(registry, since) == 1


def test_a_batch_of_several_rounds_ends_at_its_first_failure(proxies):
    ns, _ = proxies
    results = run(ns, *[("register", f"n{0 if number == 600 else number}", URI, True) for number in range(1100)])
    assert results == [None] * 600 + ["name already registered: n0"]
    assert ns.count() == 601


def test_changes_through_the_registry_take_one_round_and_tell_their_records(proxies):
    _, registry = proxies
    lease, spare = run(registry, ("grant_lease", 600), ("grant_lease", 600))
    old = registry.register("old", URI)
    since = registry.events()["revision"]
    first, replaced, unique, removed, conflict = run(
        registry,
        ("register", "a", URI, ["t"], lease, "0.0"),
        ("register", "old", URI, None, None, old["revision"]),
        ("register_unique", "u.", URI, None, lease),
        ("remove", "old"),
        ("register", "b", URI, None, None, old["revision"]),
        ("register", "never", URI),
    )
    assert (removed, replaced["created"]) == (1, old["created"])
    assert conflict.startswith("conflict: ")
    assert int(first["token"]) < int(unique["token"])
    assert [{**it, "changed_at": 0} for it in registry.find()["names"]] == [
        {**it, "changed_at": 0} for it in (first, unique)
    ]
    assert log_entries(registry, since) == 1
    since = registry.events()["revision"]
    assert run(registry, ("remove", "a"), ("revoke_lease", spare), ("revoke_lease", lease)) == [1, 0, 1]
    assert log_entries(registry, since) == 1


def test_a_leased_name_that_changes_again_in_its_batch_still_tells_its_token(proxies):
    _, registry = proxies
    lease = registry.grant_lease(600)
    leased = ("register", "a", URI, None, lease)
    first, second, removed, third, count = run(
        registry, leased, leased, ("remove", "a"), leased, ("revoke_lease", lease)
    )
    assert int(first["token"]) < int(second["token"]) < int(third["token"])
    assert (removed, count) == (1, 1)


def test_a_lock_is_checked_after_the_removals_before_it(proxies):
    _, registry = proxies
    lease, lock = registry.grant_lease(600), registry.grant_lease(600, "lock", new_lock_lease("lock"))
    registry.register("lock", URI, None, lock, "0.0")
    taking = ("register", "lock", URI, None, lease, "0.0")
    removed, conflict = run(registry, ("remove", "lock"), taking)
    assert removed == 1 and conflict.startswith("conflict: ")
    registry.register("lock", URI, None, lock, "0.0")
    revoked, record = run(registry, ("revoke_lease", lock, True), taking)
    assert (revoked, record["lease"]) == (1, lease)


def test_a_wrong_argument_ends_a_batch_of_the_registry_where_it_stands(proxies):
    ns, registry = proxies
    for wrong, text in [
        (("register", "b", 5), "only URIs"),
        (("register", "Pyro.NameServer", URI), "already registered"),
    ]:
        results = run(registry, ("register", "a", URI), wrong, ("register", "never", URI))
        assert len(results) == 2 and text in results[1]
        assert set(ns.list()) == {"Pyro.NameServer", "a"}


@pytest.mark.slow
@pytest.mark.parametrize("removal", [{"prefix": "n."}, {"regex": r"n\.(0\d+|1\d+[1-8])$"}])
def test_a_large_removal_leaves_what_pyro_leaves(proxies, removal):
    (ns, registry), original = proxies, Pyro5.nameserver.NameServer()
    ns._pyroSerializer = "msgpack"
    calls = [("register", f"n.{number:05}", URI, False, [str(number % 3)]) for number in range(10_200)]
    calls.append(("register", "other", URI, False, ["1"]))
    run(ns, *calls)
    for _, *args in calls:
        original.register(*args)
    lease = registry.grant_lease(600)
    registry.register("n.10101", URI, ["0"], lease)
    assert ns.remove(**removal) == original.remove(**removal)
    assert ns.count() - 1 == original.count()
    assert list(ns.list())[1:] == list(original.list())
    assert list(ns.yplookup(meta_any=["1", "2"])) == list(original.yplookup(meta_any=["1", "2"]))
    assert registry.revoke_lease(lease) == 0


@pytest.mark.slow
def test_a_large_removal_by_pattern_leaves_names_that_appear_between_its_own(proxies):
    ns, _ = proxies
    ns._pyroSerializer = "msgpack"
    run(ns, *[("register", f"n.{number:05}", URI) for number in range(30_000)])

    def remove():
        with Pyro5.api.Proxy(ns._pyroUri) as other:
            return other.remove(regex=r"n\.\d+$")

    # Whenever the search runs, it finds a long run of matches, and the next of these names falls into that run.
    kept = [f"n.{number:05}x" for number in range(29_999, 29_700, -1)]
    with ThreadPoolExecutor() as pool:
        removal = pool.submit(remove)
        for name in kept:
            ns.register(name, URI)
    if removal.exception():
        assert "registered continuously" in str(removal.exception())
        assert remove() == 30_000
    else:
        assert removal.result() == 30_000
    assert list(ns.list(prefix="n.")) == kept
