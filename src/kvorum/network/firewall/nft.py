"""Writes chains in the language of nft(8). No I/O.

    tables = {NODE_TABLE: node_table(chains, limit), GUEST_TABLE: guest_table(cards)}
    script(loaded, tables)      # the changes, for one transaction

No text from a file reaches a script, except interfaces' and groups' names, which ``_quoted`` checks.
"""

from __future__ import annotations

import hashlib
import itertools
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import lru_cache

from kvorum.network.firewall.model import Action, Direction, LogLevel, RateLimit, Service, Span
from kvorum.network.firewall.steps import Among, Chain, Origin, Step, Trait, Why

NODE_TABLE, GUEST_TABLE = "inet kvorum", "bridge kvorum"
LOG_GROUP = 8006
"""The NFLOG group of logged packets."""
PROBE_TABLE = f"{GUEST_TABLE}_probe"
PROBE = f"table {PROBE_TABLE} {{ chain c {{ ct state established accept; }}; }}\n"
"""A script that only a kernel accepts which can filter a bridge with state."""

_SAFE = re.compile(r"[A-Za-z0-9_.:@/ -]{1,127}")
_RATE = re.compile(r"[1-9][0-9]{0,8}/(second|minute|hour|day)")
_FAMILIES = {4: "ip", 6: "ip6"}
_MAX_SPELLED_OUT = 4
"""A step's only list becomes one rule per entry up to this length, because many small sets load slowly."""
_PORTS = 0
"""The ``Span.version`` of a range of ports."""
_TYPES = {_PORTS: "inet_service", 4: "ipv4_addr", 6: "ipv6_addr"}
_MAX_BURST = 200_000
"""The kernel refuses a limit whose burst takes more than 2**64 ns, as a larger one would at 1/day."""
_VERDICTS = {Action.ACCEPT: "accept", Action.DROP: "drop", Action.REJECT: "goto refuse"}
_TRAITS = {
    Trait.ESTABLISHED: ("ct state established,related",),
    Trait.INVALID: ("ct state invalid",),
    Trait.ARP: ("meta protocol arp",),
    Trait.RARP: ("meta protocol 0x8035",),
    Trait.NESTED_VLAN: ("meta protocol 0x8100", "meta protocol 0x88a8"),
    Trait.SMURF: ("ip saddr != 0.0.0.0 fib saddr type broadcast", "ip saddr 224.0.0.0/4"),
    Trait.BAD_TCP_FLAGS: (
        "tcp flags & (fin|syn|rst|psh|ack|urg) == 0",
        "tcp flags & (fin|ack) == fin",
        "tcp flags & (syn|rst) == syn|rst",
        "tcp flags & (syn|fin) == syn|fin",
    ),
}
_ANSWERS = ("tcp flags & rst == rst", "meta l4proto 1 @th,0,8 3", "meta l4proto 58 @th,0,8 1")
_ARP = "meta protocol arp"
"""Without this condition, nft would add one that a packet with a VLAN tag does not meet."""
_REFUSE = ("tcp flags & (syn|ack) == syn reject with tcp reset", "meta l4proto tcp drop", "reject")
"""A reset for any other segment would end a connection that the kernel only does not know yet."""


@dataclass(slots=True)
class Table:
    """The objects of a table, or of a part of it, by name."""

    chains: dict[str, tuple[str, ...]] = field(default_factory=dict)
    hooks: dict[str, str] = field(default_factory=dict)
    """The hook and the priority of each base chain."""
    sets: dict[str, tuple[str, tuple[Span, ...]]] = field(default_factory=dict)
    """Each set's declaration and spans. Spans of the other IP version don't count."""
    ports: set[str] = field(default_factory=set)
    """The interfaces of a part."""


def chain_name(port: str, direction: Direction) -> str:
    """Returns the name of a chain of a guest's interface, or with "" of the node."""
    return f"{port or 'host'}-{direction.upper()}"


def connection_mark(vmid: int) -> int:
    """Returns the 16 bits that mark a guest's connections: the low ones as sender, the high as receiver."""
    return vmid % 0xFFFF + 1


def node_table(chains: Mapping[Direction, Chain], limit: RateLimit) -> Table:
    """Returns the table with a node's own rules."""
    table = Table({"refuse": _REFUSE})
    for direction, chain in chains.items():
        name = chain_name("", direction)
        table.chains[name] = tuple(_Writer(table, chain.direction, limit, name, 0).chain(chain))
        hook = {Direction.IN: "input", Direction.OUT: "output", Direction.FORWARD: "forward"}[direction]
        table.hooks[name] = f"{hook} priority 0"
    return table


def add_forwards(
    table: Table, chains: Mapping[Direction, Chain], services: Sequence[Service], limit: RateLimit
) -> None:
    """Add the chains for the port forwards with these ports to a node's table. See ``forward_chains``."""
    for direction, chain in chains.items():
        own, name = chain_name("", direction), chain_name("host-forwarded", direction)
        writer = _Writer(table, direction, limit, own, 0, as_sent=True)
        table.chains[name] = tuple(writer.chain(chain))
        entries = tuple(
            f"ct status dnat meta nfproto ipv4 {' '.join(conditions)} goto {name}"
            for service in services
            for conditions in itertools.product(*writer.service(service, 1))
        )
        if direction is Direction.IN:
            # What a chain with its own hook accepts still has to pass the FORWARD rules.
            table.chains["forwarded"], table.hooks["forwarded"] = entries, "forward priority -1"
        else:
            table.chains[own] = (*entries, *table.chains[own])


def card_part(port: str, vmid: int, chains: Mapping[Direction, Chain], limit: RateLimit) -> Table:
    """Returns what one card adds to the guests' table. ``port`` is the card's interface on the node."""
    table, mark = Table(ports={port}), connection_mark(vmid)
    for direction, chain in chains.items():
        name = chain_name(port, direction)
        keep, own = (0xFFFF0000, mark) if direction is Direction.OUT else (0xFFFF, mark << 16)
        rules = _Writer(table, direction, limit, name, vmid).chain(chain)
        table.chains[name] = (f"ct mark set ct mark and {keep:#x} or {own:#x}", *rules)
        if direction is Direction.IN and any(step.action is Action.REJECT for step in chain.rules):
            # A bridge floods broadcasts and others' frames to this card too. Their next try must pass.
            if_own = [f"ether daddr {_mac(chain.mac)} goto refuse-later"] if chain.mac else []
            table.chains[f"refuse-{name}"] = (*if_own, "drop")
    return table


def blocked_card(port: str) -> Table:
    """Returns the part of a card that may neither send nor receive."""
    return Table({chain_name(port, way): ("drop",) for way in (Direction.IN, Direction.OUT)}, ports={port})


def guest_table(parts: Sequence[Table]) -> Table:
    """Returns the table with the rules of all cards. A packet finds its chain by one lookup."""
    table = Table(
        hooks={
            "from-guests": "prerouting priority 0",
            "refusals": "prerouting priority 1",
            "to-guests": "forward priority 0",
            "node-to-guests": "output priority 0",
        }
    )
    # A bridge can only answer a packet before it knows the packet's way out. So REJECT of an incoming
    # packet drops it and remembers it, and the sender's next try is answered.
    remember, refuse = [], []
    for version, ip in _FAMILIES.items():
        ends = f"{_TYPES[version]} . {_TYPES[version]}"
        types = f"iface_index . ether_addr . {ends} . inet_proto . inet_service . inet_service"
        table.sets[f"refused{version}"] = (
            f"type {types}; flags dynamic, timeout; timeout 5s; size 65535;",
            (),
        )
        flow = f"meta iif . ether daddr . {ip} saddr . {ip} daddr . meta l4proto . th sport . th dport"
        remember.append(f"meta l4proto {{ tcp, udp }} add @refused{version} {{ {flow} }}")
        refuse.append(f"ct state new {flow} @refused{version} goto refuse")
    ports = sorted(port for part in parts for port in part.ports)
    table.chains = {
        "refuse": _REFUSE,
        "refuse-later": (*remember, "drop"),
        "from-guests": _dispatch("iifname", ports, Direction.OUT),
        "refusals": tuple(refuse),
        "to-guests": _dispatch("oifname", ports, Direction.IN),
        # The bridge's own answers for REJECT belong to no connection.
        "node-to-guests": (
            *(f"ct state invalid {each} accept" for each in _ANSWERS),
            *_dispatch("oifname", ports, Direction.IN),
        ),
    }
    for part in parts:
        table.chains |= part.chains
        table.sets |= part.sets
    return table


def _dispatch(selector: str, ports: Sequence[str], way: Direction) -> tuple[str, ...]:
    # The map has no name, because nft reads all blocklists from the kernel before an 'add element'.
    jumps = ", ".join(f"{_quoted(port)} : goto {chain_name(port, way)}" for port in ports)
    return (f"{selector} vmap {{ {jumps} }}",) if ports else ()


def script(old: Mapping[str, Table] | None, new: Mapping[str, Table]) -> str:
    """Returns the commands that turn ``old`` into ``new``. None stands for unknown contents.

    An unchanged chain keeps its counters.
    """
    lines: list[str] = []
    for name in new if old is None else old.keys() - new.keys():
        lines += removal(name)
    for name, table in new.items():
        lines += _changes(name, old.get(name) if old else None, table)
    return "".join(f"{line}\n" for line in lines)


def removal(table: str) -> list[str]:
    """Returns the commands that remove a table if it exists."""
    return [f"add table {table}", f"delete table {table}"]


def _changes(table: str, old: Table | None, new: Table) -> Iterator[str]:
    if old is None:
        old = Table()
        yield f"add table {table}"
    for name in new.chains:
        if name not in old.chains:
            hook = f" {{ type filter hook {new.hooks[name]}; }}" if name in new.hooks else ""
            yield f"add chain {table} {name}{hook}"
    yield from _set_changes(table, old, new)
    for name, rules in old.chains.items():
        if new.chains.get(name) != rules:
            yield f"flush chain {table} {name}"
    for name, rules in new.chains.items():
        if old.chains.get(name) != rules:
            yield from (f"add rule {table} {name} {rule}" for rule in rules)
    if any(
        f"refuse-{name}" in old.chains and new.chains.get(name) != old.chains[name] for name in old.chains
    ):
        # The new rules may accept what the old ones have remembered to reject.
        yield from (f"flush set {table} refused{version}" for version in _FAMILIES)
    yield from (f"delete chain {table} {name}" for name in old.chains if name not in new.chains)
    yield from (f"delete set {table} {name}" for name in old.sets if name not in new.sets)


def _set_changes(table: str, old: Table, new: Table) -> Iterator[str]:
    for name, (declaration, spans) in new.sets.items():
        if name in old.sets:
            if old.sets[name] == (declaration, spans):
                continue
            yield f"flush set {table} {name}"
        version = 4 if "ipv4" in declaration else 6 if "ipv6" in declaration else _PORTS
        if elements := ", ".join([_text(span) for span in spans if span.version == version]):
            yield f"add set {table} {name} {{ {declaration} elements = {{ {elements} }}; }}"
        elif name not in old.sets:
            yield f"add set {table} {name} {{ {declaration} }}"


def origin_word(origin: Origin) -> str:
    """Returns a step's origin as one word, such as ``rule:guest:2:web:0``. ``read_origin`` reads it."""
    parts = (origin.why, origin.file, origin.pos, origin.group, origin.group_pos)
    return ":".join(str(part) for part in parts if part not in ("", None))


def read_origin(word: str) -> Origin:
    """Returns the origin in a counter's comment or in a line of the log. Raises ``ValueError``."""
    why, file, pos, group, group_pos = [*word.split(":"), "", "", "", ""][:5]
    return Origin(Why(why), file, int(pos) if pos else None, group, int(group_pos) if group_pos else None)


@dataclass(frozen=True, slots=True)
class _Writer:
    """Writes the rules of one chain, and adds their sets and their shared chain to ``table``."""

    table: Table
    direction: Direction
    limit: RateLimit
    name: str
    vmid: int
    as_sent: bool = False
    """Whether the destination's address and port are those from before NAT."""

    def chain(self, chain: Chain) -> Iterator[str]:
        for step in chain.guards:
            yield from self.rules(step, counts=step.action is not Action.ACCEPT)
        if chain.common:
            name, self.table.chains[name] = _common(chain.common, chain.direction)
            yield f"jump {name}"
        for step in chain.rules:
            yield from self.rules(step, counts=True)

    def rules(self, step: Step, *, counts: bool) -> Iterator[str]:
        verdict, word = _VERDICTS[step.action], origin_word(step.origin)
        if self.vmid and self.direction is Direction.IN and step.action is Action.REJECT:
            verdict = f"goto refuse-{self.name}"
        end = f"counter {verdict} comment {_quoted(word)}" if counts else verdict
        ends = [end] if step.log is LogLevel.NOLOG else [self._log(step, word), end]
        most = _MAX_SPELLED_OUT if _lists(step) < 2 else 1
        for conditions in itertools.product(self._addresses(step, most), *self._others(step, most)):
            for text in ends:
                yield " ".join(filter(None, (*conditions, text)))

    def _log(self, step: Step, word: str) -> str:
        level, limit = list(LogLevel).index(step.log), self.limit
        prefix = _quoted(f"{self.vmid} {level} {self.name} {step.action} {word}")
        log = f"log prefix {prefix} group {LOG_GROUP} snaplen 160"
        if not limit.enable:
            return log
        rate = limit.rate if _RATE.fullmatch(limit.rate) else RateLimit().rate
        return f"limit rate {rate} burst {min(max(1, limit.burst), _MAX_BURST):d} packets {log}"

    def _addresses(self, step: Step, most: int) -> Iterator[str]:
        """Yields the alternatives for a step's addresses. A step that can't match has none."""
        if step.syn_rate_over:
            yield from (self._syn_rate(version, *step.syn_rate_over) for version in _FAMILIES)
        elif step.trait is Trait.ARP and step.source:
            yield from self._among(f"{_ARP} arp saddr ip", step.source, 4, most)
        elif step.source or step.dest:
            for version, ip in _FAMILIES.items():
                sources = self._among(f"{ip} saddr", step.source, version, most)
                dest = f"ct original {ip} daddr" if self.as_sent else f"{ip} daddr"
                for pair in itertools.product(sources, self._among(dest, step.dest, version, most)):
                    yield " ".join(filter(None, pair))
        else:
            yield ""

    def _among(self, selector: str, among: Among | None, version: int, most: int) -> list[str]:
        if among is None:
            return [""]
        if not among.name:
            assert not among.negated
            return self._one_of(selector, [span for span in among.spans if span.version == version], most)
        return [f"{selector} {'!= ' if among.negated else ''}{self._set(among.name, version, among.spans)}"]

    def _one_of(self, selector: str, spans: Sequence[Span], most: int) -> list[str]:
        """Returns up to ``most`` alternatives. Equal lists share their set, in all rules and cards."""
        texts = [_text(span) for span in spans]
        if len(texts) > most:
            texts = [self._set(",".join(texts), spans[0].version, tuple(spans))]
        return [f"{selector} {text}" for text in texts]

    def _set(self, key: str, version: int, spans: tuple[Span, ...]) -> str:
        name = f"set{version}-{_digest(key)}"
        self.table.sets[name] = (f"type {_TYPES[version]}; flags interval;", spans)
        return f"@{name}"

    def _syn_rate(self, version: int, rate: int, burst: int) -> str:
        # An element keeps the limit with which it was added, so other figures need another set.
        name = f"syn{version}-{rate:d}-{burst:d}"
        self.table.sets[name] = (
            f"type ipv{version}_addr; flags dynamic, timeout; timeout 1m; size 65535;",
            (),
        )
        limit = f"limit rate over {max(1, rate):d}/second burst {max(1, burst):d} packets"
        return f"tcp flags & (syn|ack) == syn update @{name} {{ {_FAMILIES[version]} saddr {limit} }}"

    def _others(self, step: Step, most: int) -> Iterator[Sequence[str]]:
        if step.iface:
            yield [f"{'oifname' if self.direction is Direction.OUT else 'iifname'} {_quoted(step.iface)}"]
        if step.other_mac_than:
            selector = f"{_ARP} arp saddr ether" if step.trait is Trait.ARP else "ether saddr"
            yield [f"{selector} != {_mac(step.other_mac_than)}"]
        elif step.trait and not (step.trait is Trait.ARP and step.source):
            yield _TRAITS[step.trait]
        if step.other_protocol_than is not None:
            yield [f"meta l4proto != {step.other_protocol_than:d}"]
        if step.service:
            yield from self.service(step.service, most)

    def service(self, service: Service, most: int) -> Iterator[list[str]]:
        yield [f"meta l4proto {service.protocol:d}"]
        dest = "ct original proto-dst" if self.as_sent else "th dport"
        for selector, ranges in (("th sport", service.source_ports), (dest, service.dest_ports)):
            if ranges:
                yield self._one_of(selector, [Span(_PORTS, *ends) for ends in ranges], most)
        # nft's words 'icmp' and 'icmpv6' would add a condition on the IP version, which a step lacks.
        if service.icmp_type is not None:
            yield [f"@th,0,8 {service.icmp_type:d}"]
            if service.icmp_code is not None:
                yield [f"@th,8,8 {service.icmp_code:d}"]


@lru_cache(maxsize=64)
def _common(steps: tuple[Step, ...], direction: Direction) -> tuple[str, tuple[str, ...]]:
    writer = _Writer(Table(), direction, RateLimit(), "", 0)
    rules = tuple(rule for step in steps for rule in writer.rules(step, counts=False))
    return f"common-{_digest(';'.join(rules))}", rules


def _lists(step: Step) -> int:
    """Returns how many of a step's conditions list several values."""
    lengths = [len(among.spans) for among in (step.source, step.dest) if among and not among.name]
    if step.service:
        lengths += (len(step.service.source_ports), len(step.service.dest_ports))
    return sum(length > 1 for length in lengths)


def _mac(text: str) -> str:
    return bytes.fromhex(text.replace(":", "")).hex(":")


def _quoted(text: str) -> str:
    if not _SAFE.fullmatch(text):
        raise ValueError(f"{text!r} can't be part of a rule")
    return f'"{text}"'


@lru_cache(maxsize=8192)
def _text(span: Span) -> str:
    if span.version != _PORTS:
        return str(span)
    return f"{span.first:d}-{span.last:d}" if span.first < span.last else f"{span.first:d}"


def _digest(text: str) -> str:
    """Returns a name for which no tenant can find a second text, and so fill another's set."""
    return hashlib.sha256(text.encode(errors="replace")).hexdigest()[:24]
