"""The policy of a pool."""

import collections
import random

from prerequisites import SEED

from hearth.objects.balancer import Balancer
from hearth.objects.selection import Away


class Farm:
    """Plays the dispatcher, with connections that open at once."""

    def __init__(self, count, host=None):
        self.balancer, self.open, self.opened_count = Balancer(), set(), 0
        self.update([f"PYRO:w{number}@{host or number}:1" for number in range(count)])

    def update(self, matches):
        self.close(self.balancer.update(matches))

    def close(self, connections):
        for connection in connections:
            self.open.remove(connection)

    def begin(self):
        grant = self.balancer.choose()
        if grant is None or grant[1] is not None:
            return grant
        self.opened_count += 1
        self.open.add(self.opened_count)
        grant[0].connecting_count -= 1
        self.close(self.balancer.settle(grant[0]))
        return grant[0], self.opened_count

    def end(self, grant):
        worker, connection = grant
        worker.load -= 1
        worker.idle.append(connection)
        self.close(self.balancer.settle(worker))
        return worker.match

    def call(self):
        return self.end(self.begin())


def test_each_call_goes_to_a_listed_worker_with_the_lowest_load():
    chance = random.Random(SEED)
    for count in 1, 8, 200:
        farm, running, names = Farm(0), [], [f"PYRO:w{number}@{number % 5}:1" for number in range(count)]
        for step in range(3000):
            workers = farm.balancer.workers
            if step % 100 == 0:
                farm.update(listed := chance.sample(names, chance.randint(count // 2, count)))
            elif step % 10 == 0 and listed:
                worker = workers[chance.choice(listed)]
                worker.failure = chance.choice([None, Away("full")])
                farm.close(farm.balancer.settle(worker))
            elif running and chance.random() < 0.45:
                farm.end(running.pop(chance.randrange(len(running))))
            else:
                loads = collections.Counter(worker.match for worker, _ in running)
                usable = [match for match in listed if workers[match].idle or not workers[match].failure]
                grant = farm.begin()
                assert (grant is not None) == bool(usable)
                if grant is not None:
                    assert grant[0].match in usable and loads[grant[0].match] == min(loads[it] for it in usable)
                    running.append(grant)
        for grant in running:
            farm.end(grant)
        farm.update([])
        assert not farm.open and not farm.balancer.workers


def test_calls_that_do_not_overlap_go_round_on_kept_connections():
    farm = Farm(8)
    assert set(collections.Counter(farm.call() for _ in range(80)).values()) == {10}
    assert farm.opened_count == 8


def test_a_thousand_workers_need_few_connections_and_all_get_calls():
    farm, called = Farm(1000), set()
    for _ in range(128_000):
        called.add(farm.call())
        assert len(farm.open) <= 128
    assert len(called) == 1000 and farm.opened_count < 1200
    farm.update([*farm.balancer.workers, "new"])
    assert "new" in (farm.call(), farm.call())


def test_a_burst_leaves_few_connections_at_a_worker():
    farm = Farm(1)
    for grant in [farm.begin() for _ in range(80)]:
        farm.end(grant)
    assert len(farm.open) == 8


def test_many_workers_in_one_daemon_leave_it_threads_for_other_clients():
    farm = Farm(100, host="alpha")
    assert len({farm.call() for _ in range(2000)}) == 100 and len(farm.open) == 24 and farm.opened_count < 120
    farm.close(farm.balancer.trim())
    assert len(farm.open) == 1
