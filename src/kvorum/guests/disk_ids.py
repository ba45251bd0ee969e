"""Gives disks ids that are never used again, so that a copy of an old disk can't pass for a new one.

A volume's name can't identify a disk: names are reused, and stay the same when a failover returns a disk to
an earlier state. So the file ``disk-ids/VMID`` in the store maps a guest's volumes to random ids::

    ids = await disk_ids.assign(store, file, volumes)        # before the disks are copied
    operations = disk_ids.following(store, before, after)    # in the transaction that writes ``after``
    operations = disk_ids.renewed(store, vmid)               # in a transaction that rolls the disks back

An id stands for one history of one disk. It follows the disk to another name, storage or node. It ends when
the volume leaves the configuration, or gets other content. A volume without an id has no copy.

Version 0.2.0 knows no ids, and its copies only name their original volumes. So a guest gets the file only
when all nodes have the feature ``DISK_IDS``, and the disks that it has then keep their name as a second id.
"""

from __future__ import annotations

import contextlib
import secrets
from collections.abc import Collection, Mapping
from typing import TypeAlias

import msgspec

from kvorum.core.errors import KvorumError
from kvorum.core.features import DISK_IDS
from kvorum.guests.config import GuestConfig
from kvorum.guests.config.references import volume_references
from kvorum.store import Edit, File, Store, Write, edit_files
from kvorum.store.node_versions import node_versions

FOLDER = "disk-ids"
_JOBS = "replication.cfg"
"""A cluster without this file has never replicated a disk."""


class DiskId(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """What identifies a disk in its copies. It is stored, so fields may only be added."""

    id: str = ""
    """The random id. It is empty until the disk is first copied."""
    name: str = ""
    """The volume id in the disk's copies from before the ids. It is empty for a newer disk."""
    node: str = ""
    """The node on which the disk was last copied, or to which it has migrated or failed over since."""
    left: str = ""
    """The source of the disk's last migration or failover. A volume of that name there has older data."""

    def matches(self, id: str, name: str) -> bool:
        """Returns whether a copy is of this disk. ``id`` is empty if the copy has only a ``name``."""
        return id == self.id if id else name != "" and name == self.name


Ids: TypeAlias = Mapping[str, DiskId]
"""The ids of a guest's disks, by volume id."""


def path(vmid: int) -> str:
    """Returns the path of the file with a guest's ids."""
    return f"{FOLDER}/{vmid}"


def parse(file: File | None) -> Ids | None:
    """Returns the ids in a guest's file, or ``None`` if there is no file. A damaged file has no ids."""
    try:
        return None if file is None else msgspec.json.decode(file.data, type=dict[str, DiskId])
    except (msgspec.MsgspecError, UnicodeDecodeError):
        return {}


def read(store: Store, vmid: int) -> Ids | None:
    """Returns a guest's ids, or ``None`` if the guest's disks are still known by their names."""
    return parse(store.read(path(vmid)))


def of(ids: Ids | None, volume: str) -> DiskId:
    """Returns what identifies one volume, given the result of ``read``."""
    return DiskId(name=volume) if ids is None else ids.get(volume, DiskId())


def last_nodes(store: Store, vmid: int) -> dict[str, str]:
    """Returns each known ``DiskId.node``, by volume. A migration updates it earlier than the jobs."""
    return {volume: id.node for volume, id in (read(store, vmid) or {}).items() if id.node}


def were_elsewhere(store: Store, vmid: int) -> bool:
    """Returns whether a disk of a guest was last seen on another node than this one."""
    return bool({*last_nodes(store, vmid).values()} - {store.node})


def are_used(store: Store) -> bool:
    """Returns whether all nodes recognize disks by their ids. Only then may a copy take its disk's name."""
    return node_versions(store).all_have(DISK_IDS)


def volumes_of(config: GuestConfig) -> set[str]:
    """Returns the volumes that can have an id: the attached, the unused and the pending disks."""
    references = volume_references(config)
    return {str(ref.volume) for ref in references if not (ref.snapshot or ref.is_cd or ref.key == "vmstate")}


async def assign(store: Store, file: File, volumes: Collection[str]) -> Ids | None:
    """Give an id to each of ``volumes`` that has none, note that they are on this node, and return all ids.

    ``file`` is the guest's configuration. Returns ``None`` as long as a node knows no ids. Raises
    ``KvorumError``.
    """
    vmid = _vmid(file.path)

    def change(edit: Edit) -> Ids | None:
        ids = parse(edit.original(path(vmid)))
        missing = [name for name in volumes if not of(ids, name).id or of(ids, name).node != store.node]
        if not missing or (ids is None and not are_used(store)) or not edit.exists(file.path):
            return ids
        config = GuestConfig.parse(vmid, edit.text(file.path))
        after = {volume: of(ids, volume) for volume in volumes_of(config)}
        for volume in after.keys() & missing:
            id = after[volume].id or secrets.token_hex(12)
            after[volume] = msgspec.structs.replace(after[volume], id=id, node=store.node, left="")
        edit.write(path(vmid), _encode(after))
        return after

    return await edit_files(store, change, who="root@pam")


def following(
    store: Store,
    before: GuestConfig | None,
    after: GuestConfig,
    *,
    moved: Mapping[str, str] | None = None,
    rewritten: Collection[str] = (),
    node: str = "",
) -> list[Write]:
    """Returns the operations that keep a guest's ids right when its configuration changes.

    ``before`` is ``None`` for a new guest. ``moved`` maps the old to the new volume of each disk that has
    moved with its content. The volumes in ``rewritten`` have got other content. ``node`` is the target of a
    migration.
    """
    ids = read(store, after.vmid)
    if ids is None and store.read(_JOBS) is None:
        return []
    old, new = volumes_of(before) if before is not None else set(), volumes_of(after)
    if before is not None and old == new and not (moved or rewritten or node):
        return []
    if ids is None and not are_used(store):
        return []
    names = moved or {}
    kept = {volume: of(ids, volume) for volume in old - names.keys()}
    kept |= {
        names[volume]: msgspec.structs.replace(of(ids, volume), left="") for volume in old & names.keys()
    }
    kept = {volume: kept[volume] for volume in kept.keys() & new - {*rewritten} if kept[volume] != DiskId()}
    if node:
        kept = {
            volume: msgspec.structs.replace(id, node=node, left=store.node) for volume, id in kept.items()
        }
    return [] if kept == ids and not node else [Write(path(after.vmid), _encode(kept))]


def accept_node(edit: Edit, vmid: int, node: str) -> None:
    """Note the administrator's word that ``node`` has a guest's present disks, wherever they went."""
    ids = parse(edit.original(path(vmid))) or {}
    overruled = {volume: id for volume, id in ids.items() if id.left and id.node != node}
    if back := {volume: msgspec.structs.replace(id, left="") for volume, id in overruled.items()}:
        edit.write(path(vmid), _encode({**ids, **back}))


def renewed(store: Store, vmid: int, here: Collection[str] = (), left: str = "") -> list[Write]:
    """Returns the operations that end the ids of all disks of a guest. No copy counts for them any more.

    The volumes in ``here`` are noted as having come to this node from the node ``left``.
    """
    ids = dict.fromkeys(here, DiskId(node=store.node, left="" if left == store.node else left))
    return [Write(path(vmid), _encode(ids))] if store.read(path(vmid)) is not None or are_used(store) else []


async def follow_hand_edits(store: Store) -> None:
    """End the id of each volume that somebody removes from a configuration of this node by hand.

    Runs until it is cancelled.
    """
    async for change in store.watch(f"nodes/{store.node}/qemu-server/"):
        if change.file is not None:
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
