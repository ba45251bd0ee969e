"""Calculates the bandwidth limit of a disk copy from the ``bwlimit`` settings. Does no I/O.

- The cluster and each storage can have a ``bwlimit``. A storage's limit overrides the cluster's.
- Within one setting, the limit for a specific operation, such as ``clone``, overrides ``default``.
- If a copy involves several storages, the smallest of their limits applies.
- Any user can request a lower limit. A user with ``Datastore.Allocate`` on a storage can also request a
  higher limit, or none.

All values are in KiB/s. 0 means no limit.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from dataclasses import dataclass

from kvorum.core import property_string

OPERATIONS = ("clone", "default", "migration", "move", "restore")
_NUMBER = re.compile(r"\d+(\.\d+)?")


@dataclass(frozen=True, slots=True)
class UsedStorage:
    """A storage that a copy reads or writes."""

    bwlimit: str
    """The storage's ``bwlimit`` setting, or "" if it has none."""
    may_exceed: bool
    """Whether the user may exceed this storage's limit."""


def check(text: str) -> None:
    """Check a ``bwlimit`` setting. Raises ``ValueError``."""
    for key, value in property_string.parse(text).items():
        if key not in OPERATIONS:
            raise ValueError(f"'{key}' is not an operation; known: {', '.join(OPERATIONS)}")
        if not _NUMBER.fullmatch(value):
            raise ValueError(f"{key}={value} is not a number of KiB/s of 0 or more")


def rate_kib_s(
    operation: str, requested: int | None, cluster_bwlimit: str, storages: Iterable[UsedStorage]
) -> int:
    """Returns the bandwidth limit in KiB/s for a copy that reads or writes ``storages``.

    ``operation`` is the kind of copy, such as ``clone``. ``requested`` is the limit that the user requested,
    and ``cluster_bwlimit`` is the cluster's ``bwlimit`` setting.
    """
    cluster_limit = _limit(cluster_bwlimit, operation)
    limits = [] if requested is None else [requested]
    for storage in storages:
        storage_limit = _limit(storage.bwlimit, operation)
        limit = cluster_limit if storage_limit is None else storage_limit
        if limit and not (requested is not None and storage.may_exceed):
            limits.append(limit)
    return min(filter(None, limits), default=0)


def _limit(text: str, operation: str) -> int | None:
    """Returns the limit for an operation in a ``bwlimit`` string; ``None`` if it is missing or invalid."""
    try:
        limits = property_string.parse(text) if text else {}
        limit = limits.get(operation, limits.get("default"))
        return None if limit is None else max(1, round(float(limit))) if float(limit) else 0
    except ValueError:
        return None
