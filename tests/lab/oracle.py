"""Hides a fault in a cluster, asks for the verdict, and tests what that predicts. See `jepsen-tests/README.md`.

A CASE is SEED or FIRST..LAST, which draw a cluster and take the kinds of fault in turn, or a pair for each third seed;
KIND:SEED, which draws a cluster for that fault; KIND, on a plain cluster with a floating address; or `all`, for each
KIND. KIND+KIND may stand for a KIND.
"""

from __future__ import annotations

import argparse
import dataclasses
import io
import json
import random
import signal
import sys
import time
from collections.abc import Callable
from concurrent.futures import ProcessPoolExecutor
from contextlib import ExitStack, redirect_stdout
from functools import partial

from .drawn_cluster import Cluster, Setup
from .hidden_faults import KINDS, PAIRS, PLACES, Kind, Level, Part
from .lab import FLOATING, Lab, in_a_lab
from .processes import PATIENCE, print_logs

#: The seconds within which a fault should show, and for which a harmless oddity is watched.
LIMIT = 30
#: The seconds for which a verdict must last to count, so that an election is not taken for the fault.
STEADY = 3
#: The seconds for a program of which the verdict promises nothing.
GLANCE = 10


@dataclasses.dataclass
class Verdict:
    level: Level
    may_fail: int
    is_address_taken: bool
    text: str


@dataclasses.dataclass
class Result:
    case: str
    setup: str = ""
    hosts: str = ""
    verdict: str = "-"
    may_fail: int = 0
    verify: int | None = None
    program: str = "-"
    shown: float | None = None
    cleared: float | None = None
    #: Where the oracle disagrees with the cluster.
    findings: list[str] = dataclasses.field(default_factory=list)

    def __str__(self) -> str:
        return (
            f"{'FAULT' if self.findings else 'ok   '} {self.case} [{self.setup}] at [{self.hosts}]: {self.verdict}, "
            f"{self.may_fail} may fail, verify {self.verify}, program {self.program}, shown {span([self.shown])}, "
            f"cleared {span([self.cleared])}" + "".join(f" | {it}" for it in self.findings)
        )


class Case:
    """One case in its lab. What it finds goes into `result`."""

    def __init__(self, cluster: Cluster, name: str, result: Result, is_timed: bool) -> None:
        self.cluster, self.names, self.result, self.is_timed = cluster, name.split("+"), result, is_timed
        self.kinds = [KINDS[it] for it in self.names]
        self.level = max(it.level for it in self.kinds)
        self.is_harmless = all(it.is_harmless for it in self.kinds)
        #: Each voter that a fault concerns, with that fault.
        self.faulty: list[tuple[str, Kind]] = []
        self.patience = 1.5 * LIMIT if is_timed else PATIENCE
        self.verdict = Verdict(Level.UNHEALTHY, 0, False, "not asked")

    def run(self) -> None:
        if self.wait_for(self.is_whole, 0, PATIENCE) is None:
            return self.find("false alarm", f"before any fault: {self.verdict.text}")
        with ExitStack() as faults:
            self.inject(faults)
            begin = time.monotonic()
            if self.is_harmless:
                self.watch_for_false_alarm()
            else:
                self.watch_for_alarm()
            self.check_verify()
            if len(self.kinds) > 1 or len(self.faulty) > 1 or self.kinds[0].may_lag:
                # Faults of several hosts or connections may show one after the other.
                self.wait_for(lambda it: it.may_fail == 0, 1, begin + LIMIT - time.monotonic())
            if "address_dropped_at_all" in self.names:
                # A stalled machine may have moved the address, and its probe then begins anew.
                self.wait_for(lambda it: "whether other machines reach" not in it.text, 0, self.patience)
            barred = self.barred_standbys()
            # The verdict is not asked again, so that it learns nothing from the registration of this check.
            self.check_lookups("before")
            self.test_prediction(barred)
            self.check_lookups("after")
        mended = time.monotonic()
        self.cluster.revive()
        if (cleared := self.wait_for(self.is_whole, STEADY, PATIENCE)) is None:
            return self.find("not cleared", self.verdict.text)
        self.result.cleared = cleared - mended

    def inject(self, faults: ExitStack) -> None:
        places = []
        for kind in self.kinds:
            places.append(PLACES[kind.place](self.cluster))
            self.result.hosts = "+".join(map(",".join, places))
            self.faulty += [(host, kind) for host in faults.enter_context(kind.inject(self.cluster, places[-1]))]

    def damage(self, host: str) -> int:
        return sum(1 + kind.level for it, kind in self.faulty if it == host)

    def find(self, what: str, details: str) -> None:
        self.result.findings.append(f"{what}: {' '.join(details.split())}")

    def ask(self) -> Verdict:
        code, health = self.cluster.ask("health")
        assert (code == 0) == health.get("healthy", False), f"exit code {code} with {health}"
        doubts = [*health.get("alarms", []), *health.get("not_known", [])]
        level = Level.UNHEALTHY if code else Level.WARNING if doubts else Level.GOOD
        text = health.get("reason") or "; ".join(doubts) or "healthy"
        verdict = Verdict(level, health.get("may_fail") or 0, health.get("address_taken", False), text)
        if verdict != self.verdict:
            print(time.strftime("%T"), json.dumps(health))
        self.verdict = verdict
        return verdict

    def wait_for(self, condition: Callable[[Verdict], bool], lasting: float, patience: float) -> float | None:
        """Waits until each verdict has met the condition for `lasting` seconds. Returns since when it has."""
        deadline, since = time.monotonic() + patience, None
        while True:
            is_met, now = condition(self.ask()), time.monotonic()
            since = (since or now) if is_met else None
            if now >= (deadline if since is None else since + lasting):
                return since
            time.sleep(1)

    def is_healthy(self, verdict: Verdict) -> bool:
        return verdict.level < Level.UNHEALTHY and verdict.may_fail == len(self.cluster.voters) // 2

    def is_whole(self, verdict: Verdict) -> bool:
        return self.is_healthy(verdict) and verdict.level == Level.GOOD

    def is_alarmed(self, verdict: Verdict) -> bool:
        if self.level == Level.WARNING:
            return verdict.level == Level.WARNING
        return verdict.level >= self.level and (verdict.is_address_taken or "address_taken" not in self.names)

    def watch_for_false_alarm(self) -> None:
        """A stalled machine may interrupt the good verdict, unless the run is timed."""
        if self.wait_for(self.is_healthy, LIMIT, 0 if self.is_timed else PATIENCE) is None:
            self.find("false alarm", f"{self.verdict.text}; {self.verdict.may_fail} may fail")

    def watch_for_alarm(self) -> None:
        begin = time.monotonic()
        if (since := self.wait_for(self.is_alarmed, STEADY, self.patience)) is None:
            return self.find("not shown", self.verdict.text)
        if self.level > Level.GOOD:
            self.result.shown = since - begin
            if self.is_timed and self.result.shown > LIMIT:
                self.find("late", f"more than {LIMIT} s")

    def check_verify(self) -> None:
        before = self.verdict.level
        self.result.verify, report = self.cluster.ask("verify lab")
        if self.ask().level == before == Level.UNHEALTHY and self.result.verify == 0:
            # As the manual says, `verify` shows an alarm about free space, and keeps its exit code.
            is_only_space = all(it.part is Part.SPACE for it in self.kinds if it.level == Level.UNHEALTHY)
            if not is_only_space or report["health"]["healthy"]:
                self.find("verify passes", self.verdict.text)
        # `verify` also asks whether a learner runs what its directory has.
        if self.is_harmless and "learner_off" not in self.names and self.result.verify != 0:
            self.find("verify fails", json.dumps(report))

    def check_lookups(self, when: str) -> None:
        """Each node that draws clients must serve them, `when` the connections break: "before" and "after"."""
        cluster, name = self.cluster, f"lab.{when}"
        if self.result.program != "fails" and cluster.register(name, min(cluster.living(), key=self.damage)):
            cluster.recent.append(name)
        print(time.strftime("%T"), "looking up", cluster.recent, "at", cluster.living())
        lagging = [host for host, kind in self.faulty if kind.may_lag]
        # A node does not know the name by which its clients check its certificate.
        misnamed = [host for host, kind in self.faulty if kind is KINDS["certificate_for_other_name"]]
        hosts = [it for it in cluster.living() if not (cluster.setup.tls and it in misnamed)]
        if errors := cluster.lookup_errors(hosts, self.patience, lagging, self.is_harmless):
            self.find("wrong lookup", f"{when} the connections broke: {'; '.join(errors)}")

    def barred_standbys(self) -> list[str]:
        """Returns the voters at which the address would fail, unless it does already. No trial can decide that."""
        barred = [host for host, kind in self.faulty if kind.bars_address]
        return [] if self.cluster.lab.holders(barred) else barred

    def test_prediction(self, barred: list[str]) -> None:
        """Does the worst that the last verdict allows."""
        cluster, verdict, result = self.cluster, self.verdict, self.result
        result.verdict, result.may_fail = verdict.level.name.lower(), verdict.may_fail
        holders = cluster.lab.holders(cluster.voters)
        killed = sorted(cluster.others(), key=lambda it: (self.damage(it), it not in holders))[: verdict.may_fail]
        print(time.strftime("%T"), "breaking the connections, and killing", killed)
        cluster.break_connections()
        cluster.kill(killed)
        if verdict.level == Level.GOOD:
            blame = "wrong prediction"
        elif killed:
            blame = "wrong count"
        else:
            blame = "not served" if all(it.is_bypassed or it.is_harmless for it in self.kinds) else ""
        # No trial can decide whether a standby's closed port admits clients, so broadcasts may go on leading there.
        closed = [host for host, kind in self.faulty if kind is KINDS["client_port_closed_at_standby"]]
        address = min(cluster.living(), key=lambda it: (it in closed, self.damage(it))) if closed else ""
        error = cluster.program_error(self.patience if blame else GLANCE, address)
        result.program = "fails" if error else "works"
        if not error and killed and cluster.setup.floating:
            blame, error = "address lost", self.address_error(barred)
        if error and blame:
            now = ",".join(cluster.lab.holders(cluster.voters))
            self.find(blame, f"after the kill of [{','.join(killed)}], with the holders [{now}]: {error}")

    def address_error(self, barred: list[str]) -> str | None:
        """Tries the floating address itself, unless it has moved to one of the `barred` voters."""
        if self.cluster.lab.holders(barred):
            return None
        error = self.cluster.program_error(self.patience, FLOATING)
        return None if self.cluster.lab.holders(barred) else error


def run_case(lab: Lab, result: Result, is_timed: bool = False) -> Result:
    """Runs the case that `result` names, prints its course, and fills in the rest."""
    name, _, seed = result.case.partition(":")
    dice = random.Random(result.case)
    setup = Setup.draw(dice) if seed else Setup()
    kinds = [KINDS[it] for it in name.split("+")]
    if seed and len(kinds) > 1:
        # Beside two faults, hardly any voter of three may fail.
        setup.voters = dice.choice([3, 5, 5])
    setup.floating |= any(it.needs_floating for it in kinds)
    setup.voters = 3 if any(it.needs_spare for it in kinds) else setup.voters
    setup.small_disks = any(it.part == Part.SPACE for it in kinds)
    result.setup = str(setup)
    Case(Cluster(lab, setup, dice), name, result, is_timed).run()
    return result


def run_apart(options: argparse.Namespace, case: str) -> Result:
    def run(lab: Lab) -> Result:
        result = Result(case)
        with redirect_stdout(io.StringIO()) as course:
            try:
                run_case(lab, result, options.timed)
            except Exception as error:
                result.findings.append(f"not carried out: {error!r}")
            if result.findings:
                print_logs()
        print(f"{course.getvalue() if options.verbose else ''}{result}\n", end="")
        return result

    try:
        return in_a_lab(run, options.programs)
    except ChildProcessError as error:
        return Result(case, findings=[f"not carried out: {error}"])


def name_of(seed: int) -> str:
    if seed % 3 == 0:
        return random.Random(seed).choice(PAIRS)
    return list(KINDS)[(seed - seed // 3) % len(KINDS)]


def cases_of(word: str) -> list[str]:
    if word == "all":
        return list(KINDS)
    name, colon, seed = word.partition(":")
    for ordered in name, "+".join(reversed(name.split("+"))):
        if ordered in KINDS or ordered in PAIRS:
            return [ordered + colon + seed]
    if "+" in name:
        raise argparse.ArgumentTypeError(f"{name} is not a pair of kinds that go together")
    first, _, last = word.partition("..")
    return [f"{name_of(it)}:{it}" for it in range(int(first), int(last or first) + 1)]


def span(seconds: list[float | None]) -> str:
    known = sorted({round(it) for it in seconds if it is not None})
    return "-" if not known else f"{known[0]} s" if len(known) == 1 else f"{known[0]}-{known[-1]} s"


def summarize(results: list[Result]) -> None:
    row = "{:30} {:>5} {:>5}  {:22} {:12} {:9} {:9} {}".format
    print("", row("kind", "cases", "agree", "verdict", "program", "shown", "cleared", "findings"), sep="\n")
    for name in [*KINDS, "pairs"]:
        if own := [it for it in results if ("pairs" if "+" in it.case else it.case.partition(":")[0]) == name]:
            findings = [finding.partition(":")[0] for it in own for finding in it.findings]
            cells = [
                "/".join(sorted({it.verdict for it in own})),
                "/".join(sorted({it.program for it in own})),
                span([it.shown for it in own]),
                span([it.cleared for it in own]),
                ", ".join(f"{findings.count(it)} {it}" for it in sorted(set(findings))),
            ]
            print(row(name, len(own), sum(not it.findings for it in own), *cells).rstrip())
    print(f"the oracle agrees in {sum(not it.findings for it in results)} of {len(results)} cases")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, epilog=f"The kinds: {', '.join(KINDS)}.")
    parser.add_argument("programs", metavar="DIRECTORY_OF_HEARTHD")
    parser.add_argument("cases", metavar="CASE", nargs="+", type=cases_of)
    parser.add_argument("--jobs", type=int, default=1, help="run so many cases side by side")
    parser.add_argument("--timed", action="store_true", help=f"allow {LIMIT} s for a fault to show, and no false alarm")
    parser.add_argument("--verbose", action="store_true", help="print each verdict, and after a finding the logs")
    options = parser.parse_args()
    cases = [case for listed in options.cases for case in listed]
    # Ctrl-C must end the workers, which would otherwise take the next case.
    with ProcessPoolExecutor(options.jobs, initializer=signal.signal, initargs=(signal.SIGINT, signal.SIG_DFL)) as pool:
        results = list(pool.map(partial(run_apart, options), cases))
    summarize(results)
    sys.exit(any(it.findings for it in results))


if __name__ == "__main__":
    main()
