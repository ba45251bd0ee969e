"""Caches the rows of ``/cluster/resources`` as JSON between requests.

Rows are cached together with the inputs from which they were built. For a guest, the inputs are the data that
its node has published, the path of its configuration file, its pool and its HA state. Every request compares
the current inputs with the cached ones, so rows are never out of date and need no invalidation.

Permissions are checked separately for each request. Only the latest version of each row is cached, which
takes about 1 MB for 2,000 guests.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping

import msgspec
from msgspec import UNSET

from kvorum.api.access import Pool, UserConfig
from kvorum.api.access.files import user_cfg
from kvorum.api.declaration import plain, to_json
from kvorum.cluster.planned import NodeState, node_states
from kvorum.core import lenient
from kvorum.core.guest_types import GuestType
from kvorum.core.memo import Memo
from kvorum.guests.lifecycle.stray_qemus import KEY as STRAYS
from kvorum.guests.model.registry import owners
from kvorum.guests.model.status import checks
from kvorum.guests.model.status.labels import configured_labels
from kvorum.guests.model.status.statistics import KEY as GUESTS
from kvorum.guests.model.status.statistics import GuestRecord, decode_records
from kvorum.ha.status.guest_states import GuestStates
from kvorum.node import record, resources
from kvorum.node.pools import pool_of_guest
from kvorum.node.record import NodeRecord
from kvorum.node.resources import NO_NOTE, Note, Snapshot
from kvorum.storage import StorageConfig, StorageEntry, StorageError
from kvorum.storage.config import FILE as STORAGE_CONFIG
from kvorum.storage.statistics import KEY as STORAGES
from kvorum.storage.statistics import StorageRecord
from kvorum.store import File, Membership, Store, absences

Published = Mapping[str, bytes]
"""The result of ``Store.published``: maps each node's name to its data."""

_encoder = msgspec.json.Encoder()
_Notes = Mapping[int, Note]
_Inputs = tuple[Published, Published, Published, Mapping[str, str], _Notes]
_NodeInputs = tuple[bytes, bytes, _Notes]


class ResourceRows:
    """Builds the JSON rows of nodes, guests and storages from the store, and caches them in memory."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._guests: Memo[_Inputs, dict[int, bytes]] = Memo(self._make_guests)
        self._owners = Memo(owners)
        self._guest_row_caches: dict[str, Memo[_NodeInputs, dict[int, tuple[str, bytes]]]] = {}
        self._nodes = Memo(_make_nodes)
        self._storages = Memo(_make_storages)
        self._users = Memo(_parse_users)
        self._pool_of = Memo(pool_of_guest)
        self._ha = GuestStates(store)
        self._notes = Memo(_make_notes)

    def pools(self) -> Mapping[str, Pool]:
        """Returns the pools in user.cfg."""
        return self._users.of(self._store.read(user_cfg.FILE)).pools

    def guests(self) -> Mapping[int, bytes]:
        """Maps each VM id to the guest's JSON row, in ascending order of ids."""
        notes = self._notes.of((self._pool_of.of(self.pools()), self._ha.all(), self._ha.recovered()))
        published, strays = self._store.published(GUESTS), self._store.published(STRAYS)
        checked = self._store.published(checks.KEY)
        return self._guests.of((published, strays, checked, self._store.guests(), notes))

    def nodes(self) -> Mapping[str, bytes]:
        """Maps each node name to its full JSON row. Show a row only to callers who may audit that node."""
        return {name: row for name, (row, _) in self._node_rows().items()}

    def bare_nodes(self) -> Mapping[str, bytes]:
        """Maps each node name to a JSON row without usage values. Every logged-in user may see these rows."""
        return {name: bare for name, (_, bare) in self._node_rows().items()}

    def _node_rows(self) -> Mapping[str, tuple[bytes, bytes]]:
        store = self._store
        records, planned = store.published(record.KEY), absences.planned(store)
        in_maintenance = self._ha.in_maintenance()
        states = node_states(store, records.keys(), in_maintenance)
        return self._nodes.of((store.membership, records, in_maintenance, planned, states))

    def storages(self) -> Mapping[tuple[str, str], bytes]:
        """Maps each (node name, storage name) to the storage's JSON row, in sorted order."""
        published, file = self._store.published(STORAGES), self._store.read(STORAGE_CONFIG)
        return self._storages.of((self._store.membership, published, file))

    def all(self) -> Iterator[tuple[str, bytes]]:
        """Yields the resource id and the JSON row of every node, guest and storage."""
        yield from ((f"node/{name}", row) for name, row in self.nodes().items())
        yield from ((_id_of(row), row) for row in self.guests().values())
        yield from ((f"storage/{node}/{name}", row) for (node, name), row in self.storages().items())

    def _make_guests(self, inputs: _Inputs) -> dict[int, bytes]:
        published, strays, checked, paths, notes = inputs
        for stale_node in self._guest_row_caches.keys() - published.keys():
            del self._guest_row_caches[stale_node]
        rows_by_node = {
            node: self._guest_row_cache_for(node).of((data, checked.get(node, b""), notes))
            for node, data in published.items()
        }
        names: dict[int, str] | None = None
        no_rows: dict[int, tuple[str, bytes]] = {}
        rows = {}
        for vmid, node in self._owners.of(paths).items():
            name_and_row = rows_by_node.get(node, no_rows).get(vmid)
            if name_and_row is not None:
                rows[vmid] = name_and_row[1]
                continue
            if names is None:
                names = {
                    other_vmid: name
                    for node_rows in rows_by_node.values()
                    for other_vmid, (name, _) in node_rows.items()
                }
            name, tags = configured_labels(self._store, node, vmid)
            name, type = names.get(vmid) or name, GuestType.of_id(paths, vmid)
            note = notes.get(vmid, NO_NOTE)
            is_moving = vmid in names and node in published and note.recovered_from is UNSET
            rows[vmid] = _encoder.encode(
                resources.silent_guest_row(vmid, node, name or UNSET, note, tags or UNSET, type, is_moving)
            )
        stray_rows = {
            record.vmid: _encoder.encode(resources.guest_row(record, node, notes.get(record.vmid, NO_NOTE)))
            for node, data in strays.items()
            for record in _decoded(data)
            if record.vmid not in rows
        }
        return dict(sorted({**rows, **stray_rows}.items())) if stray_rows else rows

    def _guest_row_cache_for(self, node: str) -> Memo[_NodeInputs, dict[int, tuple[str, bytes]]]:
        """Returns the cache for the ``/cluster/resources`` rows of the guests on ``node``.

        The cache maps each VM id to the guest's name and JSON row. The rows are built from the guest status
        that ``node`` has published. If that status can't be decoded, there are no rows.
        """

        def make(inputs: _NodeInputs) -> dict[int, tuple[str, bytes]]:
            data, checked, notes = inputs
            states = checks.decode(checked)
            return {
                guest.vmid: (
                    guest.name,
                    _encoder.encode(
                        resources.guest_row(
                            guest, node, notes.get(guest.vmid, NO_NOTE), states.get(guest.vmid)
                        )
                    ),
                )
                for guest in _decoded(data)
            }

        return self._guest_row_caches.setdefault(node, Memo(make))


def _id_of(row: bytes) -> str:
    """Returns the id in a guest's JSON row, which begins with ``{"id":"``."""
    return row.split(b'"', 4)[3].decode()


def _make_notes(inputs: tuple[Mapping[int, str], ...]) -> dict[int, Note]:
    pools, states, recovered = inputs
    return {
        vmid: Note(pools.get(vmid, UNSET), states.get(vmid, UNSET), recovered.get(vmid, UNSET))
        for vmid in pools.keys() | states.keys()
    }


def _decoded(data: bytes) -> list[GuestRecord]:
    """Decode the guest records that a node has published. Returns an empty list for invalid data."""
    try:
        return decode_records(data)
    except ValueError:
        return []


def _make_nodes(
    inputs: tuple[
        Membership, Published, frozenset[str], Mapping[str, absences.Absence], Mapping[str, NodeState]
    ],
) -> dict[str, tuple[bytes, bytes]]:
    membership, published, in_maintenance, planned, states = inputs
    decoded = {
        name: node_record
        for name, data in published.items()
        if (node_record := record.decode(data)) is not None
    }
    rows = resources.node_rows(Snapshot(membership, decoded, {}, {}))
    for row in rows:
        row["kvorum-state"] = states[row["node"]]
        if row["node"] in in_maintenance:
            row["kvorum-maintenance"] = True
        if (absence := planned.get(row["node"])) is not None:
            row["kvorum-away"] = absence.kind.value
            row["kvorum-until"] = absence.until
    return {
        str(row["node"]): (to_json(plain(row)), to_json(plain(resources.bare_node_row(row)))) for row in rows
    }


def _make_storages(inputs: tuple[Membership, Published, File | None]) -> dict[tuple[str, str], bytes]:
    membership, published, file = inputs
    records = lenient.by_node(published, lenient.from_msgpack, list[StorageRecord])
    nodes: dict[str, NodeRecord] = {}
    rows = resources.storage_rows(Snapshot(membership, nodes, {}, {}, records, configured(file)))
    return {(str(row["node"]), str(row["storage"])): to_json(plain(row)) for row in rows}


def configured(file: File | None) -> tuple[StorageEntry, ...]:
    """Returns the storages in storage.cfg, or an empty tuple if the file is invalid.

    Errors in the file are ignored here, because the storage API reports them.
    """
    try:
        return StorageConfig.parse(file.text).entries if file is not None else ()
    except StorageError:
        return ()


def _parse_users(file: File | None) -> UserConfig:
    return UserConfig.parse(file.text if file is not None else "")
