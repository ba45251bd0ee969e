"""The API methods that shut the whole cluster down."""

from __future__ import annotations

from pydantic import Field

from kvorum.api.declaration import (
    Command,
    Context,
    LoggedIn,
    NodeOnly,
    Parameters,
    Peers,
    TaskLog,
    TextList,
    Where,
    Work,
    method,
)
from kvorum.api.tasks import TaskRunner
from kvorum.core.errors import KvorumError, NoQuorum
from kvorum.core.reconciler import until
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.lifecycle.ordered import SHUTDOWN_TIMEOUT_S, shut_down_in_order
from kvorum.guests.model.gate import Origin
from kvorum.ha import closing
from kvorum.ha.daemons.node_shutdown import NodeShutdown
from kvorum.node.cluster_shutdown import OFF_PATH, STEP_PATH, ClusterShutdown, Step
from kvorum.node.methods.models import NodePath
from kvorum.node.services import ServiceControl
from kvorum.store import Store

_BY_HAND = "Run 'shutdown -h now' on each node instead."
PAUSE_S = 10.0
"""How long a node waits for the published value that pauses HA."""


class Shutdown(Parameters):
    timeout: int = Field(
        SHUTDOWN_TIMEOUT_S,
        ge=0,
        le=7200,
        description=(
            "The seconds that a guest has to shut down before it is stopped. The value 'down' in a guest's "
            "'startup' setting takes precedence."
        ),
    )


class StepParameters(NodePath, Shutdown):
    step: Step = Field(description="What the node does.")
    user: str = Field(description="The user or API token that the node's task belongs to.")
    vms: TextList = Field((), description="For the step 'guests': the guests to shut down.")


@method(
    "POST", "/kvorum/cluster/shutdown", permission=LoggedIn(), protected=True, task=True,
    commands=(Command("pvecm shutdown"),),
)  # fmt: skip
async def shut_cluster_down(ctx: Context, p: Shutdown) -> Work:
    """Shut down all guests and power off all nodes, this node last. Needs Sys.PowerMgmt on every node.

    The guests shut down in reverse start order, and are then replicated once more. When the nodes are on
    again, HA starts its guests by itself.
    """
    store = ctx.store
    for node in store.membership.nodes:
        ctx.require(f"/nodes/{node}", "Sys.PowerMgmt")
    if not store.membership.quorate:
        raise NoQuorum(f"The cluster has no quorum, so this node can't shut the others down. {_BY_HAND}")
    shutdown = ClusterShutdown(store, ctx.service(Peers), ctx.identity.name, p.timeout)
    return Work("clustershutdown", "", shutdown.run)


@method("POST", STEP_PATH, permission=NodeOnly(), where=Where.NODE, protected=True)
async def start_step(ctx: Context, p: StepParameters) -> str:
    """Start the task for this node's next step in the cluster's shutdown, and return its UPID."""
    manager, shutdown = ctx.service(GuestManager), ctx.service(NodeShutdown)

    async def run(log: TaskLog) -> None:
        await _wait_for_pause(ctx.store)
        await shutdown.begin(log)
        if p.step is not Step.BEGIN:
            running = [guest.vmid for guest in manager.all_running() if not guest.is_incoming]
            vmids = [vmid for vmid in running if p.step is Step.FINISH or str(vmid) in p.vms]
            workers = max(1, len(vmids))
            await shut_down_in_order(manager, vmids, Origin.HOST, p.user, log, workers, timeout_s=p.timeout)
        if p.step is Step.FINISH:
            await shutdown.replicate(log)

    return ctx.service(TaskRunner).start(Work("stopall", "", run), p.user)


@method("POST", OFF_PATH, permission=NodeOnly(), where=Where.NODE, protected=True)
async def switch_off(ctx: Context, p: NodePath) -> None:
    """Power this node off, as the last step in the cluster's shutdown."""
    await ctx.service(ServiceControl).power("poweroff.target")


async def _wait_for_pause(store: Store) -> None:
    """Wait until HA on this node is paused, so that it restarts no guest. Raises ``KvorumError``."""
    on = [store.on_published(closing.CLUSTER_KEY)]
    try:
        await until(lambda: closing.cluster_closers(store), on=on, within_s=PAUSE_S)
    except TimeoutError:
        raise KvorumError("No task is shutting the cluster down.") from None
