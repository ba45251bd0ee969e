"""Converts a guest's outdated EFI disk, and adds new Secure Boot certificates to an EFI disk.

Both write a new volume, and keep the old one as an unused disk. So a power cut leaves the guest with one
whole disk, snapshots keep theirs, and the user can go back.
"""

from __future__ import annotations

import asyncio
import tempfile
from dataclasses import replace
from pathlib import Path

from kvorum.core.guest_errors import GuestConfigError, GuestError
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.config import Disk
from kvorum.guests.model.gate import Kind, Operation, Origin
from kvorum.guests.model.running import LogLine
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.operations.volumes.creation import VolumeCreator, new_variables
from kvorum.guests.operations.volumes.unfinished import Unfinished
from kvorum.guests.vm.machine import secure_boot, uefi_variables
from kvorum.guests.vm.machine.firmware import VARIABLES_BYTES, has_outdated_disk, replacement_command
from kvorum.storage import Storages
from kvorum.storage.images.operations import convert

KEY = "efidisk0"


class EfiDisks:
    """Rewrites the EFI disks of this node's stopped guests."""

    def __init__(self, manager: GuestManager, storages: Storages, unfinished: Unfinished) -> None:
        self._manager = manager
        self._storages = storages
        self._unfinished = unfinished

    async def convert_outdated(self, config: VmConfig, log_line: LogLine) -> VmConfig:
        """Move the variables to a disk for the 4 MiB firmware, if they are on one for the 2 MiB firmware.

        Returns the saved configuration. The caller holds the guest's mutex. Raises ``KvorumError``.
        """
        if not has_outdated_disk(config):
            return config
        log_line(f"{KEY}: converting the disk for the 4 MiB firmware, with its boot entries and keys")
        variables = await self._variables(config)
        return await self._replace(config, variables, {}, "conversion of the EFI disk", "root@pam", log_line)

    def check_enroll(self, vmid: int) -> VmConfig:
        """Raise ``KvorumError`` if ``enroll`` can't run. Returns the guest's configuration."""
        config = self._manager.registry.vm_config(vmid)
        disk = config.disks.get(KEY)
        if disk is None:
            raise GuestError(
                f"VM {vmid} has no EFI disk; create one with 'qm set {vmid} --{KEY} "
                "STORAGE:1,efitype=4m,pre-enrolled-keys=1'"
            )
        if not disk.flag("pre-enrolled-keys"):
            with_keys = replace(disk, options={**disk.options, "pre-enrolled-keys": "1"})
            raise GuestError(
                f"VM {vmid} boots without Secure Boot; if its EFI disk has keys, turn it on with "
                f"'qm set {vmid} --{KEY} {with_keys}'"
            )
        if config.template:
            raise GuestError(f"VM {vmid} is a template; clone it and enroll the keys in the clone")
        if self._manager.qemu(vmid) is not None:
            raise GuestError(f"VM {vmid} is running; shut it down before you enroll keys")
        if KEY in config.pending.changes or KEY in config.pending.delete:
            raise GuestError(f"{KEY} has a pending change; start and stop VM {vmid} first")
        return config

    async def enroll(self, vmid: int, who: str, log_line: LogLine) -> None:
        """Add Microsoft's certificates of 2023 to a stopped guest's EFI disk. Raises ``KvorumError``."""
        drives = {KEY: str(self.check_enroll(vmid).disks[KEY])}  # the guest gets a new volume
        async with self._manager.gate.hold(Operation(Kind.CONFIGURE, vmid, Origin.USER, drives=drives)):
            config = self.check_enroll(vmid)
            if config.disks[KEY].options.get("ms-cert") == secure_boot.NEWEST:
                log_line(f"{KEY} has the certificates of 2023 already, so nothing is changed")
                return
            variables = await secure_boot.with_new_certificates(await self._variables(config))
            options = {"ms-cert": secure_boot.NEWEST}
            await self._replace(config, variables, options, "enrollment of keys", who, log_line)

    async def _variables(self, config: VmConfig) -> bytes:
        """Returns the guest's variables in a store of the 4 MiB firmware."""
        disk = config.disks[KEY]
        old, template = await self._read(config, disk), await new_variables(disk)
        try:
            return template if uefi_variables.is_blank(old) else uefi_variables.moved(old, template)
        except ValueError as error:
            raise GuestConfigError(
                f"VM {config.vmid}: {KEY}: '{disk.file}' can't be read, because {error}; create a new disk "
                f"without the boot entries: {replacement_command(config)}"
            ) from None

    async def _read(self, config: VmConfig, disk: Disk) -> bytes:
        if (volume := disk.volume) is None:
            raise GuestConfigError(
                f"VM {config.vmid}: {KEY}: '{disk.file}' is not on a storage; copy it to one: qm set "
                f"{config.vmid} --{KEY} STORAGE:0,import-from={disk.file}"
            )
        size = await self._storages.of(volume).size(volume)
        limit = VARIABLES_BYTES if size > VARIABLES_BYTES else 0
        with tempfile.TemporaryDirectory() as folder:
            copy = Path(folder, "variables")
            async with self._storages.volumes.reading(volume, "the rewriting of an EFI disk") as source:
                await convert(source.path, source.format, ("-O", "raw", str(copy)), size_bytes=limit)
            return await asyncio.to_thread(copy.read_bytes)

    async def _replace(
        self, config: VmConfig, variables: bytes, options: dict[str, str], purpose: str, who: str,
        log_line: LogLine,
    ) -> VmConfig:  # fmt: skip
        old = config.disks[KEY]
        assert old.volume is not None
        kind = self._storages.of(old.volume)
        wanted = replace(old, options={**old.options, **options})
        async with self._unfinished.operation(config.vmid, purpose) as operation:
            creator = VolumeCreator(self._storages, config.vmid, operation, log_line)
            new = await creator.create_efi_disk(wanted, kind, kind.format(old.volume), variables)
            after = config.changed({KEY: str(new)}, frozenset())
            await self._manager.registry.replace(config, after, who=who, rewritten={new.file})
        log_line(f"{KEY}: the old disk '{old.file}' is kept; remove it when the VM boots as before")
        return after
