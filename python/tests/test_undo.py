"""After a mistaken removal: the question before it, the history, the audit log, `nsctl undo`, and `import --prefix`."""

import contextlib
import json
import random
import re
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime

import pytest
from faults import OTHER_URI, PATIENCE, URI, errors, followers, hung, single_node, stock_proxy
from test_start_ns import wait_until

import hearth
from hearth.programs import program

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="uses terminals and several loopback addresses")
NamingError = errors("Pyro5").NamingError
TIME = r"20\d\d-\d\d-\d\dT\d\d:\d\d:\d\dZ"


def nsctl(node, *words, code=0, answer="", stdout=subprocess.PIPE):
    place = ["--endpoints", node.location, "--timeout", str(PATIENCE)] if node else []
    command = [program("nsctl"), *place, *map(str, words)]
    done = subprocess.run(command, input=answer, stdout=stdout, stderr=subprocess.PIPE, text=True)
    assert done.returncode == code, done
    return done


def proxies(node):
    return stock_proxy("Pyro5", node.location), stock_proxy("Pyro5", node.location, "Hearth.Registry")


def fill(ns, names):
    from Pyro5.api import BatchProxy

    batch = BatchProxy(ns)
    for name in names:
        batch.register(name, URI, metadata={"tag"})
    list(batch())


def state(ns):
    found = ns.list(return_metadata=True)
    return {name: (uri, set(tags)) for name, (uri, tags) in found.items() if name != "Pyro.NameServer"}


def last(registry, name):
    return registry.history(name, 1)[0]["revision"]


@pytest.fixture(scope="module")
def three():
    """Nodes that wait for a leader on a busy machine."""
    with hearth.Cluster(environment={"HEARTH_CALL_TIMEOUT": "60"}) as cluster:
        yield cluster.nodes


@pytest.mark.parametrize("seed", range(3))
def test_after_random_changes_an_undo_at_any_node_gives_the_registry_as_before(three, seed):
    rng, nodes, leased = random.Random(seed), [proxies(node) for node in three], set()
    names = [f"{group}{rest}" for group in "abc" for rest in ("", ".1", ".2", ".12", " ü\n", ".'\"2")]
    nodes[0][0].remove(regex=".")
    lease = nodes[0][1].grant_lease(3600)

    def change(count):
        """Returns the names that it has registered, and those that it has changed at all."""
        registered, touched = set(), set()
        for _ in range(count):
            (ns, registry), name, kind = rng.choice(nodes), rng.choice(names), rng.randrange(6)
            tags = rng.sample(["x", "y,z", "", "é"], rng.randrange(3))
            if kind == 0:
                touched |= {name} if ns.remove(name) else set()
            elif kind == 1 and name in state(ns):
                ns.set_metadata(name, tags)
                touched.add(name)
            else:
                registry.register(name, f"PYRO:o@h:{rng.randrange(1, 9999)}", tags, lease if kind == 2 else None)
                (leased.add if kind == 2 else leased.discard)(name)
                registered.add(name)
        return registered, touched | registered

    for turn in range(12):
        change(20)
        ns, registry = rng.choice(nodes)
        before, had_lease = state(ns), set(leased)
        victim = rng.choice(sorted(before))
        ns.remove(**[{"name": victim}, {"prefix": victim[0]}, {"regex": ".*2$|" + re.escape(victim)}][turn % 3])
        taken = before.keys() - state(ns).keys()
        revision = last(registry, rng.choice(sorted(taken)))
        registered, touched = change(rng.choice([0, 8]))
        meanwhile, skipped = state(ns), taken & (registered | had_lease)
        expected = {name: it for name, it in before.items() if name not in skipped | touched}
        expected.update((name, it) for name, it in meanwhile.items() if name in touched)

        planned = rng.choice(nodes)[1].undo(revision, dry_run=True)
        assert state(ns) == meanwhile
        done = json.loads(nsctl(rng.choice(three), "-o", "json", "--yes", "undo", revision).stdout)
        assert done == {**planned, "dry_run": False}
        assert {it["name"] for it in done["restored"]} == taken - skipped
        reasons = {name: "registered_since" if name in registered else "leased" for name in skipped}
        assert {it["name"]: it["reason"] for it in done["skipped"]} == reasons
        assert rng.choice(nodes)[1].undo(revision)["restored"] == []
        assert [state(ns) for ns, _ in nodes] == [expected] * 3


@pytest.mark.slow
def test_registrations_that_race_with_the_undo_of_a_large_removal_win(three):
    ns, registry = proxies(three[0])
    names = [f"race.{number:04}" for number in range(3000)]
    ns.remove(regex=".")
    fill(ns, names)
    ns.remove(prefix="race.")
    revision, won = last(registry, names[0]), set()
    with ThreadPoolExecutor() as pool:
        undos = [pool.submit(lambda node: proxies(node)[1].undo(revision), node) for node in three[1:]]
        while len(won) < 2000 and not all(it.done() for it in undos):
            name = names[-1 - len(won)]
            ns.register(name, OTHER_URI)
            won.add(name)
    assert state(ns) == {name: (OTHER_URI, set()) if name in won else (URI, {"tag"}) for name in names}
    restored = [it["name"] for undo in undos for it in undo.result()["restored"]]
    assert len(restored) == len(set(restored))


def test_a_name_that_was_removed_again_on_purpose_stays_away():
    with single_node() as node:
        ns, registry = proxies(node)
        fill(ns, ["a.1", "a.2"])
        ns.remove(prefix="a")
        revision = last(registry, "a.1")
        fill(ns, ["a.1"])
        ns.remove("a.1")
        for answer, code in ("n\n", 0), ("", 1):
            assert f"a.2 --> {URI}" in nsctl(node, "undo", revision, answer=answer, code=code).stderr
            assert state(ns) == {}
        assert nsctl(node, "undo", revision, answer="y\n").stdout.endswith("1 restored, 1 skipped\n")
        assert list(state(ns)) == ["a.2"]


def test_a_revision_that_cannot_be_undone_gets_an_error_and_changes_nothing(tmp_path):
    with single_node() as other:
        foreign = proxies(other)[1].register("a", URI)["revision"]
    with single_node("-s", f"rocksdb:{tmp_path}/names") as node:
        ns, registry = proxies(node)
        registered = registry.register("a", URI)["revision"]
        fill(ns, [f"many.{number}" for number in range(10_001)])
        ns.remove(prefix="many")
        end = registry.events()["revision"]
        for revision, code, text in [
            *((it, 1, f"invalid revision '{it}'") for it in ("", "7", "soon", "1.2.3", "9" * 30 + ".0")),
            (foreign, 4, "another registry"),
            (registered, 4, "is not a removal"),
            (last(registry, "many.7"), 4, "more than 10000 names.*snapshot"),
        ]:
            assert re.search(text, nsctl(node, "--yes", "undo", revision, code=code).stderr)
        assert registry.events()["revision"] == end


@pytest.mark.slow
def test_a_removal_beyond_the_history_names_the_snapshot():
    with single_node() as node:
        ns, registry = proxies(node)
        fill(ns, "a")
        ns.remove("a")
        revision = last(registry, "a")
        for _ in range(100):
            ns.register("large", URI, metadata={"x" * 900_000})
        assert re.search("older than the history.*snapshot", nsctl(node, "--yes", "undo", revision, code=4).stderr)
        assert list(state(ns)) == ["large"]

        fill(ns, "b")
        ns.remove("b")
        for since in revision, "1h":
            error = undo_since(node, since, code=4)
            begin = re.search(rf"not reach back to {since}; it begins at the revision (\S+)\. .*snapshot", error)[1]
            assert list(state(ns)) == ["large"]
        assert [it["name"] for it in undo_since(node, begin)["restored"]] == ["b"]


def test_owners_come_back_and_nobody_exceeds_the_access_rules(tmp_path, monkeypatch):
    from Pyro5 import socketutil

    rights = ["read write", "read write:own", "read write:own", "read", "write", "read write:a.1"]
    rules = [f'[[rule]]\nwho = "127.0.0.{number}"\nmay = {may.split()}\n' for number, may in enumerate(rights, 1)]
    (tmp_path / "rules").write_text("".join(rules))

    def client(number):
        def connect(connect, **_):
            return socketutil.socket.create_connection(connect, source_address=(f"127.0.0.{number}", 0))

        monkeypatch.setattr(socketutil, "create_socket", connect)
        both = proxies(node)
        for proxy in both:
            proxy._pyroBind()
        return both

    with single_node("--access", str(tmp_path / "rules")) as node:
        (ns, admin), (own_ns, owner), *others = map(client, range(1, 7))
        fill(own_ns, ["a.1", "a.2"])
        for undoer in admin, owner:
            ns.remove(prefix="a")
            revision = last(admin, "a.1")
            for _, other in others:
                for dry_run in True, False:
                    with pytest.raises(NamingError, match="^denied"):
                        other.undo(revision, dry_run)
            for text in revision, "1.0", "soon":
                with pytest.raises(NamingError, match="^denied: reading names"):
                    others[2][1].undo(text)
            assert state(ns) == {} and len(undoer.undo(revision)["restored"]) == 2
            own_ns.set_metadata("a.1", ["mine"])
            assert others[0][0].remove(prefix="a") == 0

        fill(ns, ["b"])
        for undoer, prefix in (owner, "a"), (admin, ""):
            for name in "a.1", "a.2", "b":
                ns.remove(name)
            for other in [owner, *(registry for _, registry in others)]:
                for dry_run in True, False:
                    with pytest.raises(NamingError, match="^denied"):
                        other.undo_since("1h", dry_run)
            assert state(ns) == {} and len(undoer.undo_since("1h", prefix=prefix)["restored"]) == 3 - len(prefix)
            own_ns.set_metadata("a.2", ["mine"])
            assert others[0][0].remove(prefix="a") == 0


def test_each_change_has_a_line_with_its_revision_in_the_audit_log(tmp_path):
    log = tmp_path / "audit"
    with single_node("--audit-log", str(log)) as node:
        ns, registry = proxies(node)
        fill(ns, ["a", "b.1", "b.2", "c.1", "c.2"])
        ns.register("d", URI)
        ns.set_metadata("d", ["x"])
        lease = registry.grant_lease(600)
        registry.register("e", URI, lease=lease)
        registry.revoke_lease(lease)
        for selection in {"name": "a"}, {"prefix": "b"}, {"regex": r"c\.\d"}, {"name": "unknown"}:
            ns.remove(**selection)
        removal = last(registry, "c.2")
        registry.undo(removal, dry_run=True)
        registry.undo(removal)
        events = [it for it in registry.events("0.0")["events"] if ":" not in it["revision"]]
        wait_until(lambda: '"undo"' in log.read_text())
    lines = [json.loads(line) for line in log.read_text().splitlines()]
    changes = [it for it in lines if "revision" in it]
    assert [it["revision"] for it in changes] == [it["revision"] for it in events]
    assert all(line.get("name", event["name"]) == event["name"] for line, event in zip(changes, events))
    assert [(it["removal"], it["result"]) for it in lines if it["action"] == "undo"] == [(removal, "ok")]


def test_the_history_has_times_also_in_a_pipe():
    with single_node() as node:
        ns, registry = proxies(node)
        ns.register("a", URI)
        ns.remove("a")
        timed = registry.history("a", times=True)
        assert all(re.fullmatch(TIME, it.pop("changed_at")) for it in timed) and timed == registry.history("a")
        lines = nsctl(node, "history", "a").stdout.splitlines()
        assert [it.split()[1:] for it in lines[1:3]] == [[it["revision"], it["event"], URI] for it in timed]
        # The manual of 0.8.0 shows this option. Until the node has sampled a change's time, two readings can differ.
        with_option = nsctl(node, "history", "--times", "a").stdout.splitlines()
        assert [re.sub(TIME, "<time>", it) for it in with_option] == [re.sub(TIME, "<time>", it) for it in lines]
        assert re.match(TIME, lines[1]) and re.match(TIME, lines[2])
        assert f"nsctl undo {timed[0]['revision']}" in lines[3]


def test_the_question_and_the_dry_run_show_what_a_pattern_would_remove():
    with single_node() as node:
        ns, _ = proxies(node)
        names = ["a\n\x1b[2J", *(f"b{number:02}" for number in range(12))]
        fill(ns, names)
        shown = nsctl(node, "removematching", ".", answer="n\n").stderr.splitlines()
        assert shown[:3] == ["The pattern matches 13 names:", r"  a\n\u{1b}[2J", "  b00"] and "3 more" in shown[11]
        for pattern, expected in ("", []), ("Pyro", []), ("b1", names[-2:]), (".", names[:-2]):
            found = nsctl(node, "--yes", "-o", "json", "removematching", "--dry-run", pattern)
            assert json.loads(found.stdout)["matching"] == expected and ns.remove(regex=pattern) == len(expected)


def test_a_list_that_fails_or_uses_up_the_calls_does_not_prevent_the_removal(monkeypatch):
    with single_node("--limit-calls", "1") as node:
        fill(proxies(node)[0], [f"a{number}" for number in range(500)])
        monkeypatch.setenv("PYRO_MAX_MESSAGE_SIZE", "5000")
        # The list must get as far as its reply.
        time.sleep(1.1)
        done = nsctl(node, "removematching", "a", answer="y\n")
        assert "cannot be shown" in done.stderr and done.stdout.endswith("500 items removed.\n")


def test_an_import_selects_a_prefix_and_its_dry_run_names_the_changes(tmp_path):
    with single_node() as node:
        ns, _ = proxies(node)
        fill(ns, ["a.1", "a.2", "ab1"])
        nsctl(node, "snapshot", "save", tmp_path / "saved")
        ns.remove(prefix="a")
        ns.register("a.2", OTHER_URI)
        words = ["import", tmp_path / "saved", "--on-conflict", "overwrite", "--prefix"]
        assert nsctl(node, *words, "a.", "--dry-run").stderr.startswith(f"would add: 'a.1': {URI}\noverwritten: 'a.2'")
        assert "would add: 'ab1'" in nsctl(node, *words[:2], "--dry-run", "-v").stderr
        assert "no name in the source begins with 'a*'" in nsctl(node, *words, "a*").stderr
        nsctl(node, *words, "", code=2)
        assert list(state(ns)) == ["a.2"]
        nsctl(node, *words, "a.")
        assert state(ns) == dict.fromkeys(["a.1", "a.2"], (URI, {"tag"}))


def test_init_puts_each_audit_log_where_its_node_may_write(tmp_path):
    def logs(out, *words):
        nsctl(None, "cluster", "init", "--out", tmp_path / out, *words)
        return {re.search('audit-log = "(.*)"', it.read_text())[1] for it in (tmp_path / out).glob("*/hearthd.toml")}

    assert logs("shared", "a", "b", "--data-dir", "/srv") == {"/srv/audit-a.jsonl", "/srv/audit-b.jsonl"}
    assert logs("package", "a", "b", "--data-dir", "/var/lib/hearth") == {"/var/lib/hearth/audit.jsonl"}
    with open(tmp_path / "package/admin/cluster.toml", "a") as plan:
        plan.write('\n[settings]\naudit-log = "audit.jsonl"\n')
    done = nsctl(None, "cluster", "update", tmp_path / "package")
    assert 'would not start with audit-log = "audit.jsonl"' in done.stdout + done.stderr
    plan = tmp_path / "package/admin/cluster.toml"
    text = plan.read_text()
    for file, is_refused in ("/var/log/audit.jsonl", True), ("/var/log/hearth/audit.jsonl", False):
        plan.write_text(text.replace("audit.jsonl", file))
        done = nsctl(None, "cluster", "update", tmp_path / "package")
        assert ("would not start" in done.stdout + done.stderr) == is_refused


def undo_since(node, since, *words, **options):
    done = nsctl(node, "-o", "json", "--yes", "undo", "--since", since, *words, **options)
    return done.stderr if options else json.loads(done.stdout)


def test_one_command_brings_back_what_a_loop_has_removed(three):
    ns, registry = proxies(three[0])
    names = [f"loop.{number:04}" for number in range(1000)]
    ns.remove(regex=".")
    fill(ns, [*names, "loop.earlier", "loop.twice", "loop.back", "loopy"])
    registry.register("loop.lock", URI, lease=registry.grant_lease(3600))
    ns.remove("loop.earlier")
    ns.remove("loop.twice")
    first = last(registry, "loop.twice")
    ns.register("loop.twice", OTHER_URI, metadata={"last"})
    for name in state(ns):
        ns.remove(name)
    ns.register("loop.back", OTHER_URI)

    planned = undo_since(three[1], first, "--prefix", "loop.", "--dry-run")
    assert list(state(ns)) == ["loop.back"]
    done = undo_since(three[2], first, "--prefix", "loop.")
    assert done == {**planned, "dry_run": False}
    assert {it["name"]: it["reason"] for it in done["skipped"]} == {
        "loop.back": "registered_since",
        "loop.lock": "leased",
    }
    others = {"loop.twice": (OTHER_URI, {"last"}), "loop.back": (OTHER_URI, set())}
    assert state(ns) == {**dict.fromkeys(names, (URI, {"tag"})), **others}
    assert [it["name"] for it in undo_since(three[0], first)["restored"]] == ["loopy"]


def test_the_answer_applies_to_the_list_that_was_shown(tmp_path):
    with single_node("--audit-log", str(tmp_path / "audit")) as node:
        ns, _ = proxies(node)
        fill(ns, "abcd")
        ns.remove(regex="[ab]")
        ns.remove("c")
        command = [program("nsctl"), "--endpoints", node.location, "undo", "--since", "1h"]
        pipes = dict.fromkeys(["stdin", "stdout", "stderr"], subprocess.PIPE)
        with subprocess.Popen(command, text=True, **pipes) as undo:
            assert [undo.stderr.readline()[0] for _ in range(3)] == list("abc")
            fill(ns, "a")
            ns.remove(regex="[ad]")
            assert undo.communicate("y\n")[0].endswith("2 restored, 1 skipped\n")
        assert sorted(state(ns)) == ["b", "c"]
        wait_until(lambda: re.search(r'"action":"undo".*"since":"\d+\.0".*"ok"', (tmp_path / "audit").read_text()))


@pytest.mark.slow
def test_a_duration_leaves_out_an_earlier_removal_also_at_a_node_that_applied_it_late():
    with hearth.Cluster(environment={"HEARTH_CALL_TIMEOUT": "60"}) as cluster:
        late, other = followers(cluster)
        ns, registry = proxies(other)
        fill(ns, "ab")
        with hung(late):
            ns.remove("a")

            def has_aged():
                """A change of the last second has no recorded time yet, and shows the present one."""
                removed_at = datetime.fromisoformat(registry.history("a", 1, True)[0]["changed_at"][:-1] + "+00:00")
                return time.time() - removed_at.timestamp() > 3

            wait_until(has_aged)
            cutoff = time.monotonic() - 1
        ns.remove("b")
        _, at_late = proxies(late)
        # The duration starts when the node gets the call, so a slow call means a later cutoff.
        while True:
            asked_at = time.monotonic()
            with contextlib.suppress(NamingError):
                planned = at_late.undo_since(f"{int((asked_at - cutoff) * 1000)}ms", dry_run=True)
                if time.monotonic() - asked_at < 1:
                    break
            assert asked_at < cutoff + PATIENCE
        assert [it["name"] for it in planned["restored"]] == ["b"]


def test_removals_that_the_history_cannot_tell_exactly_are_refused(tmp_path):
    def refused(node, since, *words, code=4):
        before = proxies(node)[1].events()["revision"]
        error = undo_since(node, since, *words, code=code)
        assert proxies(node)[1].events()["revision"] == before
        return error

    with single_node("-s", f"sql:{tmp_path}/names.sqlite") as node:
        fill(proxies(node)[0], "ab")
        proxies(node)[0].remove("a")
        node.stop()
    with single_node("-s", f"sql:{tmp_path}/names.sqlite") as node:
        proxies(node)[0].remove("b")
        begin = re.search(r"not reach back to 1h; it begins at the revision (\S+)\. .*snapshot", refused(node, "1h"))[1]
        assert [it["name"] for it in undo_since(node, begin)["restored"]] == ["b"]

    storage = ("-s", f"rocksdb:{tmp_path}/names")
    with single_node(*storage) as node:
        ns, _ = proxies(node)
        assert "no removal since 1h" in refused(node, "1h")
        fill(ns, "ab")
        ns.remove("a")
        assert "begins with 'a*'" in refused(node, "3600", "--prefix", "a*")
        for text in "", "1799116771", "soon", "10 parsecs", "9" * 30 + "h":
            assert re.search(f"invalid revision '{text}'.*10m", refused(node, text, code=1))
        assert "another registry" in refused(node, "10.5")
        for words in ["1.0", "--since", "1h"], ["1.0", "--prefix", "a"], [], ["--since", "1h", "--prefix", ""]:
            nsctl(node, "undo", *words, code=2)
        node.stop()
    (tmp_path / "names/rocksdb/hearth-times").unlink()
    with single_node(*storage) as node:
        ns, _ = proxies(node)
        ns.remove("b")
        both, later = re.search(r"were lost.* revision (\S+) instead.*, or (\S+) to", refused(node, "1h")).groups()
        assert [it["name"] for it in undo_since(node, later)["restored"]] == ["b"]
        assert [it["name"] for it in undo_since(node, both)["restored"]] == ["a"]
        fill(ns, [f"many.{number}" for number in range(10_001)])
        ns.remove(prefix="many")
        ns.remove("a")
        after = re.search(r"more than 10000 names.*snapshot.* since the revision (\S+)", refused(node, later))[1]
        assert [it["name"] for it in undo_since(node, after)["restored"]] == ["a"]


@pytest.mark.full
def test_the_largest_undo_works_and_a_larger_one_names_the_prefix():
    with single_node() as node:
        ns, registry = proxies(node)
        fill(ns, ["other"])
        for group in range(10):
            fill(ns, [f"many.{group}.{number}" for number in range(10_000)])
        first = registry.register("other", URI)["revision"]
        for prefix in [*(f"many.{group}." for group in range(10)), "other"]:
            ns.remove(prefix=prefix)
        assert re.search("more than 100000 names.*by prefix", undo_since(node, first, code=4))
        assert len(undo_since(node, first, "--prefix", "many.")["restored"]) == 100_000 == ns.count() - 1


@pytest.mark.slow
def test_an_undo_of_too_many_bytes_is_refused_and_works_in_parts(tmp_path):
    with single_node("-s", f"rocksdb:{tmp_path}/names") as node:
        ns, registry = proxies(node)
        names = [f"{group}.{number}" for group in "ab" for number in range(20)]
        for name in names:
            ns.register(name, URI, metadata={"x" * 900_000})
            ns.remove(name)
        assert re.search("32 MiB.*by prefix", undo_since(node, "1h", code=4))
        assert ns.count() == 1
        for prefix in "ab":
            assert len(registry.undo_since("1h", prefix=prefix)["restored"]) == 20
        assert sorted(ns.list(regex="[ab]")) == sorted(names)
