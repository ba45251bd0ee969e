"""Builds networks from the texts of their files, for tests without a store."""

from __future__ import annotations

from kvorum.host_network.vnets import config, model
from kvorum.host_network.vnets.config import Kind

ZONES = (
    "vxlan: lab\n\tkvorum-private 1\n\nsimple: nat\n\tdhcp dnsmasq\n\tipam pve\n\nvlan: lan\n\tbridge vmbr0\n"
)
VNETS = "vnet: lab\n\tzone lab\n\ttag 7\n"


def subnet(vnet: str = "lab", third: int = 0, last: int = 254, *, zone: str = "", snat: bool = True) -> str:
    """Returns the section of 10.7.THIRD.0/24, whose DHCP range ends at ``last``."""
    start = f"10.7.{third}"
    return (
        f"subnet: {zone or vnet}-{start}.0-24\n\tvnet {vnet}\n\tgateway {start}.1\n\tsnat {snat:d}\n"
        f"\tdhcp-range start-address={start}.2,end-address={start}.{last}\n\n"
    )


def entries(zones: str = ZONES, vnets: str = VNETS, subnets: str = subnet()) -> config.Entries:
    return config.read({Kind.ZONE.file: zones, Kind.VNET.file: vnets, Kind.SUBNET.file: subnets}.__getitem__)


def networks(**texts: str) -> model.Networks:
    return model.build(entries(**texts), 1)
