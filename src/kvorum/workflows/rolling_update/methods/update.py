"""The API methods that plan and control the cluster's update."""

from __future__ import annotations

import asyncio
import time
from dataclasses import replace
from pathlib import Path
from typing import Literal, NotRequired, TypedDict

import msgspec
from pydantic import Field

from kvorum.api.declaration import (
    Boolean,
    Command,
    Context,
    NodeName,
    NodeOnly,
    NoParameters,
    Parameters,
    Peers,
    Privilege,
    RootOnly,
    TaskLog,
    Where,
    Work,
    method,
)
from kvorum.api.tasks.remote import ASK_TIMEOUT_S, wait_for_task
from kvorum.cluster.status.qdevice_guests import guest_at
from kvorum.core.errors import Conflict, KvorumError, NoQuorum, ParameterError
from kvorum.core.findings import Finding
from kvorum.guests.model.registry import containers, owners
from kvorum.node.sleep.waker import Waker
from kvorum.node.updates.package_file import MAX_BYTES, VERSION, PackageFile
from kvorum.store import Store, absences
from kvorum.store.absences import Kind
from kvorum.workflows.rolling_update import control, stored
from kvorum.workflows.rolling_update.local import LocalNode
from kvorum.workflows.rolling_update.methods.progress import AUDIT, PATH, Progress, progress_of
from kvorum.workflows.rolling_update.plan import NodePlan, Plan, make_plan
from kvorum.workflows.rolling_update.record import TIMEOUT_S, Immovable, Options, Reboot
from kvorum.workflows.rolling_update.spreading import NODE_PATH, PART_PATH, Spreader, file_chunks
from kvorum.workflows.rolling_update.survey import REPORT_PATH, Survey

_CHANGE = Privilege("/", "Sys.Modify")
_REFRESH_PATH = "/kvorum/nodes/{node}/update-refresh"
_SHA256 = r"^[0-9a-fA-F]{64}$"


class PlanParameters(Parameters):
    reboot: Reboot = Field(
        Reboot.NEEDED, description="When a node is rebooted. 'always' includes the nodes without updates."
    )
    immovable: Immovable = Field(
        Immovable.REFUSE,
        description=(
            "What happens if a running guest can't migrate: the update is refused, the guest is shut down "
            "for its node's reboot and started afterwards, or its node is skipped."
        ),
    )


class StartParameters(PlanParameters):
    timeout: int = Field(
        TIMEOUT_S,
        ge=10,
        le=86400,
        description="The seconds that the update waits for a rebooting node, or for any other fault to pass.",
    )
    digest: str | None = Field(
        None,
        description="The plan's digest. Refuses the start if other nodes or guests would be affected now.",
    )


class ReportParameters(Parameters):
    node: NodeName
    full: Boolean = Field(False, description="Add the packages, and the obstacles to each guest's migration.")


class RefreshParameters(Parameters):
    node: NodeName
    user: str = Field(description="The user or API token that the node's task belongs to.")


class _Checked(Parameters):
    checksum: str | None = Field(
        None, pattern=_SHA256, description="The SHA-256 checksum that the file must have."
    )


class PackageParameters(_Checked):
    package: str = Field(
        pattern=r"^/[^\x00]*$", description="The absolute path of the package file on this node."
    )


class UploadParameters(_Checked):
    filename: str = Field(description="The file's name, which has no effect.")


class OnNode(Parameters):
    node: NodeName


class StandingParameters(OnNode):
    version: str = Field(pattern=f"^{VERSION}$", description="The version of Kvorum in the file.")


class FetchParameters(StandingParameters):
    source: NodeName = Field(description="The node that sends the file.")
    sha256: str = Field(pattern=_SHA256, description="The file's checksum.")
    size: int = Field(ge=1, le=MAX_BYTES, description="The file's size in bytes.")


class PartParameters(OnNode):
    sha256: str = Field(pattern=_SHA256, description="The file's checksum.")
    offset: int = Field(ge=0, le=MAX_BYTES, description="The first byte of the part.")


class RemarkRow(TypedDict):
    """A sentence, with a code and the values from which a client can write its own."""

    code: str
    message: str
    values: dict[str, str]


class GuestRow(TypedDict):
    """What happens to a running guest."""

    vmid: int
    ha: bool
    """Whether HA moves the guest. Its ``target`` is then a forecast."""
    fate: Literal["moves", "shutdown", "stays", "blocks"]
    target: NotRequired[str]
    reason: NotRequired[str]
    """Why the guest can't move."""
    copied: NotRequired[int]
    """The bytes of local disks that are copied whole, there and back."""
    restarts: NotRequired[bool]
    """Whether the guest is a container that moves. It restarts when it leaves, and when it returns."""


class NodeRow(TypedDict):
    """One node's part of the plan."""

    node: str
    updates: int
    updates_unknown: NotRequired[bool]
    """Whether ``updates`` is 0 only because the node or its package lists can't tell."""
    reboot: Literal["yes", "likely", "unlikely", "no"]
    quorate: bool
    """Whether the other nodes keep quorum while this one is away."""
    skipped: NotRequired[RemarkRow]
    guests: list[GuestRow]


class PackageRow(TypedDict):
    """A package file of Kvorum, and the nodes that have it and still need it."""

    version: str
    sha256: str
    nodes: list[str]


class PlanAnswer(TypedDict):
    """The nodes in their order. The update can start only if there are no ``obstacles``."""

    nodes: list[NodeRow]
    obstacles: list[RemarkRow]
    warnings: list[RemarkRow]
    digest: str
    package: NotRequired[PackageRow]


@method(
    "POST", f"{PATH}/refresh", permission=_CHANGE, protected=True, task=True,
    commands=(Command("pvecm upgrade refresh"),),
)  # fmt: skip
async def refresh(ctx: Context, p: NoParameters) -> Work:
    """Fetch the newest lists of packages on all nodes that are online. Nodes that sleep on a schedule are
    woken first, and stay on for an hour, or until the cluster's update has ended.
    """
    peers, sleepers = (
        ctx.service(Peers),
        [n for n, each in absences.read_all(ctx.store).items() if each.resumes],
    )
    nodes = sorted({*ctx.store.membership.online, *sleepers})
    for node in nodes:
        ctx.require(f"/nodes/{node}", "Sys.Modify")
    _check_cluster(ctx.store)

    async def on_node(node: str, log: TaskLog) -> str:
        try:
            path, request = _REFRESH_PATH.format(node=node), {"user": ctx.identity.name}
            upid = str(await peers.call(node, "POST", path, request, timeout=ASK_TIMEOUT_S))
            status = await wait_for_task(peers, node, upid)
        except KvorumError as error:
            status = str(error)
        if status.startswith("WARNINGS"):
            log.warn(f"{node} has refreshed its lists with warnings; see the task {upid}")
        elif status == "OK":
            log.line(f"{node} has refreshed its lists of packages")
        else:
            return f"{node} could not refresh its lists of packages: {status}"
        return ""

    async def run(log: TaskLog) -> None:
        if sleepers:
            await ctx.service(Waker).wake_all(ctx.identity.name, log)
        awake = (node for node in nodes if node not in absences.away(ctx.store))
        if errors := [*filter(None, await asyncio.gather(*(on_node(node, log) for node in awake)))]:
            raise KvorumError("\n".join(errors))

    return Work("clusterrefresh", "", run)


@method(
    "GET", f"{PATH}/plan", permission=AUDIT, protected=True,
    commands=(Command("pvecm upgrade plan"),),
)  # fmt: skip
async def get_plan(ctx: Context, p: PlanParameters) -> PlanAnswer:
    """Show what an update of the whole cluster would do: the nodes' order, their guests, any obstacles."""
    plan = await _plan(ctx, Options(p.reboot, p.immovable))
    answer = PlanAnswer(
        nodes=[_node_row(plan, node) for node in plan.nodes],
        obstacles=[*map(_remark_row, plan.obstacles)],
        warnings=[*map(_remark_row, plan.warnings)],
        digest=plan.digest,
    )
    for (version, sha256), nodes in plan.files.items():
        answer.setdefault("package", PackageRow(version=version, sha256=sha256, nodes=nodes))
    return answer


@method(
    "POST", f"{PATH}/package", permission=RootOnly(), protected=True, task=True,
    commands=(Command("pvecm upgrade package", "package"),),
)  # fmt: skip
async def give_package(ctx: Context, p: PackageParameters) -> Work:
    """Give a package file of Kvorum to all nodes, which install it with their next updates."""
    return await ctx.service(Spreader).offer(file_chunks(Path(p.package)), p.checksum)


@method("POST", f"{PATH}/upload", permission=RootOnly(), protected=True, task=True, upload=True)
async def upload_package(ctx: Context, p: UploadParameters) -> Work:
    """Upload a package file of Kvorum to all nodes, which install it with their next updates."""
    if ctx.upload is None:
        raise ParameterError({"filename": "the body contains no file"})
    return await ctx.service(Spreader).offer(ctx.upload.chunks(), p.checksum)


@method(
    "DELETE", f"{PATH}/package", permission=RootOnly(), protected=True,
    commands=(Command("pvecm upgrade forget"),),
)  # fmt: skip
async def forget_package(ctx: Context, p: NoParameters) -> None:
    """Delete the package file of Kvorum on all online nodes, so that no update installs it."""
    await ctx.service(Spreader).withdraw()


@method("POST", PATH, permission=RootOnly(), protected=True, commands=(Command("pvecm upgrade start"),))
async def start(ctx: Context, p: StartParameters) -> Progress:
    """Update all nodes, one after the other, while their guests run on the other nodes.

    Each node is emptied, updated, rebooted if needed and checked, and gets its guests back. The update goes
    on in the background, also while the node that started it reboots.
    """
    control.check_over(stored.read(ctx.store))
    plan, user = await _plan(ctx, Options(p.reboot, p.immovable, p.timeout)), ctx.identity.name
    if p.digest is not None and p.digest != plan.digest and not plan.obstacles:
        raise Conflict("The plan has changed since you saw it; look at the new plan, and start again.")
    await stored.change(ctx.store, lambda before: control.begin(before, plan, user, time.time()), user)
    return progress_of(stored.read(ctx.store))


@method(
    "POST", f"{PATH}/pause", permission=_CHANGE, protected=True, commands=(Command("pvecm upgrade pause"),)
)
async def pause(ctx: Context, p: NoParameters) -> Progress:
    """Pause the cluster's update. A migration, an installation or a reboot that has begun still ends."""
    user = ctx.identity.name
    await stored.change(ctx.store, lambda record: control.pause(record, user, time.time()), user)
    return progress_of(stored.read(ctx.store))


@method(
    "POST", f"{PATH}/continue", permission=RootOnly(), protected=True,
    commands=(Command("pvecm upgrade continue"),),
)  # fmt: skip
async def resume(ctx: Context, p: NoParameters) -> Progress:
    """Continue a paused or stopped update of the cluster. A step that has failed is tried again."""
    user = ctx.identity.name
    await stored.change(ctx.store, lambda record: control.resume(record, user, time.time()), user)
    return progress_of(stored.read(ctx.store))


@method(
    "POST", f"{PATH}/cancel", permission=_CHANGE, protected=True, commands=(Command("pvecm upgrade cancel"),)
)
async def cancel(ctx: Context, p: NoParameters) -> Progress:
    """Cancel the cluster's update. Nothing is undone, and the answer says what is left where."""
    store, user = ctx.store, ctx.identity.name
    await stored.change(
        store,
        lambda record: control.cancel(
            record, owners(store.guests()), containers(store.guests()), user, time.time()
        ),
        user,
    )
    return progress_of(stored.read(store))


@method("GET", REPORT_PATH, permission=NodeOnly(), where=Where.NODE, protected=True)
async def report(ctx: Context, p: ReportParameters) -> str:
    """Describe this node to the node that plans or drives the cluster's update, as a JSON text."""
    return msgspec.json.encode(await ctx.service(LocalNode).report(full=p.full)).decode()


@method("POST", _REFRESH_PATH, permission=NodeOnly(), where=Where.NODE, protected=True)
async def refresh_node(ctx: Context, p: RefreshParameters) -> str:
    """Start the task that refreshes this node's lists of packages, and return its UPID."""
    return ctx.service(LocalNode).packages.refresh(p.user)


@method("GET", NODE_PATH, permission=NodeOnly(), where=Where.NODE, protected=True)
async def package_standing(ctx: Context, p: StandingParameters) -> str:
    """Say whether this node needs a version of Kvorum, as a JSON text."""
    return msgspec.json.encode(await ctx.service(Spreader).standing(p.version)).decode()


@method("PUT", NODE_PATH, permission=NodeOnly(), where=Where.NODE, protected=True)
async def fetch_package(ctx: Context, p: FetchParameters) -> None:
    """Fetch a package file of Kvorum from another node, check it, and keep it for the next updates."""
    await ctx.service(Spreader).fetch(p.source, PackageFile(p.version, p.sha256, p.size))


@method("DELETE", NODE_PATH, permission=NodeOnly(), where=Where.NODE, protected=True)
async def remove_package(ctx: Context, p: OnNode) -> None:
    """Delete this node's package file of Kvorum."""
    await ctx.service(Spreader).remove()


@method("GET", PART_PATH, permission=NodeOnly(), where=Where.NODE, protected=True)
async def package_part(ctx: Context, p: PartParameters) -> str:
    """Return a part of the package file that this node is sending, in Base64."""
    return await ctx.service(Spreader).part(p.sha256, p.offset)


def _check_cluster(store: Store) -> None:
    if not store.membership.quorate:
        raise NoQuorum("The cluster has no quorum, so it can't be updated as a whole; see 'pvecm status'.")


async def _plan(ctx: Context, options: Options) -> Plan:
    _check_cluster(ctx.store)
    nodes = ctx.store.membership.nodes
    cluster = await ctx.service(Survey).cluster(nodes, nodes)
    if (device := cluster.shape.device) is not None and (guest := await guest_at(ctx.store, device.host)):
        cluster = replace(cluster, device_guest=int(guest.vmid))
    asleep = tuple(node for node, each in absences.planned(ctx.store).items() if each.kind is Kind.SLEEP)
    return make_plan(replace(cluster, asleep=asleep), options, last=ctx.store.node)


def _remark_row(remark: Finding) -> RemarkRow:
    return RemarkRow(code=remark.code, message=remark.message, values=dict(remark.values))


def _node_row(plan: Plan, node: NodePlan) -> NodeRow:
    row = NodeRow(
        node=node.node, updates=node.packages.updates, reboot="unlikely", quorate=node.quorate, guests=[]
    )
    is_silent = node.skipped is not None and node.skipped.code == "offline"
    if not node.packages.updates and (is_silent or node.packages.lists or node.packages.refusal):
        row["updates_unknown"] = True
    if node.skipped or plan.options.reboot is Reboot.NEVER:
        row["reboot"] = "no"
    elif plan.options.reboot is Reboot.ALWAYS or node.packages.reboot_needed:
        row["reboot"] = "yes"
    elif node.packages.reboot_likely:
        row["reboot"] = "likely"
    if node.skipped:
        row["skipped"] = _remark_row(node.skipped)
        return row
    for guest in node.guests:
        entry = GuestRow(vmid=guest.vmid, ha=guest.by_ha, fate="moves")
        if guest.target and not guest.overloads:
            entry["target"], entry["copied"] = guest.target, guest.copied
            if guest.is_container:
                entry["restarts"] = True
        else:
            stays = plan.options.reboot is Reboot.NEVER and not guest.overloads
            entry["fate"] = (
                "shutdown" if guest.vmid in plan.may_stop(node) else "stays" if stays else "blocks"
            )
            entry["reason"] = guest.reason
        row["guests"].append(entry)
    return row
