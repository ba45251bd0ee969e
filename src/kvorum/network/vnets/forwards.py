"""Reads the port forwards, which lead from a port of the nodes to a guest in a private network. No I/O."""

from __future__ import annotations

import contextlib
import re
from collections.abc import Iterator
from dataclasses import dataclass

from kvorum.core.entry_checks import Key, Named
from kvorum.core.ids import vmid
from kvorum.core.sections import Section, SectionFile
from kvorum.network.vnets import config, values
from kvorum.network.vnets.ipam import Lease, Leases
from kvorum.network.vnets.model import VXLAN_PORT, Networks, Vnet

FILE = "sdn/forwards.cfg"
TYPE = "forward"
KEYS = {
    "guest": Key(vmid, Named.GUEST, required=True),
    "to-port": Key(values.port, vital=True),
    "network": Key(values.name, vital=True),
}
MAX_FORWARDS = 1000
_RESERVED = (
    ("tcp", 22, 22, "SSH"),
    ("tcp", 3128, 3128, "SPICE consoles"),
    ("tcp", 5403, 5403, "the QDevice"),
    ("tcp", 8006, 8006, "the page and the API"),
    ("tcp", 32768, 60999, "migrations and replications"),
    ("udp", 67, 68, "DHCP"),
    ("udp", 5405, 5414, "Corosync and the cluster's store"),
)


@dataclass(frozen=True, slots=True)
class Forward:
    """One entry of ``FILE``."""

    protocol: str
    port: int
    vmid: int
    to_port: int
    network: str = ""
    """Chooses among several private networks of the guest."""

    @property
    def id(self) -> str:
        return f"{self.protocol}-{self.port}"

    def target(self, networks: Networks, leases: Leases) -> tuple[Vnet, Lease] | None:
        """Returns the network and the address to which the forward leads now."""
        own = (each for each in leases.by_guest.get(self.vmid, ()) if each.mac and each.address.version == 4)
        for lease in sorted(own, key=lambda each: (each.zone, int(each.address))):
            vnet = networks.by_subnet.get((lease.zone, lease.subnet))
            if vnet and vnet.is_private and vnet.served and self.network in ("", vnet.name):
                return vnet, lease
        return None

    def refusal(self, networks: Networks) -> str:
        """Says why the cluster needs the forward's port itself, or returns ""."""
        ports = {VXLAN_PORT, *(each.port for each in networks.vnets.values() if self.protocol == "udp")}
        for protocol, first, last, user in (*_RESERVED, *(("udp", port, port, "VXLAN") for port in ports)):
            if protocol == self.protocol and first <= self.port <= last:
                span = f"port {first}" if first == last else f"ports {first} to {last}"
                return f"the nodes use {protocol.upper()} {span} for {user}; choose another port"
        return ""


def parse_file(text: str) -> SectionFile:
    return SectionFile.parse(text, (TYPE,), KEYS)


def id_parts(id: str) -> tuple[str, int]:
    """Returns the protocol and the port in an entry's name. Raises ``ValueError``."""
    if not (match := re.fullmatch("(tcp|udp)-([1-9][0-9]*)", id)):
        raise ValueError(f"'{id}' is not a protocol and a port such as tcp-8080")
    return match[1], values.port(match[2])


def parse(text: str) -> Iterator[Forward]:
    """Yields the valid entries."""
    for section in list(config.sections(parse_file(text)).values())[:MAX_FORWARDS]:
        with contextlib.suppress(ValueError, KeyError):
            yield from [_forward(section)] if section.type == TYPE else ()


def _forward(section: Section) -> Forward:
    (protocol, port), options = id_parts(section.id), section.options
    to_port = values.port(options.get("to-port", str(port)))
    return Forward(protocol, port, vmid(options["guest"]), to_port, options.get("network", ""))
