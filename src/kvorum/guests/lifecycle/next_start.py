"""Prepares a guest's start: applies its pending changes, and updates its cloud-init drive.

The guest must be stopped, and the caller must hold it (``Gate.hold``).
"""

from __future__ import annotations

from typing import cast

from kvorum.core.errors import KvorumError
from kvorum.core.keep import rules
from kvorum.core.keep.permit import Thing
from kvorum.guests.model.claims import holder_of
from kvorum.guests.model.config import GuestConfig
from kvorum.guests.model.config.drives import is_cloudinit, owned
from kvorum.guests.model.registry import Registry
from kvorum.guests.model.running import LogLine
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.vm.cloudinit.drive import CloudInit, drive_of
from kvorum.storage import Storages
from kvorum.storage.claims import VolumeNeeded


async def applied[C: GuestConfig](registry: Registry, storages: Storages, config: C, log_line: LogLine) -> C:
    """Apply and save a guest's pending changes. Returns the new configuration.

    If a pending change destroys a disk, this function also removes the disk's volume. The volume stays as
    ``unusedN`` if a snapshot or another guest needs it, or if the removal fails.

    If an invalid setting would keep the guest from starting, this function raises ``GuestConfigError`` and
    writes nothing. Other invalid settings are only reported through ``log_line``.
    """
    pending = config.pending
    after = config.applied() if pending else config
    after.check_complete()
    for fault in after.faults:
        log_line(f"{fault}; the setting is ignored")
    if not pending:
        return config
    if isinstance(config, VmConfig):
        config = cast("C", await with_instance_id(registry, storages, config))
    after = config.applied()
    await registry.replace(config, after, who="root@pam")
    to_destroy = {disk.file for key, disk in config.disks.items() if key in config.to_destroy}
    permit = rules.recorded(map(Thing.of_volume, to_destroy))
    await _free_cloudinit(storages, config, after, log_line)
    for key, disk in after.unused.items():
        volume = owned(config.vmid, disk)
        if disk.file in to_destroy and volume is not None:
            try:
                await storages.volumes.remove(
                    volume, permit, releasing=holder_of(registry.path(config.vmid), key)
                )
            except VolumeNeeded as error:
                log_line(f"{key}: '{disk.file}' is kept as an unused disk, because {error.reasons}")
            except KvorumError as error:
                log_line(f"{key}: '{disk.file}' can't be removed now and is kept as an unused disk: {error}")
            else:
                log_line(f"{key}: removed '{disk.file}'")
                unused = frozenset({key})
                after = cast("C", await registry.edit(config.vmid, {}, unused, who="root@pam"))
    return after


async def with_instance_id(
    registry: Registry, storages: Storages, config: VmConfig, warn: LogLine = lambda text: None
) -> VmConfig:
    """Save the instance id that Proxmox VE has left on the guest's cloud-init drive, if there is one.

    Returns the saved configuration.
    """
    after, passwords = await CloudInit(storages, registry.store).taken_over(config, warn)
    if after is not config:
        await registry.replace(config, after, who="root@pam", passwords=passwords)
    return after


async def with_cloudinit(
    registry: Registry, storages: Storages, config: VmConfig, log_line: LogLine, who: str = "root@pam"
) -> VmConfig:
    """Update the content of the guest's cloud-init drive, if it has one.

    Saves and returns the updated configuration, which records the settings that are now on the drive.
    """
    if (key := drive_of(config)) is None:
        return config

    def warn(text: str) -> None:
        log_line(f"WARN: {text}")

    config = await with_instance_id(registry, storages, config, warn)
    after = await CloudInit(storages, registry.store).write(config, key, warn)
    if after is not config:
        await registry.replace(config, after, who=who)
    return after


async def _free_cloudinit(
    storages: Storages, before: GuestConfig, after: GuestConfig, log_line: LogLine
) -> None:
    """Remove the volumes of the cloud-init drives that are in ``before`` but not in ``after``.

    Such volumes need not be kept, because their content can be generated again.
    """
    attached = {disk.file for disk in after.disks.values()}
    for key, disk in before.disks.items():
        volume = owned(before.vmid, disk) if is_cloudinit(disk) and disk.file not in attached else None
        if volume is not None:
            try:
                permit = rules.released([Thing.of_volume(volume)], listed=map(Thing.of_volume, attached))
                await storages.volumes.remove(volume, permit)
            except KvorumError as error:
                log_line(f"{key}: '{volume}' can't be removed: {error}")
