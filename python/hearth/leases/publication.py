""":func:`publish`: a name that stays registered while a block of code runs."""

from __future__ import annotations

import time
import weakref
from typing import Hashable, Iterator, Sequence, cast

from ..client.client import ABSENT, Client, NameServer, nodes_of
from ..client.nodes import REGISTRY, Nodes, sharing_key
from ..client.records import URI, Record, Tags
from ..common import exits
from ..common.failover import OUTCOME_UNKNOWN, log
from .claim import PAUSE, Claim, claims, listing
from .handle import Handle, Self
from .holder import Holder

#: The clients that the publications of this process share. One ends with its last publication.
_shared: weakref.WeakValueDictionary[Hashable, Nodes] = weakref.WeakValueDictionary()


class Publication(Holder):
    """Keeps a name registered. :func:`hearth.publish` returns it."""

    #: The earlier claims that its start has replaced.
    _replaced: Sequence[Claim] = ()

    def __enter__(self: Self) -> Self:
        # The program has written `with publish(…).start():`, which is a block after all.
        for claim in cast(Publication, self)._replaced:
            claim.is_replaced = False
        return Handle.__enter__(self)

    def _nodes(self, ns: NameServer, uri: URI) -> Nodes:
        nodes = nodes_of(ns, uri)
        key = sharing_key(nodes.pyro, nodes.rotation.given, nodes.settings, nodes.learns)
        return nodes if isinstance(ns, Client) else _shared.setdefault(key, nodes)

    def _take(self, claim: Claim) -> Record:
        deadline = time.monotonic() + claim.nodes.timeout
        # A start that is still under way is not among these, so that two starts cannot end each other.
        earlier = [other for other in claims.copy() if other.is_published and other.names == claim.names]
        while (record := claim.register(None, claim.nodes.timeout)) is None:
            if time.monotonic() > deadline or claim.is_closed.wait(PAUSE):
                unknown = f"{OUTCOME_UNKNOWN}no node has confirmed the registration of {listing(claim.names)}"
                raise claim.errors.NamingError(claim.refusal or unknown)
        claim.is_published = True
        claim.start(lambda: _keep_published(claim))
        # After a block, the name is meant to return to the handle that had it before.
        if not self._has_block:
            self._replaced = list(_replace_earlier(earlier, claim))
        return record


def publish(name: str, uri: URI, metadata: Tags | None = None, ttl: float = 10, ns: NameServer = None) -> Publication:
    """Keeps a name registered while a ``with`` block runs, or from ``start()`` to ``close()``.

    If the program dies, the name expires after ``ttl`` seconds (2 or more). ``ns`` is as for :func:`hearth.wait_for`.

    - The start replaces an existing registration. It fails if no node serves within the client's ``timeout``.
    - A thread renews the lease every third of ``ttl``, and at least every 10 seconds. It registers the name again
      whenever it is absent.
    - If another program has overwritten the name, that registration stays, also when the block ends.
    - If you call ``start()`` for a name again, as when a notebook's cell runs twice, the earlier handle ends once no
      variable refers to it.
    - Leaving the block revokes the lease. If that fails, or a signal kills the program, the name expires.
    - The handles of a process share their connections to the name server. Each has its own lease and thread.
    - After a fork, the name remains the parent's. A daemon must fork before it enters the block.

    The start raises ``ValueError`` for a ``ttl`` below 2 seconds or above a week, ``TypeError`` for a name or tags of
    the wrong type, and Pyro's ``PyroError`` for an invalid URI. It raises ``CommunicationError`` if it reaches no node,
    and a ``NamingError`` that starts with ``denied: `` if the access rules forbid the name.
    """
    return Publication(name, uri, metadata, ttl, ns)


def _replace_earlier(earlier: list[Claim], later: Claim) -> Iterator[Claim]:
    """Lets the earlier publications of a name end when the program drops their handles, and yields their claims."""
    for claim in earlier:
        reference = claims.get(claim)
        handle = None if reference is None else reference()
        if handle is None or claim.lease is None:
            continue
        try:
            # The same name may be published at another name server, which does not know this lease.
            later.nodes.read(later.nodes.search(), REGISTRY, "renew_lease", claim.lease)
        except later.errors.PyroError:
            continue
        claim.is_replaced = True
        # The list for the exit would keep the handle alive.
        exits.add(claim.close)
        exits.discard(handle.close)
        yield claim


def _is_forgotten(claim: Claim) -> bool:
    """Returns true if a later handle has replaced the claim, and the program can no longer close it."""
    reference = claims.get(claim)
    return claim.is_replaced and reference is not None and reference() is None


def _keep_published(claim: Claim) -> None:
    reported = None
    while claim.await_renewal():
        names, problem = claim.names, None
        try:
            claim.renew(claim.interval)
            strays = claim.strays(claim.interval)
            absent = [name for name, record in strays.items() if record is None]
            if _is_forgotten(claim):
                claim.close()
            elif absent:
                if claim.register(ABSENT, claim.interval, absent) is not None:
                    claim.is_replaced = False
                    log.warning("%s was absent and is registered again", listing(absent))
            elif claim.is_replaced:
                problem = "a later handle of this process has replaced it; close the earlier one if it is done"
            else:
                claim.follow_address(claim.own_records(claim.interval), claim.interval)
                for record in filter(None, strays.values()):
                    names, problem = [record["name"]], f"it is now registered as {record['uri']} outside of this block"
        except Exception as error:
            problem = str(error)
        if problem and not reported and not claim.is_closed.is_set():
            log.warning("cannot keep %s registered, and will try again: %s", listing(names), problem)
        reported = problem
        if claim.lease is None:
            claim.is_closed.wait(claim.interval)
