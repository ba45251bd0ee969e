"""The API methods of a server's setup. The other steps use the methods for names, bridges and clusters."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Mapping
from typing import NotRequired, TypedDict

from pydantic import Field

from kvorum.api.access import objects
from kvorum.api.declaration import (
    Boolean,
    Context,
    RootOnly,
    StorageName,
    TaskLog,
    TextList,
    Where,
    Work,
    method,
)
from kvorum.api.declaration.formats import IpAddress
from kvorum.cluster.keys.node_files import local_addresses
from kvorum.core.errors import Conflict, NoQuorum, ParameterError
from kvorum.core.host_files import HostFiles
from kvorum.core.task_lines import result
from kvorum.node.disks import guard
from kvorum.node.disks.changes import Changes
from kvorum.node.methods import disk_changes
from kvorum.node.methods.models import NodePath
from kvorum.node.setup.facts import Pool, StorageType
from kvorum.node.setup.hosts import with_address
from kvorum.node.setup.packages import Packages
from kvorum.node.setup.proposal import Proposal, propose
from kvorum.node.setup.storage import Choice, Level, choose, placement
from kvorum.node.setup.survey import Survey
from kvorum.node.updates.service import Updates
from kvorum.storage import StorageConfig, Storages

_PATH = "/kvorum/nodes/{node}/setup"


class SetupState(TypedDict):
    """``daemon`` is the id of pvedaemon's process, which changes after a renaming."""

    daemon: int
    proposal: NotRequired[Proposal]


class OwnAddress(NodePath):
    address: IpAddress = Field(description="One of the node's addresses.")


class FirstStorage(NodePath):
    on: TextList = Field(
        description="The names of the proposal's sources: disks, which are erased, or a volume group or pool."
    )
    serials: str | None = Field(
        None, description="Refuse the change unless the disks have these serial numbers or WWNs, in order."
    )
    erase: Boolean = Field(False, description="Also take disks that hold data.")
    type: StorageType | None = Field(None, description="Default: lvmthin, or zfspool for several disks.")
    raidlevel: Level | None = Field(None, description="For ZFS. Default: mirror for two disks, else raidz.")
    name: StorageName | None = Field(None, description="The storage's name. Default: local-lvm or local-zfs.")


@method("GET", _PATH, permission=RootOnly(), where=Where.NODE, protected=True)
async def read(ctx: Context, p: NodePath) -> SetupState:
    """Get what a node has for its first guest, and what 'pvenode setup' proposes.

    A node that does not run from the package has no proposal.
    """
    survey, state = ctx.service(Survey), SetupState(daemon=os.getpid())
    return {**state, "proposal": propose(await survey.facts())} if survey.owns_host else state


@method("POST", f"{_PATH}/address", permission=RootOnly(), where=Where.NODE, protected=True)
async def set_address(ctx: Context, p: OwnAddress) -> None:
    """Map a node's name to one of its addresses in its /etc/hosts. A new cluster or a join takes that one."""
    _require_own_host(ctx)
    if p.address not in await asyncio.to_thread(local_addresses):
        raise ParameterError({"address": f"node '{p.node}' does not have the address {p.address}"})
    files = ctx.service(HostFiles)
    async with files.edit_lock:
        text, _ = await asyncio.to_thread(files.hosts)
        await asyncio.to_thread(files.set_hosts, with_address(text, ctx.store.node, p.address))
    ctx.services.checks.run_soon("host-name")


@method("POST", f"{_PATH}/storage", permission=RootOnly(), where=Where.NODE, protected=True, task=True)
async def make_storage(ctx: Context, p: FirstStorage) -> Work:
    """Make a storage with snapshots and linked clones for VMs and containers, and install what it needs.

    No disk is touched before the packages are there. If 'on' names a storage of the node, nothing changes.
    """
    _require_own_host(ctx)
    survey, storages = ctx.service(Survey), ctx.service(Storages)
    facts = await survey.facts()
    proposal = propose(facts)
    is_source = any(source["name"] in p.on for source in proposal["sources"])
    if not is_source and any((row["storage"],) == p.on for row in proposal["storages"]):
        return Work("setupstorage", p.on[0], _nothing)
    choice = choose(proposal["sources"], p.on, p.type, p.raidlevel)
    name, pool = placement(facts, choice, p.name)
    disks = await _idle_disks(ctx, p, choice)

    async def run(log: TaskLog) -> None:
        packages = ctx.service(Packages)
        if pool.type not in facts.installed:
            await packages.install(pool.type, ctx.service(Updates).proxy(), log)
        if pool.type == "zfspool":
            await packages.load_zfs(log)
        # The new programs may show pools that have the name, and minutes may have passed.
        latest = await survey.facts()
        placement(latest, choose(propose(latest)["sources"], p.on, p.type, p.raidlevel), name)
        await _idle_disks(ctx, p, choice)
        await _make_pool(ctx, p, choice, pool, disks, log)
        options = {"sparse": "1"} if pool.type == "zfspool" else {}
        options["discard"] = "1"
        await storages.change(
            lambda old: _with_storage(old, name, p.node, pool, options), who=ctx.identity.name
        )
        log.line(result(f"the storage '{name}' is ready for VMs and containers"))

    if all(entry.id != name for entry in facts.storages):
        objects.warn_of_existing(ctx, f"/storage/{name}")
    return Work("setupstorage", name, run)


async def _nothing(log: TaskLog) -> None:
    log.line(result("the node already has this storage"))


def _require_own_host(ctx: Context) -> None:
    if not ctx.service(Survey).owns_host:
        raise Conflict("this node does not run from Kvorum's package, so it does not set up its server")


async def _idle_disks(ctx: Context, p: FirstStorage, choice: Choice) -> dict[str, str]:
    """Checks what would fail after the first disk is erased. Maps each disk's path to its serial number."""
    if not ctx.store.membership.quorate:
        raise NoQuorum(f"no quorum, so no storage can be added: {ctx.store.membership.reason}")
    sources = [source for source in choice.sources if source["kind"] == "disk"]
    serials = p.serials.split(",") if p.serials else [each["serial"] or each["wwn"] for each in sources]
    if len(serials) != len(sources):
        raise ParameterError({"serials": f"expected {len(sources)} values, but got {len(serials)}"})
    disks = {f"/dev/{source['name']}": serial for source, serial in zip(sources, serials, strict=True)}
    for source, (device, serial) in zip(sources, disks.items(), strict=True):
        check = guard.require_idle if p.erase and source["holds"] else guard.require_empty
        await check(ctx.service(Changes).tools, ctx.store, device, serial)
        await guard.require_not_in_fstab(ctx.service(Changes).tools, device)
    return disks


async def _make_pool(
    ctx: Context, p: FirstStorage, choice: Choice, pool: Pool, disks: dict[str, str], log: TaskLog
) -> None:
    source, changes = choice.sources[0], ctx.service(Changes)
    if source["kind"] == "group":
        async with changes.lock:
            await changes.make_thin_pool(pool.group, pool.name, source["size"], log)
    if source["kind"] != "disk":
        return
    for each, (device, serial) in zip(choice.sources, disks.items(), strict=True):
        if each["holds"]:
            wipe = disk_changes.OneDisk(node=p.node, disk=device, serial=serial)
            await (await disk_changes.wipe_disk(ctx, wipe)).run(log)
    values = {"node": p.node, "name": pool.name}
    if pool.type == "zfspool":
        values |= {"devices": ",".join(disks), "serials": ",".join(disks.values()), "raidlevel": choice.level}
        work = await disk_changes.make_pool(ctx, disk_changes.NewPool.model_validate(values))
    else:
        ((values["device"], values["serial"]),) = disks.items()
        work = await disk_changes.make_thin_pool(ctx, disk_changes.OnOneDisk.model_validate(values))
    await work.run(log)


def _with_storage(
    config: StorageConfig, name: str, node: str, pool: Pool, options: Mapping[str, str]
) -> StorageConfig:
    """Only a new storage gets ``options``. One that other nodes already have keeps its settings."""
    changed = disk_changes.with_storage(
        config, name, node, pool.type, {**pool.options, "content": "images,rootdir"}
    )
    if any(entry.id == name for entry in config.entries):
        return changed
    return changed.update(name, options)
