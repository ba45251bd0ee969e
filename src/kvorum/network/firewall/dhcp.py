"""Finds the cards whose rules keep a guest from getting its address by DHCP. No I/O."""

from __future__ import annotations

import contextlib
from collections.abc import Container, Iterator
from ipaddress import ip_address

from kvorum.guests.model.config import GuestConfig
from kvorum.guests.model.container_config import Card, ContainerConfig
from kvorum.guests.model.vm_config.cloud import IpConfig
from kvorum.network.firewall.chains import card_chains
from kvorum.network.firewall.model import UDP, Action, ClusterFirewall, Direction, GuestFirewall, HostFirewall
from kvorum.network.firewall.plan import card_of, ports_of
from kvorum.network.firewall.steps import Packet

_EXCHANGES = {
    4: {
        Direction.OUT: Packet(4, UDP, ip_address(0), ip_address("255.255.255.255"), 68, 67),
        Direction.IN: Packet(4, UDP, None, None, 67, 68),
    },
    6: {
        Direction.OUT: Packet(6, UDP, None, ip_address("ff02::1:2"), 546, 547),
        Direction.IN: Packet(6, UDP, None, None, 547, 546),
    },
}


def blocked_cards(
    cluster: ClusterFirewall,
    guest: GuestFirewall,
    config: GuestConfig,
    served: Container[str] = (),
) -> Iterator[str]:
    """Yields the cards that use DHCP, and whose rules certainly stop it.

    A card always counts in one of the ``served`` vnets, which give addresses by DHCP.
    """
    if not guest.options.enable or guest.options.dhcp or config.template:
        return
    with contextlib.suppress(ValueError):  # an unreadable card and too many rules are reported elsewhere
        for port in ports_of(config):
            is_likely = port.nic.bridge in served
            if port.has_firewall and (versions := _versions(config, port.key, is_likely)):
                chains = card_chains(cluster, HostFirewall(), guest, card_of(port))
                answers = (chains[way].explain(each) for v in versions for way, each in _EXCHANGES[v].items())
                if any(each.step.action is not Action.ACCEPT and not each.depends_on for each in answers):
                    yield port.key


def _versions(config: GuestConfig, key: str, or_unknown: bool) -> list[int]:
    card: Card | IpConfig
    if isinstance(config, ContainerConfig):
        card = config.cards[key]
    elif text := config.settings.get(key.replace("net", "ipconfig")):
        card = IpConfig.parse(text)
    else:
        return [4] * or_unknown
    return [version for version, word in ((4, card.ip), (6, card.ip6)) if word == "dhcp"]
