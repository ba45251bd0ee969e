"""The API method that tells how to reach some guests, so that a list needs no request for each of them."""

from __future__ import annotations

import asyncio
import contextlib

import msgspec
from pydantic import Field

from kvorum.api.declaration import Context, LoggedIn, NodeName, NodeOnly, Parameters, Where, method
from kvorum.core.errors import KvorumError
from kvorum.core.guest_types import GuestType
from kvorum.guests.lifecycle.container_runner import ContainerRunner
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.operations.parameters import VmidList
from kvorum.network.sdn.addresses import ANSWER_S, MAX_GUESTS, ON_NODE, Reported, of_guests, usable
from kvorum.network.sdn.methods.forwards import ForwardRow, forward_rows


class Guests(Parameters):
    vms: VmidList = Field(max_length=MAX_GUESTS, description=f"The ids of up to {MAX_GUESTS} guests.")


class GuestsOnNode(Guests):
    node: NodeName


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
    found, forwards = await of_guests(ctx, p.vms), forward_rows(ctx)
    return [
        ReachRow(vmid=vmid, addresses=each, forwards=[row for row in forwards if row["vmid"] == vmid])
        for vmid, each in found.items()
    ]


@method("GET", ON_NODE, permission=NodeOnly(), where=Where.NODE, protected=True)
async def reported_addresses(ctx: Context, p: GuestsOnNode) -> list[Reported]:
    """List the IP addresses that some of a node's guests report."""
    return await asyncio.gather(*(_ask_guest(ctx, vmid) for vmid in p.vms))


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
