"""Computes the IP sets in the scope ``sdn``, such as ``+sdn/lab-all``. No I/O.

sets = named_in(text, lookup(read))     # only what the text names, so other changes cost nothing
resolve_guest(parse_guest(text), cluster, dict(sets).get)
"""

from __future__ import annotations

import functools
import re
from collections.abc import Callable, Iterator

from kvorum.host_network.vnets import config, ipam, model
from kvorum.host_network.vnets.ipam import Leases
from kvorum.host_network.vnets.model import Networks, Vnet
from kvorum.network.firewall.model import Member, Span
from kvorum.network.firewall.steps import single
from kvorum.network.firewall.values import contents, merged, network

PARTS = {
    "all": "All addresses of the network {}",
    "gateway": "The gateways of the network {}",
    "no-gateway": "All addresses of the network {} except its gateways",
    "dhcp": "The DHCP ranges of the network {}",
}
"""The ends of a vnet's sets' names, and their comments."""
OF_GUEST = "guest-ipam-"
_MENTION = re.compile(r"sdn/([\w-]+)")
_IN_RULE = re.compile(r"\+sdn/([\w-]+)")
_OF_GUEST = re.compile(rf"{OF_GUEST}([1-9][0-9]{{2,8}})")

Contents = tuple[Span, ...] | str
"""A set's addresses, or why they are unknown."""
Lookup = Callable[[str], Contents | None]
"""Returns the set with a name in lower case, or None if there is none."""
Named = tuple[tuple[str, Contents | None], ...]


def no_sets(name: str) -> None:
    """The ``Lookup`` of a cluster without networks."""


def guest_of(name: str) -> int:
    """Returns the id in the name of a guest's set, or 0."""
    return int(match[1]) if (match := _OF_GUEST.fullmatch(name)) else 0


def vnets_of(name: str, networks: Networks) -> list[Vnet]:
    """Returns the vnets that a set's name can mean. Their own names may differ only in case."""
    own, _, part = name.partition("-")
    return [vnet for vnet in networks.vnets.values() if vnet.name.lower() == own and part in PARTS]


def find(networks: Networks, leases: Leases | None, name: str) -> Contents | None:
    """Like a ``Lookup``. A guest without an address has an empty set, so its removal breaks no rule."""
    if networks.version < 0:
        return f"/etc/pve/{config.RUNNING} is damaged"
    if networks.version and (vmid := guest_of(name)):
        if leases is None:
            return f"/etc/pve/{ipam.FILE} is damaged"
        own = leases.by_guest.get(vmid, ())
        return merged(single(e.address) for e in own if any(map(e.is_in, networks.vnets.values())))
    if len(vnets := vnets_of(name, networks)) > 1:
        return f"the networks '{vnets[0].name}' and '{vnets[1].name}' both have this set; rename one"
    return _of_vnet(vnets[0], name.partition("-")[2]) if vnets else None


def _of_vnet(vnet: Vnet, part: str) -> tuple[Span, ...]:
    whole = [network(str(each.network)) for each in vnet.subnets]
    gateways = [single(each.gateway) for each in vnet.subnets if each.gateway]
    if part == "no-gateway":
        return contents([*(Member(span, False) for span in whole), *(Member(e, True) for e in gateways)])
    ranges = (Span(a.version, int(a), int(b)) for each in vnet.subnets for a, b in each.ranges)
    return merged(whole if part == "all" else gateways if part == "gateway" else ranges)


def lookup(read: Callable[[str], str]) -> Lookup:
    """Returns the sets of the files that ``read`` returns. It reads a file only when a set needs it."""

    def look_up(name: str) -> Contents | None:
        leases = _leases(read(ipam.FILE)) if guest_of(name) else None
        return find(_networks(read(config.RUNNING)), leases, name)

    return look_up


def mentions(text: str) -> tuple[str, ...]:
    """Returns the names of the sets that a file may use."""
    return tuple(sorted(set(_MENTION.findall(text.lower()))))


def in_rules(text: str) -> tuple[str, ...]:
    """Like ``mentions``, but a comment does not count."""
    return tuple(sorted(set(_IN_RULE.findall(re.sub("#.*", "", text.lower())))))


def named_in(text: str, sets: Lookup) -> Named:
    """Returns the sets that a file may use."""
    return tuple((name, sets(name)) for name in mentions(text))


def offered(networks: Networks, leases: Leases) -> Iterator[tuple[str, str]]:
    """Yields the name and the comment of each set that has a vnet or an address."""
    for vnet in networks.vnets:
        yield from ((f"{vnet}-{part}", comment.format(vnet)) for part, comment in PARTS.items())
    for vmid in sorted(filter(None, leases.by_guest)) if networks.vnets else ():
        yield f"{OF_GUEST}{vmid}", f"The addresses of guest {vmid} in the networks"


@functools.lru_cache(maxsize=1)
def _networks(text: str) -> Networks:
    try:
        return model.build(*config.decode_running(text))
    except ValueError:
        return Networks(version=-1)


@functools.lru_cache(maxsize=1)
def _leases(text: str) -> Leases | None:
    try:
        return Leases.parse(text)
    except ValueError:
        return None
