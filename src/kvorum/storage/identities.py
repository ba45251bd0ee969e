"""Tells a VM's data from the data of an earlier VM that had the same VMID.

A VM gets an identity in the transaction that creates it, and its backups and replicas carry that identity::

    identity = identities.read(store, 100)                  # ``None`` if there is no VM 100
    if identity is not None and identity.owns_backup(backup.identity):
        ...

The store's file ``identities/VMID`` has the identity in its first line. Each further line names a disk that
was allocated for the VM without being attached. docs/design/access.md gives the reasons.
"""

from __future__ import annotations

import math
import re
import secrets
import time
from collections.abc import Iterable
from dataclasses import dataclass

import msgspec

from kvorum.core.guest_types import GuestType
from kvorum.core.ids import VolumeId
from kvorum.storage import names
from kvorum.storage.model import Volume
from kvorum.store import Edit, File, Store, edit_files

FOLDER = "identities"
ORIGINAL = "0"
"""The identity of a VM that has no file: it is older than the identities, or was written by hand."""
_TOKEN = re.compile(r"(\d{1,12})(?:-[0-9a-f]{16})?", re.ASCII)
_DRIVE = re.compile(
    r"^(?:(?:ide|sata|scsi|virtio|unused|efidisk|tpmstate|mp)\d+|vmstate|rootfs)\s*:(.*)$", re.MULTILINE
)
_MAX_ALLOCATED = 256
"""How many unattached disks a VM's file lists. A VM can't have more unused disks either."""


@dataclass(frozen=True, slots=True)
class VmIdentity:
    """Distinguishes a VM from all others that had or will have its VMID."""

    token: str = ORIGINAL
    """The time of the VM's creation and a random number. Backups store this text, so never change it."""
    allocated: tuple[str, ...] = ()
    """The disks that were allocated for the VM by name, each as ``place`` returns it."""

    @property
    def since(self) -> float:
        """The time of the VM's creation, in Unix seconds. It is infinite if the file is damaged."""
        match = _TOKEN.fullmatch(self.token)
        return int(match[1]) if match else math.inf

    def owns(self, token: str | None, at: float) -> bool:
        """Returns whether a replica or a last state is of this VM.

        ``token`` is the identity that the copy carries. If the copy has none, its time ``at`` decides.
        """
        return token == self.token if token else self.token == ORIGINAL or at > self.since

    def owns_backup(self, token: str | None) -> bool:
        """Returns whether a backup that carries the identity ``token`` is of this VM.

        A backup's time says nothing, because another cluster may write to the same storage.
        """
        return (token or ORIGINAL) == self.token


def path(vmid: int) -> str:
    """Returns the path of a VM's file in the store."""
    return f"{FOLDER}/{vmid}"


def new_token() -> str:
    """Returns the identity for a VM that is being created."""
    return f"{int(time.time())}-{secrets.token_hex(8)}"


def token_in(text: str) -> str | None:
    """Returns the identity in the file beside a backup, or ``None`` if that file is damaged."""
    return text.strip() if _TOKEN.fullmatch(text.strip()) else None


def configuration(store: Store, vmid: int) -> File | None:
    """Returns the configuration of the guest that has this id, whichever node has it."""
    files = (store.read(type.config_path(node, vmid)) for node in store.names("nodes") for type in GuestType)
    return next((file for file in files if file is not None), None)


def read(store: Store, vmid: int) -> VmIdentity | None:
    """Returns the identity of the VM that has this id now, or ``None`` if no VM has it."""
    return None if configuration(store, vmid) is None else of_existing(store, vmid)


def of_existing(store: Store, vmid: int) -> VmIdentity:
    """Returns the identity of a VM that is known to exist."""
    file = store.read(path(vmid))
    token, *allocated = (file.text.split() if file is not None else [ORIGINAL]) or ["damaged"]
    return VmIdentity(token, tuple(allocated))


def token_of(store: Store, vmid: int) -> str:
    """Returns the identity that a new copy of a VM carries. It is empty if the VM does not exist."""
    identity = read(store, vmid)
    return identity.token if identity is not None else ""


def is_earlier(store: Store, vmid: int, token: str | None, at: float) -> bool:
    """Returns whether a VM has this id now, and a copy is of another VM. See ``VmIdentity.owns``."""
    identity = read(store, vmid)
    return identity is not None and not identity.owns(token, at)


def labelled(store: Store, volumes: Iterable[Volume]) -> list[Volume]:
    """Returns the volumes, with ``earlier`` set for each backup that is not of the VM that has its id now."""

    def label(volume: Volume) -> Volume:
        if volume.content != "backup" or volume.vmid is None or not (identity := read(store, volume.vmid)):
            return volume
        return (
            volume if identity.owns_backup(volume.identity) else msgspec.structs.replace(volume, earlier=True)
        )

    return list(map(label, volumes))


def place(volume: VolumeId, node: str, *, shared: bool) -> str:
    """Returns a disk's name in the whole cluster. Each node may have another disk with this volume id."""
    return f"{'' if shared else node}/{volume.storage}/{names.file_name(volume)}"


def has_disk(store: Store, volume: VolumeId, *, shared: bool) -> bool:
    """Returns whether a disk that this node sees belongs to the VM that has the id in the disk's name now.

    That is the case if the VM's configuration has the disk, or if the disk was allocated for that VM.
    """
    vmid = names.owner(volume)
    if vmid is None or (identity := read(store, vmid)) is None:
        return False
    wanted = place(volume, store.node, shared=shared)
    if identity.token == ORIGINAL or wanted in identity.allocated:
        return True
    if (file := configuration(store, vmid)) is None:
        return False
    node = file.path.split("/")[1]
    return any(place(each, node, shared=shared) == wanted for each in _drives(file.text, vmid))


async def note_allocated(store: Store, volume: VolumeId, *, shared: bool, who: str) -> None:
    """Record that a new disk belongs to the VM in its name, if that VM exists. Raises ``KvorumError``."""
    vmid, line = names.owner(volume), place(volume, store.node, shared=shared)
    assert vmid is not None, "a new disk has the id of a VM"

    def change(edit: Edit) -> None:
        if (file := edit.original(path(vmid))) is not None and (lines := file.text.split()):
            disks = [*(each for each in lines[1:] if each != line), line][-_MAX_ALLOCATED:]
            edit.write(file.path, "".join(f"{each}\n" for each in (lines[0], *disks)))

    if token_of(store, vmid) not in ("", ORIGINAL):
        await edit_files(store, change, who=who)


def _drives(text: str, vmid: int) -> Iterable[VolumeId]:
    """Yields the volumes with the id ``vmid`` in a configuration's drives. Users' free texts don't count."""
    for value in _DRIVE.findall(text):
        for option in value.strip().split(","):
            name, _, file = option.rpartition("=")
            try:
                if name in ("", "file", "volume") and names.owner(volume := VolumeId.parse(file)) == vmid:
                    yield volume
            except ValueError:
                continue
