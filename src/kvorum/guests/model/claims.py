"""Finds the volumes that guests' configurations name. Such a volume must not be removed.

Every mention counts: a drive, an unused disk, a pending change, a snapshot, saved memory, a line that can't
be parsed, and a comment. The exception is free text from the API, with which one user could keep another's
volume: such settings don't count, and notes are stored so that they name no disk (``config/document.py``).
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import replace

from kvorum.core import comments
from kvorum.core.guest_errors import GuestError
from kvorum.core.guest_types import CONFIG_PATH, GuestType
from kvorum.core.ids import VolumeId
from kvorum.guests.model import snapshot_tree
from kvorum.guests.model.config import Disk, GuestConfig
from kvorum.guests.model.config.drives import is_disk_key, parse_drives
from kvorum.guests.model.config.pending import SECTION
from kvorum.guests.model.config.references import VolumeReference, volume_references
from kvorum.guests.model.configs import CLASSES, parse_config
from kvorum.guests.model.status.statistics import read_records
from kvorum.storage import StorageError, Storages
from kvorum.storage.claims import Claim, Claimant, Strength, names_in
from kvorum.storage.names import file_name, is_lun, owner, wwid_of
from kvorum.store import File, Store

_HEADER = re.compile(r"\s*\[(.*)\]\s*")
_KEY = re.compile(r"\s*([a-z][a-z_-]*\d*)\s*:")
_NAMES_FILES = re.compile(r"args|cdrom|cicustom|dev\d+|hookscript|unused\d+|vmstate")
_MAX_BYTES_IN_LOOP = 16 << 10
"""More than this is scanned in a thread. Thousands of configurations add up to megabytes."""


class ConfigurationClaims(Claimant):
    """The claims of the configurations on all nodes."""

    label = "configuration"

    def __init__(self, store: Store) -> None:
        self._store = store

    async def claims(self, hints: Collection[str]) -> Iterable[Claim]:
        store = self._store
        folders = [type.config_folder(node) for node in store.names("nodes") for type in GuestType]
        files = [
            file
            for folder in folders
            for name in store.names(folder)
            if (file := store.read(f"{folder}/{name}")) is not None
            and (not hints or any(hint in file.text for hint in hints))
        ]
        running = self._running_elsewhere(files)

        def scan() -> list[Claim]:
            return [claim for file in files for claim in claims_in(file, store.node, file.path in running)]

        is_small = sum(len(file.data) for file in files) <= _MAX_BYTES_IN_LOOP
        return scan() if is_small else await asyncio.to_thread(scan)

    def waiting_for(self, volume: VolumeId) -> Iterator[Claim]:
        """No VM may get a container's new volume, because the node would mount what that VM writes."""
        store, paths = self._store, self._store.guests()
        if (path := paths.get(str(owner(volume)))) and GuestType.of_path(path) is GuestType.CONTAINER:
            for ref in references_of(store, GuestType.VM, file_name(volume)):
                home = paths.get(str(ref.vmid), path)
                yield Claim(
                    name=str(ref.volume), type=self.label, holder=home, remedy=ref.remedy,
                    reason=f"VM {ref.vmid} names the missing volume as {ref.location}",
                    elsewhere=home.split("/")[1] != store.node,
                )  # fmt: skip

    def _running_elsewhere(self, files: Iterable[File]) -> set[str]:
        """Returns the paths of the running guests on those other online nodes that have one of the files."""
        store = self._store
        nodes = {file.path.split("/")[1] for file in files} & {*store.membership.online} - {store.node}
        return {
            type.config_path(node, record.vmid)
            for node in nodes
            for record in read_records(store, node).get(node, ())
            if record.status == "running"
            for type in GuestType
        }


def claims_in(file: File, node: str, runs_elsewhere: bool) -> Iterator[Claim]:
    """Yields the claims of one configuration, as the node ``node`` sees them. Does no I/O."""
    guest, section, home = CONFIG_PATH.fullmatch(file.path), "", file.path.split("/")[1]
    type = GuestType.of_path(file.path)
    for number, line in enumerate(file.text.split("\n"), 1):
        if header := _HEADER.fullmatch(line):
            section = header[1]
        key = match[1] if (match := _KEY.match(line)) else ""
        for name in _named_by(type, key, line):
            reason, remedy = f"line {number} of /etc/pve/{file.path} names it", "remove that line first"
            if guest and (is_disk_key(key) or key.startswith(("unused", "vmstate"))):
                reason, remedy = _explain(type, guest["vmid"], section, key)
            claim = Claim(
                name=name, type=ConfigurationClaims.label, holder=holder_of(file.path, key, section),
                reason=reason, remedy=remedy, elsewhere=home != node,
            )  # fmt: skip
            yield claim
            if guest and runs_elsewhere and not section and is_disk_key(key):
                reason = f"{type.noun} {guest['vmid']} is running on node '{home}'"
                yield replace(claim, reason=reason, strength=Strength.USES)


def _named_by(type: GuestType, key: str, line: str) -> frozenset[str]:
    """Returns the names in a line, except for those in the free text of a valid setting."""
    names, schema = names_in(line), CLASSES[type].schema
    if not names or not schema.knows(key) or _NAMES_FILES.fullmatch(key) or "\r" in line.strip():
        return names
    value, comment = comments.split(key, line.partition(":")[2].strip())
    try:
        schema.normalize(key, value)
        return names_in(f"{Disk.parse(value).file if is_disk_key(key) else ''} {comment}")
    except ValueError:
        return names


def _explain(type: GuestType, vmid: str, section: str, key: str) -> tuple[str, str]:
    """Returns the reason and the remedy for a drive or for saved memory."""
    guest, command = f"{type.noun} {vmid}", type.command
    if section == SECTION:
        return (
            f"{guest} has it as a pending {key}",
            f"revert that first ({command} set {vmid} --revert {key})",
        )
    if section:
        return (
            f"snapshot '{section}' of {guest} has it as {key}",
            f"delete the snapshot first ({command} delsnapshot {vmid} {section})",
        )
    if key == "vmstate":
        return (
            f"{guest} has its saved memory there",
            f"start the {type.noun} first ({type.command} start {vmid})",
        )
    if key == "rootfs":
        return f"{guest} has it as {key}", f"destroy the {type.noun} instead ({command} destroy {vmid})"
    how = (
        f"disk unlink {vmid} --idlist {key} --force 1"
        if type is GuestType.VM
        else f"set {vmid} --delete {key}"
    )
    return f"{guest} has it as {key}", f"remove it from the {type.noun} instead ({command} {how})"


def holder_of(path: str, key: str, section: str = "") -> str:
    """Returns the ``Claim.holder`` of one setting in the configuration at ``path``."""
    return f"{path}[{section}]{key}"


def parts_of_holder(holder: str) -> tuple[str, str, str]:
    """Returns the path, the section and the key in a result of ``holder_of``."""
    path, _, rest = holder.partition("[")
    section, _, key = rest.rpartition("]")
    return path, section, key


async def guests_naming(storages: Storages, *volumes: VolumeId) -> set[int]:
    """Returns the ids of the guests whose configurations name one of the volumes."""
    return set(await _types_naming(storages, *volumes))


async def _types_naming(storages: Storages, *volumes: VolumeId) -> dict[int, GuestType]:
    found = await storages.volumes.claims(volumes, only=ConfigurationClaims.label)
    matches = (CONFIG_PATH.match(claim.holder) for claims in found.values() for claim in claims)
    return {int(match["vmid"]): GuestType.of_path(match[0]) for match in matches if match}


def references_of(store: Store, type: GuestType, hint: str) -> Iterator[VolumeReference]:
    """Yields the references to volumes of all guests of one type whose configurations contain ``hint``."""
    for vmid, path in store.guests().items():
        if GuestType.of_path(path) is type and (file := store.read(path)) is not None and hint in file.text:
            yield from volume_references(parse_config(int(vmid), file.text, path))


async def check_no_vm_waits(store: Store, storages: Storages, vmid: int, used: Collection[str]) -> None:
    """Refuse a request for a container on the storages ``used``, before ``waiting_for`` fails its task."""
    for ref in references_of(store, GuestType.VM, f"vm-{vmid}-"):
        volume = ref.volume
        if owner(volume) == vmid and volume.storage in used and not await storages.of(volume).exists(volume):
            raise StorageError(
                f"CT {vmid} can't get a new volume, because VM {ref.vmid} names the missing volume "
                f"'{volume}' as {ref.location}; remove that from the VM, or choose another id"
            )


def check_kept_disks(store: Store, config: GuestConfig, changes: Mapping[str, str]) -> None:
    """Raise ``GuestError`` if new settings let a guest write to a disk that any snapshot keeps as it is."""
    snapshot_tree.check_attaching(config, changes)
    written = {disk.file for disk in snapshot_tree.left_out(config).values()}
    volumes = {key: disk.volume for key, disk in parse_drives(changes).items() if disk.file not in written}
    for key, volume in volumes.items():
        if volume is None or (other := owner(volume)) is None or other == config.vmid:
            continue
        if (path := store.guests().get(str(other))) and (file := store.read(path)) is not None:
            snapshot_tree.check_attaching(parse_config(other, file.text, path), {key: changes[key]})


async def check_luns(
    storages: Storages, vmid: int, disks: Mapping[str, Disk], type: GuestType = GuestType.VM
) -> None:
    """Raise ``GuestError`` if another guest names a LUN among these drives that lacks ``shared=1``.

    A LUN has no owner in its name, and no lock that another node would see. No VM may have the LUN that
    holds a storage.
    """
    for key, disk in disks.items():
        if disk.volume is None or not is_lun(disk.volume):
            continue
        for entry in storages.config().entries:
            if entry.base is not None and wwid_of(entry.base) == wwid_of(disk.volume):
                raise GuestError(
                    f"{type.label(vmid)}: {key}: the LUN '{disk.volume}' holds the storage '{entry.id}'; "
                    "create a disk on that storage instead"
                )
        if disk.flag("shared"):
            continue
        types = await _types_naming(storages, disk.volume)
        if other := min(types.keys() - {vmid}, default=None):
            raise GuestError(
                f"{type.label(vmid)}: {key}: {types[other].label(other)} has the LUN '{disk.volume}' too; "
                "remove it from one of them, or add shared=1 to both drives if the guests coordinate their "
                "writes"
            )
