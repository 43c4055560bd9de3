"""The failover proxy, ``hearth-ns proxy``, which forwards Pyro's messages to a node that serves."""
