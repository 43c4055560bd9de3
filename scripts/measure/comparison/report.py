"""The sections of the report: the measurements that each needs, and its table."""

from __future__ import annotations

import statistics
from argparse import Namespace
from collections.abc import Callable, Mapping
from typing import Any, NamedTuple, TypeVar, cast

from . import ageing, clusters, delays, initialised, registries, single
from .tables import Figures, ageing_cells, number, pause_target, rate_target, table

T = TypeVar("T")

LOAD_COLUMNS = {
    "rate": "calls/s",
    "p50_ms": "p50 ms",
    "p99_ms": "p99 ms",
    "server_cpu_us": "CPU µs per call: servers",
    "client_cpu_us": "client",
    "flushes": "flushes per write and node",
}
LOAD_HEADER = ["load", "server", *LOAD_COLUMNS.values(), "Hearth's ratio"]


def _load_rows(load: str, found: Mapping[str, Figures]) -> list[list[str]]:
    rows = []
    pyros = [name for name in found if name.startswith("`pyro")]
    fastest = max(pyros, key=lambda name: found[name]["rate"], default=None)
    for name, figures in found.items():
        cells = [number(figures[key]) if key in figures else "" for key in LOAD_COLUMNS]
        ratio = f"{found['Hearth']['rate'] / figures['rate']:.2f}"
        if name == fastest:
            ratio = f"**{ratio}**"
        rows.append([load, name, *cells, ""] if name == "Hearth" else ["", name, *cells, ratio])
    return rows


def _warm_ups(loads: Mapping[str, clusters.Compared]) -> str:
    """Returns the paragraph that follows a table with rates of ZooKeeper."""
    times = "; ".join(f"{load}: {found.zookeeper_warm_up}" for load, found in loads.items())
    return f"\n\nZooKeeper's warm-up for {times}."


class Report:
    """Each public method measures a section and returns its table. Sections share their measurements."""

    def __init__(self, options: Namespace) -> None:
        self._options = options
        self._results: dict[tuple[object, ...], Any] = {}

    def _once(self, measure: Callable[..., T], *arguments: object) -> T:
        key = (measure, *arguments)
        if key not in self._results:
            self._results[key] = measure(self._options, *arguments)
        return cast(T, self._results[key])

    def _first_registries(self) -> dict[int, Figures]:
        return self._once(registries.measure, tuple(self._options.names[:2]))

    def targets(self) -> str:
        def beside_peers(work: str, found: Mapping[str, Figures], peers: list[str], ratio_min: float) -> list[str]:
            return rate_target(work, found["Hearth"]["rate"], {name: found[name]["rate"] for name in peers}, ratio_min)

        writes = self._once(clusters.registrations)
        lookups = self._once(single.lookups, "lookup", 16)
        (few, small), (many, large) = self._first_registries().items()
        pauses = {name: statistics.median(found) for name, found in self._once(clusters.failover, "STOP").items()}
        del pauses[initialised.NAME]
        rows = [
            beside_peers("registrations, three nodes, 64 clients", writes[64].figures, ["ZooKeeper", "etcd"], 1.5),
            beside_peers("the same, one client", writes[1].figures, ["ZooKeeper", "etcd"], 1.2),
            beside_peers("lookups, one node on `rocksdb:`, 16 clients", lookups, ["TCP echo"], 0.75),
            rate_target(f"lookups among {many:,} names", large["rate"], {f"among {few:,}": small["rate"]}, 0.85),
            pause_target("pause when the leader goes silent", pauses.pop("Hearth"), pauses, 500),
        ]
        warm_ups = _warm_ups({"64 clients": writes[64], "one client": writes[1]})
        return table(["work", "Hearth", "beside it", "ratio", "target", "met"], rows) + warm_ups

    def single(self) -> str:
        rows = _load_rows("lookups, 16 clients", self._once(single.lookups, "lookup", 16))
        rows += _load_rows("lookups, one client", self._once(single.lookups, "lookup", 1))
        rows += _load_rows("`PYRONAME` lookups, 16 clients", self._once(single.lookups, "connect-lookup", 16))
        rows += _load_rows("registrations, 64 clients", self._once(single.registrations, 64))
        rows += _load_rows("registrations, one client", self._once(single.registrations, 1))
        return table(LOAD_HEADER, rows, text_columns=2)

    def cluster(self) -> str:
        writes = self._once(clusters.registrations)
        loads = {"registrations, 64 clients": writes[64], "registrations, one client": writes[1]}
        for reads, found in self._once(clusters.lookups).items():
            loads[f"{reads} lookups, 64 clients"] = found
        rows = [row for load, found in loads.items() for row in _load_rows(load, found.figures)]
        return table(LOAD_HEADER, rows, text_columns=2) + _warm_ups(loads)

    def delays(self) -> str:
        rows, above = [], ""
        for slow, load, means in self._once(delays.measure):
            ratio = f"{means['Hearth'] / means['ZooKeeper']:.2f}"
            rows.append(["" if slow == above else slow, load, *map(number, means.values()), ratio])
            above = slow
        header = ["delays", "clients", "mean ms: Hearth", "ZooKeeper", "etcd", "Hearth / ZooKeeper"]
        return table(header, rows, text_columns=2)

    def failover(self) -> str:
        killed, silent = self._once(clusters.failover, "KILL"), self._once(clusters.failover, "STOP")
        rows = []
        for name in killed:
            pauses = [pick(found[name]) for found in (killed, silent) for pick in (statistics.median, max)]
            rows.append([name, *(f"{pause:,.0f}" for pause in pauses)])
        return table(["system", "killed leader, ms: median", "worst", "silent leader, ms: median", "worst"], rows)

    def large(self) -> str:
        found = dict(self._first_registries())
        for size in self._options.names[2:]:
            found.update(self._once(registries.measure, (size,)))
        columns = {
            "fill_seconds": "fill, s",
            "restart_ms": "restart, ms",
            "rate": "lookups/s",
            "p99_ms": "p99 ms",
            "write_rate": "registrations/s",
            "fill_peak_mb": "peak MB: fill",
            "peak_mb": "load",
        }
        rows = [[f"{size:,}", *(number(figures[key]) for key in columns)] for size, figures in found.items()]
        return table(["names", *columns.values()], rows, text_columns=0)

    def ageing(self) -> str:
        rows = []
        for history in self._options.histories:
            what = f"{self._options.removals:,} {ageing.HISTORIES[history]}"
            for at, (call, costs) in enumerate(self._once(ageing.measure, history).items()):
                rows.append(["" if at else what, call, *ageing_cells(costs)])
        header = ["call", "CPU µs: aged", "new", "`pyro5-ns`", "aged / new", "aged / `pyro5-ns`"]
        return table([f"history, beside {self._options.staying:,} other names", *header], rows, text_columns=2)

    def idle(self) -> str:
        count, found = self._options.connections, self._once(single.idle_connections)
        before, after = found["bytes_before"], found["bytes_after"]
        row = [f"{count:,}", number(before / 1e6), number(after / 1e6), number((after - before) / count / 1e3)]
        return table(["connections", "resident MB: without", "with", "kB each"], [row], text_columns=0)

    def rest(self) -> str:
        share, switches = self._once(clusters.at_rest)
        return table(["% of a core", "context switches/s"], [[number(share * 100), number(switches)]], text_columns=0)

    def learners(self) -> str:
        found = self._once(clusters.learners)
        costs = {
            count: [figures["idle_share"] * 100, figures["server_cpu_us"], figures["resident_mb"]]
            for count, figures in found.items()
        }
        rows = [
            [str(count), *map(number, [*costs[count], figures["rate"], figures["p50_ms"]])]
            for count, figures in found.items()
        ]
        most = max(costs)
        rows.append(["each", *(number((costs[most][at] - costs[0][at]) / most) for at in range(3)), "", ""])
        header = ["idle, % of a core", "CPU µs per registration", "resident MB", "registrations/s", "p50 ms"]
        return table(["learners", *header], rows, text_columns=0)

    def tls(self) -> str:
        rows = []
        for client, found in self._once(single.tls).items():
            for at, (name, figures) in enumerate(found.items()):
                cells = [number(figures[key]) for key in ("rate", "p50_ms", "p99_ms")]
                rows.append(["" if at else client, name, *cells, f"{figures['rate'] / found['plain']['rate']:.2f}"])
        return table(["client", "connections", "lookups/s", "p50 ms", "p99 ms", "ratio"], rows, text_columns=2)


class Section(NamedTuple):
    heading: str
    measure: Callable[[Report], str]
    # The other programs that it needs.
    peers: tuple[str, ...] = ()
    needs_loadgen: bool = True


SECTIONS = {
    "targets": Section("Targets", Report.targets, ("ZooKeeper", "etcd", "Pyro4", "Pyro5")),
    "single": Section("Single node", Report.single, ("Pyro4", "Pyro5")),
    "cluster": Section("Three nodes", Report.cluster, ("ZooKeeper", "etcd")),
    "delays": Section("Slow links and disks", Report.delays, ("ZooKeeper", "etcd")),
    "failover": Section("Failover", Report.failover, ("ZooKeeper", "etcd")),
    "large": Section("Large registries", Report.large),
    "ageing": Section("Aged server", Report.ageing, ("Pyro5",), needs_loadgen=False),
    "idle": Section("Idle connections", Report.idle),
    "rest": Section("Idle cluster", Report.rest),
    "learners": Section("Learners", Report.learners),
    "tls": Section("TLS", Report.tls, ("Pyro5",), needs_loadgen=False),
}
