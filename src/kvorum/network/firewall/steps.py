"""Defines the list of steps that a packet passes, and finds the step that decides. No I/O.

    chain = node_chains(cluster, host, needs)[Direction.IN]               # chains.py
    answer = chain.explain(Packet(4, TCP, source=ip_address("192.0.2.7"), dest_port=8006))
    answer.step.action, answer.step.origin

``nft.py`` turns the same steps into the kernel's rules, one by one and in the same order.
"""

from __future__ import annotations

import bisect
import enum
from dataclasses import dataclass

from kvorum.network.firewall.model import Action, Address, Direction, LogLevel, Record, Service, Span


class Why(enum.StrEnum):
    """The reason for a step. Clients rely on these codes, so never rename one."""

    RULE = "rule"
    BROKEN_RULE = "broken-rule"
    """A rule that can't be read, and may have been meant to block."""
    POLICY = "policy"
    MANAGEMENT = "management"
    BLACKLIST = "blacklist"
    MAC_FILTER = "macfilter"
    IP_FILTER = "ipfilter"
    DHCP = "dhcp"
    NDP = "ndp"
    RADV = "radv"
    CLUSTER = "cluster"
    """Traffic between the nodes."""
    JOINING = "joining"
    SERVER = "server"
    """A storage, a fence device, the QDevice, a login server, or a name server that finds them."""
    NETWORK = "network"
    """VXLAN between a vnet's peers, and DHCP, DNS and ping on its gateway."""
    FORWARDED = "forwarded"
    """A port forward that no incoming rule blocks."""
    ACME = "acme"
    LOOPBACK = "loopback"
    CONTROL = "control"
    """ARP, IGMP and ICMP's errors, without which a network does not work."""
    ESTABLISHED = "established"
    MALFORMED = "malformed"
    SYN_FLOOD = "synflood"


class Trait(enum.Enum):
    """A property that the first packet of an ordinary connection lacks."""

    ESTABLISHED = enum.auto()
    INVALID = enum.auto()
    ARP = enum.auto()
    RARP = enum.auto()
    NESTED_VLAN = enum.auto()
    """A second VLAN tag, which would hide the packet from the rules."""
    SMURF = enum.auto()
    BAD_TCP_FLAGS = enum.auto()


class Origin(Record, frozen=True):
    """Says where a step comes from."""

    why: Why
    file: str = ""
    """For a rule: ``cluster``, ``host`` or ``guest``."""
    pos: int | None = None
    """The position of the rule in that file, or of the line that names its group."""
    group: str = ""
    group_pos: int | None = None
    text: str = ""


class Among(Record, frozen=True):
    """A condition on an address."""

    spans: tuple[Span, ...]
    """Sorted and without overlaps."""
    name: str = ""
    """Conditions with the same name have the same spans, and share a set in the kernel."""
    negated: bool = False

    def holds(self, address: Address) -> bool:
        """Returns whether an address meets the condition."""
        after = bisect.bisect(self.spans, Span(address.version, int(address), 1 << 128))
        return (after > 0 and address in self.spans[after - 1]) != self.negated


@dataclass(frozen=True, slots=True)
class Packet:
    """The first packet of a connection. None stands for a value that the question leaves open."""

    version: int
    protocol: int
    source: Address | None = None
    dest: Address | None = None
    source_port: int | None = None
    dest_port: int | None = None
    icmp_type: int | None = None
    icmp_code: int = 0
    iface: str | None = None
    mac: str = ""
    """The sender's MAC address in upper case. "" stands for the card's own."""


class Step(Record, frozen=True):
    """Conditions, and what happens to a packet that meets all of them."""

    action: Action
    origin: Origin
    source: Among | None = None
    dest: Among | None = None
    service: Service | None = None
    iface: str = ""
    trait: Trait | None = None
    other_mac_than: str = ""
    other_protocol_than: int | None = None
    syn_rate_over: tuple[int, int] | None = None
    """The number of new connections per second from one address, and their burst."""
    log: LogLevel = LogLevel.NOLOG

    def open_values(self, packet: Packet) -> set[str] | None:
        """Returns None unless the packet can match. Otherwise returns the values on which that depends."""
        if self.trait or self.syn_rate_over or packet.protocol == self.other_protocol_than:
            return None
        if self.other_mac_than and packet.mac in ("", self.other_mac_than):
            return None
        results: dict[str, bool | None] = {}
        for name, among, address in (
            ("source", self.source, packet.source),
            ("dest", self.dest, packet.dest),
        ):
            if among and address is not None:
                results[name] = among.holds(address)
            elif among:
                ends = (*among.spans[:1], *among.spans[-1:])
                is_possible = among.negated or any(span.version == packet.version for span in ends)
                results[name] = None if is_possible else False
        if self.iface:
            results["iface"] = None if packet.iface is None else packet.iface == self.iface
        if service := self.service:
            results["proto"] = service.protocol == packet.protocol
            results["sport"] = _within(service.source_ports, packet.source_port)
            results["dport"] = _within(service.dest_ports, packet.dest_port)
            if service.icmp_type is not None:
                has_type = service.icmp_type == packet.icmp_type
                has_code = service.icmp_code in (None, packet.icmp_code)
                results["icmp-type"] = None if packet.icmp_type is None else has_type and has_code
        if False in results.values():
            return None
        return {name for name, result in results.items() if result is None}


@dataclass(frozen=True, slots=True)
class Answer:
    """The step that decides about a packet."""

    step: Step
    depends_on: frozenset[str]
    """The values that the question left open, and with which an earlier rule could decide otherwise."""


@dataclass(frozen=True, slots=True)
class Chain:
    """The steps of one direction of a node or of a guest's card. The last step matches every packet."""

    direction: Direction
    guards: tuple[Step, ...]
    common: tuple[Step, ...]
    """Steps that many cards have alike. They log nothing, and the kernel keeps one copy of them."""
    rules: tuple[Step, ...]
    mac: str = ""
    """The MAC address of the guest's card, if it is known."""

    def explain(self, packet: Packet) -> Answer:
        """Returns the first step that matches. A step that needs an open value does not match."""
        passed = {action: set[str]() for action in Action}
        for step in (*self.guards, *self.common, *self.rules):
            if names := step.open_values(packet):
                passed[step.action].update(names if step.origin.file else ())
            elif names is not None:
                del passed[step.action]
                return Answer(step, frozenset[str]().union(*passed.values()))
        raise AssertionError("a chain ends with its policy")


def single(address: Address) -> Span:
    """Returns the span of one address."""
    return Span(address.version, int(address), int(address))


def _within(ranges: tuple[tuple[int, int], ...], port: int | None) -> bool | None:
    if not ranges:
        return True
    return None if port is None else any(first <= port <= last for first, last in ranges)
