"""Gives the guests' cards their addresses in the networks that have DHCP (see ``host_network/vnets``).

A card gets its address in the transaction that writes the card, so no address is given twice.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterator, Mapping
from ipaddress import IPv4Address

from kvorum.core import property_string
from kvorum.core.errors import KvorumError
from kvorum.core.guest_errors import GuestError
from kvorum.core.guest_types import GuestType
from kvorum.core.resolver import Resolver
from kvorum.guests.model.config import GuestConfig
from kvorum.guests.model.container_config import ContainerConfig
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.model.vm_config.cloud import IpConfig
from kvorum.host_network.vnets import config as files
from kvorum.host_network.vnets import ipam, stored
from kvorum.host_network.vnets.ipam import Card, Lease
from kvorum.host_network.vnets.model import Vnet
from kvorum.store import Edit, Store


def follow(edit: Edit, config: GuestConfig, *, may_run: bool = True) -> dict[Card, str]:
    """Change the leases so that they fit a guest's cards. Returns why each card without an address has none.

    The guest's start fails with that sentence.
    """
    store, networks = edit.store, stored.applied(edit.store)
    cards = [] if config.template else [card for card in _all_cards(config) if card.bridge in networks.vnets]
    try:
        leases = stored.leases(store)
    except KvorumError as error:
        refusals = {card: str(error) for card in cards if networks.vnets[card.bridge].has_dhcp}
    else:
        guest = ipam.Guest(config.vmid, config.name, cards, config.lock is not None, may_run)
        changed, refusals = ipam.assign(leases, networks, guest, _labeller(store))
        if changed is not leases:
            edit.original(files.RUNNING)  # the network must still exist
            edit.write(ipam.FILE, changed.render())
    return refusals


def follow_change(edit: Edit, before: GuestConfig | None, after: GuestConfig, *, is_restored: bool) -> None:
    """Like ``follow``, but raises ``GuestError`` if a new or changed card gets no address.

    A restore or a rollback must not fail at its end, and a restored copy must be able to exist beside its
    original. Such a guest fails only at its start.
    """
    refusals, known = follow(edit, after), set(_all_cards(before)) if before else set()
    if is_restored or (before and before.lock not in (None, "create")):
        return
    for card, refusal in refusals.items():
        if card not in known and not (after.lock and isinstance(refusal, ipam.Taken)):
            raise GuestError(f"{card.key}: {refusal}")


def release(edit: Edit, vmid: int) -> None:
    """Remove the leases of a guest that goes."""
    with contextlib.suppress(KvorumError):
        if own := (leases := stored.leases(edit.store)).by_guest.get(vmid):
            edit.write(ipam.FILE, leases.changed(own).render())


def cards_of(config: GuestConfig) -> Iterator[Card]:
    """Yields a guest's cards that have a bridge."""
    if isinstance(config, ContainerConfig):
        for key, card in config.cards.items():
            if card.bridge:
                yield Card(key, card.bridge, card.mac, _static(card.ip), not card.nic.link_down)
    elif isinstance(config, VmConfig):
        for key, nic in config.nics.items():
            ip = IpConfig.parse(config.text(key.replace("net", "ipconfig"))).ip
            if nic.bridge:
                yield Card(key, nic.bridge, nic.mac, _static(ip), not nic.link_down)


def leases_of(store: Store, config: GuestConfig) -> Iterator[tuple[Card, Vnet, Lease]]:
    """Yields a guest's cards that have an address."""
    if vnets := stored.applied(store).vnets:
        own = stored.readable_leases(store).by_guest.get(config.vmid, ())
        for card in cards_of(config):
            if vnet := vnets.get(card.bridge):
                yield from ((card, vnet, each) for each in own if each.mac == card.mac and each.is_in(vnet))


def name_servers(store: Store, config: GuestConfig) -> Resolver | None:
    """Returns the name server that DHCP would give to a guest, if one of its networks has the cluster's DHCP.

    A guest in a private network can't reach the name servers of the node.
    """
    vnets = stored.applied(store).vnets
    found = [vnets.get(card.bridge) for card in cards_of(config)] if vnets else []
    served = [vnet for vnet in found if vnet and vnet.has_dnsmasq]
    knowing = [vnet for vnet in served if vnet.has_nat or not vnet.is_private]
    if not served or (len(served) < len(found) and not knowing):
        return None  # another card leads out, and this server would refuse all public names
    vnet = (knowing or served)[0]
    return Resolver((str(vnet.served[0].name_server),), (vnet.domain,))


def defaults(store: Store, config: GuestConfig) -> dict[str, str]:
    """Returns the settings that add DHCP or the gateway to the cards in private networks that lack them.

    The settings count only inside of the guest. They are not saved, because clients such as Terraform would
    take them for a change. If another card has the default route, a card gets its address without one.
    Cloud-init leaves a card without ``ipconfig`` alone, because it would rename the card.
    """
    private = {vnet.name: vnet for vnet in stored.applied(store).private if vnet.has_dnsmasq}
    options = _address_options(config) if private else {}
    has_route = bool(_routing(store, options))
    leased, changes = (
        {card: lease for card, _, lease in leases_of(store, config) if lease.address.version == 4},
        {},
    )
    own = [(card, private[card.bridge]) for card in options if card.bridge in private]
    for card, vnet in sorted(own, key=lambda each: not each[1].has_nat):
        added, routes = {}, vnet.has_way_out and not has_route
        subnet = next((each for each in vnet.served if card.static and card.static in each.network), None)
        if subnet and routes:
            added = {"gw": str(subnet.gateway)}
        elif "ip" not in options[card] and (routes or not vnet.has_way_out):
            added = {"ip": "dhcp"}
        elif "ip" not in options[card] and (lease := leased.get(card)):
            added = {"ip": f"{lease.address}/{lease.subnet.partition('/')[2]}"}
        if added:
            changes[_address_key(config, card)] = property_string.render(options[card] | added)
            has_route = has_route or routes
    return changes


def other_way_out(store: Store, config: GuestConfig, bridge: str) -> str:
    """Returns the card with a guest's default route, if the settings put it on another bridge, or else ""."""
    cards = _routing(store, _address_options(config.edit(defaults(store, config))))
    return "" if not cards or any(card.bridge == bridge for card in cards) else cards[0].key


def for_clone(store: Store, config: GuestConfig) -> Mapping[str, str]:
    """Returns the settings with which a clone asks for an address, instead of taking its original's."""
    vnets, changes = stored.applied(store).vnets, {}
    for card in cards_of(config) if vnets else ():
        vnet = vnets.get(card.bridge)
        if card.static and vnet and vnet.has_dhcp and any(card.static in e.network for e in vnet.served):
            key = _address_key(config, card)
            parts = {**property_string.parse(config.text(key)), "ip": "dhcp"}
            changes[key] = property_string.render({k: v for k, v in parts.items() if k != "gw"})
    return changes


def _address_key(config: GuestConfig, card: Card) -> str:
    """Returns the setting that has a card's ``ip`` and ``gw``."""
    return card.key if config.type is GuestType.CONTAINER else card.key.replace("net", "ipconfig")


def _address_options(config: GuestConfig) -> dict[Card, dict[str, str]]:
    """Returns the options of each card's address. A VM's card without ``ipconfig`` is left out."""
    keys = ((card, _address_key(config, card)) for card in cards_of(config))
    return {card: property_string.parse(config.text(key)) for card, key in keys if key in config.settings}


def _routing(store: Store, options: Mapping[Card, Mapping[str, str]]) -> list[Card]:
    """Returns the cards with a default route. DHCP gives none in a network without a way out."""
    closed = {
        vnet.name for vnet in stored.applied(store).private if vnet.has_dnsmasq and not vnet.has_way_out
    }
    return [
        card
        for card, each in options.items()
        if "gw" in each or (each.get("ip") == "dhcp" and card.bridge not in closed)
    ]


def _all_cards(config: GuestConfig) -> list[Card]:
    """Returns the present and the pending cards."""
    cards = list(cards_of(config))
    if config.pending.changes:
        with contextlib.suppress(KvorumError, ValueError):
            present = {(card.bridge, card.mac) for card in cards}
            cards += (each for each in cards_of(config.applied()) if (each.bridge, each.mac) not in present)
    return cards


def _static(text: str) -> IPv4Address | None:
    return IPv4Address(text.partition("/")[0]) if "/" in text else None


def _labeller(store: Store) -> ipam.Labeller:
    paths = store.guests()
    return lambda vmid: GuestType.of_path(paths[str(vmid)]).label(vmid) if str(vmid) in paths else ""
