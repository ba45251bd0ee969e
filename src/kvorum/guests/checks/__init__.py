"""Knows whether the service in a guest works: by a port, or by a command inside the guest.

    model/checks.py  ─► watch ─► probes ─► course ─► model/status/checks.py, and the list of problems
    (the stored check)           (one try)  (when a failure counts)

``automatic`` proposes an application's check, ``trial`` runs a check in a restore test, and ``file_systems``
asks the VMs' agents how full they are. Nothing here restarts a guest.
"""
