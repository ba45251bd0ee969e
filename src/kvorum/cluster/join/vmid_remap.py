"""Renumbers a joining node's guests if the cluster already uses their ids (``pvecm add --renumber``).

Renumbering is the first step of such a join, and is undone if the join fails. It changes a guest's
configuration, including its snapshots, and renames the guest's volumes.

Volumes that no configuration mentions are a special case. Suppose that guest 100 gets a new id, and a storage
has an unused volume ``vm-100-disk-1``:

- On a local storage, the volume is renamed, so that it does not seem to belong to the cluster's guest 100.
- On a shared storage, the volume keeps its name, because it may really belong to the cluster's guest 100.

The join's journal records all old and new names. So if the renumbering or its undo is interrupted, it can be
run again.
"""

from __future__ import annotations

import json
import re
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field

from kvorum.core import plain_text
from kvorum.core.errors import Conflict
from kvorum.core.guest_types import GuestType
from kvorum.core.ids import VolumeId
from kvorum.guests.model import firewall
from kvorum.storage import StorageError, Storages
from kvorum.storage.names import owner
from kvorum.storage.roles.allocation import Allocation
from kvorum.store import Delete, Expect, File, Operation, Store, Write

FIRST = 100
LAST = 999_999_999
_VOLUME = re.compile(
    r"(?P<before>(?:^|[\s,=])(?P<id>[A-Za-z][\w.-]*:(?:\d+/|vm-|base-)[A-Za-z0-9_./-]+))(?=[,\s]|$)",
    re.MULTILINE,
)
_SUBVOLUME = re.compile(r"^(?:rootfs|mp\d+):.*:(?:\d+/)?subvol-", re.MULTILINE)


@dataclass(frozen=True, slots=True)
class Renumbering:
    """Maps old guest ids to new ones (``vmids``), and old volume ids to new ones (``volumes``)."""

    vmids: Mapping[str, str] = field(default_factory=dict)
    volumes: Mapping[str, str] = field(default_factory=dict)

    def text(self) -> str:
        """Returns the mapping as JSON, for the join's journal."""
        return json.dumps({"vmids": dict(self.vmids), "volumes": dict(self.volumes)})

    @classmethod
    def read(cls, text: str) -> Renumbering:
        """Parse the JSON from the join's journal."""
        raw = json.loads(text)
        return cls(dict(raw["vmids"]), dict(raw["volumes"]))

    @property
    def inverse(self) -> Renumbering:
        """The reverse mapping."""
        return Renumbering(
            {new: old for old, new in self.vmids.items()}, {new: old for old, new in self.volumes.items()}
        )

    def of_guests(self, configurations: Mapping[str, str]) -> dict[str, str]:
        """Returns guests' configurations with the new volume ids, by the new guest ids."""
        return {self.vmids.get(vmid, vmid): self.apply_to(text) for vmid, text in configurations.items()}

    def apply_to(self, configuration: str) -> str:
        """Returns a guest's configuration, including its snapshots, with the new volume ids."""

        def replace_volume(match: re.Match[str]) -> str:
            id = match["id"]
            return match["before"].removesuffix(id) + self.volumes.get(id, id)

        return "".join(
            line if line.startswith("#") else _VOLUME.sub(replace_volume, line)
            for line in plain_text.lines(configuration)
        )


def own_guests(store: Store, type: GuestType) -> dict[str, str]:
    """Returns the configurations of this node's guests of one type, by vmid."""
    return {vmid: file.text for vmid, file in _files(store, type).items()}


def _files(store: Store, type: GuestType) -> dict[str, File]:
    folder = type.config_folder(store.node)
    files = {name: store.read(f"{folder}/{name}") for name in store.names(folder) if name.endswith(".conf")}
    return {name.removesuffix(".conf"): file for name, file in files.items() if file is not None}


def free_ids(clashing: Collection[str], taken: Collection[str]) -> dict[str, str]:
    """Returns a new id for each id in ``clashing``, using the lowest ids that are not in ``taken``.

    Raises ``Conflict`` if no id is left.
    """
    used, new_ids, candidate = {int(vmid) for vmid in taken}, {}, FIRST
    for vmid in sorted(clashing, key=int):
        while candidate in used:
            candidate += 1
        if candidate > LAST:
            raise Conflict(f"no id is free for VM {vmid}")
        new_ids[vmid] = str(candidate)
        used.add(candidate)
    return new_ids


async def draft(storages: Storages, configs: Mapping[str, str], taken: Collection[str]) -> Renumbering:
    """Returns new ids and volume names for the node's guests whose ids are in ``taken``. Changes nothing.

    ``configs`` maps the guests' ids to their configurations. The new ids avoid every id that already has a
    disk image on a reachable storage.

    Raises ``Conflict`` with all reasons why the guests can't be renumbered. For example, a guest is a
    template, or has a disk on a storage that does not answer or can't rename volumes.
    """
    clashing = [vmid for vmid in configs if vmid in taken]
    if not clashing:
        return Renumbering()
    needed = {m["id"].partition(":")[0] for vmid in clashing for m in _VOLUME.finditer(configs[vmid])}
    backends, contents = {}, {}
    refusals = [
        f"CT {vmid} has a subvolume, which can't be renamed; run 'pct convert {vmid}' first"
        for vmid in clashing
        if _SUBVOLUME.search(configs[vmid].partition("\n[")[0])
    ]
    for entry in storages.config().entries:
        if not entry.holds_disks:
            continue
        try:
            backends[entry.id] = storages.get(entry.id)
            contents[entry.id] = await storages.content(entry.id, content=("images",))
        except StorageError as error:
            if entry.id in needed:
                refusals.append(str(error))
    volumes = [volume for content in contents.values() for volume in content]
    used = {str(volume.vmid) for volume in volumes if volume.vmid is not None}
    vmids = free_ids(clashing, {*configs, *taken, *used})
    referenced = {m["id"] for text in configs.values() for m in _VOLUME.finditer(text)}
    new_volids = {}
    for volume in volumes:
        if str(volume.vmid) not in vmids:
            continue
        id = VolumeId.parse(volume.volid)
        if backends[id.storage].entry.shared and volume.volid not in referenced:
            continue
        try:
            new_volids[volume.volid] = str(
                Allocation.of(backends[id.storage]).reassigned_name(id, int(vmids[str(volume.vmid)]))
            )
        except StorageError as error:
            refusals.append(str(error))
    if refusals:
        raise Conflict("\n".join(refusals))
    return Renumbering(vmids, new_volids)


async def carry_out(
    renumbering: Renumbering, store: Store, storages: Storages, who: str = "pvecm add"
) -> None:
    """Rename the volumes, then move the configurations in one transaction. Can be repeated.

    Raises ``KvorumError`` if a step fails. Earlier steps are not undone; to undo them, call this function
    with ``renumbering.inverse``.
    """
    for old, new in renumbering.volumes.items():
        id, new_owner = VolumeId.parse(old), owner(VolumeId.parse(new))
        assert new_owner is not None
        await storages.volumes.rename(id, new_owner, is_committed=True)
    operations: list[Operation] = []
    expect: list[Expect] = []
    for vmid, file in (each for type in GuestType for each in _files(store, type).items()):
        folder = file.path.rpartition("/")[0]
        text, new_vmid = renumbering.apply_to(file.text), renumbering.vmids.get(vmid)
        if new_vmid is not None:
            operations += [Delete(file.path), Write.of(f"{folder}/{new_vmid}.conf", text)]
            operations += firewall.giving(store, new_vmid, firewall.read(store, vmid))
            operations += firewall.giving(store, vmid, "")
        elif text != file.text:
            operations.append(Write.of(file.path, text))
        else:
            continue
        expect.append(Expect.of(file))
    if operations:
        await store.transact(operations, expect, who=who)
