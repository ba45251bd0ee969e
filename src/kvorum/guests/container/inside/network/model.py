"""Describes the addresses that a card gets inside a container."""

from __future__ import annotations

import ipaddress
from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Family:
    """A card's settings for IPv4 or IPv6."""

    version: int
    address: str
    """An address with its prefix length, ``dhcp`` or ``auto``."""
    gateway: str = ""

    @property
    def is_static(self) -> bool:
        return self.address not in ("dhcp", "auto")

    @property
    def has_distant_gateway(self) -> bool:
        """Whether the gateway lies outside the card's subnet, as hosting providers have it."""
        if not self.gateway or not self.is_static:
            return False
        gateway = ipaddress.ip_address(self.gateway)
        is_on_link = self.version == 6 and gateway.is_link_local
        return not is_on_link and gateway not in ipaddress.ip_interface(self.address).network


@dataclass(frozen=True, slots=True)
class Interface:
    """A card, with the families whose address the container's configuration names."""

    name: str
    families: tuple[Family, ...]

    def family(self, version: int) -> Family | None:
        return next((each for each in self.families if each.version == version), None)
