"""Makes a new guest from a restore point or a last state on this node. Replication continues meanwhile.

The new guest has no network. Its disks are independent copies, so it can be removed like any other guest.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Collection, Mapping
from typing import NamedTuple

from kvorum.api.declaration import TaskLog
from kvorum.backup.restore_test import clones
from kvorum.backup.restore_test.isolation import has_external_effects
from kvorum.core.guest_types import GuestType
from kvorum.core.ids import VolumeId
from kvorum.core.task_lines import result
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model import firewall
from kvorum.guests.model import snapshot_tree as tree
from kvorum.guests.model.config import GuestConfig
from kvorum.guests.model.config.drives import is_foreign
from kvorum.guests.model.configs import parse_config
from kvorum.guests.model.gate import Kind, Operation, Origin
from kvorum.guests.operations.clone import plan
from kvorum.guests.operations.snapshots.states import open_state
from kvorum.guests.operations.volumes.unfinished import Unfinished, VolumeOperation
from kvorum.replication.transfer.replicas import Replicas
from kvorum.storage import Storages
from kvorum.storage.images.operations import convert
from kvorum.storage.roles.allocation import Allocation
from kvorum.storage.space import Need

_NOT_REVIVED = re.compile(r"boot|lock|parent|template|vmgenid|vmstate|running.*|snap(state|time)|unused\d+")


class Original(NamedTuple):
    """The copy that a new guest is made from."""

    config: GuestConfig
    volumes: Mapping[str, tuple[str, str]]
    """Maps each disk's key to its volume, and to the snapshot that has the data, or "" for none."""
    moment: str
    """The copy's name in the log."""


async def of_point(replicas: Replicas, job: str, id: str) -> tuple[str, Original]:
    """Returns a restore point with its id, or the newest one for an empty id. Raises ``KvorumError``."""
    replica, point = await asyncio.to_thread(replicas.point, job, id)
    volumes = {key: (volume, point.snapshot) for key, volume in point.disks.items()}
    return point.id, Original(parse_config(replica.vmid, point.config), volumes, f"replica {point.id}")


async def clone(
    manager: GuestManager,
    storages: Storages,
    unfinished: Unfinished,
    replicas: Replicas,
    job: str,
    id: str,
    newid: int,
    *,
    origin: Origin = Origin.USER,
    name: str = "",
    who: str,
    log: TaskLog,
) -> None:
    """Create the guest ``newid`` from the restore point ``id``. The guest is not started.

    An empty ``id`` selects the newest restore point. A failed call undoes its work and raises
    ``KvorumError``.
    """
    id, original = await of_point(replicas, job, id)
    with replicas.holding(job, id):
        await clone_copy(
            manager, storages, unfinished, original, newid, origin=origin, name=name, who=who, log=log
        )


async def clone_copy(
    manager: GuestManager,
    storages: Storages,
    unfinished: Unfinished,
    original: Original,
    newid: int,
    *,
    origin: Origin = Origin.USER,
    name: str = "",
    as_itself: bool = False,
    identity: str = "",
    tags: str | None = None,
    who: str,
    log: TaskLog,
) -> None:
    """Like ``clone``, but takes any copy on this node.

    With ``as_itself``, the new guest replaces one that no longer exists, and has its name and its network.
    It also gets that guest's ``identity``, so that the other copies and the backups stay its own.
    ``tags`` replace the original's.
    """
    manager.gate.check_quorum()
    manager.check_unused(newid)
    config = original.config
    # An older version may have replicated a disk of another guest.
    own = {key for key, disk in config.disks.items() if not is_foreign(config.vmid, disk)}
    volumes = {key: volume for key, volume in original.volumes.items() if key in own}
    needs = [await _need(storages, VolumeId.parse(source), snapshot) for source, snapshot in volumes.values()]
    async with (
        manager.gate.hold(Operation(Kind.CREATE, newid, origin, f"clone of a replica of {config.vmid}")),
        storages.space.reserve(needs) as room,
        unfinished.operation(newid, "clone", creates_guest=True, type=config.type, log=log) as operation,
    ):
        new, warnings = cloned(
            config, newid, volumes.keys(), config.type.config_path(manager.store.node, newid), name
        )
        if as_itself:
            new = new.edit(own_settings(config), frozenset({"name", "hostname"}) - config.settings.keys())
            new = tree.with_raw_lines(new, tree.raw_lines(config))
        new = new if tags is None else new.with_tags(tags)
        for warning in warnings:
            log.warn(warning)
        passwords, rules = manager.registry.passwords(config.vmid), firewall.read(manager.store, config.vmid)
        await manager.registry.create(new, who, identity, passwords, rules)
        new_disks = {}
        for key, (source, snapshot) in volumes.items():
            volume = await room.guard(
                copy_volume(storages, key, VolumeId.parse(source), snapshot, newid, operation, log)
            )
            new_disks[key] = str(
                config.disks[key].with_volume(volume, await storages.of(volume).size(volume))
            )
        await manager.registry.replace(new, new.edit(new_disks, frozenset({"lock"})), who=who)
    network = "" if as_itself else ", and no network card is connected"
    log.line(result(f"{new.label} has the disks of {config.label} at {original.moment}{network}"))


def cloned(
    config: GuestConfig, newid: int, disks: Collection[str], file: str, name: str = ""
) -> tuple[GuestConfig, list[str]]:
    """Like ``clones.cloned``, for a guest of either type. Does no I/O.

    Of a container's ``lxc.*`` lines, the clone keeps only its program's, and the id map for its files.
    """
    if config.type is GuestType.VM:
        return clones.cloned(config, newid, disks, file, name)
    name = name or f"Test-of-{config.name.partition('.')[0]}"[:63].rstrip("-")
    new = plan.clone_of(config, plan.CloneOptions(config.vmid, newid, name=name), file)
    new = plan.without_root_lines(new)
    omitted = frozenset(
        key
        for key, value in new.settings.items()
        if key in config.disks or re.fullmatch(r"dev\d+", key) or has_external_effects(key, value)
    )
    lacking = ((key, disk.file) for key, disk in config.disks.items() if key not in disks)
    warnings = [f"{key}: '{path}' is not in the replica and is omitted" for key, path in lacking]
    return new.edit({}, omitted), warnings


async def _need(storages: Storages, source: VolumeId, snapshot: str) -> Need:
    kind = storages.of(source)
    size = await _size(storages, source, snapshot)
    return await storages.volumes.need_of_copy(source, size, kind, kind.format(source), snapshot or None)


async def _size(storages: Storages, source: VolumeId, snapshot: str) -> int:
    """A volume that has gone back to before it grew is smaller than its later snapshots."""
    size = await storages.of(source).size(source)
    if not snapshot:
        return size
    async with open_state(storages, source, snapshot, "a clone") as state:
        return max(size, await state.size())


def own_settings(config: GuestConfig) -> dict[str, str]:
    """Returns the settings that a guest gets back if it is created again from a copy. Does no I/O."""
    return {
        key: value
        for key, value in config.settings.items()
        if key not in config.disks and not _NOT_REVIVED.fullmatch(key)
    }


async def copy_volume(
    storages: Storages,
    key: str,
    source: VolumeId,
    snapshot: str,
    vmid: int,
    operation: VolumeOperation,
    log: TaskLog,
    name: str | None = None,
) -> VolumeId:
    """Copy a snapshot of the disk ``key`` to a new volume of the guest ``vmid``, and return that volume.

    An empty ``snapshot`` copies the volume's present content. The new volume gets the ``name``, or else the
    first free number.
    """
    kind = storages.of(source)
    format = "raw" if key == "tpmstate0" else kind.format(source)
    size = await _size(storages, source, snapshot)
    volume = await Allocation.of(kind).allocate(
        vmid, size, format, name, operation.record_volume, kind.entry.disk_content
    )
    log.line(f"{key}: copying '{source}' to '{volume}'")
    async with (
        storages.volumes.reading(source, "a clone", snapshot or None) as reading,
        storages.volumes.writing(volume, "a clone") as written,
    ):
        target = written.as_target(is_zero=True)
        await convert(reading.path, reading.format, target, snapshot=reading.snapshot, progress=log.progress)
    return volume
