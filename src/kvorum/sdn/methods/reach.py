"""The API method that tells how to reach some guests, so that a list needs no request for each of them."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Iterable
from ipaddress import ip_address
from typing import TypedDict

import msgspec
from pydantic import Field

from kvorum.core.errors import KvorumError
from kvorum.core.guest_types import GuestType
from kvorum.guests.registry import Registry
from kvorum.interface import Context, LoggedIn, NodeName, NodeOnly, Parameters, Peers, Where, method
from kvorum.lifecycle.container_runner import ContainerRunner
from kvorum.lifecycle.manager import GuestManager
from kvorum.network.vnets import stored
from kvorum.operations.parameters import VmidList
from kvorum.sdn.methods.forwards import ForwardRow, forward_rows

MAX_GUESTS = 50
MAX_ADDRESSES = 16
ANSWER_S = 2.0
"""A working agent answers within milliseconds. The whole answer waits for a silent one."""
_ON_NODE = "/kvorum/nodes/{node}/guest-addresses"
_AGENT_PRIVILEGES = ("VM.GuestAgent.Audit", "VM.GuestAgent.Unrestricted")


class Guests(Parameters):
    vms: VmidList = Field(max_length=MAX_GUESTS, description=f"The ids of up to {MAX_GUESTS} guests.")


class GuestsOnNode(Guests):
    node: NodeName


class Reported(TypedDict):
    vmid: int
    addresses: list[str]
    """IPv4 comes first. Loopback and link-local addresses are left out."""


class ReachRow(Reported):
    forwards: list[ForwardRow]


class _Address(msgspec.Struct, rename="kebab"):
    ip_address: str


class _Card(msgspec.Struct, rename="kebab"):
    ip_addresses: list[_Address] = []


@method("GET", "/kvorum/cluster/guest-addresses", permission=LoggedIn(), protected=True)
async def list_addresses(ctx: Context, p: Guests) -> list[ReachRow]:
    """List the IP addresses and port forwards of some guests. Guests that you may not see are left out.

    The addresses come from the guests' networks, from running containers, and from the VMs' agents that you
    may ask.
    """
    registry, leases = Registry(ctx.store), stored.readable_leases(ctx.store).by_guest
    visible = (each for each in dict.fromkeys(p.vms) if ctx.allowed(f"/vms/{each}", "VM.Audit"))
    nodes = {vmid: node for vmid in visible if (node := registry.owner(vmid))}
    asked: dict[str, list[int]] = {}
    for vmid, node in nodes.items():
        if _may_ask(ctx, registry, vmid):
            asked.setdefault(node, []).append(vmid)
    answers = await asyncio.gather(*(_ask_node(ctx, *each) for each in asked.items()))
    reported, forwards = (
        {row["vmid"]: row["addresses"] for rows in answers for row in rows},
        forward_rows(ctx),
    )

    def row(vmid: int) -> ReachRow:
        given = [str(each.address) for each in leases.get(vmid, ()) if each.mac]
        own = [each for each in forwards if each["vmid"] == vmid]
        return ReachRow(vmid=vmid, addresses=usable(given + reported.get(vmid, [])), forwards=own)

    return [*map(row, nodes)]


@method("GET", _ON_NODE, permission=NodeOnly(), where=Where.NODE, protected=True)
async def reported_addresses(ctx: Context, p: GuestsOnNode) -> list[Reported]:
    """List the IP addresses that some of a node's guests report."""
    return await asyncio.gather(*(_ask_guest(ctx, vmid) for vmid in p.vms))


def usable(texts: Iterable[str]) -> list[str]:
    """Returns the addresses that others can reach, IPv4 first. A guest's agent may send any text."""
    found = {}
    for text in texts:
        try:
            address = ip_address(text.partition("%")[0])  # Windows adds the interface's number
        except ValueError:
            continue
        if not (address.is_loopback or address.is_link_local or address.is_unspecified):
            found[str(address)] = address.version
    return sorted(found, key=found.__getitem__)[:MAX_ADDRESSES]


def _may_ask(ctx: Context, registry: Registry, vmid: int) -> bool:
    is_container = registry.type_of(vmid) is GuestType.CONTAINER
    return is_container or any(ctx.allowed(f"/vms/{vmid}", each) for each in _AGENT_PRIVILEGES)


async def _ask_node(ctx: Context, node: str, vmids: list[int]) -> list[Reported]:
    """Returns nothing for a node that is offline or silent."""
    if node != ctx.store.node and node not in ctx.store.membership.online:
        return []
    path, peers = _ON_NODE.format(node=node), ctx.service(Peers)
    try:
        answer = await peers.call(node, "GET", path, {"vms": vmids}, timeout=ANSWER_S + 1)
        return msgspec.convert(answer, list[Reported])
    except (KvorumError, msgspec.ValidationError):
        return []


async def _ask_guest(ctx: Context, vmid: int) -> Reported:
    """Returns no addresses for a guest that is off or silent."""
    manager, cards = ctx.service(GuestManager), list[_Card]()
    with contextlib.suppress(KvorumError, OSError, TimeoutError, msgspec.ValidationError):
        async with asyncio.timeout(ANSWER_S):
            answer: object = []
            if manager.require_running(vmid).config.type is GuestType.VM:
                answer = await manager.agent(vmid).execute("guest-network-get-interfaces")
            elif (container := ctx.service(ContainerRunner).require(vmid)).pid:
                answer = await container.cards.interfaces()
        cards = msgspec.convert(answer, list[_Card])
    return Reported(
        vmid=vmid, addresses=usable(each.ip_address for card in cards for each in card.ip_addresses)
    )
