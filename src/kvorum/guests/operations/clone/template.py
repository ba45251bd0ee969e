"""Converts a guest to a template: its disks become base images for linked clones, and it can't run again.

A VM's disk that is a linked clone can't be a base, so it is first replaced by a full copy, as in a move.

The next step writes ``template: 1`` and ``lock: clone`` to the configuration. After that, the conversion is
never rolled back. If it is interrupted, the recovery converts the remaining disks.

The user can limit the conversion to one disk. That choice is saved in a file (``Conversion``), so that it
survives an interruption.
"""

from __future__ import annotations

import asyncio
from collections.abc import Container
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

import msgspec

from kvorum.api.declaration import TaskLog
from kvorum.core import durable
from kvorum.core.error_codes import ErrorCode
from kvorum.core.errors import KvorumError
from kvorum.core.guest_errors import GuestError
from kvorum.core.guest_types import GuestType
from kvorum.core.intents import SUFFIX, Intent
from kvorum.core.recovery import Urgency
from kvorum.core.task_lines import result
from kvorum.guests.lifecycle import next_start
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model import snapshot_tree as tree
from kvorum.guests.model.config import Disk, GuestConfig
from kvorum.guests.model.config.drives import is_foreign
from kvorum.guests.model.config.references import check_own
from kvorum.guests.model.gate import Kind, Operation, Origin
from kvorum.guests.operations.clone import plan
from kvorum.guests.operations.volumes.settling import MarkedGuests
from kvorum.guests.operations.volumes.unfinished import Unfinished
from kvorum.storage import Storages, names
from kvorum.storage.roles.clones import Bases, LinkedClones

if TYPE_CHECKING:
    from kvorum.guests.operations.disk_move.move import DiskMoveOptions, Mover


class Conversion(msgspec.Struct, frozen=True):
    """The content of a file that limits a template's conversion to one disk.

    Without this file, all disks become base images.
    """

    disk: str


class Templates:
    """Converts this node's guests to templates. The caller has checked the permissions."""

    def __init__(
        self, manager: GuestManager, storages: Storages, unfinished: Unfinished, directory: Path
    ) -> None:
        self._unfinished = unfinished
        self._manager = manager
        marked = MarkedGuests(
            manager, Kind.TEMPLATE, "a template", self._is_converting, self._finish_conversion
        )
        self.finisher = marked.finisher(Urgency.BEFORE_REQUESTS)
        self._registry = manager.registry
        self._storages = storages
        self._directory = directory

    def check(self, vmid: int, disk: str = "") -> GuestConfig:
        """Check that the guest can become a template, and return its configuration.

        Raises ``KvorumError`` if the check fails. Changes nothing.
        """
        self._manager.gate.check(Operation(Kind.TEMPLATE, vmid, Origin.USER))
        config = self._registry.config(vmid)
        if self._manager.running(vmid) is not None:
            noun = config.type.noun
            raise GuestError(
                f"you can't convert a {noun} to template if {noun} is running: stop {config.label} first"
            ).because(ErrorCode.GUEST_RUNNING, vmid=vmid)
        if snapshots := tree.snapshots(config):
            raise GuestError(
                f"unable to create template, because {config.label} contains snapshots "
                f"({', '.join(sorted(snapshots))}); delete them first"
            ).because(ErrorCode.GUEST_HAS_SNAPSHOTS, vmid=vmid, snapshots=", ".join(sorted(snapshots)))
        check_own(
            config,
            f"{config.label} can't become a template",
            lambda drive: not drive.key.startswith("unused") and disk in ("", drive.key),
        )
        drives = plan.drives(config.applied(), "")
        if disk and disk not in drives:
            raise GuestError(f"{config.label} has no disk '{disk}'; it has: {', '.join(drives) or 'none'}")
        copies = self.copies(config, disk)
        for key, drive in drives.items():
            if key in copies:
                self._mover().check(copies[key])
            elif drive.volume is not None and disk in ("", key):
                kind = self._storages.of(drive.volume)
                if kind.format(drive.volume) not in kind.capabilities.clones:
                    raise GuestError(
                        f"{key}: storage '{kind.id}' can't convert disks of format "
                        f"{kind.format(drive.volume)} to template disks ('{drive.volume}')"
                    )
                Bases.of(kind).name_as_base(drive.volume)
        return config

    def copies(self, config: GuestConfig, disk: str = "") -> dict[str, DiskMoveOptions]:
        """Returns the moves that turn a VM's linked clones into full copies, by the disks' keys."""
        from kvorum.guests.operations.disk_move.options import (
            DiskMoveOptions,  # lazy: an idle daemon needs no move
        )

        found = {}
        # A container's conversion is no task, so it can't wait for a copy.
        for key, drive in plan.drives(config.applied(), "").items() if config.type is GuestType.VM else ():
            if (volume := drive.volume) is None or disk not in ("", key):
                continue
            kind, present = self._storages.of(volume), config.disks.get(key)
            if (
                present
                and present.volume == volume
                and isinstance(kind, LinkedClones)
                and kind.parent(volume)
            ):
                found[key] = DiskMoveOptions(
                    config.vmid, key, volume.storage, kind.format(volume), delete=True, always_copies=True
                )
        return found

    async def check_storages(self, config: GuestConfig, disk: str = "") -> None:
        """Raise ``KvorumError`` if a disk can't become a base, or a copy does not fit. Changes nothing."""
        copies = self.copies(config, disk)
        await self._manager.stale_locks.check_none_left(config)
        await self._check_bases(config.applied(), disk, copied=copies, is_early=True)
        for options in copies.values():
            await self._mover().check_space(config, options)

    async def _check_bases(
        self, config: GuestConfig, disk: str, copied: Container[str] = (), *, is_early: bool = False
    ) -> None:
        for key, drive in plan.drives(config, "").items():
            volume = drive.volume
            if volume is not None and disk in ("", key) and key not in copied and not names.is_base(volume):
                Bases.of(self._storages.of(volume)).name_as_base(volume)
                await self._storages.volumes.check_rename(volume, is_given_away=True, is_early=is_early)

    async def make(self, vmid: int, disk: str = "", *, who: str, log: TaskLog) -> None:
        """Convert a guest to a template. If ``disk`` is given, only that disk becomes a base image.

        Raises ``KvorumError``. After an error, the guest may be a template with only some disks converted.
        Call this again to convert the rest.
        """
        for key, options in self.copies(self._registry.config(vmid), disk).items():
            self.check(vmid, disk)
            log.line(f"{key} is a linked clone, so it first becomes a full copy")
            await self._mover().move(replace(options, who=who), log)
        async with self._manager.gate.hold(Operation(Kind.TEMPLATE, vmid, Origin.USER)):
            config = await next_start.applied(
                self._registry, self._storages, self.check(vmid, disk), log.line
            )
            await self._manager.stale_locks.check_none_left(config)
            await self._check_bases(config, disk)
            locked = config.edit({"template": "1", "lock": plan.LOCK})
            await self._record_disk(vmid, disk)
            try:
                await self._registry.replace(config, locked, who=who)
                await self._convert(locked, disk, log, who)
            except BaseException:
                self.finisher.needs_recovery.set()
                raise
            await self._record_disk(vmid, "")

    async def complete(self, vmid: int, *, who: str, log: TaskLog) -> None:
        """Convert the disks of a new template. A storage without base images still holds a template."""
        try:
            self.check(vmid)
        except KvorumError as error:
            log.line(f"the template allows only full clones: {error}")
        else:
            await self.make(vmid, who=who, log=log)

    def _mover(self) -> Mover:
        from kvorum.guests.operations.disk_move.move import Mover  # lazy: an idle daemon needs no move

        return Mover(self._manager, self._storages, self._unfinished)

    def _intent(self, vmid: int) -> Intent[Conversion]:
        return Intent(self._directory / f"{vmid}{SUFFIX}", Conversion)

    async def _record_disk(self, vmid: int, disk: str) -> None:
        """Record in a file that only ``disk`` is to be converted. If ``disk`` is empty, remove that file."""
        intent = self._intent(vmid)
        try:
            if disk:
                await durable.in_thread(intent.write, Conversion(disk))
            else:
                await durable.in_thread(intent.remove)
        except OSError as error:
            raise GuestError(
                f"{self._manager.label(vmid)}: can't write to '{intent.path}': {error.strerror}"
            ) from error

    # Clean-up

    def _is_converting(self, vmid: int) -> bool:
        config = self._registry.config(vmid)
        return config.template and config.lock == plan.LOCK

    async def _finish_conversion(self, vmid: int, log: TaskLog) -> None:
        """Finish an interrupted conversion: turn the template's remaining disks into base images.

        Errors are logged as warnings. The node retries as long as the guest has ``lock: clone``.
        """
        only_disk = ""
        try:
            if self._is_converting(vmid):
                if conversion := await asyncio.to_thread(self._intent(vmid).read):
                    only_disk = conversion.disk
                await self._convert(self._registry.config(vmid), only_disk, log, "root@pam")
                await self._record_disk(vmid, "")
        except (KvorumError, TimeoutError) as error:
            will_retry = self._is_converting(vmid)
            type = self._registry.type_of(vmid)
            command = f"{type.command} template {vmid}" + (f" --disk {only_disk}" if only_disk else "")
            next_step = "the node tries again every minute" if will_retry else f"run '{command}' to finish"
            log.warn(f"{type.label(vmid)} is only partly converted to a template: {error}; {next_step}")
            if will_retry:
                self.finisher.needs_recovery.set()

    async def _convert(self, config: GuestConfig, only_disk: str, log: TaskLog, who: str) -> None:
        """Convert the disks to base images, then save their new names and unlock the guest.

        If one disk can't be converted, the guest is still unlocked, and the new names of the disks converted
        so far are saved.
        """
        bases: dict[str, str] = {}
        try:
            for key, disk in plan.drives(config, "").items():
                if disk.volume is not None and only_disk in ("", key) and not is_foreign(config.vmid, disk):
                    base = await self._storages.volumes.make_base(disk.volume)
                    bases[key] = str(Disk(str(base), disk.options))
                    log.line(result(f"{key}: '{base}' is now a template disk"))
        finally:
            after = config.edit(bases, frozenset({"lock"}))
            moved = {config.disks[key].file: after.disks[key].file for key in bases}
            await self._registry.replace(config, after, who=who, moved=moved)
