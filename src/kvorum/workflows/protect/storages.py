"""Chooses the storage for a guest's backups, or a new one for incremental backups. Does no I/O."""

from __future__ import annotations

from collections import Counter
from dataclasses import replace

from kvorum.core.guest_types import GuestType
from kvorum.workflows.protect.facts import ClusterFacts, GuestFacts, Storage
from kvorum.workflows.protect.model import (
    RESTIC_SUFFIX,
    Caution,
    Choices,
    Step,
    WarningCode,
)


def backup_storage(guest: GuestFacts, cluster: ClusterFacts, choices: Choices) -> Storage | None:
    """Returns the storage of the guest's job, or else the one for its new job. Needs no ``surveyed``."""
    storages = ranked(guest, cluster, choices)
    if guest.backup_job:
        return next((each for each in storages if each.id == guest.backup_job.options.get("storage")), None)
    storage = next((each for each in storages if choices.storage in ("", each.id)), None)
    return storage and _written(guest, cluster, choices, storage)


def _written(guest: GuestFacts, cluster: ClusterFacts, choices: Choices, storage: Storage) -> Storage:
    """Returns the storage to which a new job writes if ``storage`` is chosen."""
    incremental = incremental_in(guest, cluster, storage) if choices.is_incremental else None
    return incremental if isinstance(incremental, Storage) else storage


def ranked(guest: GuestFacts, cluster: ClusterFacts, choices: Choices) -> list[Storage]:
    """Returns the storages for the guest's backups. The further one is from the disks, the better."""

    def rank(storage: Storage) -> tuple[bool | str, ...]:
        is_forbidden = not cluster.may(f"/storage/{storage.id}", "Datastore.AllocateSpace")
        stays_full = choices.is_incremental and isinstance(incremental_in(guest, cluster, storage), Caution)
        offsite = offsite_for(guest, cluster, _written(guest, cluster, choices, storage))
        return (
            is_forbidden,
            not storage.answers,
            storage.is_offsite,
            choices.has_offsite and isinstance(offsite, Caution),
            not storage.is_shared,
            stays_full,
            has_disks(guest, storage),
            choices.is_incremental and not storage.deduplicates,
            storage.id,
        )

    return sorted(guest.storages, key=rank)


def has_disks(guest: GuestFacts, storage: Storage) -> bool:
    disks, name = guest.config.disks.values(), storage.base or storage.id
    return any(disk.volume and disk.volume.storage == name and not disk.is_cdrom for disk in disks)


def incremental_in(guest: GuestFacts, cluster: ClusterFacts, storage: Storage) -> Storage | Caution:
    """Returns the storage that takes incremental backups in the place of ``storage``, or why none does."""
    if storage.deduplicates:
        return storage
    if not storage.repository or storage.id in cluster.without_dump:
        reason = "storage '{}' is no local directory with a folder 'dump'; add a restic storage yourself"
        return _full("full-by-kind", reason, storage.id)
    if lacking := sorted(cluster.without_restic.intersection((guest.node, *storage.nodes))):
        return _full("full-by-program", "restic is missing on {}; install it there", ", ".join(lacking))
    id = storage.id + RESTIC_SUFFIX
    new = replace(storage, id=id, deduplicates=True, base=storage.id, is_new=True)
    restic = next((each for each in guest.storages if each.base == storage.id), new)
    rights = [(f"/storage/{restic.id}", "Datastore.AllocateSpace")]
    rights += [("/storage", "Datastore.Allocate")] if restic.is_new else []
    for path, privilege in rights:
        if not cluster.may(path, privilege):
            return _full("full-by-right", f"you lack {{}} on {path}", privilege)
    if restic.is_new and id in cluster.storage_ids:
        return _full("full-by-name", "storage '{}' exists, but is disabled or lies elsewhere", id)
    return restic


def offsite_for(guest: GuestFacts, cluster: ClusterFacts, first: Storage) -> Storage | Caution | None:
    """Returns the place off site for a new job that writes to ``first``, or why the guest can't have one.

    That is the place which most jobs have. Returns ``None`` if no job has one.
    """
    named = Counter(job.options.get("offsite-storage", "") for job in cluster.backup_jobs)
    found = [_as_offsite(name, guest, cluster, first) for name, _ in named.most_common() if name]
    if first.id in named:  # the backups are off site from the start
        return None
    return min(found, key=lambda each: isinstance(each, Caution), default=None)


def _as_offsite(name: str, guest: GuestFacts, cluster: ClusterFacts, first: Storage) -> Storage | Caution:
    place = next((each for each in guest.storages if each.id == name), None)
    start = f"the backups don't get to the place off site, '{name}', because"
    if place is None or not cluster.may(f"/storage/{name}", "Datastore.AllocateSpace"):
        message = f"{start} you can't write to it on node '{guest.node}'"
        return Caution(code="offsite-barred", message=message, value=name)
    if guest.config.type is GuestType.CONTAINER and place.deduplicates and not first.deduplicates:
        message = f"{start} it can't take a container's tar archive; choose incremental backups"
        return Caution(code="offsite-tar", message=message, value=name)
    return place


def _full(code: WarningCode, reason: str, value: str) -> Caution:
    message = f"the backups are full archives, because {reason.replace('{}', value)}"
    return Caution(code=code, message=message, value=value)


def adding(guest: GuestFacts, storage: Storage) -> Step:
    settings = {"storage": storage.id, "type": "restic", "repository": storage.repository}
    settings |= {"own-password": "1"}
    settings |= {"nodes": storage.only_nodes} if storage.only_nodes else {}
    text = f"add the storage {storage.id} for incremental backups"
    nodes = [guest.node] if storage.only_nodes else []  # the node that adds a storage tests it
    return Step(kind="add-storage", text=text, nodes=nodes, settings=settings)
