"""What the handles of :func:`hearth.publish` and :func:`hearth.elect` have in common: a claim, from start to close."""

from __future__ import annotations

import abc
import weakref

from ..client.addresses import warn_if_unusable
from ..client.client import NameServer, nodes_of
from ..client.nodes import Nodes
from ..client.records import URI, Record, Tags
from ..common.interruptions import reraise_interruption
from .claim import PAUSE, Claim, claims
from .handle import Handle


class Holder(Handle):
    """A handle of names under a lease."""

    #: The advice for a URI that other machines cannot use.
    _cure = "use hearth.serve, or set PYRO_HOST={}"

    def __init__(self, name: str, uri: URI, metadata: Tags | None, ttl: float, ns: NameServer) -> None:
        Handle.__init__(self, name)
        self._arguments = (ns, metadata, ttl)
        #: Each name with its URI. Only ``serve`` adds more.
        self._uris = {name: uri}
        self._claim: Claim | None = None

    @abc.abstractmethod
    def _take(self, claim: Claim) -> Record:
        """Registers the name, and starts the threads that keep it."""

    def _nodes(self, ns: NameServer, uri: URI) -> Nodes:
        return nodes_of(ns, uri)

    def _open(self) -> None:
        (ns, metadata, ttl), uris = self._arguments, self._uris
        claim = self._claim = Claim(self._nodes(ns, uris[self.name]), uris, metadata, ttl, self._is_closed)
        claims[claim] = weakref.ref(self)
        try:
            record = self._take(claim)
            claim.start(lambda: warn_if_unusable(claim.nodes, claim.name, record["uri"], self._cure)).join(PAUSE)
        except Exception as error:
            reraise_interruption(error)
            if not self._is_closed.is_set():
                raise
        if self._is_closed.is_set():
            raise claim.errors.NamingError(f"cancelled: the wait for {self.name} was closed")

    def _release(self) -> None:
        if self._claim is not None:
            self._claim.close()
