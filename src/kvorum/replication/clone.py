"""Makes a new guest from a restore point, on the replication target. Replication continues meanwhile.

The new guest has no network. Its disks are independent copies, so it can be removed like any other guest.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Collection

from kvorum.backup.restore_test.isolation import has_external_effects
from kvorum.core.ids import VolumeId
from kvorum.guests import GuestConfig, GuestManager
from kvorum.guests.clone import plan
from kvorum.guests.clone.plan import CloneOptions
from kvorum.guests.config.devices import boot_order
from kvorum.guests.config.drives import is_foreign
from kvorum.guests.gate import Kind, Operation, Origin
from kvorum.guests.volumes.unfinished import Unfinished
from kvorum.interface import TaskLog
from kvorum.replication.replicas import Replicas
from kvorum.storage import Storages, convert

_OMITTED_KEYS = re.compile(r"(ipconfig|unused)\d+|watchdog")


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
    manager.gate.check_quorum()
    manager.check_unused(newid)
    replica, point = await asyncio.to_thread(replicas.point, job, id)
    creation = Operation(Kind.CREATE, newid, origin, f"clone of a restore point of {replica.vmid}")
    with replicas.holding(job, point.id):
        async with (
            manager.gate.hold(creation),
            unfinished.operation(newid, "clone", creates_guest=True, log=log) as operation,
        ):
            original = GuestConfig.parse(replica.vmid, point.config)
            # An older version may have replicated a disk of another guest.
            disks = {k: v for k, v in point.disks.items() if not is_foreign(replica.vmid, original.disks[k])}
            new, warnings = cloned(original, newid, disks.keys(), manager.registry.path(newid), name)
            for warning in warnings:
                log.warn(warning)
            await manager.registry.create(new, who)
            new_disks = {}
            for key, name in disks.items():
                source = VolumeId.parse(name)
                kind, disk = storages.of(source), original.disks[key]
                format = "raw" if key == "tpmstate0" else kind.format(source)
                size = await kind.size(source)
                volume = await kind.allocate(newid, size, format, on_reserve=operation.record_volume)
                log.line(f"{key}: copying '{source}' to '{volume}'")
                async with (
                    storages.volumes.reading(source, "a clone", point.snapshot) as reading,
                    storages.volumes.writing(volume, "a clone") as written,
                ):
                    target = written.as_target(is_zero=True)
                    await convert(
                        reading.path, reading.format, target, snapshot=reading.snapshot, progress=log.progress
                    )
                new_disks[key] = str(disk.with_volume(volume, size))
            await manager.registry.replace(new, new.edit(new_disks, frozenset({"lock"})), who=who)
    log.line(
        f"VM {newid} has the disks of VM {replica.vmid} at restore point {point.id}, and "
        "no network card is connected"
    )


def cloned(
    config: GuestConfig, newid: int, disks: Collection[str], file: str, name: str = ""
) -> tuple[GuestConfig, list[str]]:
    """Returns the configuration for a guest cloned from a restore point, and a list of warnings. Does no I/O.

    The new configuration has no disks yet. ``config`` is the original guest's configuration. ``disks`` names
    the disks that the restore point contains, such as ``scsi0``. Each other disk of the original guest gets a
    warning.
    """
    name = name or f"Test-of-{config.settings.get('name', config.vmid)}"[:63]
    new, warnings = plan.clone_of(config, CloneOptions(config.vmid, newid, name=name), file), []
    omitted = {
        key
        for key, value in new.settings.items()
        if _OMITTED_KEYS.fullmatch(key) or has_external_effects(key, value)
    }
    for key, disk in config.disks.items():
        if key not in disks and not disk.is_cdrom:
            warnings.append(f"{key}: '{disk.file}' is not in the restore point and is omitted")
    boot = {}
    if "boot" in new.settings:
        order = [key for key in boot_order(new.settings["boot"]) if key in disks or len(key) == 1]
        boot["boot"] = f"order={';'.join(order)}" if "order" in new.settings["boot"] else new.settings["boot"]
    return new.edit(boot, frozenset(omitted | config.disks.keys()) & new.settings.keys()), warnings
