"""Finds the problems of this node's mounts, volume groups, Ceph pools and backup servers."""

from __future__ import annotations

import asyncio
import contextlib

from kvorum.core.errors import KvorumError
from kvorum.core.problems import Object, Problem, Severity
from kvorum.storage.kinds.cifs.storage import CifsStorage
from kvorum.storage.kinds.lvm import health
from kvorum.storage.kinds.lvm.thick import LvmStorage
from kvorum.storage.kinds.lvm.thin import LvmThinStorage
from kvorum.storage.kinds.nfs.storage import NfsStorage
from kvorum.storage.kinds.pbs.storage import PbsStorage
from kvorum.storage.kinds.rbd.health import ceph_problems, fragility, key_type_problems
from kvorum.storage.kinds.rbd.storage import RbdStorage
from kvorum.storage.storages import Storages

HEALTH_S = 20.0


async def unsafe_mounts(storages: Storages, node: str) -> list[Problem]:
    """Returns an entry for each storage on a file server whose mount options endanger guests' disks.

    A mount keeps its options as long as it is in use, for example after an upgrade.
    """
    try:
        entries = [entry for entry in storages.config().entries if entry.available_on(node)]
        types = (CifsStorage.type, NfsStorage.type)
        kinds = [storages.get(entry.id) for entry in entries if entry.type in types and not entry.error]
    except KvorumError:
        return []  # another check reports invalid settings
    problems = []
    for kind in kinds:
        if isinstance(kind, CifsStorage) and (missing := await asyncio.to_thread(kind.missing_disk_options)):
            problems.append(_unsafe_smb(node, kind.id, ",".join(missing)))
        if isinstance(kind, NfsStorage) and (unsafe := await asyncio.to_thread(kind.unsafe_disk_options)):
            problems.append(_unsafe_nfs(node, kind.id, ",".join(unsafe)))
    return problems


async def volume_groups(storages: Storages, node: str) -> list[Problem]:
    """Returns the problems of this node's groups and thin pools. Another check reports missing ones."""
    problems: list[Problem] = []
    with contextlib.suppress(KvorumError):
        for entry in storages.config().entries:
            with contextlib.suppress(KvorumError):
                if isinstance(kind := storages.open(entry), LvmThinStorage):
                    report, group = await kind.read(), kind.group.name
                    problems += health.group_problems(node, kind.id, group, report)
                    problems += health.pool_problems(node, kind.id, group, report, kind.pool_in(report))
                # A LUN that is away must not hold up this check, so the status's last report has to do.
                elif isinstance(kind, LvmStorage) and (recent := kind.group.reporter.recent()):
                    problems += health.group_problems(node, kind.id, kind.group.name, recent)
    return problems


async def ceph_pools(storages: Storages, node: str) -> list[Problem]:
    """Returns the problems of the Ceph storages. Another check reports those that don't answer."""
    problems: list[Problem] = []
    with contextlib.suppress(KvorumError):
        for entry in storages.config().entries:
            with contextlib.suppress(KvorumError):
                if isinstance(kind := storages.open(entry), RbdStorage):
                    state = await storages.state(entry)
                    if state.status is not None and not state.error:
                        makes_keys = await kind.client.call("makes_keys")
                        problems += ceph_problems(kind.id, state.status, makes_keys=makes_keys)
                        problems += key_type_problems(node, kind.id, await kind.guests_with_shared_key())
    return problems


async def missing_keys(storages: Storages, node: str) -> list[Problem]:
    """Returns an entry for each storage on a backup server that has encrypted backups, but no key."""
    problems: list[Problem] = []
    with contextlib.suppress(KvorumError):
        for entry in storages.config().entries:
            with contextlib.suppress(KvorumError):  # another check reports a server that does not answer
                if entry.type == PbsStorage.type and entry.available_on(node):
                    kind = storages.get(entry.id)
                    if isinstance(kind, PbsStorage) and kind.keyring.present is None:
                        backups = await storages.content(entry.id, None, ("backup",))
                        problems += [_no_key(entry.id)] if any(each.encrypted for each in backups) else []
    return problems


async def unsettled_ceph(storages: Storages, node: str) -> str:
    """Returns why a Ceph storage of a node might not survive the reboot of a server, as a clause, or ""."""
    for entry in storages.config().entries:
        if entry.type != RbdStorage.type or not entry.available_on(node):
            continue
        try:
            kind = storages.open(entry)
            assert isinstance(kind, RbdStorage)
            if reason := fragility(await kind.client.call("health", deadline_s=HEALTH_S)):
                return f"the Ceph cluster of storage '{entry.id}' reports {reason}"
        except KvorumError:
            return f"the Ceph cluster of storage '{entry.id}' does not tell its health"
    return ""


def _no_key(storage: str) -> Problem:
    return Problem(
        code="backup-key-missing",
        severity=Severity.WARNING,
        object=Object.storage(storage),
        message=f"Storage {storage} has encrypted backups, but no key, so its new backups are not encrypted.",
        remedy=(
            f"Run 'pvesm set {storage} --encryption-key FILE'. The keys that this cluster has used are in "
            "/etc/pve/priv/storage/old-keys."
        ),
        values={"storage": storage},
    )


def _unsafe_smb(node: str, storage: str, missing: str) -> Problem:
    return Problem(
        code="smb-mount-unsafe",
        severity=Severity.WARNING,
        object=Object.storage(storage),
        message=(
            f"Node {node} has mounted storage {storage} without {missing}, so its VMs can lose "
            "write access to their disks and fail over late."
        ),
        remedy=(
            f"Shut down all VMs on {node} that use the storage, and start them again when this "
            "entry has vanished. Remove 'brl' from the storage's options, if it is there."
        ),
        values={"node": node, "storage": storage, "options": missing},
    )


def _unsafe_nfs(node: str, storage: str, options: str) -> Problem:
    return Problem(
        code="nfs-mount-unsafe",
        severity=Severity.WARNING,
        object=Object.storage(storage),
        message=(
            f"Node {node} has mounted storage {storage} with {options}, so its VMs' disks can be damaged by "
            "a second writer or by a slow server."
        ),
        remedy=(
            "Remove nolock, local_lock, soft and softerr from the storage's options. Then shut down all VMs "
            f"on {node} that use the storage, and start them again when this entry has vanished."
        ),
        values={"node": node, "storage": storage, "options": options},
    )
