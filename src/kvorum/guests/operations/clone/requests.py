"""Checks a request for a clone, and returns its task. The API methods of both types call this."""

from __future__ import annotations

import contextlib
from dataclasses import replace
from typing import NotRequired, TypedDict

from kvorum.api.declaration import Context, TaskLog, Work
from kvorum.core.errors import KvorumError
from kvorum.guests.model import snapshot_tree as tree
from kvorum.guests.model.config import GuestConfig
from kvorum.guests.model.gate import Kind
from kvorum.guests.model.registry import Registry
from kvorum.guests.operations.clone import plan
from kvorum.guests.operations.clone.clone import Clones
from kvorum.guests.operations.clone.plan import CloneOptions
from kvorum.guests.operations.rate import rate_kib_s
from kvorum.guests.operations.rights import Request, allowed_tags, check_rights, check_target
from kvorum.guests.operations.snapshots.disks import Conversion, Disks
from kvorum.guests.operations.volumes.preconditions import check_volumes, unless_slow
from kvorum.storage import Storages

Feature = TypedDict(
    "Feature",
    {
        "hasFeature": bool,
        "nodes": list[str],
        "kvorum-convert": NotRequired[list[Conversion]],
        "kvorum-no-memory": NotRequired[bool],
    },
)


async def clone(ctx: Context, options: CloneOptions, bwlimit: int | None) -> Work:
    """Check the request and the caller's rights, and return the task. Raises ``KvorumError``."""
    type = Registry(ctx.store).type_of(options.vmid)
    request = Request(Kind.CLONE, options.newid, source=options.vmid, pool=options.pool, type=type)
    check_target(ctx, request)
    clones, who = ctx.service(Clones), ctx.identity.name
    config, copies = clones.check(options)
    storage_ids = [kind.id for copy in copies for kind in (copy.source, copy.target)]
    options = replace(options, rate_kib_s=rate_kib_s(ctx, "clone", bwlimit, storage_ids))
    cloudinit = plan.cloudinit_drives(config, options.snapshot).values()
    targets = {copy.target.id for copy in copies}
    targets |= {options.storage or disk.volume.storage for disk in cloudinit if disk.volume is not None}
    original, raw = plan.original(config, options.snapshot), tree.raw_lines(config, options.snapshot)
    check_rights(ctx, replace(request, inherited=original, raw=raw, storages=targets))
    options = replace(options, tags=allowed_tags(ctx, original.get("tags", "")))
    volumes = [copy.disk.volume for copy in copies if copy.disk.volume is not None]
    await check_volumes(ctx.service(Storages), volumes)
    if not options.linked(config):
        async with unless_slow():
            await clones.check_space(options, copies)

    async def run(log: TaskLog) -> None:
        await clones.make(options, who=who, log=log)

    return Work(f"{type.tasks}clone", str(options.vmid), run)


def feature(ctx: Context, config: GuestConfig, name: str, snapshot: str) -> Feature:
    """Returns whether a guest allows a snapshot or a clone, and the nodes that can reach its volumes."""
    storages = ctx.service(Storages)
    nodes = _eligible_nodes(ctx, config, storages)
    answer: Feature = {"hasFeature": _has_feature(storages, config, name, snapshot), "nodes": nodes}
    if name == "snapshot" and not answer["hasFeature"]:
        with contextlib.suppress(KvorumError):  # no conversion mends a storage that is gone
            answer["kvorum-convert"] = [*Disks(storages, config.vmid, None).conversions(tree.disks(config))]
    return answer


def _has_feature(storages: Storages, config: GuestConfig, feature: str, snapshot: str) -> bool:
    try:
        if feature == "snapshot":
            tree.check_reach(config)
            Disks(storages, config.vmid, None).check(tree.disks(config))
            return not config.template
        drives = plan.drives(config, snapshot)
        plan.shared_paths(config, snapshot)
        if feature == "copy":
            return True
        CloneOptions(config.vmid, 0, full=False, snapshot=snapshot).check(config)
        for disk in drives.values():
            assert disk.volume is not None
            kind = storages.of(disk.volume)
            capabilities = kind.capabilities
            if kind.format(disk.volume) not in capabilities.clones or (
                snapshot and not capabilities.snapshot_clones
            ):
                return False
    except KvorumError:
        return False
    return True


def _eligible_nodes(ctx: Context, config: GuestConfig, storages: Storages) -> list[str]:
    """Returns this node, and all other nodes that can reach the guest's volumes on shared storage."""
    local_node = ctx.store.node
    used = {disk.volume.storage for disk in config.disks.values() if disk.volume is not None}
    entries = {entry.id: entry for entry in storages.config().entries}
    return sorted(
        member.name
        for member in ctx.store.membership.members
        if member.name == local_node
        or all(
            name in entries and entries[name].shared and entries[name].available_on(member.name)
            for name in used
        )
    )
