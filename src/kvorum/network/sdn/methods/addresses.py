"""The API methods that list and reserve the addresses in the vnets (IP address management, IPAM)."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from typing import Annotated, Literal, NotRequired, TypedDict

from pydantic import AfterValidator, Field

from kvorum.api.declaration import Context, LoggedIn, Parameters, Privilege, SchemaPattern, Vmid, method
from kvorum.api.declaration.formats import IpAddress
from kvorum.core.errors import KvorumError, ParameterError
from kvorum.core.guest_types import GuestType
from kvorum.host_network.vnets import config, ipam, model, stored, values
from kvorum.host_network.vnets.ipam import Lease, Leases
from kvorum.network.sdn.methods.types import Name, may_see
from kvorum.store import Edit, edit_files

_IPS = "/cluster/sdn/vnets/{vnet}/ips"
_VNET_ADMIN = Privilege("/sdn/zones/{zone}/{vnet}", "SDN.Allocate")


class IpamList(Parameters):
    type: str | None = Field(None, description="List only those of this type.")


class IpamPath(Parameters):
    ipam: str = Field(max_length=64, description="Always 'pve', the cluster's own record.")

    def check(self) -> None:
        if self.ipam != "pve":
            raise KvorumError(f"IPAM '{self.ipam}' does not exist, and Kvorum has no outside IPAM; use 'pve'")


class Mapping(Parameters):
    vnet: Name = Field(description="The vnet's name.")
    zone: Name = Field(description="The vnet's zone.")
    ip: IpAddress = Field(description="The address.")
    mac: Annotated[str, AfterValidator(values.mac), SchemaPattern(values.MAC)] | None = Field(
        None, description="The MAC address of the card that gets the address."
    )


class ChangedMapping(Mapping):
    vmid: Vmid | None = Field(None, description="Has no effect: the MAC address tells the guest.")


class IpamRow(TypedDict):
    ipam: str
    type: Literal["pve"]


class AddressRow(TypedDict):
    zone: str
    vnet: str
    subnet: str
    ip: str
    mac: NotRequired[str]
    vmid: NotRequired[str]
    hostname: NotRequired[str]
    gateway: NotRequired[bool]


@method("GET", "/cluster/sdn/ipams", permission=LoggedIn())
async def list_ipams(ctx: Context, p: IpamList) -> list[IpamRow]:
    """List what records the guests' addresses. That is only the cluster itself, under the name 'pve'."""
    is_seen = any(ctx.allowed("/sdn/ipams/pve", each) for each in ("SDN.Audit", "SDN.Allocate"))
    return [IpamRow(ipam="pve", type="pve")] if is_seen and p.type in (None, "pve") else []


@method("GET", "/cluster/sdn/ipams/{ipam}", permission=Privilege("/sdn/ipams/{ipam}", "SDN.Allocate"))
async def read_ipam(ctx: Context, p: IpamPath) -> IpamRow:
    """Get the type of 'pve', the cluster's record of addresses."""
    p.check()
    return IpamRow(ipam="pve", type="pve")


@method("GET", "/cluster/sdn/ipams/{ipam}/status", permission=LoggedIn())
async def list_addresses(ctx: Context, p: IpamPath) -> list[AddressRow]:
    """List the gateways and the addresses that are taken, in the vnets that you may see."""
    p.check()
    leases, rows = stored.leases(ctx.store), []
    for vnet in (
        each for each in stored.applied(ctx.store).vnets.values() if may_see(ctx, each.zone, each.name)
    ):
        for subnet in (each for each in vnet.subnets if each.gateway):
            place = AddressRow(
                zone=vnet.zone, vnet=vnet.name, subnet=str(subnet.network), ip=str(subnet.gateway)
            )
            rows.append(place | {"gateway": True})
        for lease in leases.of(vnet):
            rows.append(
                row := AddressRow(zone=vnet.zone, vnet=vnet.name, subnet=lease.subnet, ip=str(lease.address))
            )
            if lease.mac:
                row["mac"] = lease.mac
            if lease.vmid:
                row["vmid"], row["hostname"] = str(lease.vmid), lease.hostname
    return rows


@method("POST", _IPS, permission=_VNET_ADMIN, protected=True)
async def reserve(ctx: Context, p: Mapping) -> None:
    """Reserve an address. If you name a MAC address, the card with that one gets it."""

    def change(leases: Leases, new: Lease, present: Lease | None, of_card: Lease | None) -> Leases:
        _check_free(ctx, present)
        if of_card:
            raise ParameterError(
                {"mac": f"{p.mac} has the address {of_card.address}; change that mapping instead"}
            )
        return leases.changed((), [new])

    await _edit(ctx, p, change)


@method("PUT", _IPS, permission=_VNET_ADMIN, protected=True)
async def change_address(ctx: Context, p: ChangedMapping) -> None:
    """Give a MAC address another address. A running guest must then ask for it, as it does at a reboot."""

    def change(leases: Leases, new: Lease, present: Lease | None, of_card: Lease | None) -> Leases:
        if of_card is None:
            raise ParameterError(
                {"mac": f"'{p.mac or ''}' has no address in '{p.vnet}'; create the mapping instead"}
            )
        _check_free(ctx, None if present == of_card else present)
        former = [replace(of_card, mac="", hostname="")] if of_card.vmid and present != of_card else []
        return leases.changed([of_card], [*former, replace(of_card, subnet=new.subnet, address=new.address)])

    await _edit(ctx, p, change)


@method("DELETE", _IPS, permission=_VNET_ADMIN, protected=True)
async def release(ctx: Context, p: Mapping) -> None:
    """Release a reserved address. A guest's address stays until its card goes."""

    def change(leases: Leases, new: Lease, present: Lease | None, of_card: Lease | None) -> Leases:
        if present is None or p.mac not in (None, present.mac):
            raise ParameterError(
                {"ip": f"{p.ip} is not reserved{f' for {p.mac}' if p.mac else ''} in '{p.vnet}'"}
            )
        if (label := _guest(ctx, present)) and stored.applied(ctx.store).vnets[p.vnet].has_dhcp:
            raise KvorumError(f"{p.ip} belongs to {label}; remove its card from '{p.vnet}' instead")
        return leases.changed([present])

    await _edit(ctx, p, change)


def _guest(ctx: Context, lease: Lease) -> str:
    path = ctx.store.guests().get(str(lease.vmid))
    return GuestType.of_path(path).label(lease.vmid) if path else ""


def _check_free(ctx: Context, lease: Lease | None) -> None:
    if lease:
        owner = _guest(ctx, lease) or "a reservation"
        raise ParameterError({"ip": f"{lease.address} belongs to {owner}; choose a free address"})


async def _edit(
    ctx: Context, p: Mapping, change: Callable[[Leases, Lease, Lease | None, Lease | None], Leases]
) -> None:
    """``change`` gets the requested lease, and the present ones of its address and of its MAC address."""

    def write(edit: Edit) -> None:
        edit.original(config.RUNNING)
        vnet, address = stored.applied(ctx.store).vnets.get(p.vnet), values.address(p.ip)
        if vnet is None or vnet.zone != p.zone:
            raise KvorumError(f"vnet '{p.vnet}' does not exist in zone '{p.zone}'; create and apply it first")
        subnet = next((each for each in vnet.subnets if model.is_host(address, each.network)), None)
        if subnet is None or address == subnet.gateway:
            raise ParameterError({"ip": f"{address} is not an address for a guest in a subnet of '{p.vnet}'"})
        leases = stored.leases_in(edit.original(ipam.FILE))
        own = [each for each in leases.of(vnet) if each.address.version == address.version]
        present = next((each for each in own if each.address == address), None)
        of_card = next((each for each in own if each.mac == p.mac), None)
        new = Lease(vnet.zone, str(subnet.network), address, p.mac or "")
        edit.write(ipam.FILE, change(leases, new, present, of_card).render())

    await edit_files(ctx.store, write, who=ctx.identity.name)
