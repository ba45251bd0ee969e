"""Describes what a guest needs of a replica, and what a restore point has of that."""

from __future__ import annotations

import functools
import hashlib
import uuid
from collections.abc import Collection, Iterable, Mapping
from typing import NamedTuple

import msgspec

from kvorum.core import sections
from kvorum.core.guest_types import GuestType
from kvorum.guests.model import disk_ids
from kvorum.guests.model.config import GuestConfig
from kvorum.guests.model.configs import parse_config
from kvorum.guests.model.fit import local_disks
from kvorum.replication.records import carried
from kvorum.replication.records.replica import Replica, same_guest
from kvorum.replication.records.states import State
from kvorum.storage import identities
from kvorum.storage.entry import StorageEntry
from kvorum.store import Store


class Announced(msgspec.Struct, frozen=True, kw_only=True):
    """Describes the newest restore point of a replication job.

    The job's target node publishes this record in the store. Other versions of Kvorum read the record, so
    fields may only be added.
    """

    job: str
    vmid: int
    guest: str
    """A hash that distinguishes the guest from earlier guests with the same id (see ``identity``)."""
    at: float
    """The time of the restore point, in Unix seconds by the clock of the guest's node."""
    disks: Mapping[str, str]
    """Maps each disk's key to the id of the original volume on the source node."""
    uuid: str = ""
    """The guest's SMBIOS UUID."""
    ids: Mapping[str, str] = {}
    """Maps each disk's key to the original disk's id. It is empty for a restore point from before the ids."""
    snapshots: bytes = b""
    """The guest's snapshots that the replica has (``carried.encode_ids``)."""
    session: str = ""
    """The synchronous session of which the replica has all flushed writes."""
    state: State | None = None


class Needs(NamedTuple):
    """What a replica must contain so that a guest can fail over to it."""

    guest: str
    disks: Mapping[str, str]
    """The guest's local disks, as a mapping from disk key to volume id."""
    uuid: str = ""
    """The guest's SMBIOS UUID."""
    ids: disk_ids.Ids | None = None
    """The ids of the guest's disks, or ``None`` if the disks are still known by their names."""


def identity(config: GuestConfig, token: str = "") -> str:
    """Returns a hash that distinguishes the guest from earlier guests with the same id.

    The hash covers ``smbios1``, ``vmgenid`` and ``meta``, so it changes when the guest gets a new
    ``vmgenid``. To recognize the guest after such a change, use ``uuid_of``.

    A container has none of these settings, so its hash covers ``token``, the result of ``token_of``.
    """
    if config.type is GuestType.CONTAINER:
        text = f"{config.type.prefix}:{token}"
    else:
        text = "|".join(config.settings.get(key, "") for key in ("smbios1", "vmgenid", "meta"))
    return hashlib.sha256(text.encode()).hexdigest()[:16]


def token_of(store: Store, type: GuestType, vmid: int) -> str:
    """Returns what the store contributes to ``identity``. That is nothing for a VM."""
    return identities.token_of(store, vmid) if type is GuestType.CONTAINER else ""


def read_identity(store: Store, config: GuestConfig) -> str:
    """Like ``identity``, for the guest that has the id now."""
    return identity(config, token_of(store, config.type, config.vmid))


def uuid_of(config: GuestConfig) -> str:
    """Returns the guest's SMBIOS UUID, or an empty string if it has none."""
    try:
        return config.uuid
    except ValueError:
        return ""


def new_vmgenid_setting(config: GuestConfig) -> dict[str, str]:
    """Returns a new ``vmgenid`` setting, which tells the guest that its disks were rolled back.

    The result is empty for a guest without ``vmgenid``.
    """
    return {"vmgenid": str(uuid.uuid4())} if len(config.text("vmgenid")) > 1 else {}


def storage_entries(text: str) -> dict[str, StorageEntry]:
    """Returns the storages by id, from the text of storage.cfg."""
    from kvorum.storage.kinds.registry import entry_of  # an idle HA manager does not need the kinds

    return {each.id: entry_of(each.type, each.id, each.options) for each in sections.parse(text)}


@functools.lru_cache(maxsize=4)
def shared_storages(text: str) -> frozenset[str]:
    """Returns the storages that all nodes share, from the text of storage.cfg."""
    return frozenset(name for name, entry in storage_entries(text).items() if entry.shared)


def read_shared_storages(store: Store) -> frozenset[str]:
    """Returns the storages that all nodes share."""
    file = store.read("storage.cfg")
    return shared_storages(file.text if file is not None else "")


def needs(
    config: GuestConfig, shared: Collection[str], ids: disk_ids.Ids | None = None, token: str = ""
) -> Needs | None:
    """Returns what a replica of the guest must contain, or ``None`` if the guest has no local disks.

    ``ids`` is the result of ``disk_ids.read``. Without it, only restore points from before the ids count.
    ``token`` is as in ``identity``.
    """
    disks = {key: str(disk.volume) for key, disk in local_disks(config, shared).items()}
    return Needs(identity(config, token), disks, uuid_of(config), ids) if disks else None


def read_needs(store: Store, config: GuestConfig) -> Needs | None:
    """Like ``needs``, but reads the shared storages and the ids from the store."""
    token = token_of(store, config.type, config.vmid)
    return needs(config, read_shared_storages(store), disk_ids.read(store, config.vmid), token)


def keys_in(needs: Needs, copy: Announced) -> dict[str, str]:
    """Maps the key of each disk of which a restore point has a copy to that copy's key.

    The two differ for a disk that was detached since, and attached under another key.
    """
    if not same_guest(copy, needs):
        return {}
    found, by_id = {}, {id: key for key, id in copy.ids.items() if key in copy.disks}
    for key, volume in needs.disks.items():
        id = disk_ids.of(needs.ids, volume)
        if key in copy.disks and id.matches(copy.ids.get(key, ""), copy.disks[key]):
            found[key] = key
        elif id.id and id.id in by_id:
            found[key] = by_id[id.id]
    return found


def held(needs: Needs, copy: Announced) -> dict[str, str]:
    """Returns the part of ``needs.disks`` of which a restore point has a copy."""
    return {key: needs.disks[key] for key in keys_in(needs, copy)}


def complete(needs: Needs, vmid: int, copies: Iterable[Announced]) -> list[Announced]:
    """Returns the restore points in ``copies`` that contain all of the guest's current local disks.

    A copy counts only if it has the disk's present id. For example, a failover to node B ends the ids of the
    guest's disks. The restore points on node C have the old ids, so they are ignored. Node C is usable again
    once node B has replicated to it.
    """
    return [copy for copy in copies if copy.vmid == vmid and held(needs, copy) == needs.disks]


def copy_of(replica: Replica, shared: Collection[str] = ()) -> Announced | None:
    """Returns a ``Announced`` that describes a replica's newest restore point, for publishing in the store.

    Returns ``None`` if the replica has no restore point. Raises ``KvorumError`` if the restore point's
    configuration can't be read. ``shared`` has the shared storages, whose snapshots no replica needs.
    """
    point = replica.newest
    if point is None:
        return None
    config = parse_config(replica.vmid, point.config)
    sources = {key: str(config.disks[key].volume) for key in point.disks if key in config.disks}
    snapshots = carried.holding(config, shared, replica).names - {*replica.recent}
    return Announced(
        job=replica.job, vmid=replica.vmid, guest=replica.guest, at=point.at, disks=sources,
        uuid=uuid_of(config), ids=point.ids, session=replica.last_session, state=replica.state,
        snapshots=carried.encode_ids(config, snapshots),
    )  # fmt: skip
