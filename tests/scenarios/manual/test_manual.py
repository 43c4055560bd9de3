"""All commands and programs of a page run in order as they are written, and print what the page shows.

`lab/pages.py` describes the blocks. Each page that has commands is a test.
"""

import re
from pathlib import Path

import pytest
from lab.isolation import ROOT
from lab.pages import run_page

SLOW = """
dead-programs worker-pools standbys wait-and-watch cluster-without-ansible power-cuts
run-as-a-service tls one-machine-one-prefix troubleshooting health-checks-and-leases package_settings
"""
FULL = """
move-from-pyro set-up-a-cluster client-failover change-a-cluster certificates-and-keys cluster-directory uninstall
"""


def pages():
    found = [*ROOT.glob("docs/**/*.md"), *Path(__file__).resolve().parent.glob("*.md")]
    assert {*SLOW.split(), *FULL.split()} <= {it.stem for it in found}
    for file in [ROOT / "README.md", ROOT / "python/README.md", *sorted(found)]:
        text = file.read_text(encoding="utf-8")
        marks = [pytest.mark.slow, pytest.mark.ansible] * ("<!-- test: machines " in text)
        marks += [pytest.mark.slow] * (file.stem in SLOW.split()) + [pytest.mark.full] * (file.stem in FULL.split())
        if "```console" in text or "<!-- test: " in text or file.stem == "README":
            yield pytest.param(str(file.relative_to(ROOT)), marks=marks)


@pytest.mark.hosts()
@pytest.mark.parametrize("page", list(pages()))
def test_page(lab, page):
    run_page(lab, page)


def test_no_command_for_a_person_skips_its_questions():
    """`--yes` also agrees to undo a colleague's change. Only hidden lines and a script's cleanup may have it."""
    command = re.compile(r"(nsctl|hearthd) [^`\n]*(--yes| -y\b)(?! removematching)")
    for file in [ROOT / "README.md", *ROOT.glob("docs/**/*.md")]:
        visible = re.sub(r"<!--.*?-->", "", file.read_text(encoding="utf-8"), flags=re.S)
        assert not (found := command.search(visible)), f"{file}: {found[0]}"
