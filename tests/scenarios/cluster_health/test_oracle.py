"""The verdict of `cluster health` is true: `lab/oracle.py` hides a fault, and tests what the verdict predicts."""

import pytest
from lab.oracle import Result, cases_of, run_case
from prerequisites import SEED

SLOW = """
other_ca_at_all address_dropped_at_all only_clients_at_client_port disk_hangs_at_leader disk_too_slow_at_followers
peer_port_closed_inwards name_wrong address_dropped_at_standbys address_taken slow_syncs disk_nearly_full_at_one
keepalived_stopped_at_standbys restored_in_turn
"""
FULL = "disk_full_at_follower disk_full_at_leader restored_and_outgrown"
KINDS = ["disk_hangs_at_followers"]
KINDS += [pytest.param(it, marks=pytest.mark.slow) for it in SLOW.split()]
KINDS += [pytest.param(it, marks=pytest.mark.full) for it in FULL.split()]


def check(lab, word):
    (case,) = cases_of(word)
    result = run_case(lab, Result(case))
    assert not result.findings, str(result)


@pytest.mark.parametrize("kind", KINDS)
def test_a_fault_in_a_plain_cluster(lab, kind):
    check(lab, kind)


@pytest.mark.slow
def test_a_pair_of_faults(lab):
    check(lab, "keepalived_stopped_at_one+disk_nearly_full_at_one:1")


@pytest.mark.full
def test_a_drawn_case(lab):
    check(lab, str(SEED))
