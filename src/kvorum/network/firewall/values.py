"""Reads the values in the firewall's files: addresses, names, protocols, ports and ICMP types.

Each function raises ``ValueError`` with a sentence that quotes the value. The names of protocols and ports
come from /etc/protocols and /etc/services.
"""

from __future__ import annotations

import functools
import heapq
import ipaddress
import itertools
import re
import socket
from collections.abc import Iterable, Sequence

from kvorum.core.error_codes import ErrorCode, InvalidValue
from kvorum.network.firewall.large_files import ordered
from kvorum.network.firewall.model import ICMP, ICMPV6, TCP, UDP, Addresses, Member, Name, Scope, Span

NAME = r"[A-Za-z][A-Za-z0-9_-]+"
NAME_LENGTH, GROUP_NAME_LENGTH = 64, 18

_OCTET = "(?:25[0-5]|2[0-4][0-9]|1[0-9][0-9]|[1-9]?[0-9])"
_PLAIN_IPV4 = re.compile(rf"((?:{_OCTET}\.){{3}}{_OCTET})(?:/(3[0-2]|[12]?[0-9]))?")

_PROTOCOLS = {"icmp": ICMP, "tcp": TCP, "udp": UDP, "icmpv6": ICMPV6, "ipv6-icmp": ICMPV6, "ipip": 4}
"""The common names, and those that /etc/protocols lacks or gives to another protocol."""

_ICMP_TYPES = {
    ICMP: {
        "echo-reply": "0", "pong": "0", "destination-unreachable": "3", "network-unreachable": "3/0",
        "host-unreachable": "3/1", "protocol-unreachable": "3/2", "port-unreachable": "3/3",
        "fragmentation-needed": "3/4", "source-route-failed": "3/5", "network-unknown": "3/6",
        "host-unknown": "3/7", "network-prohibited": "3/9", "host-prohibited": "3/10",
        "tos-network-unreachable": "3/11", "tos-host-unreachable": "3/12", "communication-prohibited": "3/13",
        "host-precedence-violation": "3/14", "precedence-cutoff": "3/15", "source-quench": "4",
        "redirect": "5", "network-redirect": "5/0", "host-redirect": "5/1", "tos-network-redirect": "5/2",
        "tos-host-redirect": "5/3", "echo-request": "8", "ping": "8", "router-advertisement": "9",
        "router-solicitation": "10", "time-exceeded": "11", "ttl-exceeded": "11",
        "ttl-zero-during-transit": "11/0", "ttl-zero-during-reassembly": "11/1", "parameter-problem": "12",
        "ip-header-bad": "12/0", "required-option-missing": "12/1", "timestamp-request": "13",
        "timestamp-reply": "14", "address-mask-request": "17", "address-mask-reply": "18",
    },
    ICMPV6: {
        "destination-unreachable": "1", "no-route": "1/0", "communication-prohibited": "1/1",
        "beyond-scope": "1/2", "address-unreachable": "1/3", "port-unreachable": "1/4",
        "failed-policy": "1/5", "reject-route": "1/6", "packet-too-big": "2", "time-exceeded": "3",
        "ttl-exceeded": "3", "ttl-zero-during-transit": "3/0", "ttl-zero-during-reassembly": "3/1",
        "parameter-problem": "4", "bad-header": "4/0", "unknown-header-type": "4/1", "unknown-option": "4/2",
        "echo-request": "128", "ping": "128", "echo-reply": "129", "pong": "129",
        "router-solicitation": "133", "router-advertisement": "134", "neighbor-solicitation": "135",
        "neighbour-solicitation": "135", "neighbor-advertisement": "136", "neighbour-advertisement": "136",
        "redirect": "137",
    },
}  # fmt: skip
"""The names that iptables gives to types and codes, as ``type`` or ``type/code``."""


def name(text: str, limit: int = NAME_LENGTH) -> str:
    """Returns the name of an alias, an IP set or a group, in lower case."""
    if not re.fullmatch(NAME, text) or len(text) > limit:
        raise InvalidValue(
            f"'{text}' is not a name; write a letter, then 1 to {limit - 1} letters, digits, '-' or '_'"
        ).because(ErrorCode.INVALID_NAME, signs="- _")
    return text.lower()


def reference(text: str) -> Name:
    """Reads ``name``, ``dc/name``, ``guest/name`` or ``sdn/name``."""
    scope, _, rest = text.rpartition("/")
    if scope.lower() not in ("", *Scope):
        raise ValueError(f"'{text}' has an unknown scope; write 'dc/', 'guest/' or 'sdn/'")
    return Name(name(rest), Scope(scope.lower()) if scope else None)


def network(text: str) -> Span:
    """Reads an address or a network. The bits beyond the prefix don't count."""
    if match := _PLAIN_IPV4.fullmatch(text):  # ``ipaddress`` is too slow for a blocklist
        address, hosts = int.from_bytes(socket.inet_aton(match[1])), 0xFFFF_FFFF >> int(match[2] or 32)
        return Span(4, address & ~hosts, address | hosts) if hosts else Span(4, address, address)
    try:
        parsed = ipaddress.ip_network(text if "%" not in text else "", strict=False)
    except ValueError:
        raise InvalidValue(f"'{text}' is not an IP address or a network such as 192.0.2.0/24").because(
            ErrorCode.WRONG_FORM, example="192.0.2.0/24"
        ) from None
    return Span(parsed.version, int(parsed.network_address), int(parsed.broadcast_address))


def span_or_alias(text: str) -> Span | Name:
    """Reads an address, a network, a range such as ``192.0.2.1-192.0.2.9``, or the name of an alias."""
    if text[:1].isalpha() and ":" not in text:
        return reference(text)
    if "-" not in text:
        return network(text)
    first, last = map(network, text.split("-", 1))
    if "/" in text or first.version != last.version or first.first > last.last:
        raise ValueError(f"'{text}' is not a range from a lower to a higher address")
    return Span(first.version, first.first, last.last)


@functools.lru_cache(maxsize=4096)
def addresses(text: str) -> Addresses:
    """Reads a rule's source or destination."""
    if text.startswith("+") and "," not in text:
        return Addresses(ipset=reference(text[1:]))
    if "+" in text:
        raise ValueError(f"'{text}' has an IP set in a list; write one rule for the IP set")
    items = [span_or_alias(item) for item in text.split(",")]
    return Addresses(
        merged(item for item in items if isinstance(item, Span)),
        tuple(item for item in items if isinstance(item, Name)),
    )


def merged(spans: Iterable[Span]) -> tuple[Span, ...]:
    """Returns the same addresses as sorted spans that neither overlap nor touch."""
    result: list[Span] = []
    for span in ordered(list(spans)):
        if result and result[-1].version == span.version and span.first <= result[-1].last + 1:
            result[-1] = Span(span.version, result[-1].first, max(result[-1].last, span.last))
        else:
            result.append(span)
    return tuple(result)


def contents(members: Sequence[Member]) -> tuple[Span, ...]:
    """Returns the addresses for which the smallest member around them is no exclusion."""
    included, excluded = (
        [m.value for m in members if m.nomatch is nomatch and isinstance(m.value, Span) and m.value.version]
        for nomatch in (False, True)
    )
    if not excluded:
        return merged(included)
    result, exclusions = list[Span](), set(excluded)
    for version in (4, 6):
        waiting = list(ordered([span for span in (*included, *excluded) if span.version == version]))[::-1]
        edges = ordered([edge for span in waiting for edge in (span.first, span.last + 1)])
        around: list[tuple[int, bool, int]] = []
        for start, end in itertools.pairwise(edges):
            while waiting and waiting[-1].first == start:
                span = waiting.pop()
                heapq.heappush(around, (span.last - span.first, span not in exclusions, span.last))
            while around and around[0][2] < start:
                heapq.heappop(around)
            if around and around[0][1] and start < end:
                result.append(Span(version, start, end - 1))
    return merged(result)


def protocol(text: str) -> int:
    """Reads the name or the number of an IP protocol."""
    number = _number(text, 255) or _PROTOCOLS.get(text.lower()) or _looked_up("protocol", text.lower())
    if not number or number > 255:
        raise InvalidValue(
            f"'{text}' is not a protocol; write a name such as tcp, or a number from 1 to 255"
        ).because(ErrorCode.WRONG_FORM, example="tcp")
    return number


@functools.lru_cache(maxsize=4096)
def ports(text: str) -> tuple[tuple[int, int], ...]:
    """Reads a list of ports, ranges and services, such as ``ssh,8000:8080``."""
    spans = []
    for item in text.split(","):
        ends = [_port(end) for end in re.split(r":|(?<=[0-9])-(?=[0-9]+$)", item, maxsplit=1)]
        if ends[0] > ends[-1]:
            raise InvalidValue(f"'{item}' is not a range from a lower to a higher port").because(
                ErrorCode.WRONG_FORM, example="8000:8100"
            )
        spans.append(Span(0, ends[0], ends[-1]))
    return tuple((span.first, span.last) for span in merged(spans))


def icmp_type(protocol: int, text: str) -> tuple[int | None, int | None]:
    """Reads ``any``, a name, ``type`` or ``type/code``. Returns the type and the code."""
    if text.lower() == "any":
        return None, None
    numbers = [_number(part, 255) for part in _ICMP_TYPES[protocol].get(text.lower(), text).split("/", 1)]
    if None in numbers:
        raise ValueError(f"'{text}' is not an ICMP type; write a name such as echo-request, or a number")
    return numbers[0], numbers[1] if numbers[1:] else None


def _port(text: str) -> int:
    number = _number(text, 65535)
    if number is None and (number := _looked_up("service", text.lower())) is None:
        raise InvalidValue(
            f"'{text}' is not a port; write a number up to 65535, or a name from /etc/services"
        ).because(ErrorCode.NOT_A_PORT, word=text)
    return number


def _number(text: str, maximum: int) -> int | None:
    return int(text) if re.fullmatch("[0-9]{1,5}", text) and int(text) <= maximum else None


@functools.lru_cache(maxsize=1024)
def _looked_up(kind: str, word: str) -> int | None:
    if not re.fullmatch("[a-z0-9][a-z0-9_.+-]{0,39}", word):
        return None
    try:
        return socket.getservbyname(word) if kind == "service" else socket.getprotobyname(word)
    except OSError:
        return None
