"""Tests that the page tells live names from dead ones, and shows leases, history and loopback addresses."""

import json
import re
import socket
import urllib.request

import pytest

from . import servers
from .browser import axe, expect
from .test_lab import paste

pytestmark = [pytest.mark.slow, pytest.mark.browser]

DEAD = [f"worker.{number:02}" for number in range(29)]


def register_at(node, name, port):
    node.register(name, f"PYRO:worker@127.0.0.1:{port}", ["worker"])


@pytest.fixture(scope="module")
def checked():
    """A node with health checks, 29 dead names, a live one, and one without an address."""
    options = ["--health-check", "tcp", "--health-interval", "1"]
    node = servers.Node(options)
    try:
        with socket.create_server(("127.0.0.1", 0), backlog=1000) as daemon:
            node.wait_ready()
            for name in DEAD:
                register_at(node, name, servers.reserved_port())
            register_at(node, "worker.live", daemon.getsockname()[1])
            node.register("alias", "PYRONAME:worker.live")
            yield node
    finally:
        node.kill()


@pytest.fixture(scope="module")
def plain():
    node = servers.Node(["--http-trusted-proxy", "127.0.0.1"])
    try:
        node.wait_ready()
        yield node
    finally:
        node.kill()


def choose(page, health):
    page.get_by_role("group", name="Filter by health").get_by_role("button", name=re.compile(f"^{health}")).click()


def test_the_filter_by_health_is_in_the_url_and_combines_with_the_search(visit, checked):
    visit.expected = ["status of 400"]
    page = visit.open(checked.url + "#health=unhealthy")
    names = page.locator("#rows a.name")
    expect(names).to_have_text(DEAD)
    expect(page.locator("#rows .health").first).to_have_text(re.compile(r"^✕ unhealthy \d+ (s|min) · .*refused", re.I))
    expect(page.locator("#filter [aria-pressed=true]")).to_have_text("unhealthy (29 names)")
    page.locator("#search").fill("worker.1")
    expect(names).to_have_text(DEAD[10:20])
    page.locator("#search").fill("")
    choose(page, "healthy")
    expect(names).to_have_text(["worker.live"])
    expect(page.locator("#rows .health")).to_contain_text("✓ healthy")
    choose(page, "unknown")
    expect(names).to_have_text(["alias"])
    page.reload()
    expect(names).to_have_text(["alias"])
    page.go_back()
    expect(names).to_have_text(["worker.live"])
    page.goto(checked.url + "#health=sick")
    expect(page.locator("#wrong")).to_contain_text("sick")
    choose(page, "all")
    expect(page.locator("#wrong")).to_be_hidden()
    expect(names).to_have_count(31)


def test_the_filter_counts_names_as_the_headline_does(visit, checked):
    checked.register("twin", checked.request("GET", f"names/{DEAD[0]}")["uri"])
    try:
        page = visit.open(checked.url)
        expect(page.locator("#summary")).to_have_text("✕ 30 of 32 names unhealthy")
        expect(page.locator("#unhealthy-count")).to_have_text("(30 names)")
    finally:
        checked.remove("twin")


def test_a_row_and_its_details_follow_health_without_a_change_of_the_name(visit, checked):
    port = servers.reserved_port()
    register_at(checked, "late", port)
    try:
        page = visit.open(checked.url + "#q=late&name=late", timezone_id="UTC")
        cell, details = page.locator("#rows .health"), page.locator("dialog dl")
        expect(cell).to_contain_text("✕ unhealthy")
        expect(details).to_contain_text(re.compile(r"✕ unhealthy since \d{4}-[\d: -]+ UTC: .*refused", re.I))
        expect(page.locator("#down")).to_contain_text("late")
        with socket.create_server(("127.0.0.1", port)):
            expect(page.locator("#recent li").first).to_contain_text("backlate")
            expect(cell).to_contain_text("✓ healthy")
            expect(details).to_contain_text("✓ healthy")
    finally:
        checked.remove("late")


@pytest.mark.parametrize("width", [1366, 390])
def test_the_page_opens_with_the_names_that_are_down(visit, checked, width):
    page = visit.open(checked.url, viewport={"width": width, "height": 768})
    expect(page.locator("#summary")).to_have_text("✕ 29 of 31 names unhealthy")
    expect(page.locator("#down a")).to_have_text(DEAD)
    expect(page.locator("#down a").last).to_be_in_viewport()
    expect(page.locator("#node-1")).to_be_hidden()
    page.locator("#nodes summary").press("Tab")
    expect(page.locator("#search")).to_be_focused()


def test_health_is_readable_on_a_phone(visit, checked):
    size = {"width": 390, "height": 800}
    page = visit.open(checked.url + "#q=worker.2", color_scheme="dark", bypass_csp=True, viewport=size)
    expect(page.locator("#rows .health .why").first).to_be_visible()
    assert page.evaluate("document.documentElement.scrollWidth") <= 390
    violations = axe().run(page).response["violations"]
    assert not [rule["id"] for rule in violations if rule["impact"] in ("serious", "critical")]


def test_without_checks_only_a_filter_by_health_mentions_it(visit, plain):
    plain.register("lamp")
    page = visit.open(plain.url + "#q=lamp&name=lamp")
    expect(page.locator("#history li")).to_have_count(1)
    expect(page.locator("#node-1")).to_contain_text("ready")
    for part in "#filter", "#rows .health", "#loopback":
        expect(page.locator(part)).to_be_hidden()
    expect(page.locator("dialog dt")).to_have_text(["URI", "Python", "Tags", "Changed", "Created"])
    page.goto(plain.url + "#health=unhealthy")
    expect(page.locator("#empty")).to_contain_text("Health checks are off")


def test_a_lease_is_shown_survives_the_shown_command_and_ends_in_the_history(visit, plain):
    lease = plain.request("POST", "leases", {"seconds": 600})["id"]
    for name in "fan", "heater":
        plain.request("PUT", f"names/{name}", {"uri": "PYRO:o@h:1", "metadata": ["<b>"], "lease": lease})
    page = visit.open(plain.url + "#q=fan&name=fan")
    details, history = page.locator("dialog dl"), page.locator("#history .what")
    expect(details).to_contain_text(f"{lease}The name is removed, with 1 more, if the lease is not renewed for 600 s.")
    expect(page.locator("#history .to")).to_have_text("PYRO:o@h:1 #<b>")
    paste(page.locator("dialog code", has_text="setmeta").text_content() + " more")
    expect(history).to_have_text(["tags set", "registered"])
    expect(details).to_contain_text(lease)
    expect(page.locator("#rows .leased")).to_have_count(1)
    plain.register("fan")
    expect(details).not_to_contain_text(lease)
    expect(page.locator("#rows .leased")).to_have_count(0)

    page.goto(plain.url + "#name=heater")
    expect(details).to_contain_text(lease)
    # The page may be asking for the lease just now.
    visit.expected = ["status of 404"]
    plain.request("DELETE", f"leases/{lease}")
    expect(history).to_have_text(["removed", "registered"])
    expect(page.locator("dialog")).to_contain_text("This name is not registered.")


def test_loopback_uris_from_other_machines_are_reported_until_they_are_replaced(visit, plain):
    plain.register("local", "PYRO:o@localhost:4000")
    page = visit.open(plain.url)
    expect(page.locator("#live")).to_have_text("live")
    body = json.dumps({"uri": "PYRO:o@localhost:4001"}).encode()
    headers = {"Content-Type": "application/json", "X-Forwarded-For": "192.0.2.7"}
    request = urllib.request.Request(plain.url + "api/v1/names/remote", body, headers, method="PUT")
    urllib.request.urlopen(request, timeout=120).close()
    report = page.locator("#loopback")
    expect(report).to_contain_text("1 name from another machine has a loopback address")
    expect(report).to_contain_text("PYRO_HOST")
    report.get_by_role("button", name="Show it").click()
    expect(page.locator("#rows a.name")).to_have_text(["remote"])
    expect(page.locator("#rows .host")).to_contain_text("from 192.0.2.7")
    plain.register("remote", "PYRO:o@neptune:4001")
    expect(report).to_contain_text("No name from another machine")
    report.get_by_role("button", name="Show all names").click()
    expect(report).to_be_hidden()


@pytest.mark.parametrize(("path", "status", "complaint"), [
    ("names?prefix=", None, "The server does not answer"),
    ("history?", 503, "The history cannot be read"),
    ("leases/", None, "The lease cannot be read"),
], ids=["name", "history", "lease"])
def test_details_that_got_no_answer_are_read_again(visit, plain, path, status, complaint):
    visit.expected = ["net::ERR_TIMED_OUT", "status of 503"]
    lease = plain.request("POST", "leases", {"seconds": 600})["id"]
    plain.request("PUT", "names/pump", {"uri": "PYRO:o@h:1", "lease": lease})
    page = visit.open(plain.url)
    expect(page.locator("#recent")).to_contain_text("pump")
    expect(page.locator("#node-1")).to_contain_text("ready")
    requests, dialog = re.compile(re.escape("/api/v1/" + path)), page.locator("dialog")
    page.route(requests, lambda route: route.fulfill(status=status) if status else route.abort("timedout"))
    page.goto(plain.url + "#name=pump")
    expect(dialog).to_contain_text(complaint)
    page.unroute(requests)
    expect(dialog).not_to_contain_text(complaint)
    expect(dialog).to_contain_text("if the lease is not renewed for 600 s")
    expect(page.locator("#history .what").first).to_have_text("registered")
