"""Asks this node's storages for their problems."""

from __future__ import annotations

import contextlib
from collections.abc import Sequence

from kvorum.core.errors import KvorumError
from kvorum.core.problems import Problem
from kvorum.core.reconciler import TICK_S
from kvorum.storage.entry import StorageEntry
from kvorum.storage.kind import StorageKind
from kvorum.storage.storages import Storages

CHECKS = {"ceph-pools": 120.0, "backup-keys": 900.0, "thin-pools": TICK_S, "mounts": TICK_S}
"""The period of each ``StorageKind.check_name``, in seconds."""
CEPH_EVERY_S = 120.0


def applies(check: str, storages: Storages) -> bool:
    """Returns whether a storage has this check."""
    kinds = (entry.kind for entry in _entries(storages))
    return any(issubclass(kind, StorageKind) and kind.check_name == check for kind in kinds)


def has_ceph(storages: Storages) -> bool:
    """Returns whether a storage lies on a Ceph cluster."""
    return any(entry.type in ("cephfs", "rbd") for entry in _entries(storages))


def _entries(storages: Storages) -> Sequence[StorageEntry]:
    try:
        return storages.config().entries
    except KvorumError:
        return ()


async def find_problems(check: str, storages: Storages, node: str) -> list[Problem]:
    """Returns the problems of one check. Other checks report invalid settings, and storages that fail."""
    problems: list[Problem] = []
    for entry in _entries(storages):
        with contextlib.suppress(KvorumError):
            if issubclass(entry.kind, StorageKind) and entry.kind.check_name == check:
                problems += await storages.open(entry).problems(node, storages)
    return problems


async def fragility(storages: Storages, node: str) -> str:
    """Returns why a storage of a node might not survive the reboot of a server, as a clause, or ""."""
    for entry in storages.config().entries:
        if not (issubclass(entry.kind, StorageKind) and entry.kind.cluster_noun and entry.available_on(node)):
            continue
        cluster = f"the {entry.kind.cluster_noun} of storage '{entry.id}'"
        try:
            if reason := await storages.open(entry).fragility():
                return f"{cluster} reports {reason}"
        except KvorumError:
            return f"{cluster} does not tell its health"
    return ""
