"""The rule for ``max_replica_age``, which HA and ``qm start`` share, and the wording of an age.

pve-ha-lrm loads this module, so it must import nothing heavy.
"""

from __future__ import annotations


def is_too_old(lag_s: float | None, limit_s: float | None) -> bool:
    """Returns whether a replica that may lack ``lag_s`` seconds of writes must not be used unasked.

    ``lag_s`` is ``None`` for a replica that has everything. The limit 0 accepts only such a replica.
    """
    return lag_s is not None and limit_s is not None and lag_s >= limit_s


def limit_for(configured_s: int | None, *, is_sync: bool) -> int | None:
    """Returns a guest's limit. After the first sync, a failover loses nothing unless the user allows it."""
    return 0 if configured_s is None and is_sync else configured_s


def lost_s(lag_s: float | None) -> float:
    """Returns the loss that a failover records. It is 0 only for a replica that has everything (``None``).

    A lag is counted up to a node's last heartbeat. The restore point can be newer than that, and the guest
    still writes afterwards.
    """
    return 0.0 if lag_s is None else max(0.1, round(lag_s, 1))


def span(seconds: float) -> str:
    """Returns a duration for a sentence, such as ``45 s``, ``12 min`` or ``3 h``."""
    for unit, size in (("days", 86400), ("h", 3600), ("min", 60)):
        if seconds >= 5 * size or (seconds >= 2 * size and seconds % size == 0):
            return f"{seconds / size:.0f} {unit}"
    return f"{seconds:.0f} s"
