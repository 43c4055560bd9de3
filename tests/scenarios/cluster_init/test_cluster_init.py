"""The pages beside this file: clusters of `nsctl cluster init`, and changes of them, that the manual does not show."""

from pathlib import Path

import pytest
from lab.pages import run_page

pytestmark = [pytest.mark.slow, pytest.mark.hosts()]

HERE = Path(__file__).parent
HOSTS = ["alpha", "beta", "gamma", "bench", "delta", "omega"]


@pytest.mark.parametrize("page", sorted({it.name for it in HERE.glob("*.md")} - {"by_hand.md", "earlier.md"}))
def test_page(lab, page):
    run_page(lab, HERE / page)


@pytest.mark.full
@pytest.mark.release("c15e71a")
@pytest.mark.hosts(*HOSTS)
def test_changing_names_each_forgotten_host(lab, earlier):
    run_page(lab, HERE / "by_hand.md", INIT=f"{earlier}/nsctl", DATA_DIR="")


@pytest.mark.full
@pytest.mark.release("c15e71a")
@pytest.mark.machines(*HOSTS)
def test_changing_names_each_forgotten_host_of_the_package(lab, earlier):
    for host in lab.hosts.values():
        host.install()
    run_page(lab, HERE / "by_hand.md", INIT=f"{earlier}/nsctl", DATA_DIR="/var/lib/hearth")


@pytest.mark.full
@pytest.mark.release("c7fc9d8")
def test_a_member_of_an_earlier_release_is_not_verified(lab, earlier):
    run_page(lab, HERE / "earlier.md", EARLIER=earlier)
