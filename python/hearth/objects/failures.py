"""The words and the error of a search that has found no object, for the proxy and the pool."""

from __future__ import annotations

from typing import Any, Mapping, NamedTuple, Sequence

from ..common.pyro import Family
from ..common.rotation import ANOTHER_CLUSTER
from .selection import SILENT, State, common_refusal, location_of

#: The addresses that an error lists at most.
_LISTED_COUNT_MAX = 20


class Findings(NamedTuple):
    """What a search knows."""

    #: The URI that the program has given.
    wanted: Any
    matches: Sequence[str]
    states: Mapping[str, State]
    #: Why the latest lookup has failed.
    unresolved: str | None

    def summary(self) -> str:
        """Returns what the name server has said, and what happened at each address."""
        parts = [f"{location_of(match)}: {state.reason}" for match, state in self.states.items()]
        if len(parts) > _LISTED_COUNT_MAX:
            parts[_LISTED_COUNT_MAX:] = [f"and {len(parts) - _LISTED_COUNT_MAX} more"]
        if self.unresolved is not None:
            parts.insert(0, self.unresolved)
        elif not self.matches and self.wanted.protocol == "PYRONAME":
            parts.insert(0, f"unknown name: {self.wanted.object}")
        elif not self.matches:
            parts.insert(0, f"no registrations available with desired metadata properties {self.wanted.object}")
        return "; ".join(parts)

    def error(self, pyro: Family, class_name: str, timeout: float) -> Any:
        """Returns the error that Pyro would raise, with the way out."""
        if refusal := common_refusal(self.matches, self.states):
            return refusal
        advice = f"(gave up after {timeout:g} s; to wait longer, give hearth.{class_name} a timeout=)"
        if ANOTHER_CLUSTER in (self.unresolved or ""):
            advice = "(a process stays with its name server; if that has moved, pass ns=, or restart the program)"
        if self.unresolved is not None or not self.matches:
            return pyro.errors.NamingError(f"{self.summary()} {advice}")
        is_silent = all(self.states[match].reason == SILENT for match in self.matches if match in self.states)
        kind = pyro.errors.TimeoutError if is_silent else pyro.errors.CommunicationError
        return kind(f"cannot connect to {self.wanted}: {self.summary()} {advice}")
