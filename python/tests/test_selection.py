"""The policy of a search, with a clock that only the test moves."""

import pytest

from hearth.objects.selection import Away, Connect, GiveUp, Limits, LookUp, Refused, Selection

GONE, REFUSED = Away("refused"), Refused("go away", ValueError())


def search(answers, timeout=10, answer_time=2, suspects=(), is_named=True):
    """`answers` has the delay and the outcome of each match; `None` accepts. Returns the result, time and tries."""
    selection, now, tries, pending = Selection(0, Limits(timeout, answer_time), is_named), 0, [], {}
    for _ in range(100_000):
        for match in [match for match, due in pending.items() if due <= now]:
            del pending[match]
            if answers[match][1] is None:
                return match, now, tries
            selection.record(match, answers[match][1])
        step = selection.next_step(now)
        if isinstance(step, GiveUp):
            return None, now, tries
        if isinstance(step, LookUp):
            selection.found(list(answers), suspects, now)
        elif isinstance(step, Connect):
            tries.append(step.match)
            pending[step.match] = now + answers[step.match][0]
        else:
            assert step.until > now
            now = min([step.until, *pending.values()])
    raise AssertionError("the search does not end")


def at(host, port=1):
    return f"PYRO:a@{host}:{port}"


SILENT, ANSWERS = (1e9, GONE), (0, None)


def test_a_dead_match_costs_nothing_and_a_silent_one_its_head_start():
    assert search({at("a"): (0, GONE), at("b"): ANSWERS})[:2] == (at("b"), 0)
    assert search({at("a"): SILENT, at("b"): ANSWERS})[:2] == (at("b"), 0.5)


def test_a_match_that_was_silent_lately_comes_last():
    assert search({at("a"): SILENT, at("b"): ANSWERS}, suspects={"a:1"}) == (at("b"), 0, [at("b")])


def test_a_silent_machine_with_many_workers_costs_one_try():
    answers = {**{at("rack", port): SILENT for port in range(30)}, at("b"): ANSWERS}
    assert search(answers) == (at("b"), 0.5, [at("rack", 0), at("b")])


def test_a_hundred_silent_machines_are_passed_within_the_timeout():
    found, now, _ = search({**{at(f"h{number}"): SILENT for number in range(100)}, at("b"): ANSWERS})
    assert found == at("b") and now < 10


def test_a_slow_daemon_is_reached_with_one_connection():
    assert search({at("far"): (7, None), at("b"): (0, REFUSED)}) == (at("far"), 7, [at("far"), at("b")])


def test_refusals_end_the_search_at_once():
    assert search({at("a"): (0, REFUSED), at("b"): (0, REFUSED)}, timeout=float("inf"))[:2] == (None, 0)


def test_without_a_timeout_each_match_is_tried_once():
    assert search({at("a"): (0, GONE), at("b"): SILENT}, timeout=0) == (None, 2, [at("a"), at("b")])


@pytest.mark.parametrize(
    ("answers", "options", "end"),
    [
        ({}, {}, 10),
        # A standby takes over just after its holder's ttl.
        ({at("a"): (0, GONE)}, {}, 11),
        ({at("a"): (0, GONE)}, {"timeout": 1}, 1.1),
        ({at("a"): (0, GONE)}, {"is_named": False}, 10),
        ({at("a"): SILENT}, {"timeout": 0.1}, 2),
        ({at("a"): SILENT}, {"timeout": 0.2, "answer_time": 0.2}, 0.22),
        ({at("a"): SILENT}, {"answer_time": 60}, 60),
    ],
)
def test_it_gives_up_in_time(answers, options, end):
    assert search(answers, **options)[:2] == (None, pytest.approx(end))


def test_an_attempt_at_a_match_that_has_lost_its_name_is_dropped():
    selection = Selection(0, Limits(10, 2), is_named=True)
    selection.next_step(0)
    selection.found([at("a")], (), 0)
    assert selection.next_step(0) == Connect(at("a"), 0.5)
    assert selection.found([at("b")], (), 1) == [at("a")]
    assert selection.next_step(1) == Connect(at("b"), 0.5)
