"""Follows a sample packet through the output of ``iptables --list-rules``. No I/O.

The options are those of iptables(8) and iptables-extensions(8). A rule with any other option matches nothing.
"""

from __future__ import annotations

import contextlib
import ipaddress
import shlex
from dataclasses import dataclass
from fnmatch import fnmatchcase
from typing import NamedTuple

from kvorum.core.own_interfaces import PASSING_LABEL
from kvorum.host_network.kernel import Link

_VERDICTS = ("ACCEPT", "DROP", "REJECT")
_MAX_DEPTH = 16
"""The kernel allows no deeper jumps."""
_WITHOUT_EFFECT = ("-m", "--comment", "--limit", "--limit-burst", "--reject-with")
BROADCAST = "255.255.255.255"


@dataclass(frozen=True, slots=True)
class Packet:
    """A packet that the guests need. An empty field stands for any value, so a rule for one does not do."""

    entry: Link
    exit: Link | None = None
    """``None`` for a packet to the node itself."""
    protocol: str = ""
    port: int = 0
    source_port: int = 0
    source: str = ""
    destination: str = ""
    states: tuple[str, ...] = ("NEW",)
    is_bridged: bool = False
    is_labelled: bool = False
    """Whether the table of the guests' networks gives its connection ``PASSING_LABEL``."""


class _Condition(NamedTuple):
    option: str
    value: str
    is_negated: bool


class _Rule(NamedTuple):
    conditions: list[_Condition]
    target: str
    returns: bool
    """Whether the chain goes on after the target, as with --jump and unlike with --goto."""


class Chains:
    """The table 'filter' of iptables or ip6tables."""

    def __init__(self, text: str) -> None:
        self._policies: dict[str, str] = {}
        self._lines: dict[str, list[str]] = {}
        self._parsed: dict[str, list[_Rule]] = {}
        for words in (line.split(maxsplit=2) for line in text.splitlines()):
            match words:
                case ["-P", chain, policy]:
                    self._policies[chain] = policy.strip()
                case ["-A", chain, rule]:
                    self._lines.setdefault(chain, []).append(rule)

    def drops(self, packet: Packet) -> bool:
        """Returns whether a rule or a policy stops the packet."""
        chain = "FORWARD" if packet.exit else "INPUT"
        return (self._verdict(chain, packet, 0) or self._policies.get(chain, "ACCEPT")) != "ACCEPT"

    def _verdict(self, chain: str, packet: Packet, depth: int) -> str:
        """Returns "" if the chain leaves the decision to its caller."""
        if chain not in self._parsed:
            self._parsed[chain] = [_parse(line) for line in self._lines.get(chain, ())]
        for rule in (each for each in self._parsed[chain] if _matches(each, packet)):
            if rule.target in _VERDICTS:
                return rule.target
            if rule.target == "RETURN" or depth == _MAX_DEPTH:
                break
            if (verdict := self._verdict(rule.target, packet, depth + 1)) or not rule.returns:
                return verdict
        return ""


def _parse(line: str) -> _Rule:
    try:
        words = shlex.split(line)
    except ValueError:  # a comment with a line break
        words = []
    conditions, target, returns = [], "", True
    while words:
        is_negated = words[0] == "!" and len(words) > 1
        option, *words = words[is_negated:]
        has_value = words and (option == "--comment" or not words[0].startswith(("-", "!")))
        value = words.pop(0) if has_value else ""
        if option in ("-j", "-g"):
            target, returns = value, option == "-j"
        elif option not in _WITHOUT_EFFECT:
            conditions.append(_Condition(option, value, is_negated))
    return _Rule(conditions, target, returns)


def _matches(rule: _Rule, packet: Packet) -> bool:
    """An address that the sample lacks counts as right if a rule accepts by an interface or another address.

    An administrator who has written such a rule knows the guests' addresses better.
    """
    is_meant, has_unknown_address = False, False
    for option, value, is_negated in rule.conditions:
        if (option == "-s" and not packet.source) or (option == "-d" and not packet.destination):
            has_unknown_address = True
            continue
        holds = None
        with contextlib.suppress(ValueError):
            holds = _holds(option, value, packet)
        if holds is None or holds == is_negated:
            return False
        is_meant |= option in ("-i", "-o", "-s", "-d") and not is_negated
    return not has_unknown_address or (is_meant and rule.target == "ACCEPT")


def _holds(option: str, value: str, packet: Packet) -> bool | None:
    """Returns ``None`` for an unknown option. Raises ``ValueError``."""
    link = packet.entry if option in ("-i", "--src-group") else packet.exit
    match option:
        case "-i" | "-o":
            return link is not None and fnmatchcase(link.name, value.replace("+", "*"))
        case "--src-group" | "--dst-group":
            group, _, mask = value.partition("/")
            return link is not None and link.group & int(mask or "-1", 0) == int(group, 0)
        case "-s" | "-d":
            address = ipaddress.ip_address(packet.source if option == "-s" else packet.destination)
            return address in ipaddress.ip_network(value, strict=False)
        case "-p":
            return value == packet.protocol
        case "--dport" | "--dports" | "--sport" | "--sports":
            port = packet.port if option.startswith("--d") else packet.source_port
            ranges = (each.split(":") for each in value.split(","))
            return any(int(ends[0]) <= port <= int(ends[-1]) for ends in ranges)
        case "--ctstate" | "--state":
            return not set(value.split(",")).isdisjoint(packet.states)
        case "--dst-type":
            own = "BROADCAST" if packet.destination == BROADCAST else "LOCAL"
            return ("UNICAST" if packet.exit else own) in value.split(",")
        case "--physdev-is-bridged":
            return packet.is_bridged
        case "--label":
            return packet.is_labelled and value == str(PASSING_LABEL)
    return None
