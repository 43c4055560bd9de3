"""Takes pictures of the page: 287 names on three nodes, of which one is down. 1366-light.png is the manual's.

usage: PYTHONPATH=python:tests ~/.cache/hearth/venv/bin/python -m scenarios.page.screenshot target/release DIR
"""

import itertools
import json
import os
import sys
from pathlib import Path

from lab.lab import in_a_lab
from playwright.sync_api import expect, sync_playwright

from . import browser

# The prefix, number, host and tags of each kind of instrument.
KINDS = [
    ("analysis.worker", 4, "gpu01", "worker gpu"),
    ("camera", 12, "optics-pc", "camera usb"),
    ("daq.channel", 192, "daq-win10", "pxie"),
    ("optics.stage", 64, "optics-pc", "motion"),
    ("cryo.sensor", 9, "cryo-rack", "sensor serial"),
    ("vacuum.gauge", 6, "pump-room", "sensor"),
]


def register_names(lab):
    with open("names.jsonl", "w") as file:
        for port, (prefix, count, host, tags) in enumerate(KINDS, 4000):
            for number in range(1, count + 1):
                uri = f"PYRO:unit{number}@{host}:{port}"
                print(json.dumps({"name": f"{prefix}.{number}", "uri": uri, "metadata": tags.split()}), file=file)
    lab.nsctl("import names.jsonl")


def main(lab):
    os.environ["CHROMIUM"] = CHROMIUM
    lab.init("")
    lab.start()
    register_names(lab)
    with lab.fault("gamma", "killed"), sync_playwright() as playwright:
        lab.retry("", "nsctl -n alpha cluster health 2>&1 | grep '2 of 3'")
        chromium = browser.launch(playwright, ["--disable-lcd-text"])
        for (width, height), scheme in itertools.product([(1366, 560), (390, 800)], ["light", "dark"]):
            page = chromium.new_page(viewport={"width": width, "height": height}, color_scheme=scheme)
            page.goto("http://alpha:9093/")
            expect(page.locator("#summary")).to_contain_text("287", timeout=60_000)
            expect(page.locator("#live")).to_have_text("live", timeout=60_000)
            expect(page.locator("#nodes")).to_contain_text("gamma", timeout=60_000)
            page.screenshot(path=Path(FOLDER, f"{width}-{scheme}.png"))


if len(sys.argv) != 3:
    sys.exit(__doc__)
FOLDER, CHROMIUM = Path(sys.argv[2]).resolve(), browser.program() or sys.exit("there is no chromium")
in_a_lab(main, sys.argv[1])
