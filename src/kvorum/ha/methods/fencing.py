"""API methods for fence devices, which switch lost nodes off so that their guests can start elsewhere."""

from __future__ import annotations

import asyncio
from typing import NotRequired, TypedDict

from pydantic import Field

from kvorum.core.errors import KvorumError, ParameterError, check_node
from kvorum.ha.changes import queue_order, read_file, read_status, require_armed
from kvorum.ha.config import FENCING, fence_devices
from kvorum.ha.daemons.fence_agents import devices_of, power_state, secret_path
from kvorum.ha.fence_devices import FenceDevice
from kvorum.ha.methods.models import AUDIT, CHANGE, ConfigId, OneLine, Row, row, settings
from kvorum.ha.model import State
from kvorum.ha.orders import OffOrder
from kvorum.ha.reports import require_daemons
from kvorum.interface import Command, Context, NodeName, NoParameters, Parameters, RootOnly, method
from kvorum.store import Delete, Expect, Operation, Write, transact_with_retry

_PATH = "/kvorum/cluster/ha/fence-devices"
_SETTINGS = ("node", "agent", "options", "level", "comment")


class DevicePath(Parameters):
    device: ConfigId = Field(description="The name that identifies the fence device in ha/fence.cfg.")


class Device(DevicePath):
    node: NodeName | None = Field(
        None, description="The node that the device switches off. Required for a new device."
    )
    agent: str | None = Field(
        None,
        max_length=64,
        description="The program that operates the device, such as fence_ipmilan. Required for a new device.",
    )
    options: OneLine | None = Field(
        None,
        max_length=4096,
        description="The fence agent's options, such as ip=192.0.2.1,username=admin.",
    )
    level: int | None = Field(
        None,
        ge=1,
        le=9,
        description=(
            "The order in which HA tries a node's devices, lowest level first. All devices of a level must "
            "succeed. Default: 1."
        ),
    )
    password: str | None = Field(
        None,
        max_length=4096,
        description=(
            "The password with which the fence agent logs in to the device. It is stored where only root "
            "can read it."
        ),
    )
    comment: OneLine | None = Field(
        None, max_length=4096, description="A note for administrators, in one line."
    )


class TestedNode(Parameters):
    node: NodeName = Field(description="The node whose fence devices are tested.")


class LostNode(Parameters):
    node: NodeName = Field(description="The lost node, which must be off.")


class Tested(TypedDict):
    """The result of asking one fence device for a node's power state."""

    device: str
    agent: str
    level: int
    power: NotRequired[str]
    """The node's power state, ``on`` or ``off``. Missing if the test failed."""
    error: NotRequired[str]


@method("GET", _PATH, permission=AUDIT, commands=(Command("ha-manager fence-list", output="table"),))
async def devices(ctx: Context, p: NoParameters) -> list[Row]:
    """List the fence devices, with which HA switches lost nodes off."""
    return [
        row(section, device=section.id)
        for section in read_file(ctx.store, FENCING).file.sections
        if section.id
    ]


@method(
    "PUT", f"{_PATH}/{{device}}", permission=RootOnly(), protected=True,
    commands=(Command("ha-manager fence-set", "device"),),
)  # fmt: skip
async def set_device(ctx: Context, p: Device) -> None:
    """Add or change a fence device, with which HA switches a lost node off."""
    store, options = ctx.store, settings(p, *_SETTINGS)
    emptied = [name for name, value in (("options", p.options), ("comment", p.comment)) if value == ""]
    if p.node is not None:
        check_node(p.node, store.membership.nodes)
    if p.password is not None and not p.password.isprintable():
        raise ParameterError({"password": "it contains control characters"})

    def plan() -> tuple[list[Operation], list[Expect], None]:
        file = read_file(store, FENCING)
        exists = any(section.id == p.device for section in file.file.sections)
        if exists:
            new = file.changed(p.device, options, emptied)
        elif missing := [name for name in ("node", "agent") if name not in options]:
            raise ParameterError(dict.fromkeys(missing, "it is required for a new device"))
        else:
            new = file.added("device", p.device, options)
        operations: list[Operation] = [Write.of(FENCING, new.render())]
        if p.password is not None:
            operations.append(Write.of(secret_path(p.device), f"password={p.password}\n"))
        return operations, [Expect.as_read(FENCING, store.read(FENCING))], None

    await transact_with_retry(store, plan, who=ctx.identity.name)


@method(
    "DELETE", f"{_PATH}/{{device}}", permission=RootOnly(), protected=True,
    commands=(Command("ha-manager fence-remove", "device"),),
)  # fmt: skip
async def remove_device(ctx: Context, p: DevicePath) -> None:
    """Remove a fence device and its stored password."""
    store = ctx.store

    def plan() -> tuple[list[Operation], list[Expect], None]:
        new = read_file(store, FENCING).removed(p.device)
        operations: list[Operation] = [Write.of(FENCING, new.render())]
        if store.read(secret_path(p.device)) is not None:
            operations.append(Delete(secret_path(p.device)))
        return operations, [Expect.as_read(FENCING, store.read(FENCING))], None

    await transact_with_retry(store, plan, who=ctx.identity.name)


@method(
    "POST", "/kvorum/cluster/ha/fence-test", permission=CHANGE, protected=True,
    commands=(Command("ha-manager fence-test", "node", output="table"),),
)  # fmt: skip
async def test_node(ctx: Context, p: TestedNode) -> list[Tested]:
    """Test a node's fence devices by reading the node's power state. The node is not switched on or off."""
    store = ctx.store
    node_devices = [device for level in devices_of(store, p.node) for device in level]
    problems = [str(problem) for problem in fence_devices(read_file(store, FENCING)).problems]
    if not node_devices:
        raise KvorumError(
            " ".join([f"Node '{p.node}' has no fence device: see 'ha-manager fence-set'.", *problems])
        )

    async def test_device(device: FenceDevice) -> Tested:
        result = Tested(device=device.id, agent=device.agent, level=device.level)
        try:
            result["power"] = await power_state(store, device)
        except KvorumError as error:
            result["error"] = str(error)
        return result

    return list(await asyncio.gather(*map(test_device, node_devices)))


@method(
    "POST", "/kvorum/cluster/ha/fence-confirm", permission=CHANGE, protected=True,
    commands=(Command("ha-manager fence-confirm", "node"),),
)  # fmt: skip
async def confirm_off(ctx: Context, p: LostNode) -> None:
    """Tell HA that a lost node is off. HA then starts all of that node's guests elsewhere.

    If the node is in fact still running, each guest will run on two nodes at once and corrupt its disks.
    """
    require_daemons(ctx.store)
    check_node(p.node, ctx.store.membership.nodes)
    if ctx.store.membership.is_online(p.node):
        raise KvorumError(f"Node '{p.node}' is online. Only a lost node can be confirmed to be off.")
    statuses = read_status(ctx.store).resources.values()
    if not any(status.node == p.node and status.state is State.FENCE for status in statuses):
        # A disarmed HA starts no new fencing.
        require_armed(ctx.store, f"confirm that node '{p.node}' is off")
    await queue_order(ctx.store, OffOrder(p.node), who=ctx.identity.name)
