"""Tests of the web page in Chromium."""

import itertools
import re
import subprocess
import time
from pathlib import Path

import pytest

from . import servers
from .browser import axe, expect

pytestmark = [pytest.mark.slow, pytest.mark.browser]

MARKUP = "<img src=x onerror=alert(1)><script>alert(2)</script>"
# Names from strangers, with what the page shows for the characters that cannot be seen, and a search that finds each.
HOSTILE = {
    MARKUP: (MARKUP, "/<img/"),
    "\u202egnp.exe": ("U+202Egnp.exe", "gnp"),
    "nul\0name": ("nulNULname", "nul"),
    "line\nfeed": ("lineLFfeed", "line"),
    "../../etc/passwd?x=%2e+&#y": ("../../etc/passwd?x=%2e+&#y", "passwd?x=%2e+&#y"),
    "..": ("..", "/..$/"),
    "'; rm -rf $HOME": ("'; rm -rf $HOME", "'; rm -rf $HOME"),
    "z" * 10_000: ("z" * 10_000, "zzz"),
}
# A node that is down does not answer, and one that is starting or has no majority answers with 503.
OUTAGE_ERRORS = ["net::ERR_", "status of 503"]


@pytest.fixture(scope="module")
def node():
    """One node with 300 sensors, 3 lamps and the hostile names."""
    started = servers.Node()
    try:
        started.wait_ready()
        for number in range(300):
            started.register("sensor.%03d" % number, tags=["roof"] if number % 100 == 0 else [])
        for place in ("roof", "cellar", "hall"):
            started.register("lamp." + place, "PYRO:lamp@10.0.0.9:4000", ["lamp", place])
        for name in HOSTILE:
            started.register(name, "PYRO:x@h:1", [MARKUP, "a b|c"])
        yield started
    finally:
        started.kill()


def names(page):
    return page.locator("#rows a.name")


def search(page, text):
    page.locator("#search").fill(text)


def test_the_first_page_shows_nodes_and_names(visit, node):
    page = visit.open(node.url)
    expect(page.locator("#count")).to_have_text("%d names, showing 1–200" % (303 + len(HOSTILE)))
    expect(page.locator("#rows tr")).to_have_count(200)
    expect(page.locator("#node-1")).to_contain_text("ready")
    expect(page.locator("#seen")).to_contain_text("as seen by node 1, term")
    expect(page.locator("#live")).to_have_text("live")


def test_an_age_tells_its_date_to_the_pointer(visit, node):
    age = visit.open(node.url, timezone_id="UTC").locator("#rows time").first
    age.hover()
    expect(age).to_have_attribute("title", re.compile(r"^\d{4}-\d\d-\d\d \d\d:\d\d:\d\d UTC$"))


def test_scrolling_shows_all_names_and_keeps_few(visit, node):
    page = visit.open(node.url)
    expect(page.locator("#rows tr")).to_have_count(200)
    page.mouse.move(400, 600)
    last = page.locator("#rows").get_by_role("link", name="z" * 40)
    deadline = time.monotonic() + 120
    # The window moves only when the server has answered, so no number of turns is enough on a slow machine.
    for turn in itertools.count():
        page.mouse.wheel(0, 900)
        page.wait_for_timeout(30)
        assert page.locator("#rows tr").count() <= 200
        if last.count() or (turn >= 60 and time.monotonic() > deadline):
            break
    expect(last).to_have_count(1)
    expect(page.locator("#count")).to_contain_text("showing 201–")
    # A reload keeps the place, and the list goes on upwards from its beginning.
    page.reload()
    expect(page.locator("#count")).to_contain_text("showing 201–")
    page.get_by_role("button", name="To the first").click()
    expect(page.locator("#count")).to_contain_text("showing 1–200")


def test_search_finds_by_prefix_word_expression_and_tag(visit, node):
    page = visit.open(node.url)
    search(page, "lamp")
    expect(names(page)).to_have_text(["lamp.cellar", "lamp.hall", "lamp.roof"])
    expect(page.locator("#count")).to_have_text("3 of %d" % (303 + len(HOSTILE)))
    # The names that begin with the word come first.
    node.register("a.lamp")
    search(page, "lamp ")
    expect(names(page)).to_have_text(["lamp.cellar", "lamp.hall", "lamp.roof", "a.lamp"])
    node.remove("a.lamp")
    search(page, "cellar")
    expect(names(page)).to_have_text(["lamp.cellar"])
    search(page, r"/.*\.(hall|roof)/")
    expect(names(page)).to_have_text(["lamp.hall", "lamp.roof"])
    search(page, "#roof")
    expect(names(page)).to_have_text(["lamp.roof", "sensor.000", "sensor.100", "sensor.200"])
    search(page, "#hall|cellar lamp")
    expect(names(page)).to_have_text(["lamp.cellar", "lamp.hall"])
    search(page, "#roof")
    expect(names(page)).to_have_count(4)
    page.locator("#rows a.tag", has_text="lamp").click()
    expect(page.locator("#search")).to_have_value("#roof #lamp")
    expect(names(page)).to_have_text(["lamp.roof"])


def test_a_wrong_expression_keeps_the_list(visit, node):
    visit.expected = ["status of 400"]
    page = visit.open(node.url)
    search(page, "lamp")
    expect(names(page)).to_have_count(3)
    search(page, "/(/")
    expect(page.locator("#wrong")).to_be_visible()
    expect(page.locator("#search")).to_have_attribute("aria-invalid", "true")
    expect(names(page)).to_have_count(3)
    search(page, "/lamp.h/")
    expect(page.locator("#wrong")).to_be_hidden()
    expect(names(page)).to_have_text(["lamp.hall"])


def test_changes_appear_without_a_reload(visit, node):
    page = visit.open(node.url + "#q=fan")
    expect(page.locator("#empty")).to_contain_text("Nothing matches")
    expect(page.locator("#live")).to_have_text("live")
    node.register("fan.1", "PYRO:fan@h:1")
    expect(names(page)).to_have_text(["fan.1"])
    node.register("fan.1", "PYRO:fan@h:2", ["new"])
    expect(page.locator("#rows .host")).to_have_text("h:2")
    expect(page.locator("#rows a.tag")).to_have_text("new")
    expect(page.locator("#recent")).to_contain_text("fan.1")
    page.keyboard.press("Space")
    expect(page.locator("#live")).to_have_text("paused")
    node.remove("fan.1")
    # Longer than the page waits before it reads the list again because of the last change.
    page.wait_for_timeout(1500)
    expect(names(page)).to_have_text(["fan.1"])
    page.keyboard.press("Space")
    expect(names(page)).to_have_count(0)


def test_hostile_names_are_text_and_open_by_exact_name(visit, node):
    page = visit.open(node.url)
    for text, words in HOSTILE.values():
        search(page, words)
        link = names(page)
        expect(link).to_have_count(1)
        # The whole text, if it is not cut, because the results of the last search may still be there.
        (expect(link).to_have_text if len(text) <= 300 else expect(link).to_contain_text)(text[:300])
        link.click()
        dialog = page.get_by_role("dialog")
        expect(dialog.locator("#details-name")).to_have_text(text)
        expect(dialog.locator("dl")).to_contain_text("PYRO:x@h:1")
        page.keyboard.press("Escape")
        expect(dialog).to_have_count(0)
    # A link opens the same name.
    page = visit.open(node.url + "#name=nul%00name")
    expect(page.locator("#details-name")).to_have_text("nulNULname")
    expect(page.locator("dialog dl")).to_contain_text("PYRO:x@h:1")
    assert page.locator("img, #rows script").count() == 0


def test_commands_are_quoted_for_a_shell(visit, node):
    page = visit.open(node.url)
    expect(page.locator("#node-1")).to_be_attached()
    for name in ["'; rm -rf $HOME", "line\nfeed", "\u202egnp.exe", "-n", "it's \\ a `test` !"]:
        command = page.evaluate("(name) => nsctl('remove', name)", name)
        arguments = command[command.index("remove"):]
        done = subprocess.run(["bash", "-c", "printf '%s\\0' " + arguments], capture_output=True, check=True)
        assert done.stdout.decode().split("\0")[-2] == name, command


def test_back_and_reload_keep_the_view(visit, node):
    page = visit.open(node.url)
    search(page, "lamp")
    expect(names(page)).to_have_count(3)
    names(page).first.click()
    expect(page.get_by_role("dialog")).to_be_visible()
    page.go_back()
    expect(page.get_by_role("dialog")).to_have_count(0)
    expect(page.locator("#search")).to_have_value("lamp")
    page.reload()
    expect(names(page)).to_have_count(3)
    page.go_back()
    expect(page.locator("#search")).to_have_value("")
    expect(names(page)).to_have_count(200)


def test_the_keyboard_suffices(visit, node):
    page = visit.open(node.url)
    expect(names(page)).to_have_count(200)
    page.keyboard.press("/")
    page.keyboard.type("lamp")
    expect(names(page)).to_have_count(3)
    page.keyboard.press("ArrowDown")
    page.keyboard.press("ArrowDown")
    expect(names(page).nth(1)).to_be_focused()
    page.keyboard.press("c")
    expect(page.locator("#rows tr").nth(1)).to_contain_text("copied")
    page.keyboard.press("Enter")
    expect(page.locator("#details-name")).to_have_text("lamp.hall")
    page.keyboard.press("Escape")
    expect(page.get_by_role("dialog")).to_have_count(0)
    expect(names(page).nth(1)).to_be_focused()
    page.keyboard.press("Escape")
    expect(page.locator("#search")).to_have_value("")


@pytest.mark.parametrize("scheme", ["light", "dark"])
def test_axe_finds_nothing_serious(visit, node, scheme):
    # Axe runs as a script that the policy of the page does not allow.
    page = visit.open(node.url + "#q=x", color_scheme=scheme, bypass_csp=True)
    expect(names(page)).to_have_count(len(HOSTILE))

    def check(what):
        found = axe().run(page).response["violations"]
        serious = [(rule["id"], [item["html"] for item in rule["nodes"]][:3]) for rule in found
                   if rule["impact"] in ("serious", "critical")]
        assert not serious, what
    check("names")
    names(page).first.click()
    expect(page.locator("dialog dl")).to_be_visible()
    check("details")


def test_a_phone_needs_no_scrolling_sideways(visit, node):
    page = visit.open(node.url, viewport={"width": 390, "height": 800}, has_touch=True, is_mobile=True)
    expect(names(page)).to_have_count(200)
    assert page.evaluate("document.documentElement.scrollWidth") <= 390
    search(page, "z" * 40)
    expect(names(page)).to_have_count(1)
    names(page).first.click()
    expect(page.locator("dialog dl")).to_be_visible()
    assert page.evaluate("document.documentElement.scrollWidth") <= 390


def test_a_lost_server_leaves_the_names_and_comes_back(visit, tmp_path):
    visit.expected = OUTAGE_ERRORS
    node = servers.Node(["-s", "rocksdb:" + str(tmp_path / "data")])
    try:
        node.wait_ready()
        node.register("lamp")
        page = visit.open(node.url)
        expect(names(page)).to_have_text(["lamp"])
        expect(page.locator("#live")).to_have_text("live")
        node.kill()
        expect(page.locator("#banner")).to_contain_text("No answer from this server since")
        page.get_by_role("button", name="Try now").click()
        expect(page.locator("#banner-next")).to_contain_text("Next try in")
        expect(names(page)).to_have_text(["lamp"])
        node.launch()
        node.wait_ready()
        node.register("lamp.2")
        expect(page.locator("#banner")).to_be_hidden()
        expect(names(page)).to_have_text(["lamp", "lamp.2"])
        expect(page.locator("#live")).to_have_text("live")
    finally:
        node.kill()


@pytest.mark.parametrize("protection", ["key", "rules"])
def test_the_page_asks_for_the_token_and_works_with_it(visit, tmp_path: Path, protection: str) -> None:
    visit.expected = ["status of 401", "status of 403", *OUTAGE_ERRORS]
    token, file, rules = "0123456789abcdef c/\u20ac", tmp_path / "token", tmp_path / "rules"
    file.touch(0o600)
    file.write_text(token + "\n", encoding="utf-8")
    rules.touch(0o600)
    rules.write_text('[[rule]]\nwho = "key"\nmay = ["read", "write"]\n')
    options = ["-k", "secret"] if protection == "key" else ["--access", str(rules)]
    node = servers.Node([*options, "--http-token-file", str(file)], token)
    try:
        node.wait_ready()
        node.register("lamp")
        page = visit.open(node.url)
        field = page.get_by_label("Token", exact=True)
        field.fill("wrong")
        field.press("Enter")
        expect(page.locator("#token-note")).to_contain_text("refused")
        assert not axe().run(page).response["violations"]
        # Key by key, because some of them are commands elsewhere on the page.
        field.press_sequentially(token)
        field.press("Enter")
        expect(names(page)).to_have_text(["lamp"])
        expect(page.locator("#node-1")).to_contain_text("ready")
        expect(page.locator("#live")).to_have_text("live")
        expect(field).to_be_hidden()
        node.register("lamp.\u2028two")
        expect(page.locator("#recent")).to_contain_text("lamp.U+2028two")
        page.reload()
        expect(names(page)).to_have_count(2)
        page.get_by_role("button", name="Forget the token").click()
        expect(field).to_be_visible()
        expect(names(page)).to_have_count(0)

        field.fill(token)
        field.press("Enter")
        expect(page.locator("#live")).to_have_text("live")
        node.kill()
        file.write_text("another token of this server\n")
        node.launch()
        expect(field).to_be_visible()
        assert not [url for url in [*visit.urls, page.url] if "0123456789abcdef" in url]
    finally:
        node.kill()


def test_a_node_dies_and_comes_back_and_a_lost_majority_comes_first(visit, tmp_path):
    visit.expected = OUTAGE_ERRORS
    cluster = servers.start_cluster(str(tmp_path))
    try:
        for name in "camera.11", "camera.2":
            cluster[0].register(name)
        page = visit.open(cluster[0].url)
        for number in (1, 2, 3):
            expect(page.locator("#node-%d" % number)).to_contain_text("ready")
        expect(page.locator("#margin")).to_have_text("3 of 3 nodes; 1 may fail")
        cluster[2].kill()
        expect(page.locator("#node-3")).to_contain_text("✕ unreachable")
        expect(page.locator("#health")).to_contain_text("needs attention")
        expect(page.locator("#margin")).to_have_text("2 of 3 nodes; none may fail")
        cluster[1].kill()
        expect(page.locator("#banner")).to_contain_text("This node has no majority")
        expect(page.locator("#margin")).to_have_text("1 of 3 nodes; no majority")
        headline = page.locator("h1 + p")
        expect(headline).to_have_text("✕ name server not ready")
        expect(headline).to_have_css("font-size", "17px")
        expect(page.locator("#summary")).to_have_css("font-size", "14px")
        page.reload()
        expect(page.locator("#list.old a.name")).to_have_text(["camera.2", "camera.11"])
        expect(page.locator("#banner")).to_contain_text("Start node 2 (127.0.0.1) and node 3 (127.0.0.1)")
        expect(page.locator("#banner")).to_contain_text("its own copy, and may be old")
        for node in cluster[1:]:
            node.launch()
        expect(page.locator("#node-3")).to_contain_text("✓ ready")
        expect(page.locator("#banner")).to_be_hidden()
        expect(headline).to_have_text("2 names")
        expect(headline).to_have_css("font-size", "17px")
    finally:
        for node in cluster:
            node.kill()


def test_a_node_has_the_state_that_nsctl_gives_it(visit, node):
    facts = {}

    def with_facts(route):
        status = route.fetch().json()
        status["members"][0].update(facts)
        route.fulfill(json=status)

    page = visit.open(node.url)
    page.route("**/api/v1/cluster", with_facts)
    state = page.locator("#node-1 td").nth(3)
    facts.update(alarms=["disk nearly full"])
    expect(state).to_have_text("▲ ready, 1 alarm")
    facts.update(alarms=[], ready=False, reachable=False)
    expect(state).to_have_text("✕ unreachable")
    # It catches up over a link that is too full for an answer.
    facts.update(received_bytes=4096)
    expect(state).to_have_text("… not ready")
    expect(page.locator("#node-1")).not_to_contain_text("Start it again")
    page.unroute_all(behavior="wait")
