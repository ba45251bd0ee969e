"""Says what a drive's volume must hold, and what to do if it holds something else. Does no I/O."""

from __future__ import annotations

from kvorum.core.guest_errors import GuestError
from kvorum.guests.model.config import Disk
from kvorum.guests.model.vm_config import VmConfig
from kvorum.storage.errors import UnknownContent
from kvorum.storage.images.formats import Holds


def of_drive(config: VmConfig, key: str) -> Holds:
    """Returns what the programs of a running guest take a drive's content for."""
    if key == "tpmstate0":
        return Holds.TPM_STATE
    return Holds.UEFI_VARIABLES if key == "efidisk0" and config.efi else Holds.DISK


def with_doubt(holds: Holds, disk: Disk, format: str) -> Holds:
    """Returns ``DISPUTED_DISK`` for a raw disk that the user has called qcow2, and otherwise ``holds``."""
    stated = disk.options.get("format", disk.file.rpartition(".")[2])
    is_disputed = holds is Holds.DISK and not disk.is_cdrom and (format, stated) == ("raw", "qcow2")
    return Holds.DISPUTED_DISK if is_disputed else holds


def refusal(vmid: int, key: str, disk: Disk, holds: Holds, error: UnknownContent) -> GuestError:
    """Returns the error with which a guest refuses a drive."""
    storage = disk.volume.storage if disk.volume else "STORAGE"
    imported = f"import its file: qm set {vmid} --{key} {storage}:0,import-from=$(pvesm path {disk.file})"
    remedy = ""
    if holds is Holds.TPM_STATE:
        version = f",version={disk.options.get('version', 'v1.2')}"
        remedy = f"for a new TPM beside it, run: qm set {vmid} --{key} {storage}:1{version}"
        if error.is_qcow2:
            remedy = f"start the VM without saved memory, or {imported}{version}"
    elif holds is Holds.DISPUTED_DISK:
        remedy = imported if disk.volume else "add format=qcow2 to the drive"
    elif holds is Holds.UEFI_VARIABLES:
        remedy = f"for a new EFI disk beside it, run: qm set {vmid} --{key} {storage}:1,efitype=4m"
    return GuestError(f"VM {vmid}: {key}: {error}" + (f"; {remedy}" if remedy else ""))
