"""Watches the cluster, and tells the administrator what is wrong.

- ``problems/`` runs the checks of all packages, and keeps the list of problems.
- ``verdict/`` judges each guest's protection: its backups, its replicas and HA.
- ``alerts/`` notifies of lost nodes, lost quorum, full storages and crashed guests.
- ``metrics/`` exports figures to Prometheus and to metric servers.

A feature reports a fault without importing this package. Its ``set_up`` registers a check::

    base.checks.add("heartbeat", calls.problems, on=[store.on_files("priv/heartbeat")])

**How to add**

- An entry in the list of problems: ``core/problems.py`` has an example and the steps.
- A code of a verdict: ``verdict/__init__.py``.
- A figure: ``metrics/__init__.py``.
- A notification: a new problem sends one by itself. For an event, see ``notifications/__init__.py``.
"""
