"""Pyro's messages as far as a proxy must understand them. Does no I/O, and deserializes nothing of a client's.

``wire/src/frame/header.rs`` draws the headers.
"""

from __future__ import annotations

import ast
import re
import struct
import zlib
from typing import Any, NamedTuple

from ..common.failover import TRY_ELSEWHERE

#: The bytes that tell the two protocols apart.
START_LEN = 6
CONNECT, CONNECT_OK, CONNECT_FAIL, INVOKE, RESULT, PING = range(1, 7)

_PYRO4, _PYRO5 = b"PYRO\x00\x30", b"PYRO\x01\xf6"
_HEADERS = {_PYRO4: struct.Struct("!6sHHHIHHHH"), _PYRO5: struct.Struct("!6sBBHHII16sHH")}
_PYRO4_CHECKSUM_START, _PYRO5_MAGIC = 48 + 0x34E9, 0x4DC5
_EXCEPTION, _COMPRESSED, _ONEWAY, _BATCH = 1, 2, 4, 8
_SERPENT = 1
_SERPENT_START = b"# serpent utf-8 python3.2\n"
#: The bytes at the start of a payload that have the method of a call, or the start of an error.
_HEAD_LEN = 512

#: The methods that may run twice.
_REPEATABLE = {
    b"Pyro.NameServer": b"count list lookup ping yplookup".split(),
    b"Pyro.Daemon": b"get_metadata info ping registered".split(),
    b"Hearth.Registry": b"events find get history leases renew_lease wait watch".split(),
    b"Hearth.Cluster": b"health members ping status".split(),
}
#: Each serializer writes the object and then the method. The groups are the object, and the method or its length.
_CALL = re.compile(
    rb"""
    .{0,40}? (?P<target> Pyro\.NameServer | Pyro\.Daemon | Hearth\.Registry | Hearth\.Cluster )
    (?: (?: ',' | ",\ ?"method":\ ?" ) (?P<method> \w+ ) ['"]                           # serpent, json
      | (?P<fixed> [\xa0-\xbf] )                                                         # msgpack
      | (?: [zZ\xfa\xda] | \x94\x8c ) (?P<short> . )                                     # marshal, pickle
      | (?: [aAuts\xe1\xc1\xf5\xf4\xf3] | q.X ) (?P<long> . ) \0\0\0 )                   # their older versions
    """,
    re.VERBOSE | re.DOTALL,
)
_OWN_LOOKUP = re.compile(rb"""lookup(?:',\(|", "params": \[)['"]Pyro\.NameServer['"]""")
_OWN_ADDRESS = re.compile(rb"""(Pyro\.NameServer['"], ?(?:None|null), ?)['"][^'"]+['"], ?\d+""")


def header_len(start: bytes) -> int | None:
    """Returns the length of the header that begins with these bytes, or ``None`` if they are not Pyro's."""
    return _HEADERS[start].size if start in _HEADERS else None


class Header(NamedTuple):
    """The fields that the two protocols share."""

    start: bytes
    kind: int
    flags: int
    sequence: int
    serializer: int
    annotations_len: int
    payload_len: int

    @classmethod
    def parse(cls, data: bytes) -> Header:
        """Reads a header of the length that :func:`header_len` has given."""
        fields = _HEADERS[data[:START_LEN]].unpack(data)
        if fields[0] == _PYRO4:
            start, kind, flags, sequence, payload_len, serializer, annotations_len = fields[:7]
        else:
            start, kind, serializer, flags, sequence, payload_len, annotations_len = fields[:7]
        return cls(start, kind, flags, sequence, serializer, annotations_len, payload_len)

    @classmethod
    def at_start_of(cls, data: bytes) -> Header | None:
        """Returns ``None`` unless ``data`` begins with a whole header."""
        layout = _HEADERS.get(data[:START_LEN])
        return cls.parse(data[: layout.size]) if layout and len(data) >= layout.size else None

    @property
    def frame_len(self) -> int:
        """The bytes of the whole message."""
        return _HEADERS[self.start].size + self.annotations_len + self.payload_len

    def encode(self) -> bytes:
        """Returns the bytes of the header, without a correlation id."""
        if self.start == _PYRO4:
            fields = (self.kind, self.flags, self.sequence, self.payload_len, self.serializer, self.annotations_len)
            return _HEADERS[_PYRO4].pack(_PYRO4, *fields, 0, (sum(fields) + _PYRO4_CHECKSUM_START) & 0xFFFF)
        fields = (self.kind, self.serializer, self.flags, self.sequence, self.payload_len, self.annotations_len)
        return _HEADERS[_PYRO5].pack(_PYRO5, *fields, b"", 0, _PYRO5_MAGIC)


class Frame(NamedTuple):
    """A message: its header, and all its bytes."""

    header: Header
    data: bytes

    @property
    def is_error(self) -> bool:
        """True for a response with an exception."""
        return bool(self.header.flags & _EXCEPTION)

    @property
    def is_oneway(self) -> bool:
        """True for a call that gets no response."""
        return self.header.kind == INVOKE and bool(self.header.flags & _ONEWAY)

    @property
    def is_repeatable(self) -> bool:
        """True for a request that is known to change nothing if it is sent twice."""
        target, method = self._call()
        return self.header.kind == PING or (method in _REPEATABLE.get(target, ()) and not self.is_oneway)

    @property
    def reads_stream(self) -> bool:
        """True for a call that only the connection of its stream can serve."""
        return self._call() == (b"Pyro.Daemon", b"get_next_stream_item")

    @property
    def is_urgent(self) -> bool:
        """True for a call that a node with a majority answers at once, and whose client cannot wait long."""
        return self._call() in ((b"Hearth.Registry", b"renew_lease"), (b"Hearth.Cluster", b"ping"))

    @property
    def needs_majority(self) -> bool:
        """True unless the node's read mode decides that."""
        return not self.is_repeatable or self.is_urgent or self._call() == (b"Hearth.Registry", b"wait")

    def _call(self) -> tuple[bytes, bytes]:
        head = self._head()
        match = _CALL.match(head)
        if match is None or self.header.flags & _BATCH:
            return b"", b""
        if match["method"]:
            return match["target"], match["method"]
        length = match["fixed"][0] & 0x1F if match["fixed"] else (match["short"] or match["long"])[0]
        return match["target"], head[match.end() : match.end() + length]

    def declining(self, starts: tuple[str, ...] = TRY_ELSEWHERE) -> str | None:
        """Returns the start of the error, if this response says that the node did nothing and another may serve."""
        if not self.is_error:
            return None
        # Only the first prefix is the node's. A later one may be part of a name.
        _, _, rest = self._head().partition(b"NamingError")
        end = re.search(rb"[a-z]: ", rest)
        return next((start for start in starts if end and rest[: end.end()].endswith(start.encode())), None)

    @classmethod
    def handshake(cls) -> Frame:
        """Returns the handshake for the proxy's own calls."""
        hello = b"{'handshake':'hello','object':'Pyro.NameServer'}"
        return cls(Header(_PYRO5, 0, 0, 0, _SERPENT, 0, 0), b"")._with(CONNECT, 0, _SERPENT_START + hello)

    def call(self, target: str, method: str, args: tuple[str | int, ...] = ()) -> Frame:
        """Returns an unsigned call in serpent, in the protocol of this handshake."""
        serpent = self._replace(header=self.header._replace(serializer=_SERPENT))
        return serpent._with(INVOKE, 0, _SERPENT_START + f"({target!a},{method!a},{args!a},{{}})".encode())

    def takes_calls(self, node_takes_serpent: bool) -> bool:
        """True if :meth:`call` works on the connection of this handshake."""
        return self._is_plain_serpent() or (node_takes_serpent and not self._is_signed())

    def result(self) -> Any:
        """Returns the value of this response to :meth:`call`. Raises :exc:`ValueError` if it is an error."""
        if self.is_error or self.header.kind != RESULT:
            raise ValueError(self._head())
        payload = self.data[self._payload_start() :]
        return ast.literal_eval((zlib.decompress(payload) if self.header.flags & _COMPRESSED else payload).decode())

    @property
    def refuses_check(self) -> bool:
        """True for an error by which a node says that it lacks a call, or that the client may not make it."""
        return self.is_error and not re.search(rb"too many ", self._head())

    def ping(self) -> Frame:
        """Returns a ping with the body of this handshake, for which the client's signature holds."""
        header = self.header._replace(kind=PING, flags=self.header.flags & _COMPRESSED)
        return Frame(header, header.encode() + self.data[_HEADERS[header.start].size :])

    def error(self, text: str) -> Frame | None:
        """Returns a response to this request with an error, or ``None`` if it needs a signature or a serializer."""
        if not self._is_plain_serpent():
            return None
        if self.header.kind == CONNECT:
            return self._with(CONNECT_FAIL, 0, _SERPENT_START + ascii(text).encode())
        family = "Pyro4" if self.header.start == _PYRO4 else "Pyro5"
        error = {"__class__": f"{family}.errors.NamingError", "__exception__": True, "args": (text,), "attributes": {}}
        return self._with(RESULT, _EXCEPTION, _SERPENT_START + ascii(error).encode())

    def redirected(self, request: Frame, port: int) -> Frame:
        """Returns this response with the address of the proxy, if ``request`` has looked up the name server.

        A response that is signed, compressed, or neither serpent nor json stays as it is.
        """
        if not _OWN_LOOKUP.search(request._head()) or self._is_signed() or self.header.flags & _COMPRESSED:
            return self
        payload = _OWN_ADDRESS.sub(rb'\1"localhost",%d' % port, self.data[self._payload_start() :])
        return self._with(RESULT, self.header.flags & _EXCEPTION, payload)

    def _with(self, kind: int, flags: int, payload: bytes) -> Frame:
        header = self.header._replace(kind=kind, flags=flags, annotations_len=0, payload_len=len(payload))
        return Frame(header, header.encode() + payload)

    def _payload_start(self) -> int:
        return len(self.data) - self.header.payload_len

    def _head(self) -> bytes:
        start = self._payload_start()
        if not self.header.flags & _COMPRESSED:
            return self.data[start : start + _HEAD_LEN]
        try:
            return zlib.decompressobj().decompress(self.data[start : start + 4 * _HEAD_LEN], _HEAD_LEN)
        except zlib.error:
            return b""

    def _is_signed(self) -> bool:
        return self.header.start == _PYRO4 and b"HMAC" in self.data[: self._payload_start()]

    def _is_plain_serpent(self) -> bool:
        return self.header.serializer == _SERPENT and not self._is_signed()
