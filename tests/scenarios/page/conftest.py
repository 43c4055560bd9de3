"""The browser of the tests of the page."""

from urllib.parse import urlsplit

import pytest
from prerequisites import require

from . import browser

PATIENCE_MS = 120_000


@pytest.fixture(scope="session")
def chromium():
    require("axe_playwright_python", "playwright")
    from playwright.sync_api import expect, sync_playwright

    assert browser.program(), "no chromium in PATH, and CHROMIUM names none; run: scripts/setup.sh full"
    expect.set_options(timeout=PATIENCE_MS)
    with sync_playwright() as playwright:
        running = browser.launch(playwright)
        yield running
        running.close()


class Visit:
    """Opens pages, and records what must not happen: errors, and requests to other origins."""

    def __init__(self, chromium):
        self.chromium, self.contexts, self.errors, self.urls, self.origins = chromium, [], [], [], set()
        # Parts of the errors that a test provokes: a browser logs each request that is refused or has no answer.
        self.expected = ()

    def open(self, url, **options):
        context = self.chromium.new_context(**{"viewport": {"width": 1300, "height": 800}, **options})
        # Actions and navigations do not share the limit of `expect`.
        context.set_default_timeout(PATIENCE_MS)
        self.contexts.append(context)
        page = context.new_page()
        self.origins.add(urlsplit(url).netloc)
        page.on("request", lambda request: self.urls.append(request.url))
        page.on("pageerror", lambda error: self.errors.append(str(error)))
        page.on("console", lambda message: self.errors.append(message.text) if message.type == "error" else None)
        page.on("dialog", lambda dialog: (self.errors.append("dialog: " + dialog.message), dialog.dismiss()))
        page.goto(url)
        return page

    def check(self):
        elsewhere = [
            url for url in self.urls if urlsplit(url).netloc not in self.origins and urlsplit(url).scheme != "data"
        ]
        assert not elsewhere
        assert not [error for error in self.errors if not any(part in error for part in self.expected)]


@pytest.fixture
def visit(chromium):
    made = Visit(chromium)
    yield made
    for context in made.contexts:
        context.close()
    made.check()
