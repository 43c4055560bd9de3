"""Tests that the page tells on which machine an instrument is, and that what it shows can be pasted."""

import ast
import os
import subprocess
from urllib.parse import quote

import pytest

import hearth

from . import instruments, servers
from .browser import expect

pytestmark = [pytest.mark.slow, pytest.mark.browser]

PROGRAMS = os.path.dirname(hearth.program("nsctl"))


@pytest.fixture
def nodes():
    """A list whose nodes are killed after the test. It comes before `visit`, so that the pages are closed first."""
    started = []
    yield started
    for node in started:
        node.kill()


@pytest.fixture
def node(nodes, tmp_path):
    nodes.append(servers.Node(["-s", f"rocksdb:{tmp_path}/data"]))
    nodes[0].wait_ready()
    instruments.register(nodes[0])
    return nodes[0]


def paste(command):
    """Runs a command in a shell that knows nothing about the server, and returns its output."""
    environment = {"PATH": f"{PROGRAMS}:{os.defpath}"}
    done = subprocess.run(["bash", "-c", command], env=environment, cwd="/",
                          capture_output=True, text=True, timeout=120, check=False)
    assert done.returncode == 0, (command, done.stderr)
    return done.stdout


def copied(page, selector):
    return page.locator(selector).first.evaluate("(button) => button.copied")


@pytest.mark.parametrize(("width", "height", "count_min"), [(1366, 768, 25), (390, 800, 20)])
def test_many_names_and_their_whole_hosts_are_in_sight(node, visit, width, height, count_min):
    page = visit.open(node.url, viewport={"width": width, "height": height})
    expect(page.locator("#count")).to_have_text(f"{instruments.COUNT} names")
    expect(page.locator("#own")).to_be_visible()
    expect(page.locator("#margin")).to_have_text("single node")
    assert set(page.locator("#rows .host").all_text_contents()) == {*instruments.HOSTS, "PYRONAME:camera.andor"}
    hosts = page.locator("#rows .host div > span").evaluate_all(
        "(all) => all.map((a) => [a.getBoundingClientRect().bottom, a.offsetHeight, a.scrollWidth - a.clientWidth])")
    assert sum(bottom <= height for bottom, _, _ in hosts) >= count_min
    assert {(line_height, hidden) for _, line_height, hidden in hosts} == {(20, 0)}
    uri = instruments.uri("analysis.fit")
    expect(page.locator("#rows .object").first).to_have_text(uri[5:15] + "…")
    assert copied(page, "#rows .copy") == uri


def test_the_search_covers_hosts_and_tags_and_follows_changes(node, visit):
    page = visit.open(node.url)
    names = page.locator("#rows a.name")
    for text, expected in [
        ("LASER", ["optics.laser.probe", "optics.laser.pump"]),
        ("gpib cryo-rack", ["cryo.magnet"]),
        ("timing.*", ["timing.clock", "timing.gps"]),
        ("#ROOF", ["dome.weather"]),
        ("FD00:1::17", ["timing.clock", "timing.gps"]),
    ]:
        page.locator("#search").fill(text)
        expect(names).to_have_text(expected)
    expect(page.locator("#live")).to_have_text("live")
    node.register("timing.gps", "PYRO:o@elsewhere:1")
    expect(names).to_have_text(["timing.clock"])
    node.register("logbook", "PYRO:o@[fd00:1::17]:1")
    expect(names).to_have_text(["logbook", "timing.clock"])


def test_changes_and_ages_are_there_after_a_restart(node, visit):
    node.remove("logbook")
    node.stop()
    node.launch()
    node.wait_ready()
    page = visit.open(node.url)
    expect(page.locator("#recent li time")).to_have_count(25)
    expect(page.locator("#recent li").first).to_contain_text("removedlogbook")
    expect(page.locator("#rows time")).to_have_count(instruments.COUNT - 1)
    node.register("new")
    expect(page.locator("#recent .name").first).to_have_text("new")
    expect(page.locator("#recent .name").nth(1)).to_have_text("logbook")


def test_repeated_registrations_do_not_displace_other_changes(node, visit):
    page = visit.open(node.url)
    expect(page.locator("#live")).to_have_text("live")
    node.register("once")
    for number in range(60):
        node.register(f"often.{number % 2}", f"PYRO:obj_{number}@h:1")
    lines = page.locator("#recent li")
    expect(lines.first).to_contain_text("often.1×30")
    expect(lines.nth(1)).to_contain_text("often.0×30")
    expect(lines.nth(2)).to_contain_text("once")


def test_the_details_of_any_name_work_in_python_and_in_a_shell(node, visit):
    port = node.pyro_port
    for name, has_uri in [("it's\"\\$HOME", True), ("-ü\U000e0001", True), ("a@b", False), ("a b\n", False)]:
        node.register(name, "PYRO:it@h:1")
        page = visit.open(node.url + "#name=" + quote(name, safe=""))
        argument = ast.parse(copied(page, "[title='Copy this expression']")).body[0].value.args[0]
        if has_uri:
            assert argument.value == f"PYRONAME:{name}@127.0.0.1:{port}"
        else:
            assert (ast.unparse(argument.func), argument.args[0].value) == ("ns.lookup", name)
        assert "PYRO:it@h:1" in paste(copied(page, "[title='Copy this command']"))


def test_a_dead_node_is_removed_by_the_shown_command_with_tls_and_a_key(nodes, visit, tmp_path, monkeypatch):
    # Paths are relative to a directory that the user's shell is not in.
    monkeypatch.setenv("HEARTH_BIN_DIR", PROGRAMS)
    monkeypatch.chdir(tmp_path)
    paste(f"cd '{tmp_path}' && nsctl certs init --dir 'my certs' && nsctl certs node 127.0.0.1 --dir 'my certs'")
    rules = '[[rule]]\nwho = "anyone"\nmay = "read"\n[[rule]]\nwho = "cluster-key"\nmay = "admin"\n'
    for file, text in [("key", "7" * 32), ("rules", rules)]:
        (tmp_path / file).touch(0o600)
        (tmp_path / file).write_text(text)
    peers = [f"127.0.0.1:{servers.reserved_port()}" for _ in range(3)]
    founders = ",".join(f"{number}={peer}" for number, peer in enumerate(peers, 1))
    for number, peer in enumerate(peers, 1):
        nodes.append(servers.Node([
            "--node-id", str(number), "--peer-addr", peer, "--initial-cluster", founders, "-s", f"rocksdb:node{number}",
            "--cluster-key-file", "key", "--access", "rules",
            "--tls-cert", "my certs/127.0.0.1.pem", "--tls-key", "my certs/127.0.0.1-key.pem"]))
    nsctl = f"nsctl -n 127.0.0.1 -p {nodes[0].pyro_port} --tls-ca '{tmp_path}/my certs/ca.pem'"
    paste(f"until {nsctl} cluster health; do sleep 0.2; done")
    nodes[2].kill()
    page = visit.open(nodes[0].url.replace("http:", "https:"), ignore_https_errors=True)
    visit.expected = ["status of 503"]
    expect(page.locator("#margin")).to_have_text("2 of 3 nodes; none may fail")
    cells = page.locator("#node-3 td")
    expect(cells.nth(1)).to_have_text("127.0.0.1")
    expect(cells.nth(5)).to_be_empty()
    page.get_by_role("button", name="How to remove").click()
    expect(page.locator("#node-3 .where")).to_contain_text("Run on the machine of node 1")
    paste(copied(page, "#node-3 .copy") + " --yes")
    expect(page.locator("#margin")).to_have_text("2 of 2 nodes; none may fail")
