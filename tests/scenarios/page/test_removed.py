"""Tests that the search for a removed name tells when it went, and how to bring it back."""

import json
import subprocess
from urllib.parse import quote

import pytest

import hearth

from . import servers
from .browser import axe, expect

pytestmark = [pytest.mark.slow, pytest.mark.browser]

HISTORY = "**/api/v1/history?*"
# Longer than the page takes to notice a pause in the typing, and to paint.
SETTLE_MS = 2500


@pytest.fixture
def node():
    """A node that has lab.dev10, and has lost lab.dev0 and lab.dev1 in one removal."""
    started = servers.Node()
    try:
        started.wait_ready()
        for name in ("lab.dev0", "lab.dev1", "lab.dev10"):
            started.register(name)
        command = [hearth.program("nsctl"), "-n", "127.0.0.1", "-p", started.pyro_port]
        subprocess.run([*command, "removematching", "--yes", "lab.dev.$"], check=True, timeout=120)
        yield started
    finally:
        started.kill()


def last_change(node, name):
    return node.request("GET", "history?count=1&name=" + quote(name))["events"][0]


def undo(node, name):
    return f"nsctl -n 127.0.0.1 -p {node.pyro_port} undo {last_change(node, name)['revision'].split(':')[0]}"


def readings(visit):
    return [url.split("?")[1] for url in visit.urls if "/history?" in url]


def test_a_removed_name_is_shown_beside_others_that_match(node, visit):
    page = visit.open(node.url, timezone_id="UTC")
    assert any(":" in last_change(node, name)["revision"] for name in ("lab.dev0", "lab.dev1"))
    for name in ("lab.dev0", "lab.dev1"):
        # Until the node has sampled the time of a change, two readings can differ.
        with page.expect_response(HISTORY) as reading:
            page.fill("#search", name)
        time = reading.value.json()["events"][0]["changed_at"][:19].replace("T", " ")
        expect(page.locator("#removed")).to_contain_text(f"{name} was removed at {time} UTC.")
        expect(page.locator("#removed code")).to_have_text(undo(node, name))
    expect(page.locator("#rows a.name")).to_have_text(["lab.dev10"])
    for scheme in ("light", "dark"):
        page.emulate_media(color_scheme=scheme)
        assert not axe().run(page).response["violations"]


def test_the_note_follows_changes_after_one_reading(node, visit):
    page = visit.open(node.url + "#q=lab.dev1")
    expect(page.locator("#removed code")).to_have_text(undo(node, "lab.dev1"))
    node.register("lab.dev1")
    expect(page.locator("#removed")).to_be_empty()
    node.remove("lab.dev1")
    expect(page.locator("#removed code")).to_have_text(undo(node, "lab.dev1"))
    page.wait_for_timeout(SETTLE_MS)
    assert len(readings(visit)) == 1


def test_only_a_missing_name_is_read_and_only_after_the_typing(node, visit):
    page = visit.open(node.url)
    expect(page.locator("#live")).to_have_text("live")
    # With this clock, a busy machine makes no pauses in the typing.
    page.clock.install(time=0)
    page.clock.pause_at(3600)
    for text in ("lab.dev10", "#roof", "lab.*", "/lab/", ""):
        page.fill("#search", text)
        page.clock.run_for(SETTLE_MS)
        page.wait_for_timeout(1100)
        page.clock.run_for(300)
    for key in "lab.dev1":
        page.keyboard.type(key)
        page.clock.run_for(300)
        page.wait_for_timeout(100)
    page.clock.resume()
    expect(page.locator("#removed code")).to_be_visible()
    assert readings(visit) == ["name=lab.dev1&count=1"]


def test_an_emptied_registry_leads_to_the_command(node, visit):
    node.remove("lab.dev10")
    page = visit.open(node.url)
    expect(page.locator("#empty")).to_contain_text("how to bring it back")
    page.fill("#search", "lab.dev10")
    expect(page.locator("#removed code")).to_have_text(undo(node, "lab.dev10"))


def test_a_late_answer_replaces_no_newer_removal(node, visit):
    page = visit.open(node.url)
    held, old = [], last_change(node, "lab.dev1")
    page.route(HISTORY, lambda route: held.append(route))
    with page.expect_request(HISTORY):
        page.fill("#search", "lab.dev1")
    node.register("lab.dev1")
    node.remove("lab.dev1")
    expect(page.locator("#removed code")).to_have_text(undo(node, "lab.dev1"))
    held[0].fulfill(json={"events": [old]})
    page.wait_for_timeout(SETTLE_MS)
    assert page.inner_text("#removed code") == undo(node, "lab.dev1")


def test_a_failed_reading_is_told_and_repeated_later(node, visit):
    visit.expected = ["status of 503"]
    page = visit.open(node.url)
    page.clock.install()
    page.route(HISTORY, lambda route: route.fulfill(status=503, json={"detail": "busy"}), times=1)
    page.fill("#search", "lab.dev1")
    expect(page.locator("#removed")).to_have_text("Cannot tell whether such a name was removed: busy")
    page.clock.fast_forward(15_000)
    expect(page.locator("#removed code")).to_have_text(undo(node, "lab.dev1"))


def test_a_removal_without_a_revision_names_the_snapshot(node, visit):
    page = visit.open(node.url)
    event = {**last_change(node, "lab.dev1"), "revision": "0.0", "changed_at": None}
    page.route(HISTORY, lambda route: route.fulfill(json={"events": [event]}))
    page.fill("#search", "lab.dev1")
    expect(page.locator("#removed p")).to_contain_text(["no record of the time", "snapshot"])
    expect(page.locator("#removed code")).to_have_count(0)


def test_odd_names_are_text_and_fit_a_phone(node, visit):
    page = visit.open(node.url, viewport={"width": 390, "height": 800})
    for name, typed in [("<img src=x onerror=alert(1)>", str), ("it's \"a\" #1*", json.dumps), ("z" * 200, str)]:
        node.register(name)
        node.remove(name)
        page.fill("#search", typed(name))
        expect(page.locator("#removed a")).to_have_text(name)
        assert page.evaluate("document.documentElement.scrollWidth") <= 390
