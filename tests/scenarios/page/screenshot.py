"""Takes pictures of the page: three nodes with 287 names, of which 15 are dead. 1366-light.png is the manual's.

usage: PYTHONPATH=python:tests ~/.cache/hearth/venv/bin/python -m scenarios.page.screenshot target/release DIR
"""

import itertools
import os
import socket
import sys
from pathlib import Path

from lab.lab import in_a_lab
from playwright.sync_api import expect, sync_playwright

from . import browser, servers

# The prefix, number, host and tags of each kind of instrument. The last two hosts are down.
KINDS = [
    ("analysis.worker", 4, "gpu01", "worker gpu"),
    ("camera", 12, "optics-pc", "camera usb"),
    ("daq.channel", 192, "daq-win10", "pxie"),
    ("optics.stage", 64, "optics-pc", "motion"),
    ("cryo.sensor", 9, "cryo-rack", "sensor serial"),
    ("vacuum.gauge", 6, "pump-room", "sensor"),
]


def main(lab):
    lab.set_hosts_files("127.0.0.1 localhost " + " ".join(kind[2] for kind in KINDS) + "\n")
    os.environ["CHROMIUM"] = CHROMIUM
    with sync_playwright() as playwright:
        daemons = [socket.create_server(("127.0.0.1", port)) for port in range(4000, 4004)]
        nodes = servers.start_cluster(".", arguments=["--health-check", "tcp"])
        for port, (prefix, count, host, tags) in enumerate(KINDS, 4000):
            for number in range(1, count + 1):
                nodes[0].register(f"{prefix}.{number}", f"PYRO:unit{number}@{host}:{port}", tags.split())
        chromium = browser.launch(playwright, ["--disable-lcd-text"])
        for (width, height), scheme in itertools.product([(1366, 660), (390, 800)], ["light", "dark"]):
            page = chromium.new_page(viewport={"width": width, "height": height}, color_scheme=scheme)
            page.goto(nodes[0].url)
            expect(page.locator("#summary")).to_contain_text("15 of 287", timeout=60_000)
            expect(page.locator("#live")).to_have_text("live", timeout=60_000)
            page.locator("summary", has_text="Nodes").click()
            page.mouse.move(0, 0)
            page.screenshot(path=Path(FOLDER, f"{width}-{scheme}.png"))
    for daemon in daemons:
        daemon.close()


if len(sys.argv) != 3:
    sys.exit(__doc__)
FOLDER, CHROMIUM = Path(sys.argv[2]).resolve(), browser.program() or sys.exit("there is no chromium")
in_a_lab(main, sys.argv[1])
