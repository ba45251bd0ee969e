"""API methods that the source of a replication job calls on its target. Only nodes may call them."""

from __future__ import annotations

from typing import NotRequired, TypedDict

import msgspec
from pydantic import Field

from kvorum.api.declaration import Boolean, Context, NodeName, NodeOnly, Parameters, Where, method
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.vm.synchronous.graph import node_obstacle
from kvorum.replication.copies.last_state import LastStates
from kvorum.replication.methods.job_list import JobId
from kvorum.replication.records.replica import Replica, space
from kvorum.replication.sync.source import Sessions
from kvorum.replication.transfer.messages import Change
from kvorum.replication.transfer.replicas import ReplicationError
from kvorum.replication.transfer.target import Receiver, Request

_PATH = "/kvorum/nodes/{node}/replica/{id}"


class ReplicaPath(Parameters):
    node: NodeName
    id: JobId


class BeginParameters(ReplicaPath):
    request: str = Field(description="The source node's description of the replication run, as JSON.")


class ChangeParameters(ReplicaPath):
    change: str = Field(description="What the node does to a volume between two of its states, as JSON.")


class QueryParameters(ReplicaPath):
    query: str = Field(description="A disk of the replica and some of its blocks, as JSON.")


class DraftParameters(ReplicaPath):
    draft: str = Field(description="The blocks that the run has yet to compare or send, as JSON.")


class StateParameters(ReplicaPath):
    point: str = Field(pattern=r"^[0-9a-f]{16}$", description="The replica's id.")
    at: float = Field(description="The replica's time, in Unix seconds by the source node's clock.")
    config: str = Field(description="The guest's configuration at the time of the replica, as text.")


class CompleteParameters(StateParameters):
    sent: int = Field(0, ge=0, description="How many bytes the source node sent in this run.")
    beside: str = Field(
        "", max_length=16, description="The id of a replica that must not expire in this run."
    )
    extra: Boolean = Field(
        False, description="Keep the replica only until the next, and let no other expire."
    )


class RecordParameters(ReplicaPath):
    serving: Boolean = Field(False, description="Let a synchronous session go on.")


class LendParameters(RecordParameters):
    config: str = Field(description="The guest's configuration, as text.")
    keys: str = Field(description="The keys of the disks that the migration reuses, separated by spaces.")


class PointParameters(ReplicaPath):
    point: str = Field(max_length=16, description="The id of the replica.")


class ResumeParameters(PointParameters):
    last: str = Field("", max_length=16, description="The session in which the VM has stopped, if any.")
    source: NodeName
    epoch: int = Field(ge=0, description="The epoch of the VM's record of replicas.")


class SessionParameters(ReplicaPath):
    session: str = Field(pattern=r"^[0-9a-f]{16}$", description="The id of the synchronous session.")


class PointRow(TypedDict):
    """A restore point. ``size`` is roughly the number of bytes that its removal would free."""

    point: str
    time: int
    size: int
    disks: str
    ids: dict[str, str]
    """The id of each original disk, by key."""
    until: NotRequired[int]
    """For a point that undoes going back: when it expires."""
    job: NotRequired[str]
    """For a point that another job has made: that job."""
    extra: NotRequired[bool]
    """For a point that lasts only until the next one."""


@method("POST", f"{_PATH}/newest", permission=NodeOnly(), where=Where.NODE, protected=True)
async def newest(ctx: Context, p: ReplicaPath) -> str:
    """Get the ID of a replica's newest restore point, or an empty string if it has none."""
    await ctx.service(Receiver).until_free(int(p.id.partition("-")[0]))
    replica = await ctx.service(Receiver).own_replica(p.id)
    return replica.newest.id if replica is not None and replica.newest is not None else ""


@method("POST", f"{_PATH}/base", permission=NodeOnly(), where=Where.NODE, protected=True)
async def base(ctx: Context, p: ReplicaPath) -> str:
    """Get the ID of the point in time whose dirty bitmap a replica's next run needs, if any."""
    return await ctx.service(Receiver).base(p.id)


@method("POST", f"{_PATH}/sync-obstacles", permission=NodeOnly(), where=Where.NODE, protected=True)
async def sync_obstacles(ctx: Context, p: ReplicaPath) -> dict[str, str]:
    """Get why this node's QEMU, and the job's VM if it runs here, can't replicate synchronously."""
    node = await node_obstacle(ctx.service(GuestManager).starter.facts.binary)
    return {"node": node, "guest": await ctx.service(Sessions).guest_obstacle(int(p.id.partition("-")[0]))}


@method("POST", f"{_PATH}/open-session", permission=NodeOnly(), where=Where.NODE, protected=True)
async def open_session(ctx: Context, p: PointParameters) -> dict[str, object]:
    """Serve a replica's volumes to the running guest, for synchronous replication."""
    answer: dict[str, object] = msgspec.to_builtins(await ctx.service(Receiver).open_session(p.id, p.point))
    return answer


@method("POST", f"{_PATH}/resume-session", permission=NodeOnly(), where=Where.NODE, protected=True)
async def resume_session(ctx: Context, p: ResumeParameters) -> dict[str, object]:
    """Serve a replica that lacks nothing to a starting VM, without a run."""
    vmid = int(p.id.partition("-")[0])
    request = Request(job=p.id, vmid=vmid, guest="", source=p.source, disks=(), epoch=p.epoch, base=p.point)
    return dict(msgspec.to_builtins(await ctx.service(Receiver).resume_session(request, p.last)))


@method("POST", f"{_PATH}/confirm-session", permission=NodeOnly(), where=Where.NODE, protected=True)
async def confirm_session(ctx: Context, p: SessionParameters) -> None:
    """Note that a replica has caught up, and gets each write of the guest."""
    await ctx.service(Receiver).confirm_session(p.id, p.session)


@method("POST", f"{_PATH}/capture", permission=NodeOnly(), where=Where.NODE, protected=True)
async def capture(ctx: Context, p: PointParameters) -> None:
    """Take the snapshots for a restore point of a replica that is in sync."""
    await ctx.service(Receiver).capture(p.id, p.point)


@method("POST", f"{_PATH}/record", permission=NodeOnly(), where=Where.NODE, protected=True)
async def record(ctx: Context, p: RecordParameters) -> dict[str, object] | None:
    """Get the record that describes a job's replica on a node, or null if the node has no such record."""
    receiver = ctx.service(Receiver)
    async with receiver.closed(p.id, serving=p.serving):  # a migration may use the volumes next
        replica = await receiver.own_replica(p.id)
    return None if replica is None else dict(msgspec.to_builtins(replica))


@method("POST", f"{_PATH}/points", permission=NodeOnly(), where=Where.NODE, protected=True)
async def points(ctx: Context, p: ReplicaPath) -> list[PointRow]:
    """List the restore points of a replica on a node, the newest first."""
    return point_rows(await ctx.service(Receiver).own_replica(p.id))


def point_rows(replica: Replica | None) -> list[PointRow]:
    """Returns the restore points as rows of the API, the newest first."""
    if replica is None:
        return []
    sizes, rows = space(replica), list[PointRow]()
    for point in reversed(replica.points):
        rows.append(
            PointRow(
                point=point.id,
                time=int(point.at),
                size=sizes[point.id],
                disks=" ".join(point.disks),
                ids=dict(point.ids),
            )
        )
        if point.until:
            rows[-1]["until"] = int(point.until)
        if point.job:
            rows[-1]["job"] = point.job
        if point.extra:
            rows[-1]["extra"] = True
    return rows


@method("POST", f"{_PATH}/begin", permission=NodeOnly(), where=Where.NODE, protected=True)
async def begin(ctx: Context, p: BeginParameters) -> dict[str, object]:
    """Prepare the volumes of a replica for a run."""
    try:
        request = msgspec.json.decode(p.request, type=Request)
    except msgspec.MsgspecError as error:
        raise ReplicationError(f"replication job {p.id}: the request is invalid: {error}") from error
    if request.job != p.id or not p.id.startswith(f"{request.vmid}-"):
        raise ReplicationError(f"replication job {p.id}: the request names a different job, {request.job}")
    answer: dict[str, object] = msgspec.to_builtins(await ctx.service(Receiver).begin(request))
    return answer


@method("POST", f"{_PATH}/change", permission=NodeOnly(), where=Where.NODE, protected=True)
async def change(ctx: Context, p: ChangeParameters) -> dict[str, object] | None:
    """Take a snapshot of a replica's volume, or serve the volume for its next snapshot."""
    try:
        wanted = msgspec.json.decode(p.change, type=Change)
    except msgspec.MsgspecError as error:
        raise ReplicationError(f"replication job {p.id}: the request is invalid: {error}") from error
    endpoint = await ctx.service(Receiver).change(p.id, wanted)
    return None if endpoint is None else dict(msgspec.to_builtins(endpoint))


@method("POST", f"{_PATH}/data-blocks", permission=NodeOnly(), where=Where.NODE, protected=True)
async def data_blocks(ctx: Context, p: QueryParameters) -> str:
    """Get which of some blocks of a replica's disk are no holes."""
    return await ctx.service(Receiver).data_blocks(p.id, p.query)


@method("POST", f"{_PATH}/block-digests", permission=NodeOnly(), where=Where.NODE, protected=True)
async def block_digests(ctx: Context, p: QueryParameters) -> str:
    """Get the digests of some blocks of a replica's disk, in base64."""
    return await ctx.service(Receiver).block_digests(p.id, p.query)


@method("POST", f"{_PATH}/draft", permission=NodeOnly(), where=Where.NODE, protected=True)
async def draft(ctx: Context, p: DraftParameters) -> None:
    """Record how far a long run has got, so that the next run can go on from there."""
    await ctx.service(Receiver).draft(p.id, p.draft)


@method("POST", f"{_PATH}/open", permission=NodeOnly(), where=Where.NODE, protected=True)
async def open_volumes(ctx: Context, p: ReplicaPath) -> dict[str, object]:
    """Serve a replica's volumes over NBD, so that the job's source can write to them."""
    answer: dict[str, object] = msgspec.to_builtins(await ctx.service(Receiver).open(p.id))
    return answer


@method("POST", f"{_PATH}/space", permission=NodeOnly(), where=Where.NODE, protected=True)
async def free_space(ctx: Context, p: ReplicaPath) -> dict[str, object]:
    """Get the free space of the storages that hold a replica."""
    answer: dict[str, object] = msgspec.to_builtins(await ctx.service(Receiver).space(p.id))
    return answer


@method("POST", f"{_PATH}/give-up", permission=NodeOnly(), where=Where.NODE, protected=True)
async def give_up(ctx: Context, p: ReplicaPath) -> None:
    """End a run that does not fit on the node, and free the space of what it has written."""
    await ctx.service(Receiver).give_up(p.id)


@method("POST", f"{_PATH}/give-way", permission=NodeOnly(), where=Where.NODE, protected=True)
async def give_way(ctx: Context, p: ReplicaPath) -> int:
    """Remove some middle restore points for a run that does not fit, and get their number."""
    return await ctx.service(Receiver).give_way(p.id)


@method("POST", f"{_PATH}/complete", permission=NodeOnly(), where=Where.NODE, protected=True)
async def complete(ctx: Context, p: CompleteParameters) -> None:
    """Create a restore point from the data that the job's source has sent."""
    await ctx.service(Receiver).complete(p.id, p.point, p.at, p.config, p.sent, p.beside, p.extra)


@method("POST", f"{_PATH}/intact", permission=NodeOnly(), where=Where.NODE, protected=True)
async def intact(ctx: Context, p: ReplicaPath) -> bool:
    """Get whether a replica still has its volumes and restore points."""
    async with ctx.service(Receiver).locks[p.id]:
        return await ctx.service(Receiver).is_intact(p.id)


@method("POST", f"{_PATH}/renew", permission=NodeOnly(), where=Where.NODE, protected=True)
async def renew(ctx: Context, p: StateParameters) -> bool:
    """Give the newest restore point a later time, if it is intact and has this configuration."""
    return await ctx.service(Receiver).renew(p.id, p.point, p.at, p.config)


@method("POST", f"{_PATH}/keep", permission=NodeOnly(), where=Where.NODE, protected=True)
async def keep(ctx: Context, p: ReplicaPath) -> str:
    """Keep a replica's newest state as a copy of its own, and get that copy's ID. Ends a session or a run."""
    return await ctx.service(LastStates).keep(p.id)


@method("POST", f"{_PATH}/lend", permission=NodeOnly(), where=Where.NODE, protected=True)
async def lend(ctx: Context, p: LendParameters) -> dict[str, object]:
    """Give a replica's volumes the names of the guest's disks, because the guest is migrating to them."""
    lent = await ctx.service(Receiver).lend(p.id, p.config, p.keys, serving=p.serving)
    answer: dict[str, object] = msgspec.to_builtins(lent)
    return answer


@method("POST", f"{_PATH}/show", permission=NodeOnly(), where=Where.NODE, protected=True)
async def show(ctx: Context, p: PointParameters) -> dict[str, object]:
    """Serve the disks of a restore point over NBD, for reading."""
    answer: dict[str, object] = msgspec.to_builtins(await ctx.service(Receiver).serve_point(p.id, p.point))
    return answer


@method("POST", f"{_PATH}/end", permission=NodeOnly(), where=Where.NODE, protected=True)
async def end(ctx: Context, p: ReplicaPath) -> None:
    """Stop serving a replica's volumes or restore point over NBD."""
    await ctx.service(Receiver).end(p.id)
