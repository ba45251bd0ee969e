"""Parses a container's network cards (``net0``, …). Does no I/O."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass

from kvorum.core import property_string
from kvorum.guests.model.config import Nic
from kvorum.guests.model.config.values import check_address, check_interface, check_known_keys, one_of

_LINK_KEYS = ("bridge", "firewall", "link_down", "mtu", "rate", "tag", "trunks")
_KEYS = tuple(sorted((*_LINK_KEYS, "gw", "gw6", "host-managed", "hwaddr", "ip", "ip6", "name", "type")))
_NAME = re.compile(r"[A-Za-z0-9_][-_.A-Za-z0-9]{0,14}")
_VETH = "veth"


@dataclass(frozen=True, slots=True)
class Card:
    """A network card: one end of a veth pair."""

    name: str
    """The card's name inside the container, such as ``eth0``."""
    nic: Nic
    """What the node's end has in common with a VM's card: bridge, VLANs, rate and link."""
    inside: Mapping[str, str]
    """The options for the addresses inside the container."""

    @classmethod
    def parse(cls, text: str) -> Card:
        """Parse ``name=eth0,bridge=vmbr0,ip=dhcp,…``. Raises ``ValueError``."""
        parts = property_string.parse(text)
        check_known_keys(parts, "a network card", _KEYS)
        one_of(parts, "type", _VETH, (_VETH,))
        parts.pop("type", "")
        name = parts.pop("name", "")
        if not name:
            raise ValueError("the card's name inside the container is missing; add name=eth0")
        if not _NAME.fullmatch(name) or name == "lo":
            raise ValueError(f"'{name}' is not a card's name; use up to 15 letters, digits, '-', '_', '.'")
        link = {key: parts.pop(key) for key in _LINK_KEYS if key in parts}
        nic = Nic.checked(_VETH, parts.pop("hwaddr", ""), link, mtus=(64, 65535))
        property_string.boolean(parts.get("host-managed", "0"))
        _check_addresses(parts)
        return cls(name, nic, parts)

    def __str__(self) -> str:
        parts = {"bridge": self.bridge, "hwaddr": self.mac, "type": _VETH, **self.nic.options, **self.inside}
        rest = {key: value for key, value in sorted(parts.items()) if value}
        return property_string.render({"name": self.name, **rest})

    def with_mac(self, mac: str) -> Card:
        """Returns a copy of the card with this MAC address."""
        return Card(self.name, self.nic.with_mac(mac), self.inside)

    @property
    def mac(self) -> str:
        """The MAC address in upper case; empty if none is assigned yet."""
        return self.nic.mac

    @property
    def bridge(self) -> str:
        """The bridge; empty if the card is connected to nothing."""
        return self.nic.bridge or ""

    @property
    def ip(self) -> str:
        """An IPv4 address with its prefix length, ``dhcp``, ``manual``, or empty."""
        return self.inside.get("ip", "")

    @property
    def gw(self) -> str:
        """The IPv4 gateway, or empty."""
        return self.inside.get("gw", "")

    @property
    def ip6(self) -> str:
        """An IPv6 address with its prefix length, ``auto``, ``dhcp``, ``manual``, or empty."""
        return self.inside.get("ip6", "")

    @property
    def gw6(self) -> str:
        """The IPv6 gateway, or empty."""
        return self.inside.get("gw6", "")

    @property
    def host_managed(self) -> bool:
        """Whether the node sets the addresses, and not a program inside the container."""
        return property_string.boolean(self.inside.get("host-managed", "0"))

    @property
    def mtu(self) -> int:
        """The largest packet in bytes; 0 for the bridge's."""
        return int(self.nic.options.get("mtu", "0"))


def _check_addresses(parts: Mapping[str, str]) -> None:
    for key, value in parts.items():
        if "%" in value:  # Python takes any text after it as the address's zone
            raise ValueError(f"{key}={value} is not an IP address; leave out the '%' and what follows")
    for suffix, version, words in (("", 4, ("dhcp", "manual")), ("6", 6, ("auto", "dhcp", "manual"))):
        if (address := parts.get(f"ip{suffix}")) and address not in words:
            check_interface(f"ip{suffix}", address, version)
        if gateway := parts.get(f"gw{suffix}"):
            check_address(f"gw{suffix}", gateway, version)
