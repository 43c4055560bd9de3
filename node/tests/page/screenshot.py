"""Takes the picture of the page for the manual: a laboratory's names on three nodes, one of which is down.

usage: HEARTH_BIN_DIR=target/debug ~/.cache/hearth/venv/bin/python node/tests/page/screenshot.py docs/images/page.png
"""

import argparse
import tempfile

import browser
import lab
import servers
from playwright.sync_api import expect, sync_playwright


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("file")
    parser.add_argument("--size", nargs=2, type=int, default=[1060, 533], metavar=("WIDTH", "HEIGHT"))
    parser.add_argument("--scheme", choices=["light", "dark"], default="light")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as directory, sync_playwright() as playwright:
        nodes = servers.start_cluster(directory)
        try:
            lab.register(nodes[0])
            size = dict(zip(["width", "height"], options.size, strict=True))
            page = browser.launch(playwright, ["--disable-lcd-text"]).new_page(
                viewport=size, color_scheme=options.scheme
            )
            page.goto(nodes[0].url)
            expect(page.locator("#node-3")).to_contain_text("✓ ready", timeout=60_000)
            nodes[2].kill()
            expect(page.locator("#margin")).to_have_text("2 of 3 nodes; none may fail", timeout=60_000)
            expect(page.locator("#live")).to_have_text("live", timeout=60_000)
            page.screenshot(path=options.file)
        finally:
            for node in nodes:
                node.kill()


if __name__ == "__main__":
    main()
