"""Builds the rows that the API returns for ``/nodes`` and ``/cluster/resources``. Does no I/O.

The input is a ``Snapshot``. It lists the cluster's members, and holds the status that each node has published
for itself, its guests and its storages. The module ``resource_rows`` caches the rows between requests.

Resources stay listed when their node stops reporting. If a node has published nothing recently, its guests
and storages have the status ``unknown``. A node that is not currently a cluster member has the status
``offline``.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Literal, NamedTuple, NotRequired, TypedDict

import msgspec
from msgspec import UNSET, UnsetType

from kvorum.cluster.planned import NodeState
from kvorum.core.guest_types import GuestType
from kvorum.core.ids import VMID_MIN
from kvorum.guests.model.status.checks import State, Status
from kvorum.guests.model.status.statistics import GuestRecord
from kvorum.node.record import NodeRecord
from kvorum.storage import StorageEntry
from kvorum.storage.statistics import StorageRecord
from kvorum.store import Membership

NEXT_ID_END = 1_000_000
_OWN_FIELDS = {
    "recovered_from": "kvorum-recovered-from",
    "trouble": "kvorum-trouble",
    "crashed": "kvorum-crashed",
    "moving": "kvorum-moving",
    "ha_paused": "kvorum-ha-paused",
    "check": "kvorum-check",
    "check_state": "kvorum-check-state",
}


class GuestRow(msgspec.Struct, frozen=True, kw_only=True, gc=False, rename=_OWN_FIELDS):
    """A guest's row in ``/cluster/resources``.

    Most values come from the record that the guest's node publishes. Without such a record, the row has only
    ``id``, ``type``, ``vmid``, ``node`` and ``status``, plus ``name``, ``tags``, ``pool`` and ``hastate`` if
    they are known. ``kvorum-recovered-from`` is the failed node from which HA has just taken the guest.
    """

    id: str
    type: Literal["qemu", "lxc"]
    vmid: int
    node: str
    status: str = "unknown"
    name: str | UnsetType = UNSET
    cpu: float | UnsetType = UNSET
    maxcpu: int | UnsetType = UNSET
    mem: int | UnsetType = UNSET
    memhost: int | UnsetType = UNSET
    maxmem: int | UnsetType = UNSET
    disk: int | UnsetType = UNSET
    maxdisk: int | UnsetType = UNSET
    uptime: int | UnsetType = UNSET
    template: int | UnsetType = UNSET
    netin: int | UnsetType = UNSET
    netout: int | UnsetType = UNSET
    diskread: int | UnsetType = UNSET
    diskwrite: int | UnsetType = UNSET
    tags: str | UnsetType = UNSET
    lock: str | UnsetType = UNSET
    pool: str | UnsetType = UNSET
    hastate: str | UnsetType = UNSET
    trouble: str | UnsetType = UNSET
    crashed: int | UnsetType = UNSET
    """When a stopped guest has crashed, in Unix seconds."""
    moving: int | UnsetType = UNSET
    """1 while the guest migrates, until its new node has reported it."""
    recovered_from: str | UnsetType = UNSET
    ha_paused: int | UnsetType = UNSET
    """1 while HA has paused the guest, because its node has no majority."""
    check: str | UnsetType = UNSET
    """The check of the guest's service: ``port 5432`` or ``command``."""
    check_state: State | UnsetType = UNSET


_OwnNodeFields = TypedDict(
    "_OwnNodeFields",
    {
        "kvorum-state": NotRequired[NodeState],
        "kvorum-maintenance": NotRequired[bool],
        "kvorum-away": NotRequired[Literal["reboot", "off", "sleep"]],
        "kvorum-until": NotRequired[int],
    },
)


class NodeRow(_OwnNodeFields):
    """A node's row. ``cpu`` is a share of ``maxcpu``, from 0 to 1. Sizes are in bytes.

    In ``/cluster/resources``, ``kvorum-state`` tells a planned change from a failure. A node in HA's
    maintenance has ``kvorum-maintenance``. A node that is off as planned, or about to be, has
    ``kvorum-away``, and its time of return in ``kvorum-until``.
    """

    id: str
    type: Literal["node"]
    node: str
    level: str
    status: str
    cpu: NotRequired[float]
    maxcpu: NotRequired[int]
    mem: NotRequired[int]
    maxmem: NotRequired[int]
    disk: NotRequired[int]
    maxdisk: NotRequired[int]
    uptime: NotRequired[int]
    ssl_fingerprint: NotRequired[str]


class StorageRow(TypedDict):
    """A storage's row for one node. Sizes are in bytes."""

    id: str
    type: Literal["storage"]
    storage: str
    node: str
    plugintype: str
    content: str
    shared: bool
    status: str
    disk: NotRequired[int]
    maxdisk: NotRequired[int]


class PoolRow(TypedDict):
    """A pool's row."""

    id: str
    type: Literal["pool"]
    pool: str


class Note(NamedTuple):
    """A guest's pool and HA state, which are stored outside its configuration."""

    pool: str | UnsetType = UNSET
    hastate: str | UnsetType = UNSET
    """The state of the guest in HA."""
    recovered_from: str | UnsetType = UNSET


NO_NOTE = Note()


@dataclass(frozen=True, slots=True)
class Snapshot:
    """The state of the cluster at one moment."""

    membership: Membership
    nodes: Mapping[str, NodeRecord]
    """The current record of each node that has published one."""
    guests: Mapping[str, Iterable[GuestRecord]]
    """The current records of each node's guests."""
    owners: Mapping[int, str]
    """Maps each VM id to the node whose directory contains the guest's configuration."""
    storages: Mapping[str, Iterable[StorageRecord]] = field(default_factory=dict)
    """The current records of each node's storages."""
    configured: Iterable[StorageEntry] = ()
    """The storages in storage.cfg."""


def node_rows(snapshot: Snapshot) -> list[NodeRow]:
    """Returns the rows of ``GET /nodes``, sorted by name."""
    online = _online(snapshot)
    return [_node_row(name, snapshot.nodes.get(name), name in online) for name in _node_names(snapshot)]


def bare_node_row(row: NodeRow) -> NodeRow:
    """Returns the part of a node's row that all users may see: its name and status."""
    bare = NodeRow(id=row["id"], type="node", node=row["node"], level=row["level"], status=row["status"])
    if "kvorum-state" in row:
        bare["kvorum-state"] = row["kvorum-state"]
    return bare


def guest_row(record: GuestRecord, node: str, note: Note = NO_NOTE, check: Status | None = None) -> GuestRow:
    """Returns a guest's row, built from the record that its node has published."""
    return GuestRow(
        id=f"{record.type}/{record.vmid}",
        type=record.type,
        vmid=record.vmid,
        node=node,
        status=record.status,
        name=record.name,
        cpu=record.cpu,
        maxcpu=record.cpus,
        mem=record.shown_mem,
        memhost=record.mem if record.status == "running" else UNSET,
        maxmem=record.maxmem,
        disk=record.disk,
        maxdisk=record.maxdisk,
        uptime=record.uptime,
        template=int(record.template),
        netin=record.netin,
        netout=record.netout,
        diskread=record.diskread,
        diskwrite=record.diskwrite,
        tags=record.tags or UNSET,
        lock=record.lock or UNSET,
        pool=note.pool,
        hastate=note.hastate,
        recovered_from=note.recovered_from,
        trouble=record.problem or UNSET,
        crashed=record.crashed or UNSET,
        moving=int(record.lock == "migrate") or UNSET,
        ha_paused=int(record.ha_paused) or UNSET,
        check=check.label if check else UNSET,
        check_state=check.state if check else UNSET,
    )


def silent_guest_row(
    vmid: int,
    node: str,
    name: str | UnsetType = UNSET,
    note: Note = NO_NOTE,
    tags: str | UnsetType = UNSET,
    type: GuestType = GuestType.VM,
    is_moving: bool = False,
) -> GuestRow:
    """Returns the row of a guest whose node has published no record for it. The status is ``unknown``.

    If the guest has just moved, ``name`` is the name that its old node published. That name is shown until
    the new node publishes a record.
    """
    return GuestRow(
        id=f"{type.api}/{vmid}", type=type.api, vmid=vmid, node=node, name=name, tags=tags, pool=note.pool,
        hastate=note.hastate, recovered_from=note.recovered_from, moving=int(is_moving) or UNSET,
    )  # fmt: skip


def storage_rows(snapshot: Snapshot) -> list[StorageRow]:
    """Returns one row per storage and node, sorted by node and storage name.

    A storage has the status ``unknown`` if its node has published no current record for it.
    """
    rows: dict[tuple[str, str], StorageRow] = {}
    online = _online(snapshot)
    for node in _node_names(snapshot):
        for entry in snapshot.configured:
            if entry.available_on(node):
                placeholder = StorageRecord(
                    storage=entry.id,
                    plugintype=entry.type,
                    content=",".join(entry.content),
                    shared=entry.shared,
                )
                rows[node, entry.id] = _storage_row(node, placeholder)
        if node in online:
            for record in snapshot.storages.get(node, ()):
                rows[node, record.storage] = _storage_row(node, record)
    return [rows[key] for key in sorted(rows)]


def next_id(used_ids: Iterable[int], lower: int = VMID_MIN, upper: int = NEXT_ID_END) -> int | None:
    """Returns the lowest free VM id in ``range(lower, upper)``, or ``None`` if all are in use."""
    used = set(used_ids)
    return next((vmid for vmid in range(lower, upper) if vmid not in used), None)


def _node_names(snapshot: Snapshot) -> list[str]:
    return sorted(snapshot.membership.nodes)


def _online(snapshot: Snapshot) -> frozenset[str]:
    return frozenset(snapshot.membership.online)


def _node_row(name: str, record: NodeRecord | None, online: bool) -> NodeRow:
    row = NodeRow(
        id=f"node/{name}", type="node", node=name, level="", status="unknown" if online else "offline"
    )
    if not online or record is None:
        return row
    return row | {
        "status": "online",
        "cpu": record.cpu,
        "maxcpu": record.maxcpu,
        "mem": record.mem,
        "maxmem": record.maxmem,
        "disk": record.disk,
        "maxdisk": record.maxdisk,
        "uptime": record.uptime,
    }


def _storage_row(node: str, record: StorageRecord) -> StorageRow:
    row: StorageRow = {
        "id": f"storage/{node}/{record.storage}",
        "type": "storage",
        "storage": record.storage,
        "node": node,
        "plugintype": record.plugintype,
        "content": record.content,
        "shared": record.shared,
        "status": "available" if record.available else "unknown",
    }
    return row | {"disk": record.disk, "maxdisk": record.maxdisk} if record.maxdisk else row
