"""Calls to living objects: :class:`hearth.Proxy` and :class:`hearth.Pool`."""
