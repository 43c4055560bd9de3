"""Starts Chromium for the tests and measurements of the page.

As a program, it says whether that is possible: the exit code is 0, or 1 with the reason as the last line.
"""

import importlib
import os
import shutil
import sys

# Without these, the browser looks for servers of its maker.
ARGUMENTS = ["--disable-background-networking", "--disable-component-update", "--disable-sync", "--disable-quic",
             "--no-first-run", "--no-default-browser-check"]


def program():
    """Returns the path of a Chromium: CHROMIUM, or the first in PATH."""
    names = [os.environ.get("CHROMIUM"), "chromium", "chromium-browser", "google-chrome"]
    return next((path for path in map(shutil.which, filter(None, names)) if path), None)


def launch(playwright, arguments=()):
    # Chromium has no sandbox for root.
    has_sandbox = os.geteuid() != 0
    return playwright.chromium.launch(executable_path=program(), chromium_sandbox=has_sandbox,
                                      args=ARGUMENTS + list(arguments))


# `make test` collects these tests too, but has no Playwright.
def expect(*arguments):
    return importlib.import_module("playwright.sync_api").expect(*arguments)


def axe():
    return importlib.import_module("axe_playwright_python.sync_playwright").Axe()


def main():
    try:
        import axe_playwright_python.sync_playwright  # noqa: F401
        from playwright.sync_api import sync_playwright
    except ImportError as error:
        sys.exit("%s: %s" % (sys.executable, error))
    if not program():
        sys.exit("no chromium in PATH, and CHROMIUM names none")
    with sync_playwright() as playwright:
        launch(playwright).close()


if __name__ == "__main__":
    main()
