"""The ids of leases that stand for a lock. ``grant_lease`` in the manual describes their form and their effect."""

from __future__ import annotations

import hashlib
import secrets

_MARK = "10cced"


def new_lock_lease(name: str) -> str:
    """Returns a new id for a lease of the lock ``name``. The server refuses a name that is no valid text."""
    digest = hashlib.sha256(str(name).encode(errors="replace")).hexdigest()
    return _MARK + digest[:14] + secrets.token_hex(6)


def is_lock_lease(id: str) -> bool:
    """Returns true for an id from :func:`new_lock_lease`."""
    return id.startswith(_MARK)
