"""Pyro's handshake in three steps, so that the caller decides on which socket and in which thread each one runs."""

from __future__ import annotations

import abc
from typing import Any, Mapping

from .pyro import Family


class Handshake(abc.ABC):
    """The first message of a proxy on a connection, and the meaning of the reply."""

    #: The message to send.
    request: bytes

    @abc.abstractmethod
    def receive(self, transport: Any) -> Any:
        """Returns the reply. It touches neither the proxy nor Pyro's context, so any thread may call it."""

    @abc.abstractmethod
    def rejection(self, reply: Any) -> str | None:
        """Returns the reason with which the daemon has rejected the connection, if it has."""

    @abc.abstractmethod
    def complete(self, reply: Any) -> None:
        """Gives the proxy the metadata of an accepting reply, and calls its hooks. It must have its connection."""


def handshake_of(pyro: Family, proxy: Any, object_id: str, asks_for_metadata: bool = True) -> Handshake:
    """Returns the handshake that Pyro would make for a proxy in this thread. Pyro5 always gets the metadata."""
    if pyro.name == "Pyro4":
        return _Pyro4Handshake(pyro, proxy, object_id if asks_for_metadata and pyro.config.METADATA else None)
    return _Pyro5Handshake(pyro, proxy, object_id)


class _Pyro4Handshake(Handshake):
    def __init__(self, pyro: Family, proxy: Any, object_id: str | None) -> None:
        from Pyro4 import message, util

        self._message, self._util = message, util
        self._proxy, self._key = proxy, proxy._pyroHmacKey
        content, flags = {"handshake": proxy._pyroHandshake}, 0
        if object_id is not None:
            content["object"] = object_id
            flags |= message.FLAGS_META_ON_CONNECT
        codec = util.get_serializer(proxy._pyroSerializer or pyro.config.SERIALIZER)
        data, is_compressed = codec.serializeData(content, pyro.config.COMPRESSION)
        if is_compressed:
            flags |= message.FLAGS_COMPRESSED
        annotations = self._annotations(pyro.context)
        hello = message.Message(message.MSG_CONNECT, data, codec.serializer_id, flags, 0, annotations, self._key)
        self.request = hello.to_bytes()

    def _annotations(self, context: Any) -> Mapping[str, bytes]:
        annotations = dict(context.annotations)
        annotations.pop("CORR", None)
        if context.correlation_id:
            annotations["CORR"] = context.correlation_id.bytes
        annotations.update(self._proxy._pyroAnnotations())
        return annotations

    def receive(self, transport: Any) -> Any:
        kinds = [self._message.MSG_CONNECTOK, self._message.MSG_CONNECTFAIL]
        return self._message.Message.recv(transport, kinds, hmac_key=self._key)

    def _content(self, reply: Any) -> Any:
        codec = self._util.get_serializer_by_id(reply.serializer_id)
        return codec.deserializeData(reply.data, reply.flags & self._message.FLAGS_COMPRESSED)

    def rejection(self, reply: Any) -> str | None:
        return None if reply.type == self._message.MSG_CONNECTOK else str(self._content(reply))

    def complete(self, reply: Any) -> None:
        response = self._content(reply)
        if reply.flags & self._message.FLAGS_META_ON_CONNECT:
            self._proxy._pyroGetMetadata(known_metadata=response["meta"])
            response = response["handshake"]
        self._proxy._pyroValidateHandshake(response)
        if reply.annotations:
            self._proxy._pyroResponseAnnotations(reply.annotations, reply.type)


class _Pyro5Handshake(Handshake):
    def __init__(self, pyro: Family, proxy: Any, object_id: str) -> None:
        from Pyro5 import protocol, serializers

        self._protocol, self._serializers = protocol, serializers
        self._proxy, self._context = proxy, pyro.context
        codec = serializers.serializers[proxy._pyroSerializer or pyro.config.SERIALIZER]
        data = codec.dumps({"handshake": proxy._pyroHandshake, "object": object_id})
        hello = protocol.SendingMessage(protocol.MSG_CONNECT, 0, 0, codec.serializer_id, data, pyro.context.annotations)
        self.request = hello.data

    def receive(self, transport: Any) -> Any:
        return self._protocol.recv_stub(transport, [self._protocol.MSG_CONNECTOK, self._protocol.MSG_CONNECTFAIL])

    def _content(self, reply: Any) -> Any:
        return self._serializers.serializers_by_id[reply.serializer_id].loads(reply.data)

    def rejection(self, reply: Any) -> str | None:
        return None if reply.type == self._protocol.MSG_CONNECTOK else str(self._content(reply))

    def complete(self, reply: Any) -> None:
        response = self._content(reply)
        self._proxy._pyroGetMetadata(known_metadata=response["meta"])
        # Early releases of Pyro5 would take an assignment for one to a remote attribute.
        vars(self._proxy)["_pyroLocalSocket"] = self._proxy._pyroConnection.sock.getsockname()
        self._proxy._pyroValidateHandshake(response["handshake"])
        if reply.annotations:
            self._context.response_annotations = reply.annotations
