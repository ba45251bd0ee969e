"""The rule for ``max_replica_age``, which HA and ``qm start`` share. Does no I/O."""

from __future__ import annotations


def is_too_old(lag_s: float | None, limit_s: float | None) -> bool:
    """Returns whether a replica that may lack ``lag_s`` seconds of writes must not be used unasked.

    ``lag_s`` is ``None`` for a replica that has everything. The limit 0 accepts only such a replica.
    """
    return lag_s is not None and limit_s is not None and lag_s >= limit_s
