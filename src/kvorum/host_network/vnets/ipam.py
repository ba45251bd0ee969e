"""Records which guest has which address, and chooses the addresses of new cards. No I/O.

The file is the only state of DHCP and DNS, so any node can become a network's gateway.
"""

from __future__ import annotations

import functools
import itertools
import json
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from ipaddress import IPv4Address

from kvorum.host_network.vnets import values
from kvorum.host_network.vnets.model import Networks, Subnet, Vnet, is_host
from kvorum.host_network.vnets.values import Address

FILE = "sdn/pve-ipam-state.json"


@dataclass(frozen=True, slots=True)
class Lease:
    """An address that is taken. Without a guest, it is reserved: for a MAC address, if it has one.

    With a guest but no MAC address, it is a card's former address, which the running guest may still use.
    """

    zone: str
    subnet: str
    """The range, such as ``10.7.0.0/24``."""
    address: Address
    mac: str = ""
    vmid: int = 0
    hostname: str = ""

    def is_in(self, vnet: Vnet) -> bool:
        return self.zone == vnet.zone and any(self.subnet == str(each.network) for each in vnet.subnets)


@dataclass(frozen=True)
class Leases:
    """The content of ``FILE``."""

    all: tuple[Lease, ...] = ()

    @classmethod
    def parse(cls, text: str) -> Leases:
        """Raises ``ValueError``. The gateways are left out, because subnets.cfg has them."""
        try:
            zones = json.loads(text.strip("\ufeff \r\n") or "{}").get("zones", {})
            return cls(
                tuple(
                    Lease(
                        zone,
                        str(values.network(subnet)),
                        values.address(address),
                        values.mac(entry["mac"]) if entry.get("mac") else "",
                        int(entry.get("vmid") or 0),
                        values.label(str(entry.get("hostname") or "")),
                    )
                    for zone, subnets in zones.items()
                    for subnet, addresses in subnets.get("subnets", {}).items()
                    for address, entry in addresses.get("ips", {}).items()
                    if not entry.get("gateway")
                )
            )
        except (ValueError, TypeError, AttributeError, RecursionError, OverflowError) as error:
            raise ValueError(
                f"/etc/pve/{FILE} can't be read ({error}); correct it, or run 'pvecm config restore {FILE}'"
            ) from None

    def render(self) -> str:
        zones: dict[str, dict[str, dict[str, dict[str, dict[str, object]]]]] = {}
        for lease in sorted(self.all, key=lambda each: (each.zone, each.subnet, int(each.address))):
            subnets = zones.setdefault(lease.zone, {"subnets": {}})["subnets"]
            fields = {"mac": lease.mac, "vmid": str(lease.vmid or ""), "hostname": lease.hostname}
            addresses = subnets.setdefault(lease.subnet, {"ips": {}})["ips"]
            addresses[str(lease.address)] = {key: value for key, value in fields.items() if value}
        return json.dumps({"zones": zones}) + "\n"

    def of(self, vnet: Vnet) -> list[Lease]:
        """Returns the leases in a vnet, sorted by address."""
        found = (self._by_subnet.get((vnet.zone, str(each.network)), ()) for each in vnet.subnets)
        return sorted(itertools.chain(*found), key=lambda each: int(each.address))

    @functools.cached_property
    def _by_subnet(self) -> Mapping[tuple[str, str], Sequence[Lease]]:
        found: dict[tuple[str, str], list[Lease]] = {}
        for lease in self.all:
            found.setdefault((lease.zone, lease.subnet), []).append(lease)
        return found

    @functools.cached_property
    def by_guest(self) -> Mapping[int, Sequence[Lease]]:
        found: dict[int, list[Lease]] = {}
        for lease in self.all:
            found.setdefault(lease.vmid, []).append(lease)
        return found

    def changed(self, gone: Iterable[Lease], new: Iterable[Lease] = ()) -> Leases:
        """Returns a copy without ``gone``, in which ``new`` replaces the leases of the same addresses."""
        added = tuple(new)
        places = {(each.zone, each.subnet, each.address) for each in (*gone, *added)}
        return Leases((*(e for e in self.all if (e.zone, e.subnet, e.address) not in places), *added))


@dataclass(frozen=True, slots=True)
class Card:
    """A guest's network card."""

    key: str
    bridge: str
    mac: str
    static: IPv4Address | None = None
    """The address that the guest's configuration sets."""
    is_connected: bool = field(default=True, compare=False)


@dataclass(frozen=True, slots=True)
class Guest:
    """What the choice of addresses needs to know about a guest."""

    vmid: int
    name: str
    cards: Sequence[Card]
    keeps_unused: bool = False
    """Whether it keeps the addresses of cards that are gone, as during a restore."""
    may_run: bool = False
    """Whether it keeps the former address of a card that has got another one."""


class Taken(str):
    """The refusal of a card because somebody else has its address or its MAC address."""


Labeller = Callable[[int], str]
"""Returns the name of a guest in messages, such as ``VM 100``, or "" if no guest has the id."""


def assign(
    leases: Leases, networks: Networks, guest: Guest, label: Labeller
) -> tuple[Leases, dict[Card, str]]:
    """Returns the leases that fit a guest's cards, and why each card without an address has none.

    A card keeps its address. A new card gets one that the guest no longer needs, or else a free one.
    """
    refusals: dict[Card, str] = {}
    zones = {each.zone for each in leases.by_guest.get(guest.vmid, ())}
    for vnet in networks.vnets.values():
        cards = [card for card in guest.cards if card.bridge == vnet.name and card.mac]
        if vnet.has_dnsmasq and (cards or vnet.zone in zones):
            before = [each for each in leases.of(vnet) if each.address.version == 4]
            pool = _Pool(vnet, before, guest, label)
            refusals |= pool.serve(cards)
            if set(after := pool.result()) != set(before):
                leases = leases.changed(before, after)
    return leases, refusals


class _Pool:
    """The addresses of one vnet, while one guest's cards get theirs."""

    def __init__(self, vnet: Vnet, leases: Sequence[Lease], guest: Guest, label: Labeller) -> None:
        self._vnet, self._guest, self._label = vnet, guest, label
        self._others = {each.address: each for each in leases if each.vmid != guest.vmid}
        self._unused = {each.address: each for each in leases if each.vmid == guest.vmid}
        self._given: dict[Address, Lease] = {}
        self._hostname = self._free_name()

    def serve(self, cards: Sequence[Card]) -> dict[Card, str]:
        """Give each card an address, and return the refusals. Cards with a claim to theirs come first."""
        macs, refusals = {each.mac for each in self._unused.values()}, {}
        for card in sorted(cards, key=lambda each: (each.static is None, each.mac not in macs)):
            if all(each.mac != card.mac for each in self._given.values()):
                refusals[card] = self._give(card)
        return {card: refusal for card, refusal in refusals.items() if refusal}

    def result(self) -> list[Lease]:
        given = {each.mac for each in self._given.values()}
        kept = []
        for lease in self._unused.values():
            if lease.mac in given or not lease.mac:
                kept += [replace(lease, mac="", hostname="")] if self._guest.may_run else []
            elif self._guest.keeps_unused:
                kept.append(lease)
        return [*self._others.values(), *self._given.values(), *kept]

    def _give(self, card: Card) -> str:
        name = self._vnet.name
        reserved = next((each for each in self._others.values() if each.mac == card.mac), None)
        if reserved and (owner := self._label(reserved.vmid)):
            return Taken(
                f"{owner} has the MAC address {card.mac} in network '{name}'; remove and add the card anew"
            )
        address = card.static or (reserved.address if reserved else self._choose(card))
        if address is None and any(each.ranges for each in self._vnet.served):
            return f"network '{name}' has no free address; remove a guest from it, or use another network"
        subnet = next((each for each in self._vnet.served if address and address in each.network), None)
        if card.static and subnet is None and self._vnet.is_private:
            network = self._vnet.served[0].network
            return f"{address} is outside {network} of network '{name}'; use ip=dhcp, or an address in it"
        if address is None or subnet is None:
            return ""
        if owner := self._owner(address, subnet, card.mac):
            return Taken(f"{address} belongs to {owner} in network '{name}'; use ip=dhcp, or a free address")
        for taken in (address, reserved.address if reserved else address):
            self._others.pop(taken, None)
            self._unused.pop(taken, None)
        lease = Lease(self._vnet.zone, str(subnet.network), address, card.mac, self._guest.vmid)
        self._given[address] = replace(lease, hostname=self._hostname)
        return ""

    def _owner(self, address: Address, subnet: Subnet, mac: str) -> str:
        if address == subnet.gateway:
            return "the gateway"
        if address in self._given:
            return "another card"
        if (lease := self._others.get(address)) is None or lease.mac == mac:
            return ""
        return self._label(lease.vmid) if lease.vmid else "a reservation"

    def _choose(self, card: Card) -> Address | None:
        gateways = {each.gateway for each in self._vnet.served}
        own = sorted(
            (each for each in self._unused.values() if each.mac), key=lambda each: each.mac != card.mac
        )
        if kept := next((each.address for each in own if each.address not in gateways), None):
            return kept
        taken = {*self._others, *self._given, *gateways}
        free = (address for address in self._candidates() if address not in taken)
        # The file of such a guest was deleted by hand, and may come back.
        orphans = (a for a, lease in self._others.items() if lease.vmid and not self._label(lease.vmid))
        return next(itertools.chain(free, orphans), None)

    def _candidates(self) -> Iterator[Address]:
        """Yields the ranges' addresses. The search begins at the guest's id, so VM 105 tends to get .105."""
        for subnet in self._vnet.served:
            network = subnet.network
            start = int(network.network_address) + self._guest.vmid % network.num_addresses
            ends = [(int(first), int(last) + 1) for first, last in subnet.ranges]
            later = (range(max(first, start), end) for first, end in ends)
            earlier = (range(first, min(end, start)) for first, end in ends)
            addresses = map(IPv4Address, itertools.chain(*later, *earlier))
            yield from (address for address in addresses if is_host(address, network))

    def _free_name(self) -> str:
        """Returns the guest's name in DNS. The guest that had a name first keeps it."""
        plain, vmid = values.label(self._guest.name, 52), self._guest.vmid
        numbered = f"{plain or 'guest'}-{vmid}"
        own = {each.hostname for each in self._unused.values() if each.hostname}
        taken = {each.hostname for each in self._others.values() if self._label(each.vmid)}
        if self._guest.keeps_unused and own:
            return min(own)
        return numbered if not plain or numbered in own or (plain in taken and plain not in own) else plain
