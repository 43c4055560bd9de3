import unittest

from comparison import tables


class Tables(unittest.TestCase):
    def test_an_outlier_does_not_move_a_median(self):
        rounds = [{"rate": 10, "p50": 3}, {"rate": 900, "p50": 1}, {"rate": 11, "p50": 2}]
        self.assertEqual(tables.medians(rounds), {"rate": 11, "p50": 2})

    def test_each_server_begins_a_round(self):
        self.assertEqual("".join(tables.turns("abc", 3)), "abcbcacab")

    def test_a_rate_is_judged_against_the_fastest_peer(self):
        row = tables.rate_target("writes", 14_990, {"slow": 5_000, "fast": 10_000}, 1.5)
        self.assertEqual(row, ["writes", "14,990/s", "fast: 10,000; slow: 5,000", "1.49", "1.5", "**no**"])
        self.assertEqual(tables.rate_target("writes", 15_000, {"fast": 10_000}, 1.5)[3:], ["1.50", "1.5", "yes"])

    def test_a_pause_is_judged_against_its_limit(self):
        peers = {"slow": 10_000, "fast": 1_500}
        row = tables.pause_target("pause", 501, peers, 500)
        self.assertEqual(row, ["pause", "501 ms", "fast: 1,500; slow: 10,000", "", "500 ms", "**no**"])
        self.assertEqual(tables.pause_target("pause", 500, peers, 500)[-1], "yes")

    def test_an_aged_server_is_compared_with_those_that_have_the_call(self):
        costs = {"aged": 300, "new": 100}
        self.assertEqual(tables.ageing_cells(costs), ["300", "100", "", "3.00", ""])
        self.assertEqual(tables.ageing_cells({**costs, "pyro5": 600}), ["300", "100", "600", "3.00", "0.50"])

    def test_numbers_are_aligned_to_the_right(self):
        row = ["x", *map(tables.number, [12345.6, 9.999, 0.0421])]
        self.assertEqual(
            tables.table("abcd", [row]), "| a | b | c | d |\n|---|---:|---:|---:|\n| x | 12,346 | 10.0 | 0.042 |"
        )
