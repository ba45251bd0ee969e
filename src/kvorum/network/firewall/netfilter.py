"""Sends netfilter's netlink requests (linux/netfilter/nfnetlink.h). They block, and raise ``OSError``."""

from __future__ import annotations

from collections.abc import AsyncIterator, Generator, Iterator

from kvorum.core import netlink

_GET_TABLE, _TABLE_NAME, _TABLE_HANDLE = 10 << 8 | 1, 1, 4
_GET_RULES, _RULE_CHAIN, _RULE_EXPRESSIONS, _RULE_NOTES = 10 << 8 | 7, 2, 4, 7
_EXPRESSION_NAME, _EXPRESSION_DATA, _BYTES, _PACKETS = 1, 2, 1, 2
_NFTABLES_GROUP = 1 << 6
_FAMILIES = {"inet": 1, "bridge": 7}
_GET_CONNECTIONS = 1 << 8 | 1
ORIGINAL, REPLY, STATUS = 1, 2, 3
"""The attributes of a tracked connection (linux/netfilter/nfnetlink_conntrack.h)."""
ANSWERED = 0x02
"""A bit of ``STATUS``."""


def table_handle(family: str, name: str) -> int | None:
    """Returns the number of a table of nftables, or None if it does not exist."""
    request = netlink.netfilter_header(_FAMILIES[family]) + netlink.attribute(_TABLE_NAME, name)
    try:
        (table,) = netlink.request(netlink.NETFILTER, _GET_TABLE, request)
    except FileNotFoundError:
        return None
    return int.from_bytes(netlink.attributes(table[4:])[_TABLE_HANDLE])


def rule_count(table: str) -> int:
    """Returns the number of rules in a table. A missing table has none."""
    family, name = table.split()
    request = netlink.netfilter_header(_FAMILIES[family]) + netlink.attribute(_TABLE_NAME, name)
    return len(netlink.request(netlink.NETFILTER, _GET_RULES, request, netlink.DUMP))


def counters(table: str, chain: str) -> Iterator[tuple[str, int, int]]:
    """Yields the comment, the packets and the bytes of each rule in a chain that has them."""
    family, name = table.split()
    request = netlink.netfilter_header(_FAMILIES[family]) + netlink.attribute(_TABLE_NAME, name)
    request += netlink.attribute(_RULE_CHAIN, chain)
    for answer in netlink.request(netlink.NETFILTER, _GET_RULES, request, netlink.DUMP):
        rule = netlink.attributes(answer[4:])
        if not (notes := rule.get(_RULE_NOTES, b"")).startswith(b"\0"):  # a type, a length, and the comment
            continue
        comment = notes[2:].partition(b"\0")[0].decode(errors="replace")
        for _, data in netlink.each_attribute(rule[_RULE_EXPRESSIONS]):
            if (expression := netlink.attributes(data))[_EXPRESSION_NAME] == b"counter\0":
                counter = netlink.attributes(expression[_EXPRESSION_DATA])
                yield comment, int.from_bytes(counter[_PACKETS]), int.from_bytes(counter[_BYTES])


def tracked(family: int, conditions: bytes = b"") -> Generator[tuple[int, dict[int, bytes]]]:
    """Yields the family and the attributes of each tracked connection. The family 0 stands for all."""
    with netlink.connect(netlink.NETFILTER) as link:
        for answer in netlink.ask(
            link, _GET_CONNECTIONS, netlink.netfilter_header(family) + conditions, netlink.DUMP
        ):
            yield answer[0], netlink.attributes(answer[4:])


def changes() -> AsyncIterator[None]:
    """Yields whenever a program changes a table of nftables. This is a reconciler's source."""
    return netlink.events(netlink.NETFILTER, _NFTABLES_GROUP)
