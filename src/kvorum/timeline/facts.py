"""Finds out what a plan for going back must know: whether the guest runs, and what can keep its state."""

from __future__ import annotations

import contextlib
from dataclasses import replace

from kvorum.core.errors import KvorumError
from kvorum.guests import firewall
from kvorum.guests import snapshot_tree as tree
from kvorum.guests.config import GuestConfig
from kvorum.guests.configs import parse_config
from kvorum.guests.gate import Kind, Operation, Origin
from kvorum.guests.registry import SUSPENDED, Registry
from kvorum.interface import Context
from kvorum.lifecycle.disk_failures import DiskFailures
from kvorum.lifecycle.manager import GuestManager
from kvorum.operations.destroy import Removal
from kvorum.operations.snapshots.disks import Disks
from kvorum.operations.snapshots.requests import is_full
from kvorum.operations.snapshots.snapshots import Snapshots
from kvorum.operations.volumes.unfinished import Unfinished
from kvorum.storage import Storages
from kvorum.storage.snapshot_cost import is_short
from kvorum.storage.space import shortage
from kvorum.timeline.plan import Code, Effect, Facts, Target, Wishes, effect


async def gather(ctx: Context, vmid: int, target: Target, wishes: Wishes) -> Facts:
    """Returns the facts. This is the guest's node, unless the guest switches disks.

    Raises ``KvorumError`` if the guest can't go back at all.
    """
    if (file := Registry(ctx.store).find_file(vmid)) is None:
        return Facts()
    config = parse_config(vmid, file.text, file.path)
    facts = Facts(config, has_firewall=bool(firewall.read(ctx.store, vmid)))
    if target.way == "switch":
        return await _from_other_nodes(ctx, vmid, target, facts)
    facts = replace(facts, runs=ctx.service(GuestManager).running(vmid) is not None)
    if target.way == "replica":
        return replace(facts, obstacle=_obstacle_on_target(ctx, target))
    if name := target.entry.snapshot:
        snapshots = ctx.service(Snapshots)
        in_the_way = await snapshots.in_the_way(vmid, name)
        await snapshots.check_rollback(vmid, name, in_the_way)
        obstacle = await _obstacle_to_snapshot(ctx, config) or _obstacle_to_rollback(ctx, config, name)
        return replace(facts, obstacle=obstacle, in_the_way=in_the_way)
    removal = Removal(ctx.service(GuestManager), ctx.service(Storages), ctx.service(Unfinished))
    await removal.check(Operation(Kind.RESTORE, vmid, Origin.USER), may_run=True)
    obstacle = await _obstacle_to_snapshot(ctx, config)
    return replace(facts, obstacle=obstacle or await _obstacle_to_new_disks(ctx, config, target, wishes))


async def _from_other_nodes(ctx: Context, vmid: int, target: Target, facts: Facts) -> Facts:
    from kvorum.replication.copies.inventory import Inventory  # a standalone node loads no replication
    from kvorum.replication.copies.recovery import check_replaceable

    survey = await ctx.service(Inventory).survey(vmid)
    facts = replace(facts, runs=any(holding.runs for holding in survey.holdings.values()))
    if target.entry.copy is None:
        return facts
    for copy in survey.copies:
        if (copy.id, copy.node) == (target.entry.copy["copy"], target.node) and survey.replaces_disks(copy):
            check_replaceable(facts.config, copy)
    holding = survey.holdings.get(survey.primary)
    is_lost = holding is not None and {*survey.disks} <= {*holding.missing}
    return replace(facts, primary="" if is_lost else survey.primary, to_confirm=survey.to_confirm)


def _obstacle_on_target(ctx: Context, target: Target) -> Effect | None:
    """A guest whose data ransomware has replaced may no longer fit beside its earlier replicas."""
    from kvorum.replication.jobs.runner import Runner

    copy = target.entry.copy
    assert copy is not None
    return effect(Code.NO_SPACE, [copy["node"]]) if ctx.service(Runner).lacks_space(copy["job"]) else None


async def _obstacle_to_snapshot(ctx: Context, config: GuestConfig) -> Effect | None:
    """Returns why no snapshot of the present disks can be taken."""
    storages, disks = ctx.service(Storages), tree.disks(config)
    if not await _has_its_disks(ctx, config):
        return effect(Code.DAMAGED)
    unable = []
    for key, disk in disks.items():
        try:
            Disks(storages, config.vmid, None, config.type).check({key: disk})
        except KvorumError:
            unable.append(key)
    if config.template or config.lock == SUSPENDED:
        return effect(Code.NO_SNAPSHOTS_NOW)
    if unable:
        return effect(Code.NO_SNAPSHOTS, unable)
    if is_full(ctx, config):
        return effect(Code.TOO_MANY)
    names = sorted({disk.volume.storage for disk in disks.values() if disk.volume is not None})
    short = [name for name in names if await is_short(storages, [name])]
    return effect(Code.NO_SPACE, short) if short else None


async def _has_its_disks(ctx: Context, config: GuestConfig) -> bool:
    store, storages = ctx.store, ctx.service(Storages)
    if ctx.service(DiskFailures).of(config.vmid):
        return False
    if len(store.membership.nodes) > 1:
        from kvorum.replication.records import primary

        if primary.node_of(store, config.vmid) not in ("", store.node):
            return False
    with contextlib.suppress(KvorumError):
        volumes = [disk.volume for disk in tree.disks(config).values() if disk.volume is not None]
        return all([await storages.of(volume).exists(volume) for volume in volumes])
    return False


def _obstacle_to_rollback(ctx: Context, config: GuestConfig, name: str) -> Effect | None:
    """On ZFS, the snapshot of the present state would itself be in the way."""
    storages = ctx.service(Storages)
    attached = {disk.volume for disk in tree.disks(config).values()}
    volumes = attached & {disk.volume for disk in tree.snapshot(config, name).disks.values()}
    names = {each.storage for each in volumes if each and not storages.of(each).capabilities.any_rollback}
    return effect(Code.ONLY_NEWEST, sorted(names)) if names else None


async def _obstacle_to_new_disks(
    ctx: Context, config: GuestConfig, target: Target, wishes: Wishes
) -> Effect | None:
    """Returns where the restored disks don't fit beside the present ones: here, or in a replica."""
    storages, node = ctx.service(Storages), ctx.store.node
    sizes = {disk.volume: disk.size_bytes or 0 for disk in tree.disks(config).values() if disk.volume}
    names = {wishes.storage} if wishes.storage else {volume.storage for volume in sizes}
    if len(names) == 1:  # only the restore knows which disk has how much of the backup
        for name, status in (await storages.space.look(names)).items():
            if shortage(status, target.entry.size, storage=name, node=node):
                return effect(Code.NO_SPACE, [name])
    if ctx.store.read("replication.cfg") is None:
        return None
    from kvorum.replication.records.config import jobs_of
    from kvorum.replication.transfer.room import forecast

    local = {volume: size for volume, size in sizes.items() if not storages.of(volume).capabilities.shared}
    targets = [job.target for job in jobs_of(ctx.store, config.vmid)]
    full = [each for each in targets if await forecast(ctx.store, storages, config.vmid, node, each, local)]
    return effect(Code.NO_SPACE, full) if full else None
