"""The host under which clients accept a daemon's TLS certificate."""

from __future__ import annotations

import contextlib
import importlib
import ipaddress
import socket

from ..client.addresses import is_local, is_own
from ..common.pyro import Family
from ..common.rotation import addresses_of


class Certificate:
    """The hosts that a certificate file covers. Raises :exc:`OSError` or :exc:`AttributeError` if it cannot tell."""

    def __init__(self, path: str) -> None:
        # The standard library has no public way to read a certificate outside of a connection.
        fields = importlib.import_module("_ssl")._test_decode_cert(path)
        others = fields.get("subjectAltName", ())
        common = [value for part in fields["subject"] for key, value in part if key == "commonName"]
        self._path = path
        self._names = [value.lower() for kind, value in others if kind == "DNS"] or [name.lower() for name in common]
        self._addresses = [value.strip().lower() for kind, value in others if kind == "IP Address"]

    def covers(self, host: str) -> bool:
        """Returns true if a client that connects to ``host`` accepts the certificate."""
        with contextlib.suppress(ValueError):
            return ipaddress.ip_address(host.partition("%")[0]) in map(ipaddress.ip_address, self._addresses)
        return host.lower() in self._names or f"*.{host.lower().partition('.')[2]}" in self._names

    def place(self, host: str) -> tuple[str, str] | None:
        """Returns where to listen and which host to publish, as close to ``host`` as the certificate allows."""
        if self.covers(host):
            return host, host
        is_shared, own_names = host != "localhost", [socket.gethostname().lower(), socket.getfqdn().lower()]
        names = [it for it in (*self._names, *filter(self.covers, own_names)) if not it.startswith(("*", "localhost"))]
        places = []
        for name in names + self._addresses:
            found = addresses_of(name)
            places += [(address, name) for address in found if is_own(address) and is_local(address) != is_shared]
            # On Debian, a machine's name means 127.0.1.1 to itself, and its address to the others.
            is_own_name = name in own_names or (name in names and "127.0.1.1" in found)
            if is_shared and is_own_name and all(map(is_local, found)):
                places.append(("::" if ":" in host else "0.0.0.0", name))
        return min(places, key=lambda place: place[0] != host, default=None)

    def complaint(self, host: str) -> str:
        """Returns the text for a host that it does not cover."""
        covered = ", ".join(self._names + self._addresses) or "no host"
        return (
            f"clients would refuse this daemon at {host}, because {self._path} covers only {covered}: pass host= with "
            "one of these, or make a certificate for this machine with `nsctl certs node HOST`"
        )


def certificate_of(pyro: Family) -> Certificate | None:
    """Returns the certificate of the daemons of this process, if they use TLS."""
    # Pyro reports a file that cannot be read.
    with contextlib.suppress(OSError, AttributeError):
        if pyro.config.SSL:
            return Certificate(pyro.config.SSL_SERVERCERT)
    return None
