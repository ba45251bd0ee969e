"""API methods that give orders to the HA manager.

An order moves or stops a resource, switches a node's maintenance mode, or disarms or arms HA.
"""

from __future__ import annotations

from typing import Literal, NotRequired, TypedDict

from pydantic import Field

from kvorum.api.declaration import Boolean, Command, Context, NodeName, NoParameters, Parameters, method
from kvorum.cluster.rename.under_way import running_rename
from kvorum.core.error_codes import CodedWarning, ErrorCode
from kvorum.core.errors import Conflict, check_node
from kvorum.ha.manager.orders import ArmOrder, MaintenanceOrder, ResourceOrder
from kvorum.ha.methods.models import CHANGE, ResourcePath, resolved
from kvorum.ha.model import Disarm, Move, Request, State, Stop, vmid_of
from kvorum.ha.outlook.prospects import Prospects
from kvorum.ha.requests.moves import ask_to_move
from kvorum.ha.settings import config
from kvorum.ha.settings.changes import queue_order, read, require_armed
from kvorum.ha.status.reports import require_daemons

_PATH = "/cluster/ha/resources/{sid}"


class Target(ResourcePath):
    node: NodeName = Field(description="The node that the guest moves to.")


class StopParameters(ResourcePath):
    timeout: int = Field(
        ge=0,
        description=(
            "How long the guest has to shut down before it is stopped, in seconds. 0: stop it at once."
        ),
    )


class Maintenance(Parameters):
    node: NodeName = Field(description="The node that enters or leaves maintenance mode.")
    enable: Boolean = Field(
        description=(
            "Enable maintenance mode, which moves the started HA guests off the node (1), or disable it, "
            "which lets them return (0)."
        )
    )


class DisarmParameters(Parameters):
    resource_mode: Literal["freeze", "ignore"] = Field(
        alias="resource-mode",
        description=(
            "While HA is disarmed, its guests either stay as they are (freeze), or can be started, stopped "
            "and moved by hand (ignore)."
        ),
    )


class Blocking(TypedDict):
    """A resource that keeps another one from moving."""

    sid: str
    cause: str


Moving = TypedDict(
    "Moving",
    {
        "sid": str,
        "requested-node": str,
        "comigrated-resources": NotRequired[list[str]],
        "blocking-resources": NotRequired[list[Blocking]],
    },
)


@method(
    "POST", f"{_PATH}/migrate", permission=CHANGE, protected=True,
    commands=(
        Command("ha-manager crm-command migrate", "sid", "node",
                aliases=("ha-manager migrate",)),
    ),
)  # fmt: skip
async def migrate(ctx: Context, p: Target) -> Moving:
    """Ask HA to migrate a guest to another node. A VM keeps running, and a container restarts.
    If a rule keeps the guest together with other guests, they all move. If a rule keeps the guest apart from
    a guest on the target node, nothing moves, and the answer names the blocking guest.
    """
    return await _move(ctx, p, State.MIGRATE)


@method(
    "POST", f"{_PATH}/relocate", permission=CHANGE, protected=True,
    commands=(
        Command("ha-manager crm-command relocate", "sid", "node",
                aliases=("ha-manager relocate",)),
    ),
)  # fmt: skip
async def relocate(ctx: Context, p: Target) -> Moving:
    """Ask HA to stop a guest, move it to another node and start it there. If a rule keeps the guest together
    with other guests, they all move. If a rule keeps the guest apart from a guest on the target node, nothing
    moves, and the answer names the blocking guest.
    """
    return await _move(ctx, p, State.RELOCATE)


@method(
    "POST", "/kvorum/cluster/ha/resources/{sid}/stop", permission=CHANGE, protected=True,
    commands=(Command("ha-manager crm-command stop", "sid", "timeout"),),
)  # fmt: skip
async def stop(ctx: Context, p: StopParameters) -> None:
    """Ask HA to shut a guest down and keep it off. Its requested state becomes 'stopped'."""
    sid = _obeying(ctx, p.sid)
    require_daemons(ctx.store)
    require_armed(ctx.store, f"stop {sid}")
    await queue_order(ctx.store, ResourceOrder(sid, Stop(p.timeout)), who=ctx.identity.name)


@method(
    "POST", "/kvorum/cluster/ha/maintenance", permission=CHANGE, protected=True,
    commands=(
        Command("ha-manager crm-command node-maintenance enable", "node", fixed={"enable": "1"}),
        Command("ha-manager crm-command node-maintenance disable", "node", fixed={"enable": "0"}),
    ),
)  # fmt: skip
async def maintenance(ctx: Context, p: Maintenance) -> None:
    """Enable or disable a node's maintenance mode. HA moves the node's started HA guests to other nodes for
    the maintenance, and moves them back when the maintenance ends. Stopped guests stay on the node, and
    so do guests that can't migrate.
    """
    check_node(p.node, ctx.store.membership.nodes)
    require_daemons(ctx.store)
    if p.enable:
        require_armed(ctx.store, f"begin the maintenance of node '{p.node}'")
        ctx.warnings.extend(_staying(ctx.service(Prospects), p.node))
        ctx.warnings.extend(_changing_vendor(ctx.service(Prospects), p.node))
    await queue_order(ctx.store, MaintenanceOrder(p.node, p.enable), who=ctx.identity.name)


@method(
    "POST", "/cluster/ha/status/disarm-ha", permission=CHANGE, protected=True,
    commands=(Command("ha-manager crm-command disarm-ha", "resource-mode"),),
)  # fmt: skip
async def disarm(ctx: Context, p: DisarmParameters) -> None:
    """Disarm HA in the whole cluster. HA then recovers and pauses no guest, and resets no node."""
    require_daemons(ctx.store)
    await queue_order(ctx.store, ArmOrder(Disarm(freeze=p.resource_mode == "freeze")), who=ctx.identity.name)


@method(
    "POST", "/cluster/ha/status/arm-ha", permission=CHANGE, protected=True,
    commands=(Command("ha-manager crm-command arm-ha"),),
)  # fmt: skip
async def arm(ctx: Context, p: NoParameters) -> None:
    """Arm HA again after it was disarmed, so that it recovers the guests of failed nodes. Refused while a
    node is being renamed.
    """
    require_daemons(ctx.store)
    if (rename := running_rename(ctx.store)) is not None:
        raise Conflict(
            f"Can't arm HA while node '{rename.node}' is being renamed to '{rename.id}'; try again when the "
            "renaming has ended."
        )
    await queue_order(ctx.store, ArmOrder(None), who=ctx.identity.name)


def _obeying(ctx: Context, name: str) -> str:
    """Returns a resource's id. Raises ``KvorumError`` if it is unknown, or if HA would drop its orders."""
    sid, file = resolved(ctx.store, name), read(ctx.store).resources
    file.find(sid)
    if (resource := config.resources(file).entries.get(sid)) and resource.request is Request.IGNORED:
        raise Conflict(
            f"HA ignores {sid}. Act on the guest directly, or run: ha-manager set {sid} --state started"
        )
    return sid


def _staying(prospects: Prospects, node: str) -> list[str]:
    """Returns a warning for each started guest that a maintenance won't move off the node."""
    return [
        CodedWarning(
            f"{sid} stays on {node}. {reason}",
            ErrorCode.HA_STAYS_ON_NODE.cause(vmid=vmid_of(sid), node=node, reason=reason),
        )
        for outlook in prospects.outlooks()
        if outlook.node == node
        for sid in sorted({*outlook.shortages, *outlook.immovable, *outlook.last_resorts})
        if (reason := outlook.stays(sid))
    ]


def _changing_vendor(prospects: Prospects, node: str) -> list[str]:
    return [
        f"{sid} migrates to {outlook.target(sid)}, whose processor has another vendor. Restart it there if "
        "it hangs."
        for outlook in prospects.outlooks()
        if outlook.node == node
        for sid in sorted(outlook.changes_vendor)
        if not outlook.stays(sid)
    ]


async def _move(ctx: Context, p: Target, state: State) -> Moving:
    """Ask HA to move a resource to the node ``p.node``.

    If a rule keeps the resource together with other resources, these move too, and the answer lists them. If
    a rule keeps the resource apart from resources on that node, nothing moves, and the answer lists the
    blocking resources.
    """
    check_node(p.node, ctx.store.membership.nodes)
    sid = _obeying(ctx, p.sid)
    require_daemons(ctx.store)
    require_armed(ctx.store, f"move {sid}")
    affected = await ask_to_move(ctx.store, sid, Move(state, p.node), who=ctx.identity.name)
    if affected.caution:
        ctx.warnings.append(affected.caution)
    answer = Moving({"sid": sid, "requested-node": p.node})
    if affected.blocking:
        answer["blocking-resources"] = [
            Blocking(sid=other, cause="resource-affinity") for other in affected.blocking
        ]
    elif affected.companions:
        answer["comigrated-resources"] = list(affected.companions)
    return answer
