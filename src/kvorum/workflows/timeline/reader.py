"""Asks the nodes and storages for a guest's earlier states, all at once and with the caller's rights."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable

import msgspec

from kvorum.api.declaration import Context, Peers
from kvorum.backup.place import Place as BackupPlace
from kvorum.backup.pruning.lister import Lister
from kvorum.core.errors import KvorumError
from kvorum.guests.model.configs import parse_config
from kvorum.guests.model.registry import Registry, owners
from kvorum.replication.copies.row import CopyRow
from kvorum.storage import Storages, rights, statistics
from kvorum.storage.model import Volume
from kvorum.workflows.timeline import model
from kvorum.workflows.timeline.model import DeletedGuests, Entry, Place, Timeline, Unseen

ANSWER_S = 12.0
"""A little more than a storage has for its listing, and a node for its copies."""
DOWN_S = 3.0
"""The time for a storage that has failed its last check. It may have recovered since."""
STORAGE_PRIVILEGES = ("Datastore.Audit", "Datastore.AllocateSpace")


async def read(ctx: Context, vmid: int, *, with_backups: bool = True) -> Timeline:
    """Returns what the caller may see of a guest's timeline. Raises ``KvorumError``."""
    registry = Registry(ctx.store)
    file, home = registry.find_file(vmid), registry.owner(vmid) or ""
    config = parse_config(vmid, file.text, file.path) if file is not None else None
    places, skipped = _storages(ctx, home) if with_backups else ({}, [])
    rows, answers = await asyncio.gather(
        _copies(ctx, vmid), asyncio.gather(*(_ask(ctx, vmid, *each) for each in places.items()))
    )
    found = _found(places, answers)
    storages = ctx.service(Storages).config().entries
    entries = model.of_snapshots(config, home, {each.id for each in storages}) if config else []
    entries += model.of_copies(rows, config)
    kept = config.left_out_of_backups if config else []
    restricted = {each.volid for place, each in found if not rights.may_delete(ctx, str(place.storage), each)}
    entries += model.of_backups(found, home, config.type if config else None, kept, restricted)
    unseen = model.unseen_nodes(rows, ctx.store.membership.online)
    absent = {each.node for each in unseen}
    unseen += [each for each in (*skipped, *answers) if isinstance(each, Unseen) and each.node not in absent]
    hidden = with_backups and any("backup" in e.content and not _is_visible(ctx, e.id) for e in storages)
    return Timeline(
        entries=model.joined(entries), unseen=unseen, node=home or None,
        type=config.type.api if config else None, parent=(config.text("parent") or None) if config else None,
        failure=model.failure(rows), hidden=hidden or None,
    )  # fmt: skip


async def deleted_guests(ctx: Context) -> DeletedGuests:
    """Returns the guests of which only backups are left, as far as the caller may see these."""
    places, skipped = _storages(ctx, "")
    answers = await asyncio.gather(*(_ask(ctx, None, *each) for each in places.items()))
    return DeletedGuests(
        guests=model.deleted_guests(_found(places, answers), owners(ctx.store.guests())),
        unseen=[each for each in (*skipped, *answers) if isinstance(each, Unseen)],
    )


def _found(places: Iterable[Place], answers: Iterable[list[Volume] | Unseen]) -> list[tuple[Place, Volume]]:
    return [
        (place, volume)
        for place, answer in zip(places, answers, strict=True)
        for volume in (answer if isinstance(answer, list) else ())
    ]


async def find(ctx: Context, vmid: int, id: str) -> Entry:
    """Returns the entry with this id. Raises ``KvorumError``."""
    timeline = await read(ctx, vmid, with_backups=id.startswith(model.BACKUP))
    if entry := next((each for each in timeline.entries if id in (each.id, each.snapshot)), None):
        return entry
    type = Registry(ctx.store).type_of(vmid)
    where = " on the nodes and storages that answer" if timeline.unseen else ""
    raise KvorumError(
        f"{type.label(vmid)} has no state '{id[:80]}'{where}; '{type.timeline(vmid)}' lists the ids"
    )


async def backups(ctx: Context, vmid: int | None, storage: str, node: str) -> list[Volume]:
    """Returns the backups of one or all guests on a node's storage, as far as the caller may see them."""
    ctx.require(f"/storage/{storage}", *STORAGE_PRIVILEGES)
    lister = Lister(ctx.store, ctx.service(Storages), ctx.service(Peers))
    volumes = await lister.listed(BackupPlace(storage, node), vmid)
    return [volume for volume in volumes if rights.may_use(ctx, volume, "VM.Audit")]


async def _copies(ctx: Context, vmid: int) -> list[CopyRow]:
    if ctx.store.read("corosync.conf") is None and len(ctx.store.membership.nodes) < 2:
        return []  # a standalone node loads no replication
    from kvorum.replication.copies.listing import rows_of

    try:
        async with asyncio.timeout(ANSWER_S):
            return await rows_of(ctx, vmid, with_primary=True)
    except (KvorumError, TimeoutError):
        return [{"kind": "unknown", "node": node} for node in sorted(ctx.store.membership.nodes)]


def _storages(ctx: Context, home: str) -> tuple[dict[Place, float], list[Unseen]]:
    """Returns the storages to ask, with their deadlines in seconds, and those without an online node."""
    store, places, unseen = ctx.store, {}, []
    records, online = statistics.read_records(store), {store.node, *store.membership.online}
    down = {(node, each.storage) for node in records for each in records[node] if not each.available}
    nodes = sorted({store.node, *store.membership.nodes}, key=lambda n: (n != store.node, n != home, n))
    for entry in ctx.service(Storages).config().entries:
        having = [node for node in nodes if entry.available_on(node)]
        if "backup" not in entry.content or not _is_visible(ctx, entry.id) or not having:
            continue
        for group in [having] if entry.shared else [[node] for node in having]:
            node = min(group, key=lambda each: (each not in online, (each, entry.id) in down))
            place = Place(node=node, storage=entry.id, shared=entry.shared or None)
            if node in online:
                places[place] = DOWN_S if (node, entry.id) in down else ANSWER_S
            else:
                unseen.append(_silent(place))
    return places, unseen


def _is_visible(ctx: Context, storage: str) -> bool:
    return any(ctx.allowed(f"/storage/{storage}", each) for each in STORAGE_PRIVILEGES)


async def _ask(ctx: Context, vmid: int | None, place: Place, deadline_s: float) -> list[Volume] | Unseen:
    assert place.storage is not None
    try:
        async with asyncio.timeout(deadline_s):
            return await backups(ctx, vmid, place.storage, place.node)
    except (KvorumError, TimeoutError, msgspec.ValidationError):
        return _silent(place)


def _silent(place: Place) -> Unseen:
    return Unseen(node=None if place.shared else place.node, storage=place.storage, reason="silent")
