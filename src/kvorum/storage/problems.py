"""Asks this node's storages for their problems."""

from __future__ import annotations

import contextlib

from kvorum.core.errors import KvorumError
from kvorum.core.problems import Problem
from kvorum.core.reconciler import TICK_S
from kvorum.storage.kind import StorageKind
from kvorum.storage.storages import Storages

CHECKS = {"ceph-pools": 120.0, "backup-keys": 900.0, "thin-pools": TICK_S, "mounts": TICK_S}
"""The period of each ``StorageKind.check_name``, in seconds."""


async def find_problems(check: str, storages: Storages, node: str) -> list[Problem]:
    """Returns the problems of one check. Other checks report invalid settings, and storages that fail."""
    problems: list[Problem] = []
    with contextlib.suppress(KvorumError):
        for entry in storages.config().entries:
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
