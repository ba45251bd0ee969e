"""Gives disks ids that are never used again, so that a copy of an old disk can't pass for a new one.

A volume's name can't identify a disk: names are reused, and stay the same when a failover returns a disk to
an earlier state. So the file ``disk-ids/VMID`` in the store maps a guest's volumes to random ids::

    ids = await disk_ids.assign(store, file, volumes)        # before the disks are copied
    operations = disk_ids.following(store, before, after)    # in the transaction that writes ``after``

An id stands for one history of one disk. It follows the disk to another name, storage or node. It ends when
the volume leaves the configuration, or gets other content. A volume without an id has no copy.

The copies that version 0.2.0 has made only name their original volumes. So the disks that a guest has when it
gets the file keep their name as a second id.
"""

from __future__ import annotations

import contextlib
import secrets
from collections.abc import Collection, Mapping

import msgspec

from kvorum.core import lenient
from kvorum.core.errors import KvorumError
from kvorum.core.guest_types import CONFIG_PATH
from kvorum.guests.model.config import GuestConfig
from kvorum.guests.model.config.references import volume_references
from kvorum.guests.model.configs import parse_config
from kvorum.store import Edit, File, Store, Write, edit_files

FOLDER = "disk-ids"
_JOBS = "replication.cfg"
"""A cluster without this file has never replicated a disk."""


class DiskId(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """What identifies a disk in its copies. It is stored, so fields may only be added."""

    id: str = ""
    """The random id. It is empty until the disk is first copied."""
    name: str = ""
    """The volume id in the disk's copies from before the ids. It is empty for a newer disk."""

    def matches(self, id: str, name: str) -> bool:
        """Returns whether a copy is of this disk. ``id`` is empty if the copy has only a ``name``."""
        return id == self.id if id else name != "" and name == self.name


type Ids = Mapping[str, DiskId]
"""The ids of a guest's disks, by volume id."""


def path(vmid: int) -> str:
    """Returns the path of the file with a guest's ids."""
    return f"{FOLDER}/{vmid}"


def parse(file: File | None) -> Ids | None:
    """Returns the ids in a guest's file, or ``None`` if there is no file. A damaged file has no ids."""
    return None if file is None else lenient.from_json(file.data, dict[str, DiskId]) or {}


def read(store: Store, vmid: int) -> Ids | None:
    """Returns a guest's ids, or ``None`` if the guest's disks are still known by their names."""
    return parse(store.read(path(vmid)))


def of(ids: Ids | None, volume: str) -> DiskId:
    """Returns what identifies one volume, given the result of ``read``."""
    return DiskId(name=volume) if ids is None else ids.get(volume, DiskId())


def volumes_of(config: GuestConfig) -> set[str]:
    """Returns the volumes that can have an id: the attached, the unused and the pending disks."""
    references = volume_references(config, snapshots=False)
    return {str(ref.volume) for ref in references if not (ref.is_cd or ref.key == "vmstate")}


async def assign(store: Store, file: File, volumes: Collection[str]) -> Ids | None:
    """Give an id to each of ``volumes`` that has none, and return all ids. Raises ``KvorumError``.

    ``file`` is the guest's configuration.
    """
    vmid = _vmid(file.path)

    def change(edit: Edit) -> Ids | None:
        ids = parse(edit.original(path(vmid)))
        missing = [name for name in volumes if not of(ids, name).id]
        if not missing or not edit.exists(file.path):
            return ids
        config = parse_config(vmid, edit.text(file.path), file.path)
        after = {volume: of(ids, volume) for volume in volumes_of(config)}
        for volume in after.keys() & missing:
            after[volume] = msgspec.structs.replace(after[volume], id=secrets.token_hex(12))
        write(edit, vmid, after)
        return after

    return await edit_files(store, change, who="root@pam")


def following(
    store: Store,
    before: GuestConfig | None,
    after: GuestConfig,
    *,
    moved: Mapping[str, str] | None = None,
    rewritten: Collection[str] = (),
) -> list[Write]:
    """Returns the operations that keep a guest's ids right when its configuration changes.

    ``before`` is ``None`` for a new guest. ``moved`` maps the old to the new volume of each disk that has
    moved with its content. The volumes in ``rewritten`` have got other content.
    """
    if before is not None and not (moved or rewritten) and volumes_of(before) == volumes_of(after):
        return []
    ids = after_change(store, before, after, moved or {}, rewritten)
    return [] if ids is None or ids == read(store, after.vmid) else [Write(path(after.vmid), _encode(ids))]


def after_change(
    store: Store,
    before: GuestConfig | None,
    after: GuestConfig,
    moved: Mapping[str, str],
    rewritten: Collection[str] = (),
) -> Ids | None:
    """Returns the ids that ``following`` would write, or ``None`` if the guest needs no file."""
    ids = read(store, after.vmid)
    if ids is None and store.read(_JOBS) is None:
        return None
    old = volumes_of(before) if before is not None else set()
    kept = {volume: of(ids, volume) for volume in old - moved.keys()}
    kept |= {moved[volume]: of(ids, volume) for volume in old & moved.keys()}
    remaining = kept.keys() & volumes_of(after) - {*rewritten}
    return {volume: kept[volume] for volume in remaining if kept[volume] != DiskId()}


def write(edit: Edit, vmid: int, ids: Ids) -> None:
    """Replace a guest's ids. No copy counts any more for a disk that ``ids`` leaves out."""
    edit.update(path(vmid), _encode(ids).decode())


async def follow_hand_edits(store: Store) -> None:
    """End the id of each volume that somebody removes from a configuration of this node by hand.

    Runs until it is cancelled.
    """
    async for change in store.watch(f"nodes/{store.node}/"):
        if change.file is not None and CONFIG_PATH.fullmatch(change.file.path):
            with contextlib.suppress(KvorumError, ValueError):  # no quorum, or no valid configuration
                await _drop_absent(store, change.file)


async def _drop_absent(store: Store, file: File) -> None:
    vmid = _vmid(file.path)

    def change(edit: Edit) -> None:
        record = edit.original(path(vmid))
        if record is not None and record.version < file.version and (ids := parse(record)):
            kept = {volume: id for volume, id in ids.items() if volume in file.text}
            if kept != ids:
                edit.write(record.path, _encode(kept))

    await edit_files(store, change, who="root@pam")


def _vmid(config_path: str) -> int:
    return int(config_path.rpartition("/")[2].removesuffix(".conf"))


def _encode(ids: Ids) -> bytes:
    return msgspec.json.encode({volume: id for volume, id in sorted(ids.items()) if id != DiskId()}) + b"\n"
