"""Finds the problems of this node's mounts, for the list of problems."""

from __future__ import annotations

import asyncio

from kvorum.core.errors import KvorumError
from kvorum.core.problems import Object, Problem, Severity
from kvorum.storage.kinds.network.cifs import CifsStorage
from kvorum.storage.storages import Storages


async def unsafe_smb_mounts(storages: Storages, node: str) -> list[Problem]:
    """Returns an entry for each share with guests' disks whose mount lacks ``cifs.DISK_OPTIONS``.

    A mount keeps its options as long as it is in use, for example after an upgrade.
    """
    try:
        entries = [entry for entry in storages.config().entries if entry.available_on(node)]
        kinds = [storages.get(entry.id) for entry in entries if entry.type == CifsStorage.type]
    except KvorumError:
        return []  # another check reports invalid settings
    problems = []
    for kind in kinds:
        assert isinstance(kind, CifsStorage)
        if missing := ",".join(await asyncio.to_thread(kind.missing_disk_options)):
            problems.append(
                Problem(
                    code="smb-mount-unsafe",
                    severity=Severity.WARNING,
                    object=Object.storage(kind.id),
                    message=(
                        f"Node {node} has mounted storage {kind.id} without {missing}, so its VMs can lose "
                        "write access to their disks and fail over late."
                    ),
                    remedy=(
                        f"Shut down all VMs on {node} that use the storage, and start them again when this "
                        "entry has vanished. Remove 'brl' from the storage's options, if it is there."
                    ),
                    values={"node": node, "storage": kind.id, "options": missing},
                )
            )
    return problems
