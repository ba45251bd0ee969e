"""Collects the IP addresses of guests on any node."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from ipaddress import ip_address
from typing import TypedDict

import msgspec

from kvorum.api.declaration import Context, Peers
from kvorum.core.errors import KvorumError
from kvorum.core.guest_types import GuestType
from kvorum.guests.model.registry import Registry
from kvorum.host_network.vnets import stored

MAX_GUESTS = 50
MAX_ADDRESSES = 16
ANSWER_S = 2.0
"""A working agent answers within milliseconds. The whole answer waits for a silent one."""
ON_NODE = "/kvorum/nodes/{node}/guest-addresses"
_AGENT_PRIVILEGES = ("VM.GuestAgent.Audit", "VM.GuestAgent.Unrestricted")


class Reported(TypedDict):
    vmid: int
    addresses: list[str]
    """IPv4 comes first. Loopback and link-local addresses are left out."""


async def of_guests(ctx: Context, vmids: Iterable[int]) -> dict[int, list[str]]:
    """Returns the addresses of the guests that the caller may see."""
    registry, leases = Registry(ctx.store), stored.readable_leases(ctx.store).by_guest
    visible = (each for each in dict.fromkeys(vmids) if ctx.allowed(f"/vms/{each}", "VM.Audit"))
    nodes = {vmid: node for vmid in visible if (node := registry.owner(vmid))}
    asked: dict[str, list[int]] = {}
    for vmid, node in nodes.items():
        if _may_ask(ctx, registry, vmid):
            asked.setdefault(node, []).append(vmid)
    questions = (
        _ask_node(ctx, node, guests[first : first + MAX_GUESTS])
        for node, guests in asked.items()
        for first in range(0, len(guests), MAX_GUESTS)
    )
    reported = {row["vmid"]: row["addresses"] for rows in await asyncio.gather(*questions) for row in rows}
    return {
        vmid: usable(
            [*(str(each.address) for each in leases.get(vmid, ()) if each.mac), *reported.get(vmid, [])]
        )
        for vmid in nodes
    }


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
    path, peers = ON_NODE.format(node=node), ctx.service(Peers)
    try:
        answer = await peers.call(node, "GET", path, {"vms": vmids}, timeout=ANSWER_S + 1)
        return msgspec.convert(answer, list[Reported])
    except (KvorumError, msgspec.ValidationError):
        return []
