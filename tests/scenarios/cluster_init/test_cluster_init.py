"""The pages beside this file: clusters of `nsctl cluster init`, and changes of them, that the manual does not show."""

from pathlib import Path

import pytest
from lab.pages import run_page
from lab.stored import extract_lab

pytestmark = [pytest.mark.slow, pytest.mark.hosts()]

HERE = Path(__file__).parent
HOSTS = ["alpha", "beta", "gamma", "bench", "delta", "omega"]


@pytest.mark.parametrize("page", sorted({it.name for it in HERE.glob("*.md")} - {"by_hand.md"}))
def test_page(lab, page):
    run_page(lab, HERE / page)


@pytest.mark.full
@pytest.mark.hosts(*HOSTS)
def test_changing_names_each_forgotten_host(lab):
    extract_lab("c15e71a", "grown")
    run_page(lab, HERE / "by_hand.md", DATA_DIR="")


@pytest.mark.full
@pytest.mark.machines(*HOSTS)
def test_changing_names_each_forgotten_host_of_the_package(lab):
    extract_lab("c15e71a", "packaged")
    for host in lab.hosts.values():
        host.install()
    run_page(lab, HERE / "by_hand.md", DATA_DIR="/var/lib/hearth")
