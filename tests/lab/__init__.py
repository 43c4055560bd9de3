"""Hosts, nodes and faults in namespaces of their own. `CONTRIBUTING.md` shows how to use it."""
