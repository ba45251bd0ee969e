"""Changes a container's settings, whether the container is stopped or running.

For a running container, a setting that affects it is first saved as pending. If the runner can apply the
setting at once, it is then saved as the current value. So a crash in between loses nothing.
"""

from __future__ import annotations

import logging
from dataclasses import replace
from typing import Protocol, cast

from kvorum.core.errors import KvorumError, ParameterError
from kvorum.core.guest_types import GuestType
from kvorum.core.keep import rules
from kvorum.core.keep.permit import Thing
from kvorum.guests.container.volumes import ContainerVolumes
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.claims import check_kept_disks
from kvorum.guests.model.config import Disk
from kvorum.guests.model.config.changes import (
    ConfigChange,
    applied_to_stopped,
    check_protection,
    pending_notices,
    promoted,
    staged,
    taken_back,
    volumes_at,
)
from kvorum.guests.model.config.drives import is_disk_key, parse_drives
from kvorum.guests.model.container_config import ROOT, ContainerConfig
from kvorum.guests.model.gate import Kind, Operation, Origin
from kvorum.guests.model.running import LogLine
from kvorum.guests.operations.container.new_volumes import NewVolumes
from kvorum.guests.operations.container.variables import VariableChange
from kvorum.guests.operations.volumes.unfinished import Unfinished

log = logging.getLogger(__name__)

_FREE = frozenset(
    {"description", "hookscript", "lock", "onboot", "protection", "startup", "tags", "template"}
)
"""The settings that leave a running container as it is."""
_FREE_MOUNT_OPTIONS = frozenset({"backup", "replicate", "shared", "size"})


class LiveChanges(Protocol):
    """The part of the containers' runner that changes a running container."""

    async def change(self, vmid: int, key: str, value: str | None, log_line: LogLine) -> bool:
        """Apply a new value, or a deletion (``None``). Returns false if that needs a start."""


class ContainerChanges:
    """Changes the settings of this node's containers. The caller has checked the permissions."""

    def __init__(self, manager: GuestManager, volumes: ContainerVolumes, unfinished: Unfinished) -> None:
        self._manager = manager
        self._registry = manager.registry
        self._volumes = volumes
        self._unfinished = unfinished

    async def make(
        self,
        vmid: int,
        change: ConfigChange,
        *,
        who: str,
        digest: str = "",
        variables: VariableChange | None = None,
    ) -> list[str]:
        """Change a container's settings in the store and, as far as possible, in the running container.

        An invalid request raises ``KvorumError`` and changes nothing. If the running container refuses a
        setting, ``ParameterError`` names that setting, and its change stays pending unless
        ``change.reverts_failed`` is set. Returns the warnings.
        """
        manager = self._manager
        operation = Operation(
            Kind.CONFIGURE, vmid, Origin.USER, changes=change.changes, removes=change.delete,
            destroys=any(key.startswith("unused") for key in change.delete),
        )  # fmt: skip
        async with manager.gate.hold(operation):
            self._registry.check_digest(vmid, digest)
            config = stored = self._registry.container_config(vmid)
            running = manager.running(vmid) is not None
            if variables:
                config = stored.with_raw_variables_in_env()
                change = await variables.added_to(change, config)
            _check(config, change, running=running)
            check_kept_disks(manager.store, config, change.changes)
            manager.gate.ask_participants(replace(operation, drives=_new_drives(config, change)))
            new = NewVolumes(manager.storages, self._volumes, vmid, _altered(config, change))
            await new.check()
            marked = frozenset() if running else config.to_destroy - change.revert
            dropped = volumes_at(config, (change.delete & config.unused.keys()) | marked)
            permit = rules.named(map(Thing.of_volume, dropped))
            async with self._unfinished.operation(
                vmid, "change of the configuration", volumes=dropped, permit=permit
            ) as record:
                change = replace(change, changes={**change.changes, **await new.create(record, log.info)})
                after = staged(config, change, _is_free) if running else applied_to_stopped(config, change)
                made = {*record.note.volumes} - {*map(str, dropped)}
                await self._registry.replace(stored, after, who=who, digest=digest, rewritten=made)
            if running:
                warnings = await self._apply_live(config, after, change, who)
                return [*warnings, *pending_notices(self._registry.container_config(vmid), change)]
        return []

    async def _apply_live(
        self, before: ContainerConfig, config: ContainerConfig, change: ConfigChange, who: str
    ) -> list[str]:
        runner = cast("LiveChanges", self._manager.runner(GuestType.CONTAINER))
        errors, warnings = {}, list[str]()

        def log_line(text: str) -> None:
            log.info("%s", text)
            if text.startswith("WARN: "):
                warnings.append(text.removeprefix("WARN: "))

        # Deletions come first, because a new card may take the name of a deleted one.
        pending = config.pending
        waiting = {*pending.changes, *pending.delete} & {*change.changes, *change.delete}
        for key in sorted(waiting, key=lambda key: (key in pending.changes, key)):
            try:
                is_applied = await runner.change(config.vmid, key, pending.changes.get(key), log_line)
            except KvorumError as error:
                reason = str(error).removeprefix(f"{key}: ")  # the answer names the key itself
                errors[key] = f"{reason}; the change is pending and takes effect at the next start"
                if change.reverts_failed:
                    after = taken_back(config, before, key)
                    await self._registry.replace(config, after, who=who)
                    config, errors[key] = after, f"{reason}; the change was taken back"
                continue
            if is_applied:
                after = promoted(config, key)
                await self._registry.replace(config, after, who=who)
                config = after
        self._manager.notify_change()
        if errors:
            raise ParameterError(errors)
        return warnings


def _is_free(config: ContainerConfig, key: str, value: str | None) -> bool:
    if value and is_disk_key(key) and key in config.settings:
        old, new = Disk.parse(config.settings[key]), Disk.parse(value)
        changed = {name for name, _ in old.options.items() ^ new.options.items()}
        return old.file == new.file and changed <= _FREE_MOUNT_OPTIONS
    return key in _FREE or key.startswith("unused") or config.settings.get(key) == value


def _altered(config: ContainerConfig, change: ConfigChange) -> dict[str, str]:
    return {key: value for key, value in change.changes.items() if value != config.text(key)}


def _new_drives(config: ContainerConfig, change: ConfigChange) -> dict[str, str]:
    """Returns the settings with a volume that the container lacks, or has excluded from replication."""
    known = {mount.volume for mount in config.mounts.values() if mount.replicate}
    drives = parse_drives(_altered(config, change))
    return {key: str(disk) for key, disk in drives.items() if disk.volume and disk.volume not in known}


def _check(config: ContainerConfig, change: ConfigChange, *, running: bool) -> None:
    """Raise ``KvorumError`` for a change that contradicts itself or the container. Does no I/O."""
    change.check()
    check_protection(config, change)
    after, root = applied_to_stopped(config, change), parse_drives(change.changes).get(ROOT)
    is_correction = after.unprivileged and "unprivileged" in config.ignored  # of a mistyped value
    is_touched = "unprivileged" in {*change.changes, *change.delete}
    if is_touched and after.unprivileged != config.unprivileged and not is_correction:
        message = "unable to modify read-only option; restore a backup of the container with --unprivileged"
        raise ParameterError({"unprivileged": message})
    if (typo := config.mistyped_unprivileged) and not (after.unprivileged or after.mistyped_unprivileged):
        message = f"the change would make {config.label} privileged; {typo.location}: {typo.advice}"
        raise ParameterError({typo.key: message})
    if ROOT in change.delete:
        raise ParameterError({ROOT: "unable to delete required option; destroy the container instead"})
    if root is not None and root.new_size_gib is not None:
        message = (
            f"a new volume would be empty; to grow the present one, use 'pct resize {config.vmid} rootfs'"
        )
        raise ParameterError({ROOT: message})
    if running and change.changes.get("template") == "1":
        raise ParameterError({"template": f"{config.label} is running; stop it first"})
    after.check_distinct(change.changes)
