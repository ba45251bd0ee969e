"""Finds out what a plan for going back must know: whether the guest runs, and what can keep its state."""

from __future__ import annotations

import contextlib
from collections import Counter
from collections.abc import Iterable
from dataclasses import replace
from functools import partial

from kvorum.api.declaration import Context
from kvorum.core.errors import KvorumError
from kvorum.core.features import TODAYS_FORMS
from kvorum.core.ids import VolumeId
from kvorum.core.keep.going_back import Match
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model import firewall, replaced_disks
from kvorum.guests.model import snapshot_tree as tree
from kvorum.guests.model.config import GuestConfig
from kvorum.guests.model.configs import parse_config
from kvorum.guests.model.gate import Kind, Operation, Origin
from kvorum.guests.model.registry import SUSPENDED, Registry
from kvorum.guests.operations.destroy import Removal
from kvorum.guests.operations.snapshots import undo
from kvorum.guests.operations.snapshots.snapshots import Snapshots
from kvorum.guests.operations.snapshots.state_volume import SPARE_MIB, default_state_storage
from kvorum.guests.operations.volumes.unfinished import Unfinished
from kvorum.storage import Storages
from kvorum.storage.snapshot_cost import is_short
from kvorum.storage.space import Need, shortage
from kvorum.store.node_versions import node_versions
from kvorum.workflows.timeline.model import Entry
from kvorum.workflows.timeline.plan import Code, Effect, Facts, Target, Wishes, effect, keeps_settings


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
        return await _for_replica(ctx, target, facts)
    facts = replace(facts, may_undo=undo.may_undo(ctx, vmid))
    if target.entry.snapshot:
        return await _for_snapshot(ctx, config, target.entry, facts)
    removal = Removal(ctx.service(GuestManager), ctx.service(Storages), ctx.service(Unfinished))
    await removal.check(Operation(Kind.RESTORE, vmid, Origin.USER), may_run=True)
    facts = replace(facts, replaced=replaced_disks.since_backup(ctx.store, config, target.entry.time, {}))
    return await _for_backup(ctx, config, target, wishes, facts)


async def _for_backup(
    ctx: Context, config: GuestConfig, target: Target, wishes: Wishes, facts: Facts
) -> Facts:
    scope, damage = undo.scope(ctx, config), await undo.damage_of(ctx, config)
    obstacle = effect(Code.DAMAGED) if damage.is_serious else await _obstacle_to_snapshot(ctx, config, scope)
    can_stay = obstacle is not None and obstacle.code is not Code.NO_SPACE
    obstacle = obstacle or await _obstacle_to_new_disks(ctx, config, target, wishes)
    return replace(
        facts,
        obstacle=obstacle,
        covered={disk.file for disk in scope.disks.values()},
        missing=damage.keys,
        lost_volumes=damage.missing,
        as_unused=sorted(tree.disks(config).keys() - damage.keys) if can_stay else [],
        tight=[] if obstacle else await _tight_afterwards(ctx, config, wishes),
    )


async def _tight_afterwards(ctx: Context, config: GuestConfig, wishes: Wishes) -> list[str]:
    """Returns the storages that would be nearly full if the backup has as much data as the present disks.

    A compressed backup's size does not tell that.
    """
    storages, sizes = ctx.service(Storages), dict[VolumeId, int]()
    for disk in tree.disks(config).values():
        if disk.volume is not None and wishes.storage in (None, "", disk.volume.storage):
            sizes[disk.volume] = disk.size_bytes or 0
    tight = []
    for name, status in (await storages.space.look(each.storage for each in sizes)).items():
        is_short_with = partial(shortage, status, storage=name, node=ctx.store.node, reserves=2)
        here = {volume: size for volume, size in sizes.items() if volume.storage == name}
        if is_short_with(sum(here.values())):  # measuring takes longer
            data = [await storages.volumes.data_bytes(*each) for each in here.items()]
            tight += [name] if is_short_with(sum(data)) else []
    return tight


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
    stays = not is_lost and (survey.primary not in survey.offline or can_keep_disks(ctx, target.node))
    return replace(facts, primary=survey.primary if stays else "", to_confirm=survey.to_confirm)


def can_keep_disks(ctx: Context, node: str) -> bool:
    """Returns whether a switch to a node can keep a lost node's disks that have no data of their own.

    The previous release refuses the parameter for that.
    """
    return node_versions(ctx.store).has(node, TODAYS_FORMS)


async def _for_replica(ctx: Context, target: Target, facts: Facts) -> Facts:
    """A guest whose data ransomware has replaced may no longer fit beside its earlier replicas."""
    from kvorum.replication.jobs.runner import Runner
    from kvorum.replication.records.config import jobs
    from kvorum.replication.transfer.rollback import Rollback

    copy = target.entry.copy
    assert copy is not None
    job = jobs(ctx.store).get(copy["job"])
    match = await ctx.service(Rollback).match(job, copy["copy"]) if job is not None else None
    lacks_space = ctx.service(Runner).lacks_space(copy["job"])
    obstacle = effect(Code.NO_SPACE, [copy["node"]]) if lacks_space else None
    tight = await _tight_storages(ctx, facts.config, match) if facts.config and match else []
    return replace(facts, match=match, obstacle=obstacle, tight=tight)


async def _tight_storages(ctx: Context, config: GuestConfig, match: Match) -> list[str]:
    """Returns the thin storages on which the overwritten disks would not fit once more.

    Only the task knows the real need, because that takes a comparison of the stopped guest's disks.
    """
    storages, sizes = ctx.service(Storages), Counter[str]()
    for disk in (config.disks[key] for key in match.targets.values()):
        if disk.volume is not None and storages.of(disk.volume).is_sparse:
            sizes[disk.volume.storage] += disk.size_bytes or 0
    found = (await storages.space.look({*sizes})).items()
    return sorted(name for name, status in found if status.total and status.avail < sizes[name])


async def _for_snapshot(ctx: Context, config: GuestConfig, entry: Entry, facts: Facts) -> Facts:
    snapshots, vmid, name = ctx.service(Snapshots), config.vmid, entry.snapshot
    assert name
    in_the_way = await snapshots.in_the_way(vmid, name)
    await snapshots.check_rollback(vmid, name, in_the_way)
    disks_only = keeps_settings(entry, config)
    spared = snapshots.spared(config, name, disks_only=disks_only)
    disks = tree.overwritten(config, name, disks_only=disks_only, spared=spared)
    written = {disk.file for disk in disks.values()}
    must_run = facts.runs and bool(entry.memory) and not _may_start_from(ctx, vmid, name)
    scope = undo.scope(ctx, config, written, runs=must_run)
    covered = {disk.file for disk in scope.disks.values()}
    damage = await undo.damage_of(ctx, config)
    is_damaged = damage.is_serious or damage.keys
    obstacle = effect(Code.DAMAGED) if is_damaged else await _obstacle_to_snapshot(ctx, config, scope)
    return replace(
        facts,
        obstacle=obstacle or _obstacle_to_rollback(ctx, written & covered),
        in_the_way=in_the_way,
        covered=covered,
        spared=spared,
        must_run=must_run,
        saves_memory=must_run and await _can_save_memory(ctx, vmid, scope),
        replaced=replaced_disks.times(ctx.store, vmid).keys(),
    )


def _may_start_from(ctx: Context, vmid: int, name: str) -> bool:
    operation = Operation(Kind.ROLLBACK, vmid, Origin.USER, starts_from=name)
    with contextlib.suppress(KvorumError):
        ctx.service(GuestManager).gate.ask_participants(operation)
        return True
    return False


async def _can_save_memory(ctx: Context, vmid: int, scope: undo.Scope) -> bool:
    storages, config = ctx.service(Storages), ctx.service(GuestManager).registry.vm_config(vmid)
    with contextlib.suppress(KvorumError):
        ctx.service(Snapshots).check_memory(config)
        kind = storages.get(default_state_storage(config))
        await storages.space.check([Need(kind.id, (config.memory_mib + SPARE_MIB) << 20)])
        return kind.capabilities.owners and tree.disks(config).keys() <= scope.disks.keys()
    return False


async def _obstacle_to_snapshot(ctx: Context, config: GuestConfig, scope: undo.Scope) -> Effect | None:
    """Returns why the present state of sound disks can't be kept as a snapshot."""
    if config.template or config.lock == SUSPENDED:
        return effect(Code.NO_SNAPSHOTS_NOW)
    if scope.unable:
        return effect(Code.NO_SNAPSHOTS, scope.unable)
    if undo.is_full(ctx, config):
        return effect(Code.TOO_MANY)
    disks = (*tree.disks(config).values(), *scope.disks.values())
    names = sorted({disk.volume.storage for disk in disks if disk.volume is not None})
    short = [name for name in names if await is_short(ctx.service(Storages), [name])]
    return effect(Code.NO_SPACE, short) if short else None


def _obstacle_to_rollback(ctx: Context, written: Iterable[str]) -> Effect | None:
    """On ZFS, the snapshot of the present state would itself be in the way."""
    storages, volumes = ctx.service(Storages), map(VolumeId.parse, written)
    names = {each.storage for each in volumes if not storages.of(each).capabilities.any_rollback}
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
            if shortage(status, target.entry.size, storage=name, node=node, reserves=2):
                return effect(Code.NO_SPACE, [name])
    if ctx.store.read("replication.cfg") is None:
        return None
    from kvorum.replication.records.config import jobs_of
    from kvorum.replication.transfer.room import forecast

    local = {volume: size for volume, size in sizes.items() if not storages.of(volume).capabilities.shared}
    targets = [job.target for job in jobs_of(ctx.store, config.vmid)]
    full = [each for each in targets if await forecast(ctx.store, storages, config.vmid, node, each, local)]
    return effect(Code.NO_SPACE, full) if full else None
