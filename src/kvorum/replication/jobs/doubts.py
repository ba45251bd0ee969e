"""Forgets that a replica lacks nothing, where the withdrawal of that claim may be missing.

There are two such claims: a stopped guest's ``Mark``, and the entry of a replica that is in sync. The guest's
node withdraws them before it changes the disks. That is not enough if the store goes back
(``cluster.votes.forced_quorum``). Forgetting is always safe: the job's next run makes the claim again.
"""

from __future__ import annotations

import secrets
from collections.abc import Collection

import msgspec

from kvorum.replication.records import primary
from kvorum.replication.records.freshness import MARKS, Mark, mark_path
from kvorum.replication.records.freshness_reader import read_mark
from kvorum.replication.records.record import Record
from kvorum.store import Edit, Store, edit_files


def has_claims(store: Store, nodes: Collection[str]) -> bool:
    """Returns whether ``forget`` has work to do."""
    return bool(_marks(store, nodes) or shared_with(store, nodes))


async def forget(store: Store, nodes: Collection[str], who: str) -> list[int]:
    """Forget the claims of these nodes, and return the guests concerned. Raises ``KvorumError``."""

    def without_nodes(record: Record) -> Record:
        # An absent primary may have gone on in its timeline. A present one leaves what the others know.
        return record.doubted().forced("") if record.primary in nodes else record.forced(secrets.token_hex(4))

    def change(edit: Edit) -> list[int]:
        marks = _marks(store, nodes)
        for vmid, mark in marks.items():
            edit.write(mark_path(vmid), msgspec.json.encode(msgspec.structs.replace(mark, until=0.0)))
        for vmid in shared_with(store, nodes):
            primary.apply(edit, vmid, without_nodes)
        return sorted({*marks, *_in_sync(store, nodes)})

    return await edit_files(store, change, who=who)


def _marks(store: Store, nodes: Collection[str]) -> dict[int, Mark]:
    marks = {int(name): read_mark(store, int(name)) for name in store.names(MARKS) if name.isdecimal()}
    return {vmid: mark for vmid, mark in marks.items() if mark and mark.until is None and mark.node in nodes}


def _in_sync(store: Store, nodes: Collection[str]) -> list[int]:
    records = ((vmid, primary.stored(store, vmid)) for vmid in primary.vmids(store))
    return [vmid for vmid, each in records if each is not None and each.in_sync and each.primary in nodes]


def shared_with(store: Store, nodes: Collection[str]) -> list[int]:
    """Returns the guests that have their primary or another copy on one of these nodes."""
    records = ((vmid, primary.stored(store, vmid)) for vmid in primary.vmids(store))
    return [
        vmid for vmid, each in records if each and {each.primary, *(c.node for c in each.copies)} & {*nodes}
    ]
