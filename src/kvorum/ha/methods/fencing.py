"""API methods for fence devices, which switch lost nodes off so that their guests can start elsewhere."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Mapping
from typing import TypedDict

from pydantic import Field

from kvorum.api.declaration import (
    Boolean,
    Command,
    Context,
    NodeName,
    NoParameters,
    Parameters,
    RootOnly,
    method,
)
from kvorum.api.declaration.result_schema import Marked
from kvorum.cluster.status.current import present_shape
from kvorum.core.errors import KvorumError, ParameterError, check_node
from kvorum.ha.daemons.fence_agents import (
    MissingAgent,
    check_power_switch,
    devices_of,
    power_state,
    secret_path,
)
from kvorum.ha.fencing.fence_devices import (
    AGENT_NAME,
    MAX_TIMEOUT_S,
    TIMEOUT_S,
    FenceDevice,
    is_secret,
    join_options,
    split_option,
    split_options,
)
from kvorum.ha.manager.orders import OffOrder
from kvorum.ha.methods.models import AUDIT, CHANGE, ConfigId, OneLine, Row, row, settings
from kvorum.ha.model import State
from kvorum.ha.outlook.node_loss import has_majority
from kvorum.ha.settings.changes import queue_order, read_file, read_status, require_armed
from kvorum.ha.settings.config import FENCING, HaFile, fence_devices
from kvorum.ha.status.reports import require_daemons
from kvorum.replication.copies import off_nodes
from kvorum.store import (
    Edit,
    Store,
    edit_files,
)

_PATH = "/kvorum/cluster/ha/fence-devices"
_SETTINGS = ("node", "agent", "options", "level", "timeout", "required", "comment")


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
        description=(
            "The fence agent's options, such as ip=192.0.2.1,username=admin,plug=1,2. Well-known secrets "
            "among them, such as api_token, are stored where only root can read them."
        ),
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
    secret: list[str] | None = Field(
        None,
        max_length=32,
        description=(
            "A secret option of the fence agent, such as snmp_priv_passwd=VALUE. It is stored where only "
            "root can read it. An empty value removes the secret."
        ),
    )
    timeout: int | None = Field(
        None,
        ge=0,
        le=MAX_TIMEOUT_S,
        description=(
            f"The seconds after which HA gives up on the fence agent. Default (0): {TIMEOUT_S}, or more if "
            "the agent's options ask for a longer wait."
        ),
    )
    required: Boolean | None = Field(
        None,
        description=(
            "Don't rely on the watchdog of the device's node: its guests start elsewhere only after a fence "
            "agent has switched it off. Set this for nodes that are VMs."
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
    power: str
    """The node's power state, ``on`` or ``off``."""


@method("GET", _PATH, permission=AUDIT, commands=(Command("ha-manager fence-list", output="table"),))
async def devices(ctx: Context, p: NoParameters) -> list[Marked[Row]]:
    """List the fence devices, with which HA switches lost nodes off."""
    rows = [row(s, device=s.id) for s in read_file(ctx.store, FENCING).file.sections if s.id]
    for entry in rows:
        with contextlib.suppress(ValueError):  # a secret can be in the file if it was edited by hand
            options = split_options(str(entry.get("options", "")))
            if any(map(is_secret, options)):
                entry["options"] = join_options({k: v for k, v in options.items() if not is_secret(k)})
    return rows


@method(
    "PUT", f"{_PATH}/{{device}}", permission=RootOnly(), protected=True,
    commands=(Command("ha-manager fence-set", "device"),),
)  # fmt: skip
async def set_device(ctx: Context, p: Device) -> None:
    """Add or change a fence device, with which HA switches a lost node off."""
    store, given = ctx.store, settings(p, *_SETTINGS)
    emptied = [name for name in ("options", "comment", "timeout", "required") if getattr(p, name) in ("", 0)]
    given = {name: value for name, value in given.items() if name not in emptied}
    if p.node is not None:
        check_node(p.node, store.membership.nodes)
    new_secrets = _given_secrets(p)
    await _check_device(store, p)

    def change(edit: Edit) -> None:
        file, options, deleted = HaFile.parse(FENCING, edit.text(FENCING)), dict(given), list(emptied)
        old = next((section for section in file.file.sections if section.id == p.device), None)
        text = old.options.get("options", "") if old is not None and p.options is None else p.options or ""
        public, hidden = _without_secrets(text)
        if hidden and public:
            options["options"] = public
        elif hidden:
            options.pop("options", None)
            deleted.append("options")
        if old is not None:
            new = file.changed(p.device, options, deleted)
        elif missing := [name for name in ("node", "agent") if name not in options]:
            raise ParameterError(dict.fromkeys(missing, "it is required for a new device"))
        else:
            new = file.added("device", p.device, options)
        edit.write(FENCING, new.render())
        if hidden or new_secrets:
            path = secret_path(p.device)
            edit.write(path, _with_secrets(edit.text(path), {**hidden, **new_secrets}))

    await edit_files(store, change, who=ctx.identity.name)


async def _check_device(store: Store, p: Device) -> None:
    """Refuse an agent that is no power switch, and options that can't be parsed."""
    try:
        options = split_options(p.options or "")
    except ValueError as error:
        raise KvorumError(f"{p.device}: options: {error}") from None
    if p.agent is not None and AGENT_NAME.fullmatch(p.agent):
        # An agent may be installed later. The list of problems names it until then.
        with contextlib.suppress(MissingAgent):
            await check_power_switch(p.agent, options)


def _given_secrets(p: Device) -> dict[str, str | None]:
    """Returns the secrets to set. ``None`` stands for a secret to remove."""
    if p.password is not None and not p.password.isprintable():
        raise ParameterError({"password": "it contains control characters"})
    try:
        secrets = {key: value or None for key, value in map(split_option, p.secret or ())}
    except ValueError:
        raise ParameterError({"secret": "write NAME=VALUE in one line, such as api_token=abc"}) from None
    return secrets if p.password is None else secrets | {"password": p.password}


def _without_secrets(text: str) -> tuple[str, dict[str, str]]:
    """Returns an agent's options without the well-known secrets, and these secrets."""
    try:
        options = split_options(text)
    except ValueError:
        return text, {}
    secrets = {key: value for key, value in options.items() if is_secret(key)}
    return join_options({key: value for key, value in options.items() if key not in secrets}), secrets


def _with_secrets(text: str, changes: Mapping[str, str | None]) -> str:
    """Returns the text of a device's file of secrets with some secrets set. ``None`` removes a secret."""
    secrets = {**dict(line.partition("=")[::2] for line in text.splitlines() if "=" in line), **changes}
    return "".join(f"{key}={value}\n" for key, value in secrets.items() if value is not None)


@method(
    "DELETE", f"{_PATH}/{{device}}", permission=RootOnly(), protected=True,
    commands=(Command("ha-manager fence-remove", "device"),),
)  # fmt: skip
async def remove_device(ctx: Context, p: DevicePath) -> None:
    """Remove a fence device and its stored secrets."""

    def change(edit: Edit) -> None:
        edit.write(FENCING, HaFile.parse(FENCING, edit.text(FENCING)).removed(p.device).render())
        edit.delete(secret_path(p.device))

    await edit_files(ctx.store, change, who=ctx.identity.name)


@method(
    "POST", "/kvorum/cluster/ha/fence-test", permission=CHANGE, protected=True,
    commands=(Command("ha-manager fence-test", "node", output="table"),),
)  # fmt: skip
async def test_node(ctx: Context, p: TestedNode) -> list[Tested]:
    """Test a node's fence devices by reading the node's power state. The node is not switched on or off.
    The test fails if a device fails.
    """
    store = ctx.store
    node_devices = [device for level in devices_of(store, p.node) for device in level]
    problems = [str(problem) for problem in fence_devices(read_file(store, FENCING)).problems]
    if not node_devices:
        raise KvorumError(
            " ".join([f"Node '{p.node}' has no fence device: see 'ha-manager fence-set'.", *problems])
        )

    async def test_device(device: FenceDevice) -> Tested | str:
        try:
            power = await power_state(store, device)
        except KvorumError as error:
            return f"Fence device '{device.id}' has failed its test: {error}"
        return Tested(device=device.id, agent=device.agent, level=device.level, power=power)

    results = await asyncio.gather(*map(test_device, node_devices))
    if failures := [each for each in results if isinstance(each, str)]:
        raise KvorumError("\n".join(failures))
    return [each for each in results if not isinstance(each, str)]


@method(
    "POST", "/kvorum/cluster/ha/fence-confirm", permission=CHANGE, protected=True,
    commands=(Command("ha-manager fence-confirm", "node"),),
)  # fmt: skip
async def confirm_off(ctx: Context, p: LostNode) -> None:
    """Tell HA that a lost node is off. HA then starts all of that node's guests elsewhere.
    'qm start' may then use the replica of a VM whose configuration was moved away from that node.

    If the node is in fact still running, each guest will run on two nodes at once and corrupt its disks.
    """
    require_daemons(ctx.store)
    check_node(p.node, ctx.store.membership.nodes)
    if ctx.store.membership.is_online(p.node):
        raise KvorumError(f"Node '{p.node}' is online. Only a lost node can be confirmed to be off.")
    statuses = read_status(ctx.store).resources.values()
    if not statuses and (record := off_nodes.writes(ctx.store, p.node, whole=True, guests=())):
        await ctx.store.transact(record, who=ctx.identity.name)  # an idle manager can't tell who is lost
    if not any(status.node == p.node and status.state is State.FENCE for status in statuses):
        # A disarmed HA starts no new fencing.
        require_armed(ctx.store, f"confirm that node '{p.node}' is off")
    await queue_order(ctx.store, OffOrder(p.node), who=ctx.identity.name)
    if statuses and not has_majority((await present_shape(ctx.store))[0], without={p.node}):
        ctx.warnings.append(
            "HA starts no guest, because the online nodes have no majority of all votes; take a guest out "
            "of HA with 'ha-manager remove', and start it from its timeline"
        )
