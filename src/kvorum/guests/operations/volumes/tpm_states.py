"""Converts a TPM's state from qcow2, in which Proxmox VE keeps it, to the raw volume that swtpm needs.

The old volume is kept as an unused disk, as an old EFI disk is (``efi_disks``). Its snapshots stay in it, so
the start after a rollback converts it again.
"""

from __future__ import annotations

from collections.abc import Callable

from kvorum.core.ids import VolumeId
from kvorum.guests.model.config import Disk
from kvorum.guests.model.config.devices.disk import TPM_BYTES
from kvorum.guests.model.registry import Registry
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.operations.volumes.copying import fill
from kvorum.guests.operations.volumes.unfinished import Unfinished, VolumeOperation
from kvorum.guests.qemu import contents
from kvorum.storage import Storages, names
from kvorum.storage.errors import UnknownContent
from kvorum.storage.images.formats import TPM_MAGIC, Holds
from kvorum.storage.roles.allocation import Allocation

KEY = "tpmstate0"
_USER = "the conversion of a TPM's state"


class TpmStates:
    """Converts the TPM states of this node's stopped guests."""

    def __init__(self, registry: Registry, storages: Storages, unfinished: Unfinished) -> None:
        self._registry = registry
        self._storages = storages
        self._unfinished = unfinished

    async def convert_outdated(self, config: VmConfig, log_line: Callable[[str], None]) -> VmConfig:
        """Move a stopped guest's TPM state to a raw volume, if it is in qcow2.

        Returns the saved configuration. The caller holds the guest's mutex. Raises ``KvorumError``.
        """
        old = config.disks.get(KEY)
        if old is None or (volume := old.volume) is None or names.owner(volume) != config.vmid:
            return config
        kind = self._storages.of(volume)
        if kind.format(volume) != "qcow2" or not await kind.exists(volume):
            return config
        log_line(f"{KEY}: converting the TPM's state from qcow2 to raw, with its keys")
        async with self._unfinished.operation(config.vmid, "conversion of the TPM's state") as operation:
            new = await raw_copy(self._storages, old, config.vmid, operation)
            try:
                await kind.check_format(VolumeId.parse(new.file), Holds.TPM_STATE)
            except UnknownContent as error:
                cause = UnknownContent(old.file, error.fault)
                raise contents.refusal(config.vmid, KEY, old, Holds.TPM_STATE, cause) from None
            after = config.changed({KEY: str(new)}, frozenset())
            await self._registry.replace(config, after, who="root@pam", rewritten={new.file})
        log_line(f"{KEY}: the old disk '{old.file}' is kept; remove it when the VM boots as before")
        return after


async def raw_copy(storages: Storages, disk: Disk, vmid: int, operation: VolumeOperation) -> Disk:
    """Copy a TPM's state to a new raw volume of the guest ``vmid``, on the same storage."""
    assert disk.volume is not None
    kind = storages.of(disk.volume)
    async with storages.volumes.open(disk.volume, _USER, None):
        head = await kind.head(disk.volume, Holds.TPM_STATE)
    # Kvorum 0.3 has let swtpm replace an image with its state.
    as_raw = head is not None and head.data.startswith(TPM_MAGIC)
    new = await Allocation.of(kind).allocate(vmid, TPM_BYTES, "raw", on_reserve=operation.record_volume)
    await fill(storages, disk.volume, new, _USER, as_raw=as_raw)
    return disk.with_volume(new, TPM_BYTES)
