"""The API methods that plan and run a self-test."""

from __future__ import annotations

from typing import TypedDict

import msgspec
from pydantic import Field

from kvorum.api.declaration import (
    Command,
    Context,
    NodeName,
    NodeOnly,
    Parameters,
    RootOnly,
    TaskLog,
    Where,
    Work,
    method,
)
from kvorum.core.errors import KvorumError, ParameterError, check_node
from kvorum.core.guest_types import named
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.ha.daemons.fence_agents import devices_of
from kvorum.replication.records.config import jobs
from kvorum.workflows.selftest import steps, task
from kvorum.workflows.selftest.agent import Agent
from kvorum.workflows.selftest.drill import find_obstacles, outage_s
from kvorum.workflows.selftest.report import Mode

_PATH = "/kvorum/cluster/selftest"


class PlanParameters(Parameters):
    drill: NodeName | None = Field(
        None, description="Let this node's watchdog reset it, and measure the failover."
    )
    pull_plug: NodeName | None = Field(
        None,
        alias="pull-plug",
        description="Ask you to cut this node's power. Measure the failover, and what its disks have lost.",
    )
    outage: NodeName | None = Field(
        None,
        description="Cut this node off its networks for about 45 s. It must pause its HA guests instead of "
        "being reset.",
    )


class StartParameters(PlanParameters):
    confirm: NodeName | None = Field(
        None, description="The name of the node that is to fail, once more. A terminal asks for it."
    )


class StepParameters(Parameters):
    node: NodeName
    step: str = Field(max_length=1 << 18, description="The step, as JSON.")


class SelfTestPlan(TypedDict):
    """Whether a node may fail for a test. ``text`` says what will happen."""

    obstacles: list[str]
    leaving_sync: list[int]
    text: str


@method("GET", f"{_PATH}/plan", permission=RootOnly(), protected=True)
async def plan(ctx: Context, p: PlanParameters) -> SelfTestPlan:
    """Get the reasons against a drill, a power cut or an outage, and the VMs that would leave sync."""
    mode, node = _chosen(ctx, p)
    if not node:
        return {"obstacles": [], "leaving_sync": [], "text": "The self-test works only on its own VMs."}
    synchronous = (
        job for job in jobs(ctx.store).values() if job.is_sync and not (job.disabled or job.removing)
    )
    vmids = sorted({job.vmid for job in synchronous if job.target == node})
    text = f"Node {node} will {'be reset' if mode == 'drill' else 'lose its power'} without a shutdown."
    if mode == "outage":
        text = (
            f"Node {node} will lose its networks for {outage_s(ctx.store, node)} s, except for SSH. "
            "If it fails to pause its test VMs, its watchdog resets it without a shutdown."
        )
    elif devices := ", ".join(each.id for level in devices_of(ctx.store, node) for each in level):
        text += f" HA will also use its fence devices ({devices}); check that they switch no other machine."
    if vmids:
        text += f" {named(vmids, ())} will pause for some seconds, and leave sync until {node} is back."
    return {"obstacles": await find_obstacles(ctx, mode, node), "leaving_sync": vmids, "text": text}


@method(
    "POST", _PATH, permission=RootOnly(), protected=True, task=True, commands=(Command("pvecm selftest"),)
)
async def start(ctx: Context, p: StartParameters) -> Work:
    """Test the nodes, their network and their storages with throwaway VMs, and print one table.
    Without 'drill', 'pull-plug' and 'outage', the test disturbs nothing. The task fails if a check fails.
    """
    mode, node = _chosen(ctx, p)
    if p.confirm and not node:
        raise ParameterError({"confirm": "needs 'drill', 'pull-plug' or 'outage'"})
    ctx.service(GuestManager).gate.check_quorum()
    task.check_idle(ctx.store)
    planned = await plan(ctx, p)
    if planned["obstacles"]:
        raise KvorumError(" ".join(planned["obstacles"]))
    if node and p.confirm != node:
        raise ParameterError({"confirm": f"{planned['text']} Confirm that with --confirm {node}"})

    async def run(log: TaskLog) -> None:
        log.line(planned["text"])
        await task.run(ctx, mode, node, log)

    return Work("selftest", "", run)


@method("POST", steps.PATH, permission=NodeOnly(), where=Where.NODE, protected=True)
async def take_step(ctx: Context, p: StepParameters) -> str:
    """Take one step of a self-test on a node, and get the answer as JSON."""
    try:
        step = msgspec.json.decode(p.step, type=steps.Step)
    except msgspec.MsgspecError as error:
        raise ParameterError({"step": f"node '{p.node}' does not know this step: {error}"}) from None
    return msgspec.json.encode(await ctx.service(Agent).take(step)).decode()


def _chosen(ctx: Context, p: PlanParameters) -> tuple[Mode, str]:
    options: dict[Mode, str | None] = {"drill": p.drill, "pull-plug": p.pull_plug, "outage": p.outage}
    if not (given := [(mode, node) for mode, node in options.items() if node]):
        return "default", ""
    mode, node = given[0]
    if len(given) > 1:
        raise ParameterError({given[1][0]: f"can't be combined with '{mode}'; run one after the other"})
    check_node(node, ctx.store.membership.nodes or (ctx.store.node,), mode)
    return mode, node
