"""The API methods that show and change a node's network interfaces.

A change is first written to /etc/network/interfaces.new, where it is pending. It only affects the network
when ``reload`` applies it.
"""

from __future__ import annotations

import asyncio
import os
import re
from collections.abc import Collection
from typing import Annotated, Literal

from pydantic import AfterValidator, Field

from kvorum.api.access import objects, read_users, rights_on
from kvorum.api.declaration import (
    Beside,
    Boolean,
    Command,
    Context,
    Fields,
    Identity,
    LoggedIn,
    Page,
    SchemaPattern,
    TaskLog,
    TextList,
    Where,
    Work,
    method,
)
from kvorum.cluster.fencing import Fencing
from kvorum.core import durable
from kvorum.core.dependents import Affects, SubjectType
from kvorum.core.errors import Conflict, ParameterError
from kvorum.core.host_files import HostFiles
from kvorum.core.stored_secrets import MASK
from kvorum.core.task_lines import result
from kvorum.host_network import (
    bridge as network_bridge,
)
from kvorum.host_network import (
    config as network_config,
)
from kvorum.host_network import (
    kernel as network,
)
from kvorum.host_network import (
    rollback as network_rollback,
)
from kvorum.host_network.apply import CURRENT, PENDING, NetworkChange
from kvorum.host_network.host import NetworkHost
from kvorum.host_network.interfaces import Interfaces, InterfacesError
from kvorum.host_network.managers import NETWORK, PROFILE
from kvorum.host_network.rules import NAME_MAX, check, check_unused, member_devices, options_of
from kvorum.host_network.sources import Sourced, refuse_sourced, sourced, with_sourced
from kvorum.host_network.steps import Running, interrupted
from kvorum.node import network_problems
from kvorum.node.methods.models import AUDIT, MODIFY, NodePath, Row
from kvorum.store.corosync.configuration import Configuration

Type = Literal[
    "bridge", "bond", "eth", "alias", "vlan", "fabric", "OVSBridge", "OVSBond", "OVSPort", "OVSIntPort",
    "vnet", "unknown",
]  # fmt: skip
BondMode = Literal[
    "balance-rr", "active-backup", "balance-xor", "broadcast", "802.3ad", "balance-tlb", "balance-alb",
    "balance-slb", "lacp-balance-slb", "lacp-balance-tcp",
]  # fmt: skip


def _printable(text: str) -> str:
    if any(not c.isprintable() for c in text):
        raise ValueError("contains a control character or a line break")
    return text


def _interface(text: str) -> str:
    """Validate an interface name, which may include an alias number (``eth0:1``) or VLAN tag (``eth0.5``)."""
    allowed = "abcdefghijklmnopqrstuvwxyz0123456789_.:-"
    if not text[:1].isalpha() or any(c not in allowed for c in text.lower()):
        raise ValueError(
            f"'{text}' is not the name of an interface; start with a letter, then use letters, digits, _ "
            ". : -"
        )
    return text


def _bridge_name(text: str) -> str:
    if not re.fullmatch(_BRIDGE_NAME, text):
        raise ValueError(
            f"'{text}' is not a name for a bridge; start with a letter, then use letters, digits, _"
        )
    return text


_BRIDGE_NAME = r"[A-Za-z][A-Za-z0-9_]*"
BridgeName = Annotated[
    str, Field(min_length=2, max_length=NAME_MAX), AfterValidator(_bridge_name), SchemaPattern(_BRIDGE_NAME)
]
Line = Annotated[str, AfterValidator(_printable), SchemaPattern(r"[^\x00-\x1f\x7f]*")]
Iface = Annotated[
    str,
    Field(min_length=2, max_length=20),
    AfterValidator(_interface),
    SchemaPattern(r"[A-Za-z][A-Za-z0-9_.:-]*"),
]


class NetworkFilter(NodePath):
    type: (
        Literal[
            "bridge",
            "bond",
            "eth",
            "alias",
            "vlan",
            "fabric",
            "OVSBridge",
            "OVSBond",
            "OVSPort",
            "OVSIntPort",
            "vnet",
            "any_bridge",
            "any_local_bridge",
            "include_sdn",
        ]
        | None
    ) = Field(
        None,
        description=(
            "List only interfaces of this type. 'any_local_bridge' matches Linux and OVS bridges, and "
            "'any_bridge' also the guests' networks. 'include_sdn' adds these to all interfaces."
        ),
    )


class InterfacePath(NodePath):
    iface: Iface = Field(description="The name of the network interface, such as vmbr0 or eno1.5.")


class Interface(InterfacePath):
    type: Type = Field(
        description=(
            "The kind of interface. It decides which checks apply, and which defaults a new bridge or bond "
            "gets."
        )
    )
    address: Line | None = Field(
        None,
        description=(
            "The interface's static IPv4 address, without a prefix length. It needs 'netmask'; or use "
            "'cidr' instead of both."
        ),
    )
    address6: Line | None = Field(
        None,
        description=(
            "The interface's static IPv6 address, without a prefix length. It needs 'netmask6'; or use "
            "'cidr6' instead of both."
        ),
    )
    autostart: Boolean | None = Field(None, description="Bring the interface up when the node boots.")
    bond_primary: Iface | None = Field(
        None,
        alias="bond-primary",
        description=(
            "The member that a bond prefers. It needs the mode active-backup, balance-tlb or balance-alb."
        ),
    )
    bond_mode: BondMode | None = Field(
        None, description="How a bond spreads traffic over its members, or fails over between them."
    )
    bond_xmit_hash_policy: Literal["layer2", "layer2+3", "layer3+4"] | None = Field(
        None,
        description=(
            "The packet headers by which a bond chooses the member that sends. It needs the mode "
            "balance-xor, 802.3ad or balance-tlb."
        ),
    )
    bridge_ports: TextList | None = Field(
        None,
        description=(
            "All ports of a bridge, separated by spaces. A port must not have an address, or belong to "
            "another bridge or bond."
        ),
    )
    bridge_vids: Line | None = Field(
        None,
        description=(
            "The VLAN tags that a bridge carries, such as '2 4 100-200'. It needs 'bridge_vlan_aware'."
        ),
    )
    bridge_vlan_aware: Boolean | None = Field(
        None, description="Make a bridge filter its traffic by VLAN tag."
    )
    cidr: Line | None = Field(
        None, description="The interface's static IPv4 address with its prefix length, such as 192.0.2.5/24."
    )
    cidr6: Line | None = Field(
        None,
        description="The interface's static IPv6 address with its prefix length, such as 2001:db8::5/64.",
    )
    comments: str | None = Field(
        None,
        max_length=8192,
        description="Notes that are kept as comment lines with the interface's IPv4 settings.",
    )
    comments6: str | None = Field(
        None,
        max_length=8192,
        description="Notes that are kept as comment lines with the interface's IPv6 settings.",
    )
    gateway: Line | None = Field(
        None,
        description=(
            "The IPv4 address of the node's default router. Only one interface can have it, and that "
            "interface needs an IPv4 address."
        ),
    )
    gateway6: Line | None = Field(
        None,
        description=(
            "The IPv6 address of the node's default router. Only one interface can have it, and that "
            "interface needs an IPv6 address."
        ),
    )
    mtu: int | None = Field(
        None,
        ge=1280,
        le=65520,
        description="The size of the largest packet that the interface sends, in bytes.",
    )
    netmask: Line | None = Field(
        None, description="The subnet mask or prefix length for 'address', such as 255.255.255.0 or 24."
    )
    netmask6: int | None = Field(
        None, ge=0, le=128, description="The prefix length for 'address6', such as 64."
    )
    ovs_bonds: TextList | None = Field(
        None, description="All members of an Open vSwitch bond, separated by spaces."
    )
    ovs_bridge: Iface | None = Field(None, description="The Open vSwitch bridge that this port belongs to.")
    ovs_options: Line | None = Field(
        None,
        max_length=1024,
        description=(
            "Further settings for Open vSwitch, which Kvorum writes to the file without interpreting them."
        ),
    )
    ovs_ports: TextList | None = Field(
        None, description="All ports of an Open vSwitch bridge, separated by spaces."
    )
    ovs_tag: int | None = Field(None, ge=1, le=4094, description="The VLAN tag of an Open vSwitch port.")
    slaves: TextList | None = Field(
        None,
        description=(
            "All members of a bond, separated by spaces. A member must not have an address, or belong to "
            "another bond or bridge."
        ),
    )
    vlan_id: int | None = Field(
        None,
        alias="vlan-id",
        ge=1,
        le=4094,
        description=(
            "The tag of a VLAN interface. If the name contains a tag, as in eno1.5, this is optional and "
            "must match it."
        ),
    )
    vlan_raw_device: Iface | None = Field(
        None,
        alias="vlan-raw-device",
        description="The interface that carries a VLAN. A name such as eno1.5 already implies it.",
    )

    def settings(self) -> dict[str, object]:
        """Returns the settings that the caller sent, by their API names. Empty strings are left out."""
        values = self.model_dump(by_alias=True, exclude_none=True, exclude={"node", "iface", "delete"})
        for name in ("bridge_ports", "slaves", "ovs_bonds", "ovs_ports"):
            for port in values.get(name, ()):
                try:
                    _interface(port)
                except ValueError as error:
                    raise ParameterError({name: str(error)}) from None
        if values.get("bridge_ports") == ():
            values["bridge_ports"] = ("none",)
        return {key: value for key, value in values.items() if value != ""}


class ChangedInterface(Interface):
    delete: TextList = Field(
        (), description="The names of the settings to remove from the interface, separated by commas."
    )


class Reverting(NodePath):
    revert_after: int = Field(
        network_rollback.CONFIRM_S,
        alias="revert-after",
        ge=10,
        le=600,
        description=(
            "The number of seconds after which the old configuration is restored if the node is "
            "not reachable."
        ),
    )


class NewBridge(Reverting):
    card: Iface | None = Field(
        None,
        description=(
            "The network card that becomes the bridge's port. The default is the card with the default "
            "route, or else the only configured card."
        ),
    )
    bridge: BridgeName = Field(network_bridge.DEFAULT_BRIDGE, description="The name of the new bridge.")


class Apply(Reverting):
    regenerate_frr: Boolean = Field(
        False, alias="regenerate-frr", description="Has no effect: Kvorum does not configure FRR."
    )


InterfaceRow = Annotated[
    dict[str, object],
    Fields(
        {
            "iface": str,
            "type": str,
            "priority": int,
            "families": list[str],
            "active": bool | None,
            "exists": bool | None,
            "method": str | None,
            "method6": str | None,
            "options": list[str] | None,
            "options6": list[str] | None,
            "mtu": str | None,
            "netmask6": str | None,
            "vlan-id": str | None,
            "ovs_tag": str | None,
            "bridge_ports": str | None,
            "slaves": str | None,
            "ovs_bonds": str | None,
            "ovs_ports": str | None,
        },
        Interface,
        hidden=("node", "delete", "digest"),
    ),
]
"""An interface's settings and state.

``mtu`` is only the configured one, because Terraform would plan to remove an MTU that nobody has set.
"""


_SECRET_OPTION = re.compile(
    r"^([-+ \t]*+(?:(?:pre-|post-)?(?:up|down)|(?=[\w-]*(?:key|pass|psk|secret))[\w-]*+))[ \t].*",
    re.MULTILINE,
)
"""Matches a line of /etc/network/interfaces, or of its diff, that has a key or a command."""


def _masked(ctx: Context, lines: str) -> str:
    may_change = ctx.allowed(f"/nodes/{ctx.store.node}", "Sys.Modify")
    return lines if may_change else _SECRET_OPTION.sub(rf"\1 {MASK}", lines)


def _masked_row(ctx: Context, row: InterfaceRow) -> InterfaceRow:
    options = {key: row.get(key) for key in ("options", "options6")}
    return row | {
        key: [_masked(ctx, line) for line in lines]
        for key, lines in options.items()
        if isinstance(lines, list)
    }


@method("GET", "/nodes/{node}/network", permission=LoggedIn(), where=Where.NODE, protected=True)
async def index(ctx: Context, p: NetworkFilter) -> Annotated[Page[InterfaceRow], Beside(changes=str)]:
    """List a node's network interfaces, with the pending changes included.

    If changes are pending, the field 'changes' shows them as a diff.
    """
    files = ctx.service(HostFiles)
    rows = [_masked_row(ctx, row) for row in await _rows(ctx) if network.matches_type(row, p.type)]
    if p.type in ("vnet", "any_bridge", "include_sdn") and ctx.store.names("sdn"):
        rows += _vnet_rows(ctx)
    current, pending = await asyncio.to_thread(_read_current_and_pending, files)
    extra_fields = (
        {} if pending is None else {"changes": _masked(ctx, network_config.difference(current, pending))}
    )
    return Page(rows, len(rows), extra_fields)


def _vnet_rows(ctx: Context) -> list[Row]:
    """Returns the guests' networks on this node that the caller may use or see."""
    from kvorum.host_network.vnets import stored

    return [
        {"iface": name, "type": "vnet", "active": True, "families": ["inet"], "priority": 0}
        | ({"comments": vnet.alias} if vnet.alias else {})
        for name, vnet in stored.applied(ctx.store).vnets.items()
        if vnet.is_on(ctx.store.node)
        and any(ctx.allowed(f"/sdn/zones/{vnet.zone}/{name}", each) for each in ("SDN.Use", "SDN.Audit"))
    ]


@method("GET", "/nodes/{node}/network/{iface}", permission=AUDIT, where=Where.NODE, protected=True)
async def read(ctx: Context, p: InterfacePath) -> InterfaceRow:
    """Get the settings and the state of a network interface, with pending changes included."""
    for row in await _rows(ctx):
        if row["iface"] == p.iface:
            return _masked_row(ctx, row)
    raise ParameterError({"iface": f"node '{p.node}' has no interface '{p.iface}': it does not exist"})


@method("POST", "/nodes/{node}/network", permission=MODIFY, where=Where.NODE, protected=True)
async def create(ctx: Context, p: Interface) -> None:
    """Add a network interface to a node, as a change that is pending until you apply it."""
    files = ctx.service(HostFiles)
    async with files.edit_lock:
        current, pending = await asyncio.to_thread(_read_current_and_pending, files)
        old = Interfaces.parse(current if pending is None else pending)
        included = await asyncio.to_thread(sourced, files, old)
        if p.iface in old.names():
            raise ParameterError({"iface": f"interface '{p.iface}' is already configured"})
        new = network_config.change(old, p.iface, p.settings())
        await _stage(ctx, old, new, included, p)
    objects.warn_of_existing(ctx, f"{objects.BRIDGES}/{p.iface}")


@method("PUT", "/nodes/{node}/network/{iface}", permission=MODIFY, where=Where.NODE, protected=True)
async def update(ctx: Context, p: ChangedInterface) -> None:
    """Change the settings of a network interface. The change is pending until you apply it."""
    files = ctx.service(HostFiles)
    async with files.edit_lock:
        current, pending = await asyncio.to_thread(_read_current_and_pending, files)
        old = Interfaces.parse(current if pending is None else pending)
        included = await asyncio.to_thread(sourced, files, old)
        refuse_sourced(included, p.iface)
        if p.iface not in old.names() and not any(row["iface"] == p.iface for row in await _kernel_rows(ctx)):
            raise ParameterError(
                {"iface": f"node '{p.node}' has no interface '{p.iface}': it does not exist"}
            )
        new = network_config.change(old, p.iface, p.settings(), p.delete)
        await _stage(ctx, old, new, included, p)


@method(
    "DELETE",
    "/nodes/{node}/network/{iface}",
    permission=MODIFY,
    where=Where.NODE,
    protected=True,
    affects=Affects(SubjectType.BRIDGE, "{iface}"),
)
async def delete(ctx: Context, p: InterfacePath) -> None:
    """Remove a network interface's configuration. The change is pending until you apply it.

    The removal is refused while a bridge, bond, VLAN or alias depends on the interface.
    """
    files = ctx.service(HostFiles)
    async with files.edit_lock:
        current, pending = await asyncio.to_thread(_read_current_and_pending, files)
        old = Interfaces.parse(current if pending is None else pending)
        refuse_sourced(await asyncio.to_thread(sourced, files, old), p.iface)
        check_unused(old, p.iface)
        try:
            new = old.without(p.iface)
        except InterfacesError as error:
            raise ParameterError({"iface": str(error)}) from None
        await durable.in_thread(files.write, PENDING, new.render())
    path = f"{objects.BRIDGES}/{p.iface}"
    start = f"the permissions on {path} stay, because they apply to a bridge of this name on any node"
    objects.warn(ctx, start, rights_on(read_users(ctx.store), path), path)


@method("DELETE", "/nodes/{node}/network", permission=MODIFY, where=Where.NODE, protected=True)
async def revert(ctx: Context, p: NodePath) -> None:
    """Discard a node's pending network changes. The running network stays as it is."""
    files = ctx.service(HostFiles)
    async with files.edit_lock:
        await durable.in_thread(files.remove, PENDING)


@method("PUT", "/nodes/{node}/network", permission=MODIFY, where=Where.NODE, protected=True, task=True)
async def reload(ctx: Context, p: Apply) -> Work:
    """Write a node's pending network changes into /etc/network/interfaces, and apply them.

    The change may cut the node off from the quorum, another node or the default gateway. If the node does not
    regain all of these in time, the old configuration is restored. A file that the node's network programs
    can't bring up is refused.

    If you call this method over the network, you must also confirm the change. To confirm, request the task's
    status or log, or call `confirm`.
    """
    files, change = ctx.service(HostFiles), ctx.service(NetworkChange)
    remote = _is_remote(ctx.identity)
    current, pending = await asyncio.to_thread(_read_current_and_pending, files)
    await _refuse_under_ha(ctx, current, pending or current)

    async def run(log: TaskLog) -> None:
        latest_current, latest_pending = await asyncio.to_thread(_read_current_and_pending, files)
        if (latest_current, latest_pending) != (current, pending):
            raise Conflict("the network configuration was changed in the meantime; check it, then try again")
        if latest_pending is None:
            log.line("no changes are pending; reloading the current configuration")
        try:
            await change.apply(latest_pending, log, remote=remote, confirm_s=p.revert_after)
        finally:
            ctx.services.checks.run_soon(network_problems.CHECK)

    def on_status_request(identity: Identity) -> None:
        if _is_remote(identity):
            change.record_confirmation()

    return Work("srvreload", "networking", run, on_status_request)


@method(
    "POST",
    "/kvorum/nodes/{node}/network/bridge",
    permission=MODIFY,
    where=Where.NODE,
    protected=True,
    task=True,
    commands=(Command("pvenode network bridge"),),
)
async def create_bridge(ctx: Context, p: NewBridge) -> Work:
    """Create a bridge for guests that takes over a network card's addresses, and apply it at once.

    The bridge gets the card's MAC address and its static or DHCP settings. The node checks by itself that it
    has the same addresses and connections as before, and otherwise restores the old configuration. The client
    need not confirm the change, or stay connected. If the bridge already exists, nothing changes.

    If NetworkManager, systemd-networkd or netplan manages the card, the bridge goes into new files of
    NetworkManager or systemd-networkd. A card with a public address causes a warning.
    """
    files, host, change = ctx.service(HostFiles), ctx.service(NetworkHost), ctx.service(NetworkChange)
    change.refuse_if_busy()
    current, pending = await asyncio.to_thread(_read_current_and_pending, files)
    facts = await host.facts(files, current)
    running, planned = facts.running, network_bridge.plan(facts, p.bridge, p.card)
    if caution := network_bridge.caution(facts, planned.card):
        ctx.warnings.append(f"{network_bridge.CAUTIONS[caution]}; ask yours before a guest uses {p.bridge}")
    if planned.manager:
        return await _managed_bridge(ctx, p, planned, running)
    if planned.text is not None:
        if pending not in (None, current):
            raise Conflict(
                f"other network changes are pending; apply them with 'pvesh set /nodes/{p.node}/network', or "
                f"discard them with 'pvesh delete /nodes/{p.node}/network'"
            )
        await change.check(planned.text)
        await _refuse_under_ha(ctx, current, planned.text)

    async def run(log: TaskLog) -> None:
        if planned.text is None:
            log.line(result(f"{p.bridge} is already a bridge on {planned.card}; nothing was changed"))
            return
        async with files.edit_lock:  # an edit that began with the old file would undo the bridge
            if await asyncio.to_thread(_read_current_and_pending, files) != (current, pending):
                raise Conflict("the network configuration was changed in the meantime; try again")
            await durable.in_thread(files.remove, PENDING)
            log.line(network_bridge.announcement(running, p.bridge, planned.card))
            try:
                await change.apply(
                    planned.text, log, remote=False, confirm_s=p.revert_after, same_addresses=True
                )
            finally:
                ctx.services.checks.run_soon(network_problems.CHECK)
        log.line(
            result(f"{p.bridge} is a bridge on {planned.card}; connect guests to it with bridge={p.bridge}")
        )

    return Work("srvreload", "networking", run)


async def _managed_bridge(
    ctx: Context, p: NewBridge, planned: network_bridge.FirstBridge, running: Running
) -> Work:
    await _refuse_under_ha(ctx, "", "", [planned.card])
    new = await ctx.service(NetworkHost).managed_bridge(planned.manager, p.bridge, planned.card, running)

    async def run(log: TaskLog) -> None:
        log.line(network_bridge.announcement(running, p.bridge, planned.card))
        try:
            await ctx.service(NetworkChange).add_bridge(new, log, p.revert_after)
        finally:
            ctx.services.checks.run_soon(network_problems.CHECK)
        log.line(f"from now on, change the addresses in /etc/{next(iter(new.files))}")
        log.line(
            result(f"{p.bridge} is a bridge on {planned.card}; connect guests to it with bridge={p.bridge}")
        )

    return Work("srvreload", "networking", run)


@method(
    "POST",
    "/kvorum/nodes/{node}/network/confirm",
    permission=MODIFY,
    where=Where.NODE,
    protected=True,
)
async def confirm(ctx: Context, p: NodePath) -> None:
    """Confirm that the node is reachable with the network configuration that is being applied."""
    if not ctx.service(NetworkChange).record_confirmation():
        raise Conflict("no network configuration is waiting for confirmation")


def _is_remote(identity: Identity) -> bool:
    """Returns whether a call came over the network, rather than through pvedaemon's local socket."""
    return identity.address not in ("", "local")


def _read_current_and_pending(files: HostFiles) -> tuple[str, str | None]:
    """Returns the text of the current interfaces file and the text of the pending one.

    The second item is ``None`` if no change is pending.
    """
    pending = files.read(PENDING)
    return files.read(CURRENT), pending or None


async def _rows(ctx: Context) -> list[Row]:
    files = ctx.service(HostFiles)
    current, pending = await asyncio.to_thread(_read_current_and_pending, files)
    file = Interfaces.parse(current if pending is None else pending)
    configured: dict[str, Row] = {}
    for source in await asyncio.to_thread(sourced, files, file):
        configured |= network_config.configured_rows(source.file)
    kernel_rows = await _kernel_rows(ctx)
    return network_config.merged(configured | network_config.configured_rows(file), kernel_rows)


async def _stage(
    ctx: Context, old: Interfaces, new: Interfaces, included: list[Sourced], p: Interface
) -> None:
    """Write the pending file. Raises ``ParameterError`` if the interface ``p`` does not fit the network.

    The interface is checked against the new interfaces file, the included files and the existing devices.
    """
    refuse_sourced(included, p.iface)
    ports = member_devices(options_of(new, p.iface))
    await asyncio.to_thread(_refuse_managed, ctx.service(HostFiles), p.iface, *ports)
    links = (await ctx.service(NetworkHost).running()).links.values()
    existing = {str(row["iface"]) for row in network.rows(links)}
    existing.update(name for source in included for name in source.file.names())
    check(new, p.iface, p.type, existing)
    new = network_config.with_port_identity(old, new, p.iface, links)
    new = network_config.with_ipv6_routers(old, new, p.iface, links)
    await durable.in_thread(ctx.service(HostFiles).write, PENDING, new.render())


def _refuse_managed(files: HostFiles, *names: str) -> None:
    """Refuse a bridge or port that Kvorum has given to another manager. Two programs would fight over it."""
    for name in names:
        for path in (NETWORK.format(name), PROFILE.format(name)):
            if os.path.lexists(files.etc / path):
                raise ParameterError(
                    {
                        "iface": f"'{name}' is configured in /etc/{path}, which can't be changed here; "
                        "edit that file"
                    }
                )


async def _refuse_under_ha(ctx: Context, current: str, new: str, cards: Collection[str] = ()) -> None:
    """Refuse a change that interrupts all of this node's Corosync links while HA is armed.

    The change goes from the interfaces file ``current`` to ``new``, and also interrupts ``cards``.
    """
    configuration = ctx.store.read("corosync.conf")
    if configuration is None or len(ctx.store.membership.members) < 2 or not ctx.service(Fencing).armed():
        return
    files, host = ctx.service(HostFiles), ctx.service(NetworkHost)
    old_file, new_file = [await asyncio.to_thread(with_sourced, files, text) for text in (current, new)]
    running = await host.running()
    names = interrupted(old_file, new_file, await asyncio.to_thread(host.tools), running)
    node = Configuration.read(configuration.text).node(ctx.store.node)
    if node and (carriers := running.carriers(node.addresses.values())) and carriers <= {*names, *cards}:
        raise Conflict(
            f"the change interrupts the cluster's connection over {', '.join(sorted(carriers))}, so HA "
            f"could reset node '{node.name}'; run 'ha-manager crm-command disarm-ha freeze' first, and wait "
            "until 'ha-manager status' shows 'disarmed'"
        )


async def _kernel_rows(ctx: Context) -> list[Row]:
    """Returns the node's current interfaces. Raises ``KvorumError`` if the kernel does not list them."""
    return network.rows((await ctx.service(NetworkHost).running()).links.values())
