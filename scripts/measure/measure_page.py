#!/usr/bin/env python3
"""Measures the web page in Chromium: its first names, and how it bears many changes.

usage: scripts/measure/measure_page.py [--names N] [--busy-names N] [--rate N] [--seconds N] [--visits N]

First it opens the page of a node with 1,000,000 names, and prints the time from the beginning of the navigation until
names are in the document. Then it shows 100,000 names, of which 1,000 change in a second, and prints how long the frames
took, and how much the page's memory and document grew. The exit code is 1 if a bound is exceeded.

Needs the optimised binaries (`make build`; CARGO_TARGET_DIR is honoured), Chromium, and Playwright for the Python that
runs it (`scripts/setup.sh full` installs both).
"""

import argparse
import http.client
import json
import multiprocessing
import os
import random
import statistics
import subprocess
import sys
import tempfile
import threading
import time

from playwright.sync_api import sync_playwright

import nodes

sys.path.append(os.path.join(nodes.ROOT, "node", "tests", "page"))
import browser  # noqa: E402

FIRST_PAGE_MS_MAX = 200
# Half a second is noticed as a freeze.
FRAME_MS_MAX = 500
GROWTH_MB_MAX = 10
WRITERS = 4

# Notes when the first names are there, and how long each frame takes.
PROBE = """
new MutationObserver((_, observer) => {
  if (!document.querySelector("#rows tr")) return;
  window.firstNames = performance.now();
  observer.disconnect();
}).observe(document, {childList: true, subtree: true});
window.frames_ = [];
let last = performance.now();
requestAnimationFrame(function next(now) {
  if (window.isMeasured) frames_.push(now - last);
  last = now;
  requestAnimationFrame(next);
});
"""


def name(number):
    return "sensor.%07d" % number


class Server(nodes.Single):
    """A node with so many names."""

    def __init__(self, folder, count):
        super().__init__(folder, has_http=True)
        self.count = count
        self.url = "http://127.0.0.1:%d/" % self.http

    def __enter__(self):
        super().__enter__()
        lines = os.path.join(self.folder, "names.jsonl")
        with open(lines, "w") as file:
            for number in range(self.count):
                entry = {"name": name(number), "uri": "PYRO:obj_%d@10.0.0.1:4000" % number, "metadata": ["sensor"]}
                file.write(json.dumps(entry) + "\n")
        subprocess.run([nodes.NSCTL, "-n", "127.0.0.1", "-p", str(self.port), "--yes", "import", lines],
                       check=True, stdout=subprocess.DEVNULL, env=nodes.environment())
        return self


def open_page(chromium, url, pause_ms=0):
    page = chromium.new_context(viewport={"width": 1300, "height": 900}).new_page()
    page.add_init_script(PROBE)
    page.wait_for_timeout(pause_ms)
    page.goto(url)
    page.wait_for_function("window.firstNames")
    return page


def first_page(options, chromium, folder):
    """Returns true if the first names come in time."""
    with Server(folder, options.names) as server:
        times, again, at_rest = [], [], []
        # The first visit also warms the server's cache.
        for _ in range(options.visits + 1):
            page = open_page(chromium, server.url)
            times.append(page.evaluate("firstNames"))
            # Now the browser has a process for the page.
            page.reload()
            page.wait_for_function("window.firstNames")
            again.append(page.evaluate("firstNames"))
            page.context.close()
            # A new window keeps the browser busy for a moment, which is over before a person has entered an address.
            page = open_page(chromium, server.url, pause_ms=1000)
            at_rest.append(page.evaluate("firstNames"))
            page.context.close()
    median = statistics.median(times[1:])
    print("%d names: the first are shown after %.0f ms (median of %d; the first visit: %.0f ms, the slowest other: %.0f ms)" % (
        options.names, median, options.visits, times[0], max(times[1:])))
    print("in a window that was opened a second before: %.0f ms (median)" % statistics.median(at_rest[1:]))
    print("when the page is loaded again: %.0f ms (median)" % statistics.median(again[1:]))
    return median <= FIRST_PAGE_MS_MAX


def change(port, count, rate, seconds, done):
    """Registers existing names anew, and now and then one that comes and goes, at so many changes a second."""
    def run():
        connection = http.client.HTTPConnection("127.0.0.1", port)
        began, sent = time.monotonic(), 0
        while time.monotonic() < began + seconds:
            number = random.randrange(count + count // 10)
            body = json.dumps({"uri": "PYRO:obj_%d@10.0.0.2:4000" % random.randrange(1 << 30), "metadata": ["sensor"]})
            if number >= count and sent % 2:
                connection.request("DELETE", "/api/v1/names/" + name(number))
            else:
                connection.request("PUT", "/api/v1/names/" + name(number), body, {"Content-Type": "application/json"})
            answer = connection.getresponse()
            answer.read()
            sent += answer.status < 300
            time.sleep(max(0, began + sent * WRITERS / rate - time.monotonic()))
        with done.get_lock():
            done.value += sent
    threads = [threading.Thread(target=run) for _ in range(WRITERS)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()


def memory(session):
    """Returns the megabytes of the page's heap without garbage, and the number of nodes in its document."""
    session.send("HeapProfiler.collectGarbage")
    return session.send("Runtime.getHeapUsage")["usedSize"] / 1e6, session.send("Memory.getDOMCounters")["nodes"]


def many_changes(options, chromium, folder):
    """Returns true if the page neither freezes nor grows."""
    with Server(folder, options.busy_names) as server:
        page = open_page(chromium, server.url)
        session = page.context.new_cdp_session(page)
        done = multiprocessing.Value("l", 0)
        writer = multiprocessing.Process(
            target=change, args=(server.http, options.busy_names, options.rate, options.seconds + 5, done))
        writer.start()
        # What the page keeps of the last changes is full by then.
        page.wait_for_timeout(5000)
        before = memory(session)
        page.evaluate("isMeasured = true")
        page.wait_for_timeout(options.seconds * 1000)
        frames = sorted(page.evaluate("frames_"))
        rows = page.locator("#rows tr").count()
        writer.join()
        after = memory(session)
        page.context.close()
    rate = done.value / (options.seconds + 5)
    print("%d names, %.0f changes a second for %d s: frames of %.0f ms (median), %.0f ms (99 %%), %.0f ms (longest)" % (
        options.busy_names, rate, options.seconds, statistics.median(frames), frames[len(frames) * 99 // 100], frames[-1]))
    print("heap %.1f MB, then %.1f MB; %d nodes in the document, then %d; %d rows" % (
        before[0], after[0], before[1], after[1], rows))
    return frames[-1] <= FRAME_MS_MAX and after[0] - before[0] <= GROWTH_MB_MAX


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("--names", type=int, default=1_000_000)
    parser.add_argument("--busy-names", type=int, default=100_000)
    parser.add_argument("--rate", type=int, default=1000)
    parser.add_argument("--seconds", type=int, default=60)
    parser.add_argument("--visits", type=int, default=10)
    options = parser.parse_args()
    nodes.want(nodes.HEARTHD, nodes.NSCTL)
    nodes.end_cleanly()
    print(nodes.machine())
    with tempfile.TemporaryDirectory(prefix="hearth-page-") as folder, sync_playwright() as playwright:
        chromium = browser.launch(playwright)
        is_good = [first_page(options, chromium, folder), many_changes(options, chromium, folder)]
        chromium.close()
    sys.exit(0 if all(is_good) else 1)


if __name__ == "__main__":
    main()
