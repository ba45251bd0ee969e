"""Reads the port forwards, which lead from a port of the nodes to a guest in a private network. No I/O."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from dataclasses import dataclass

from kvorum.core import transfer_ports
from kvorum.core.entry_checks import Key, Named
from kvorum.core.error_codes import CodedText, ErrorCode
from kvorum.core.ids import vmid
from kvorum.core.sections import Section, SectionFile
from kvorum.host_network.vnets import config, values
from kvorum.host_network.vnets.ipam import Lease, Leases
from kvorum.host_network.vnets.model import VXLAN_PORT, Networks, Vnet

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
    ("tcp", transfer_ports.PORTS[0], transfer_ports.PORTS[-1], "migrations and replications"),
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
    count: int = 1
    """How many ports follow each other from ``port`` on. The ports of a range keep their numbers."""

    @property
    def id(self) -> str:
        return f"{self.protocol}-{values.span(self.ports)}"

    @property
    def ports(self) -> range:
        return range(self.port, self.port + self.count)

    @property
    def label(self) -> str:
        """Names the ports in messages, as in ``TCP port 80``."""
        return label(self.protocol, self.ports)

    def meets(self, protocol: str, ports: range) -> bool:
        """Returns whether the forward has one of these ports."""
        return protocol == self.protocol and ports.start < self.port + self.count and self.port < ports.stop

    def clash(self, others: Iterable[Forward]) -> str:
        """Says that another forward has one of the same ports, or returns ""."""
        protocol, ports = self.protocol, self.ports
        for other in (each for each in others if each.meets(protocol, ports)):
            subject = f"{other.label} {'is' if other.count == 1 else 'are'}"
            return CodedText(
                f"{subject} forwarded to guest {other.vmid}; remove that forward, or choose another port",
                ErrorCode.PORT_FORWARDED.cause(port=short_label(protocol, other.ports), vmid=other.vmid),
            )
        return ""

    def among(self, listeners: Iterable[tuple[str, int]]) -> list[int]:
        """Returns those of the forward's ports that a list of protocols and ports has."""
        return sorted(
            port for protocol, port in listeners if protocol == self.protocol and port in self.ports
        )

    def target(self, networks: Networks, leases: Leases) -> tuple[Vnet, Lease] | None:
        """Returns the network and the address to which the forward leads now."""
        own = (each for each in leases.by_guest.get(self.vmid, ()) if each.mac and each.address.version == 4)
        for lease in sorted(own, key=lambda each: (each.zone, int(each.address))):
            vnet = networks.by_subnet.get((lease.zone, lease.subnet))
            if vnet and vnet.is_private and vnet.served and self.network in ("", vnet.name):
                return vnet, lease
        return None

    def trouble(self, networks: Networks, *, has_target: bool) -> str:
        """Says why the forward leads nowhere, or returns ""."""
        if (refusal := self.refusal(networks)) or has_target:
            return str(refusal)
        where = self.network or "a private network"
        return f"guest {self.vmid} has no address in {where}; give it a card there, or remove the forward"

    def refusal(self, networks: Networks) -> str:
        """Says why the cluster needs the forward's port itself, or returns ""."""
        ports = {VXLAN_PORT, *(each.port for each in networks.vnets.values() if self.protocol == "udp")}
        for protocol, first, last, user in (*_RESERVED, *(("udp", port, port, "VXLAN") for port in ports)):
            if self.meets(protocol, own := range(first, last + 1)):
                return CodedText(
                    f"the nodes use {label(protocol, own)} for {user}; choose another port",
                    ErrorCode.PORT_OF_NODES.cause(port=short_label(protocol, own)),
                )
        return ""


def label(protocol: str, ports: range) -> str:
    """See ``Forward.label``."""
    which = f"port {ports[0]}" if len(ports) == 1 else f"ports {ports[0]} to {ports[-1]}"
    return f"{protocol.upper()} {which}"


def short_label(protocol: str, ports: range) -> str:
    """Returns a label that fits any language, such as ``TCP 8080``."""
    return f"{protocol.upper()} {values.span(ports)}"


def new(protocol: str, ports: range, guest: int, to_port: int | None, network: str = "") -> Forward:
    """Returns a forward. Raises ``ValueError`` if ``to_port`` would shift a range."""
    if len(ports) > 1 and to_port not in (None, ports[0]):
        raise ValueError("a range leads to the same ports of the guest; leave out 'to-port'")
    return Forward(protocol, ports[0], guest, to_port or ports[0], network, len(ports))


def parse_file(text: str) -> SectionFile:
    return SectionFile.parse(text, (TYPE,), KEYS)


def id_parts(id: str) -> tuple[str, range]:
    """Returns the protocol and the ports in an entry's name. Raises ``ValueError``."""
    if not (match := re.fullmatch("(tcp|udp)-([1-9][0-9]*(?:-[1-9][0-9]*)?)", id)):
        raise ValueError(f"'{id}' is not a protocol and a port such as tcp-8080 or udp-10000-10100")
    return match[1], values.ports(match[2])


def parse(text: str) -> Iterator[Forward]:
    """Yields the valid entries."""
    return (each for _, each in read(parse_file(text)) if isinstance(each, Forward))


def read(file: SectionFile) -> Iterator[tuple[Section, Forward | ValueError]]:
    """Yields each entry with its forward or its error. Of two entries with one port, the first counts."""
    found: list[Forward] = []
    for section in list(config.sections(file).values())[:MAX_FORWARDS]:
        try:
            forward = _forward(section)
            if clash := forward.clash(found):
                raise ValueError(clash)
        except ValueError as error:
            yield section, error
        else:
            found.append(forward)
            yield section, forward


def _forward(section: Section) -> Forward:
    (protocol, ports), options = id_parts(section.id), section.options
    if section.type != TYPE:
        raise ValueError(f"'{section.type}' is not a type of entry")
    to_port = values.port(options["to-port"]) if "to-port" in options else None
    return new(protocol, ports, vmid(options.get("guest", "")), to_port, options.get("network", ""))
