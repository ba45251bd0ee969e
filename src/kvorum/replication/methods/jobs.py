"""API methods that add, change and remove replication jobs."""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Literal

import msgspec
from pydantic import Field

from kvorum.api.declaration import (
    Boolean,
    Command,
    Context,
    LoggedIn,
    NodeName,
    Peers,
    method,
)
from kvorum.core.dependents import Affects, SubjectType
from kvorum.core.error_codes import CodedWarning, ErrorCode
from kvorum.core.errors import KvorumError, ParameterError, Unreachable, check_node
from kvorum.core.guest_types import GuestType
from kvorum.core.ids import VolumeId
from kvorum.guests.model.configs import parse_config
from kvorum.guests.model.registry import Registry, config_file, owners
from kvorum.replication.copies.guard import accept_disks
from kvorum.replication.copies.inventory import Inventory
from kvorum.replication.jobs.requirements import check_storage
from kvorum.replication.methods.job_list import (
    BootTest,
    Comment,
    CreateParameters,
    Freeze,
    Mode,
    Points,
    PrunePoints,
    Rate,
    ReplicationId,
    Times,
    Trim,
    Verify,
    job_row,
)
from kvorum.replication.records import first_sync, obstacles
from kvorum.replication.records.config import (
    FILE,
    NO_BOOT_TEST,
    NO_SYNC,
    SYNC,
    changed,
    jobs,
    sync_job,
    without,
)
from kvorum.replication.records.freshness_reader import FreshnessReader
from kvorum.replication.sync import trims
from kvorum.replication.transfer.room import forecast
from kvorum.replication.transfer.source import replicated
from kvorum.storage import Storages
from kvorum.store import Edit, Store, absences, edit_files

_REMOVABLE = {
    "schedule",
    "rate",
    "points",
    "prune-points",
    "mode",
    "trim",
    "verify",
    "freeze",
    "boot-test",
    "disable",
    "comment",
    "source",
    "remove_job",
}


class UpdateParameters(ReplicationId):
    mode: Mode = None
    schedule: Times = None
    rate: Rate = None
    points: Points = None
    prune_points: PrunePoints = None
    boot_test: BootTest = None
    trim: Trim = None
    verify: Verify = None
    freeze: Freeze = None
    disable: Boolean | None = Field(None, description="Pause the job. Its settings and its replica are kept.")
    comment: Comment = None
    source: NodeName | None = Field(None, description="The guest's node. Kvorum keeps this up to date.")
    remove_job: Literal["local", "full"] | None = Field(
        None,
        description=(
            "Have Kvorum remove the job in the background. 'full' removes the replica too, and 'local' "
            "leaves it on the target."
        ),
    )
    delete: str | None = Field(
        None,
        max_length=4096,
        description="The names of the settings to remove from the job, separated by commas.",
    )
    digest: str | None = Field(
        None,
        max_length=64,
        description="Refuse the change if replication.cfg no longer has this SHA-1 digest.",
    )


class DeleteParameters(ReplicationId):
    keep: Boolean = Field(False, description="Keep the replica on the target.")
    force: Boolean = Field(
        False,
        description="Remove the job at once, even if its target is offline. The replica stays on the target.",
    )


@method(
    "POST",
    "/cluster/replication",
    permission=LoggedIn(),
    protected=True,
    commands=(Command("pvesr create-local-job", "id", "target", fixed={"type": "local"}),),
)
async def create(ctx: Context, p: CreateParameters) -> None:
    """Create a job that keeps a replica of a guest's local disks on another node. By default, the job runs
    every 15 minutes.
    """
    store, vmid = ctx.store, int(p.id.partition("-")[0])
    _check_right(ctx, vmid)
    _check_is_new(store, p)
    source, label = owners(store.guests()).get(vmid), Registry(store).label(vmid)
    if source is None:
        raise ParameterError({"id": f"VM {vmid} does not exist"})
    _check_type(store, vmid, p)
    _check_options(p)
    if source == p.target:
        raise ParameterError({"target": f"{label} is on node '{source}'; choose another target"})
    check_node(p.target, store.membership.nodes, "target")
    sizes = _check_disks(ctx, vmid, source, p.target)
    ctx.warnings.extend(await forecast(store, ctx.service(Storages), vmid, source, p.target, sizes))
    settings = {"target": p.target, "source": source, **_settings(p)}
    if Registry(store).type_of(vmid) is GuestType.VM:
        settings.setdefault("freeze", "0")
    if p.mode == SYNC:
        await _check_sync(ctx, p.id, source, p.target)

    def add(edit: Edit) -> None:
        _check_is_new(store, p)
        _check_only_sync_job(store, p)
        edit.write(FILE, changed(edit.text(FILE), p.id, settings))
        if p.mode == SYNC:
            first_sync.expect(edit, vmid)

    await edit_files(store, add, who=ctx.identity.name)
    _warn_about_trims(ctx, p)


def _check_type(store: Store, vmid: int, p: CreateParameters | UpdateParameters) -> None:
    """Raise ``ParameterError`` if a container's job is to get a setting that only VMs can have."""
    if Registry(store).type_of(vmid) is GuestType.VM:
        return
    if p.mode == SYNC:
        advice = "choose a short schedule instead, such as '*:*:0/5'"
        raise ParameterError({"mode": f"the job can't be synchronous, because {NO_SYNC}; {advice}"})
    if p.boot_test:
        raise ParameterError({"boot-test": NO_BOOT_TEST})
    if p.freeze is False:
        raise ParameterError({"freeze": "each run must freeze a container's volumes; leave this option out"})


def _check_is_new(store: Store, p: CreateParameters) -> None:
    """Raise ``ParameterError`` if a job already has this id, or already has this guest and target."""
    vmid = int(p.id.partition("-")[0])
    if p.id in jobs(store):
        raise ParameterError({"id": f"replication job '{p.id}' already exists; choose another number"})
    if other := next((j for j in jobs(store).values() if (j.vmid, j.target) == (vmid, p.target)), None):
        raise ParameterError(
            {"target": f"job '{other.id}' already replicates {Registry(store).label(vmid)} to '{p.target}'"}
        ).because(ErrorCode.REPLICATION_EXISTS, vmid=vmid, node=p.target)


@method(
    "PUT",
    "/cluster/replication/{id}",
    permission=LoggedIn(),
    protected=True,
    commands=(
        Command("pvesr update", "id"),
        Command("pvesr enable", "id", fixed={"disable": "0"}),
        Command("pvesr disable", "id", fixed={"disable": "1"}),
    ),
)
async def update(ctx: Context, p: UpdateParameters) -> None:
    """Change the settings of a replication job. Its target can't be changed."""
    vmid = int(p.id.partition("-")[0])
    _check_right(ctx, vmid)
    job_row(ctx, p.id)
    _check_type(ctx.store, vmid, p)
    _check_options(p)
    if p.remove_job == "full":
        await _check_not_last_copy(ctx, p.id)
    delete = {word for word in re.split(r"[,;\s]+", p.delete or "") if word}
    if invalid := sorted(delete - _REMOVABLE):
        raise ParameterError({"delete": f"'{invalid[0]}' is not an option that can be removed"})
    settings = _settings(p)
    if conflicts := sorted(delete & settings.keys()):
        raise ParameterError({conflicts[0]: f"can't delete '{conflicts[0]}' and set it at the same time"})
    if p.disable is False:
        delete.add("disable")
    if p.mode == "async":
        delete.add("mode")
    if p.points is not None or p.prune_points is not None:
        delete |= {"points", "prune-points"} - settings.keys()
    job, source = jobs(ctx.store).get(p.id), owners(ctx.store.guests()).get(vmid)
    if p.mode == SYNC and job is not None and source is not None and not job.is_sync:
        await _check_sync(ctx, p.id, source, job.target)
    if job is not None and job.is_sync and job.disabled and "disable" in delete and "mode" not in delete:
        _check_stays_on(ctx.store, job.target)

    def change(text: str) -> str:
        _check_only_sync_job(ctx.store, p)
        return changed(text, p.id, settings, tuple(delete))

    await _edit_job(ctx, p.id, change, p.digest, sets_sync=p.mode == SYNC)
    _warn_about_trims(ctx, p)
    if p.source:
        await accept_disks(ctx.store, vmid, p.source, ctx.identity.name)


@method(
    "DELETE",
    "/cluster/replication/{id}",
    permission=LoggedIn(),
    protected=True,
    commands=(Command("pvesr delete", "id"),),
    affects=Affects(SubjectType.REPLICATION_JOB, "{id}"),
)
async def delete(ctx: Context, p: DeleteParameters) -> None:
    """Remove a replication job and its replica.
    The job stays listed until its target has removed the replica. With 'keep' or 'force', the job is removed
    at once, and the replica stays.
    """
    _check_right(ctx, int(p.id.partition("-")[0]))
    synchronous = sync_job(ctx.store, int(p.id.partition("-")[0]))
    if p.force or p.keep:
        await _edit_job(ctx, p.id, lambda text: without(text, p.id))
    else:
        await _check_not_last_copy(ctx, p.id)
        await _edit_job(ctx, p.id, lambda text: changed(text, p.id, {"remove_job": "full"}))
    if synchronous is not None and synchronous.id == p.id:
        _warn_about_loss(ctx, synchronous.vmid)


def _warn_about_loss(ctx: Context, vmid: int) -> None:
    """Warn if the deletion of a guest's synchronous job has left it with asynchronous ones."""
    others = [job for job in jobs(ctx.store).values() if job.vmid == vmid and not job.removing]
    if others and not any(job.is_sync for job in others):
        text = (
            f"VM {vmid} has no synchronous job any more, so a failover loses the writes since the last "
            "run. HA now accepts that loss, unless max_replica_age limits it."
        )
        ctx.warnings.append(CodedWarning(text, ErrorCode.SYNC_ENDED.cause(vmid=vmid)))


def _check_only_sync_job(store: Store, p: CreateParameters | UpdateParameters) -> None:
    other = sync_job(store, int(p.id.partition("-")[0]))
    if p.mode == SYNC and other is not None and other.id != p.id:
        advice = f"pvesr update {other.id} --mode async"
        raise ParameterError(
            {"mode": f"VM {other.vmid} can have only one synchronous job; first run: {advice}"}
        )


def _check_stays_on(store: Store, target: str) -> None:
    if (absence := absences.read(store, target)) is not None and absence.resumes:
        raise ParameterError({"mode": f"the job can't be synchronous, because node '{target}' sleeps"})


async def _check_sync(ctx: Context, id: str, source: str, target: str) -> None:
    """Refuse a synchronous job that could not keep its promise, and warn if its VM needs a restart.

    A node that does not answer is not checked. The job's state then tells of an obstacle.
    """
    _check_stays_on(ctx.store, target)
    if reason := obstacles.in_cluster(ctx.store, source, target):
        raise ParameterError({"mode": f"the job can't be synchronous, because {reason}"})
    for node in (name for name in (source, target) if ctx.store.membership.is_online(name)):
        try:
            path = f"/kvorum/nodes/{node}/replica/{id}/sync-obstacles"
            found = msgspec.convert(await ctx.service(Peers).call(node, "POST", path), dict[str, str])
        except Unreachable:
            continue
        if found["node"]:
            raise ParameterError({"mode": f"the job can't be synchronous: on node {node}, {found['node']}"})
        if found["guest"]:
            vmid = int(id.partition("-")[0])
            text = (
                f"VM {vmid} can't come into sync yet, because {found['guest']}. Until then, the job protects "
                "it asynchronously."
            )
            ctx.warnings.append(CodedWarning(text, ErrorCode.SYNC_PENDING.cause(vmid=vmid)))


def _warn_about_trims(ctx: Context, p: CreateParameters | UpdateParameters) -> None:
    job = jobs(ctx.store).get(p.id)
    if job is None or not (p.mode or p.trim) or (file := Registry(ctx.store).find_file(job.vmid)) is None:
        return
    config = parse_config(job.vmid, file.text)
    if warning := trims.warning(job, replicated(config, ctx.service(Storages)), config.has_agent):
        ctx.warnings.append(warning)


async def _check_not_last_copy(ctx: Context, id: str) -> None:
    """Raise ``KvorumError`` if a job's replica may be the last copy of its guest."""
    row = job_row(ctx, id)
    vmid, target = int(str(row["guest"])), str(row.get("target"))
    membership, replica = ctx.store.membership, FreshnessReader(ctx.store).on_node(id, target)
    may_exist = (replica is not None and replica.at) or target in {*membership.nodes} - {*membership.online}
    if may_exist and (doubt := await ctx.service(Inventory).doubt(vmid)):
        raise KvorumError(
            f"{doubt}, so the replica of job {id} may be all that is left of it; see "
            f"'{Registry(ctx.store).timeline(vmid)}', or remove only the job: pvesr delete {id} --keep 1"
        ).because(ErrorCode.LAST_COPY, vmid=vmid, job=id)


def _check_options(p: CreateParameters | UpdateParameters) -> None:
    if p.prune_points is not None and p.points is not None:
        raise ParameterError({"prune-points": f"it replaces 'points'; write keep-last={p.points} in it"})


def _settings(p: CreateParameters | UpdateParameters) -> dict[str, str]:
    values = {
        "schedule": p.schedule,
        "comment": p.comment,
        "source": p.source,
        "remove_job": p.remove_job,
        "boot-test": p.boot_test,
        "trim": p.trim,
        "prune-points": p.prune_points,
        "verify": p.verify,
        "mode": p.mode if p.mode == SYNC else None,
    }
    settings = {key: value for key, value in values.items() if value}
    if p.rate is not None:
        settings["rate"] = f"{p.rate:g}"
    if p.points is not None:
        settings["points"] = str(p.points)
    if p.freeze is not None:
        settings["freeze"] = str(int(p.freeze))
    return settings | ({"disable": "1"} if p.disable else {})


def _check_right(ctx: Context, vmid: int) -> None:
    ctx.require(f"/vms/{vmid}", "VM.Replicate")


def _check_disks(ctx: Context, vmid: int, source: str, target: str) -> dict[VolumeId, int]:
    """Check that the guest has disks to replicate, and that the target can store them all.

    Returns the size of each volume. Raises ``KvorumError``.
    """
    file, storages = config_file(ctx.store, source, vmid), ctx.service(Storages)
    config = parse_config(vmid, file.text, file.path) if file else parse_config(vmid, "")
    disks = replicated(config, storages)
    if not disks:
        raise KvorumError(
            f"{config.label} has no disk to replicate: all disks are on shared storages, have replicate=0, "
            f"or belong to another {config.type.other}"
        ).because(ErrorCode.NOTHING_TO_REPLICATE, vmid=vmid)
    for key, disk in disks.items():
        assert disk.volume is not None
        check_storage(storages, f"{config.label}: {key}", disk.volume.storage, target)
    return {disk.volume: disk.size_bytes or 0 for disk in disks.values() if disk.volume is not None}


async def _edit_job(
    ctx: Context, id: str, change: Callable[[str], str], digest: str | None = None, *, sets_sync: bool = False
) -> None:
    """Apply ``change`` to replication.cfg. Raises ``KvorumError`` if the job ``id`` no longer exists."""

    def change_existing(edit: Edit) -> None:
        edit.check_digest(FILE, digest)
        job_row(ctx, id)
        edit.write(FILE, change(edit.text(FILE)))
        if sets_sync:
            first_sync.expect(edit, int(id.partition("-")[0]))

    await edit_files(ctx.store, change_existing, who=ctx.identity.name)
