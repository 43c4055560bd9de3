"""Makes :class:`hearth.Proxy` stand in for the proxy class of a Pyro that is only known when an instance is made."""

from __future__ import annotations

import functools
import inspect
import sys
from typing import Any

from ..client.client import Client
from ..common.pyro import Family, family, family_name_of, family_name_of_class

#: What subclasses reach through the class, as in ``Proxy._pyroValidateHandshake(self, response)``.
_METHODS = """__enter__ __exit__ __eq__ __ne__ __hash__ __dir__ __del__ __setstate_from_dict__ _pyroValidateHandshake
_pyroClaimOwnership _pyroInvokeBatch _pyroBatch _pyroAsync _pyroAnnotations _pyroResponseAnnotations""".split()  # noqa: SIM905

_family = functools.lru_cache(maxsize=None)(Family)


def pyro_of(proxy: object) -> Family:
    """Returns the Pyro of a proxy, which may be Pyro's own."""
    return _family(family_name_of(proxy))


def pyro_name(cls: type, uri: object, ns: object) -> str:
    """Returns the Pyro for a new proxy. A subclass may choose it with a second base."""
    if name := family_name_of_class(cls) or family_name_of(ns):
        return name
    if isinstance(ns, Client):
        return ns._nodes.pyro.name
    pyro = family_name_of(uri) or getattr(family("Pyro5"), "name", None)
    if pyro is None:
        raise ImportError("a proxy needs Pyro5 or Pyro4: pip install Pyro5")
    return pyro


@functools.lru_cache(maxsize=256)
def class_for(cls: type, base: type, name: str) -> type:
    """Returns the subclass of ``cls`` in which Pyro's proxy follows ``base``, before any mixin that comes after it."""
    pyro = _family(name)
    bases = (cls,) if issubclass(cls, pyro.Proxy) else (cls, pyro.Proxy, *cls.__mro__[cls.__mro__.index(base) + 1 :])
    # Pyro's serializers send the name and the module of the class, and its readers know only their own.
    members = {"__module__": pyro.Proxy.__module__, "__doc__": cls.__doc__, "_hearth_class": cls}
    return type("Proxy", bases, members)


def is_proxy_of_pyro(cls: type) -> bool:
    """Returns true for Pyro's proxy class and its subclasses."""
    name = family_name_of_class(cls)
    return name is not None and issubclass(cls, _family(name).Proxy)


def is_pickled_by_pyro() -> bool:
    """Returns true while this thread is in one of the serializers of Pyro4 that pickle."""
    frame = inspect.currentframe()
    while frame is not None and frame.f_globals.get("__name__") != "Pyro4.util":
        frame = frame.f_back
    return frame is not None


def is_called_by_pyro4() -> bool:
    """Returns true if Pyro4's own code has called the method that asks, through one wrapper."""
    return sys._getframe(3).f_globals.get("__name__") == "Pyro4.core"


class _Inherited:
    """A method that instances inherit from Pyro's class. An instance lacks it if its Pyro does."""

    def __init__(self, owner: type, name: str) -> None:
        self._owner, self._name = owner, name

    def __get__(self, proxy: Any, cls: type | None = None) -> Any:
        if proxy is None:
            return lambda proxy, *args, **kwargs: self.__get__(proxy)(*args, **kwargs)
        if self._owner in type(proxy).__mro__:
            return getattr(super(self._owner, proxy), self._name)
        return getattr(pyro_of(proxy).Proxy, self._name).__get__(proxy)


def add_inherited_methods(cls: type) -> None:
    """Lets the class itself have the methods of Pyro's, as its instances do."""
    for name in _METHODS:
        setattr(cls, name, _Inherited(cls, name))
