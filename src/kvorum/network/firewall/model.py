"""Describes the contents of cluster.fw, host.fw and VMID.fw. No I/O.

    cluster = resolve_cluster(parse_cluster(text))           # parse.py and resolve.py; each takes ""
    host = resolve_host(parse_host(host_text), cluster)      # for a missing file, and never raises
    guest = resolve_guest(parse_guest(guest_text), cluster)

A resolved file names no alias, and every IP set and group that its rules name exists. A rule that breaks
this promise has become a ``BrokenRule``. Names are in lower case, because their case does not count.

An error never opens anything. A file with a ``fatal`` problem may permit more or less than its author meant,
so a loader should prefer the file's last version without one. A loader that has no such version can still
use the file: an unreadable option has its strictest value, and ``BrokenRule`` says what to do for a rule.
"""

from __future__ import annotations

import enum
import socket
from collections.abc import Mapping
from dataclasses import dataclass, field
from ipaddress import IPv4Address, IPv6Address

import msgspec

from kvorum.core.guest_types import FIREWALL_FILE
from kvorum.core.sections import Problem

CLUSTER_FILE, HOST_FILE, GUEST_FILE = "firewall/cluster.fw", "nodes/{node}/host.fw", FIREWALL_FILE

BLACKLIST, MANAGEMENT, IP_FILTER = "blacklist", "management", "ipfilter-{card}"
"""The IP sets with a meaning of their own. The first two are the cluster's, and the last is a guest's."""
LOCAL_NETWORK = "local_network"
"""The alias for the nodes' network. ``resolve_cluster`` takes its value if cluster.fw does not define it."""

MAX_GUEST_RULES = 1000
"""The API lets a guest have this many rules, with those of its security groups."""
MAX_LOADED_RULES = 250_000
"""A node loads this many rules for all cards of a guest. A file may be older than the API's limit."""

ICMP, TCP, UDP, ICMPV6 = 1, 6, 17, 58
PORT_PROTOCOLS = frozenset({TCP, UDP, 33, 132, 136})
"""The protocols that have ports: also DCCP, SCTP and UDP-Lite."""

Address = IPv4Address | IPv6Address


class Direction(enum.StrEnum):
    """The way of a packet, seen from the node or the guest."""

    IN = "in"
    OUT = "out"
    FORWARD = "forward"


class Action(enum.StrEnum):
    """What a rule or a policy does with a packet."""

    ACCEPT = "ACCEPT"
    DROP = "DROP"
    REJECT = "REJECT"


class LogLevel(enum.StrEnum):
    """Syslog's levels in the order of their numbers, and the value that logs nothing."""

    EMERG = "emerg"
    ALERT = "alert"
    CRIT = "crit"
    ERR = "err"
    WARNING = "warning"
    NOTICE = "notice"
    INFO = "info"
    DEBUG = "debug"
    NOLOG = "nolog"


class Scope(enum.StrEnum):
    """The file that defines an alias or an IP set."""

    CLUSTER = "dc"
    GUEST = "guest"
    SDN = "sdn"
    """The IP sets of the guests' networks. A resolved rule has their addresses in its own ``spans``."""


class Record(msgspec.Struct, frozen=True, gc=False):
    """A value that a file may have for each of its lines. The garbage collector does not visit it."""


class Span(Record, frozen=True, order=True):
    """A range of addresses of one IP version, including both ends. An address or a network is a span too."""

    version: int
    """4 or 6."""
    first: int
    last: int

    @property
    def ends(self) -> tuple[Address, Address]:
        """The first and the last address."""
        kind = IPv4Address if self.version == 4 else IPv6Address
        return kind(self.first), kind(self.last)

    def __contains__(self, address: Address) -> bool:
        return address.version == self.version and self.first <= int(address) <= self.last

    def __str__(self) -> str:
        """Returns an address, a network or ``first-last``. Both nft and the files accept these forms."""
        if self.version == 4 and self.first == self.last:
            return socket.inet_ntoa(self.first.to_bytes(4))
        (first, last), size = self.ends, self.last - self.first + 1
        if size.bit_count() > 1 or self.first % size:
            return f"{first}-{last}"
        return f"{first}/{first.max_prefixlen + 1 - size.bit_length()}" if size > 1 else str(first)


class Name(Record, frozen=True):
    """A reference to an alias or an IP set."""

    name: str
    scope: Scope | None = None
    """None means the guest's own, or else the cluster's. In a resolved file the scope is never None."""

    def __str__(self) -> str:
        return f"{self.scope}/{self.name}" if self.scope else self.name


class Addresses(Record, frozen=True):
    """A rule's source or destination: a list of spans and aliases, or one IP set."""

    spans: tuple[Span, ...] = ()
    """They may have both IP versions. They are sorted and don't overlap. No span at all matches nothing."""
    aliases: tuple[Name, ...] = ()
    """Empty in a resolved file."""
    ipset: Name | None = None


class Service(Record, frozen=True):
    """A protocol, with its ports or its ICMP type."""

    protocol: int
    source_ports: tuple[tuple[int, int], ...] = ()
    """Sorted ranges that include both ends and don't overlap. No range means every port."""
    dest_ports: tuple[tuple[int, int], ...] = ()
    icmp_type: int | None = None
    icmp_code: int | None = None


class Rule(Record, frozen=True):
    """A rule that accepts, drops or rejects packets."""

    direction: Direction
    action: Action
    source: Addresses | None = None
    """None matches every address."""
    dest: Addresses | None = None
    services: tuple[Service, ...] = ()
    """A packet must match one of these, if there are any. A macro is already expanded."""
    iface: str = ""
    """A node's interface, or a guest's card such as ``net0``. "" matches all."""
    log: LogLevel = LogLevel.NOLOG
    enabled: bool = True
    line: int = 0
    text: str = ""
    """The line as it is written, without its comment."""


class GroupRule(Record, frozen=True):
    """A rule that stands for the rules of a security group."""

    group: str
    iface: str = ""
    enabled: bool = True
    line: int = 0
    text: str = ""


class BrokenRule(Record, frozen=True):
    """A line among the rules that can't be read, or that names something that does not exist.

    Skipping a rule that was meant to block would open what it covers. So an enabled rule with ``blocks``
    drops every packet of its direction that reaches it. Any other broken rule is skipped.
    """

    cause: str
    blocks: bool = True
    """False if the rule certainly was meant to accept."""
    direction: Direction | None = None
    """None means every direction."""
    enabled: bool = True
    line: int = 0
    text: str = ""


AnyRule = Rule | GroupRule | BrokenRule
"""A rule's index in its tuple is its ``pos`` in the API. Disabled and broken rules count."""


class Alias(Record, frozen=True):
    """A name for an address or a network."""

    name: str
    span: Span | None
    """None if the address can't be read."""
    line: int = 0
    further: tuple[Span, ...] = ()
    """The other nodes' addresses, if this is ``local_network`` and the nodes' network is public."""


class LocalNetwork(Record, frozen=True):
    """What ``local_network`` means on one node, unless cluster.fw defines it."""

    spans: tuple[Span, ...] = ()
    public: Span | None = None
    """The node's subnet, if that is public. It replaces ``spans`` if the IP set ``management`` lists it."""


class Member(Record, frozen=True):
    """A line of an IP set."""

    value: Span | Name | None
    """None if the line can't be read."""
    nomatch: bool = False


@dataclass(frozen=True, slots=True)
class IpSet:
    """A named set of addresses. Of the members that contain an address, the smallest one decides."""

    name: str
    members: tuple[Member, ...] = ()
    spans: tuple[Span, ...] = ()
    """In a resolved file: exactly the set's addresses, sorted and without overlaps."""
    line: int = 0
    alias_lines: Mapping[int, int] = field(default_factory=dict)
    """The line of each member that names an alias, by the member's index. Empty in a resolved file."""
    gaps: frozenset[bool] = frozenset()
    """The values of ``nomatch`` among the members that can't be read."""


@dataclass(frozen=True, slots=True)
class Group:
    """A security group. Its rules are never ``GroupRule``, and use only the cluster's names."""

    name: str
    rules: tuple[AnyRule, ...] = ()
    line: int = 0


@dataclass(frozen=True, slots=True)
class RateLimit:
    """How many packets a rule may log."""

    enable: bool = True
    rate: str = "1/second"
    """A number per second, minute, hour or day."""
    burst: int = 5


@dataclass(frozen=True, slots=True)
class ClusterOptions:
    """The options of cluster.fw. ``enable`` and the policies are those of the nodes."""

    enable: bool = False
    policy_in: Action = Action.DROP
    policy_out: Action = Action.ACCEPT
    policy_forward: Action = Action.ACCEPT
    ebtables: bool = True
    log_ratelimit: RateLimit = RateLimit()


@dataclass(frozen=True, slots=True)
class HostOptions:
    """The options of host.fw. None leaves the kernel's setting alone."""

    enable: bool = True
    ndp: bool = True
    log_level_in: LogLevel = LogLevel.NOLOG
    log_level_out: LogLevel = LogLevel.NOLOG
    log_level_forward: LogLevel = LogLevel.NOLOG
    nosmurfs: bool = True
    smurf_log_level: LogLevel = LogLevel.NOLOG
    tcpflags: bool = False
    tcp_flags_log_level: LogLevel = LogLevel.NOLOG
    protection_synflood: bool = False
    protection_synflood_rate: int = 200
    protection_synflood_burst: int = 1000
    nf_conntrack_allow_invalid: bool = False
    nf_conntrack_max: int | None = None
    nf_conntrack_tcp_timeout_established: int | None = None
    nf_conntrack_tcp_timeout_syn_recv: int | None = None
    nf_conntrack_helpers: tuple[str, ...] = ()
    log_nf_conntrack: bool = False
    nftables: bool = False


@dataclass(frozen=True, slots=True)
class GuestOptions:
    """The options of a guest's file."""

    enable: bool = False
    policy_in: Action = Action.DROP
    policy_out: Action = Action.ACCEPT
    dhcp: bool = True
    ndp: bool = True
    radv: bool = False
    macfilter: bool = True
    ipfilter: bool = False
    log_level_in: LogLevel = LogLevel.NOLOG
    log_level_out: LogLevel = LogLevel.NOLOG


@dataclass(frozen=True, slots=True)
class ClusterFirewall:
    """The contents of cluster.fw."""

    options: ClusterOptions = ClusterOptions()
    rules: tuple[AnyRule, ...] = ()
    aliases: Mapping[str, Alias] = field(default_factory=dict)
    ipsets: Mapping[str, IpSet] = field(default_factory=dict)
    groups: Mapping[str, Group] = field(default_factory=dict)
    problems: tuple[Problem, ...] = ()
    is_off: bool = False
    """Whether the file says ``enable: 0``, which also stops the guests' filters."""


@dataclass(frozen=True, slots=True)
class HostFirewall:
    """The contents of a node's host.fw."""

    options: HostOptions = HostOptions()
    rules: tuple[AnyRule, ...] = ()
    problems: tuple[Problem, ...] = ()


@dataclass(frozen=True, slots=True)
class GuestFirewall:
    """The contents of a guest's file."""

    options: GuestOptions = GuestOptions()
    rules: tuple[AnyRule, ...] = ()
    aliases: Mapping[str, Alias] = field(default_factory=dict)
    ipsets: Mapping[str, IpSet] = field(default_factory=dict)
    problems: tuple[Problem, ...] = ()

    def rule_count(self, cluster: ClusterFirewall) -> int:
        """Returns the number of enabled rules in a resolved file, with those of its security groups."""
        sizes = {name: sum(rule.enabled for rule in group.rules) for name, group in cluster.groups.items()}
        return sum(sizes[r.group] if isinstance(r, GroupRule) else 1 for r in self.rules if r.enabled)
