import itertools
import unittest

from comparison import warming


def warm_up(rates, seconds_min=1):
    """Returns the warm-up of a server that has these rates, and then keeps the last."""
    series = itertools.chain(rates, itertools.repeat(rates[-1]))
    return warming.until_steady(lambda _: next(series), seconds_min)


class Warming(unittest.TestCase):
    def test_a_constant_rate_takes_two_spans(self):
        self.assertEqual(warm_up([100]), (90, True))

    def test_a_plateau_is_not_taken_for_the_end(self):
        for runs in range(7, 16):
            with self.subTest(runs=runs):
                found = warm_up([11_000] * runs + [14_700])
                self.assertTrue(found.is_steady)
                self.assertGreaterEqual(found.seconds, runs * warming.RUN_SECONDS + 45)

    def test_slow_runs_do_not_hide_a_rise(self):
        self.assertFalse(warming.has_stopped_rising([100] * 9 + [120, 60, 70, 120, 50, 80, 120, 90, 40]))

    def test_a_lucky_run_neither_hides_nor_feigns_a_rise(self):
        self.assertFalse(warming.has_stopped_rising([100] * 8 + [150] + [120] * 9))
        self.assertTrue(warming.has_stopped_rising([100] * 17 + [150]))

    def test_the_least_duration_is_kept_even_above_the_limit(self):
        self.assertEqual(warm_up([100], seconds_min=400), (400, True))

    def test_the_limit_is_reported(self):
        found = warm_up([1.01**run for run in range(100)])
        self.assertEqual(found, (warming.SECONDS_MAX, False))
        self.assertIn("still rising", str(found))
