"""Plans a bridge that takes over a card's addresses, for ``pvenode network bridge``. Does no I/O.

The bridge gets the card's MAC address. dhcpcd and dhclient derive their client id from the MAC address and
from a DUID that belongs to the host, so the DHCP server sees the same client as before. The exception is a
VLAN device, for which dhcpcd takes the VLAN instead of the MAC address (dhcpcd.conf(5), ``iaid``).
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from ipaddress import IPv4Address, IPv6Address
from typing import Literal

from kvorum.core.errors import Conflict, ParameterError
from kvorum.core.plain_text import line_ending
from kvorum.host_network.config import KEEP_TAPS, accept_routers, bridge_identity
from kvorum.host_network.interfaces import Block, Interfaces, key_of
from kvorum.host_network.kernel import Link, is_guest_interface
from kvorum.host_network.managers import MANAGERS
from kvorum.host_network.rules import member_devices, options_of
from kvorum.host_network.sources import Sourced
from kvorum.host_network.steps import Running

DEFAULT_BRIDGE = "vmbr0"
WIRELESS = "Wi-Fi"
Caution = Literal["", "public", "wireless"]
CAUTIONS: Mapping[Caution, str] = {
    "public": "the server has a public address, and most providers cut off a server whose guests send their "
    "own MAC addresses",
    "wireless": "the server is on Wi-Fi, which can't be part of a bridge",
}
"""The reasons for which no bridge is proposed."""
WITHOUT_BRIDGE = (
    "Without a bridge, give the guests a private network with 'pvecm network create NAME'. Until then, a VM "
    "with '--net0 virtio' reaches the network but can't be reached, and containers have no network."
)
_CARD_OPTIONS = ("hwaddress", "bond-", "vlan-", "link-", "ethernet-", "offload-", "hardware-", "driver-")
"""The beginnings of the options that set up the device itself, and therefore stay with the card."""
_COMMANDS = frozenset({"pre-up", "up", "post-up", "pre-down", "down", "post-down"})
_METHODS = frozenset({"static", "dhcp", "auto", "manual"})


@dataclass(frozen=True, slots=True)
class Facts:
    """The node's network."""

    file: Interfaces
    included: Sequence[Sourced]
    running: Running
    foreign: Mapping[str, str]
    """Maps a card to ``WIRELESS``, or to the other program that manages the card, such as NetworkManager."""


@dataclass(frozen=True, slots=True)
class FirstBridge:
    """A planned bridge. ``text`` is the new interfaces file, unless the bridge exists or has a manager."""

    card: str
    text: str | None
    manager: str = ""
    """The one of ``MANAGERS`` that is to create the bridge."""


def plan(facts: Facts, bridge: str, card: str | None) -> FirstBridge:
    """Plans the bridge on ``card``, by default on the card with the default route.

    Raises ``Conflict`` or ``ParameterError`` with the reason why the bridge can't be created.
    """
    running = facts.running
    configured = any(file.stanzas(bridge) for file in (facts.file, *(s.file for s in facts.included)))
    if configured or bridge in running.links:
        return FirstBridge(_port_of_existing(facts, bridge, card, configured=configured), None)
    link = _chosen_card(facts, card)
    _check_card(facts, link)
    if manager := facts.foreign.get(link.name):
        return FirstBridge(link.name, None, manager)
    _check_stanzas(facts, link)
    return FirstBridge(link.name, _with_bridge(facts.file, bridge, link).render())


def caution(facts: Facts, card: str | None = None) -> Caution:
    """Returns what speaks against a bridge on the card that ``plan`` would take."""
    try:
        link = _chosen_card(facts, card)
    except ParameterError:
        return ""
    if facts.foreign.get(link.name) == WIRELESS:
        return "wireless"
    return "public" if has_public_address(own.interface.ip for own in link.addresses) else ""


def has_public_address(own: Iterable[IPv4Address | IPv6Address]) -> bool:
    """Returns whether a server with these addresses stands in the internet, as a rented one does."""
    addresses = [address for address in own if not address.is_link_local]
    # At home, a public IPv6 address stands beside a private IPv4 address.
    telling = [address for address in addresses if address.version == 4] or addresses
    return any(address.is_global for address in telling)


def announcement(running: Running, bridge: str, card: str) -> str:
    """Returns the task's first line. A card without an address may be the wrong one, so the line says so."""
    if _has_address(running, card):
        return f"moving the addresses of {card} to {bridge}; connections pause for a moment"
    routed = ", ".join(name for name, link in running.links.items() if link.gateways)
    line = f"creating {bridge} on {card}, which has no address"
    return f"{line}; the default route uses {routed}" if routed else line


def _has_address(running: Running, name: str) -> bool:
    return any(not own.interface.is_link_local for own in running.links[name].addresses)


def _port_of_existing(facts: Facts, bridge: str, card: str | None, *, configured: bool) -> str:
    """Returns the card of a bridge that already is as requested. Refuses any other use of the name."""
    running = facts.running
    if bridge not in running.links:
        raise Conflict(
            f"'{bridge}' is configured in /etc/network/interfaces, but is not up; bring it up with "
            "'pvesh set /nodes/localhost/network', or choose another name with --bridge"
        )
    ports = [name for name, link in running.links.items() if running.master(name) == bridge]
    ports = [name for name in ports if running.links[name].kind != "tun" and not is_guest_interface(name)]
    if running.links[bridge].kind != "bridge" or not ports or (card and card not in ports):
        removal = (
            f", or remove the bridge first with 'pvesh delete /nodes/localhost/network/{bridge}' and "
            "'pvesh set /nodes/localhost/network'"
        )
        # Nobody should be told to remove the bridge through which they reach the node.
        is_spare = configured and running.links[bridge].kind == "bridge" and not _has_address(running, bridge)
        raise Conflict(
            f"'{bridge}' already exists, and is not a bridge on {f'{card!r}' if card else 'a card'}; "
            f"choose another name with --bridge{removal if is_spare else ''}"
        )
    if not configured and facts.foreign.get(bridge) not in MANAGERS:
        raise Conflict(
            f"the bridge '{bridge}' already exists, but is not in /etc/network/interfaces; guests can use it "
            "as long as another program creates it at each boot"
        )
    return card or ports[0]


def _chosen_card(facts: Facts, card: str | None) -> Link:
    links = facts.running.links
    if card is not None:
        if card not in links:
            raise ParameterError({"card": f"this node has no network card '{card}'; 'ip link' lists them"})
        return links[card]
    routed4 = [link for link in links.values() if any(":" not in gateway for gateway in link.gateways)]
    routed = [link for link in links.values() if link.gateways]
    configured = [
        link
        for link in links.values()
        if any(block.method in ("static", "dhcp", "auto") for block in facts.file.stanzas(link.name))
    ]
    candidates = routed4 or routed or configured
    candidates = [link for link in candidates if facts.foreign.get(link.name) != WIRELESS] or candidates
    if len(candidates) == 1:
        return candidates[0]
    if not candidates:
        raise ParameterError({"card": "no card has a default route or an address; choose one with --card"})
    names = ", ".join(f"'{link.name}'" for link in candidates)
    raise ParameterError({"card": f"the bridge could be on any of {names}; choose one with --card"})


def _check_card(facts: Facts, link: Link) -> None:
    """Refuse a card that can't become a bridge's port."""
    name = link.name
    if link.kind == "bridge":
        raise Conflict(f"'{name}' is already a bridge; connect the guests to it with bridge={name}")
    owners = (other for other in facts.file.names() if name in member_devices(options_of(facts.file, other)))
    if owner := facts.running.master(name) or next(owners, ""):
        raise Conflict(f"'{name}' is already part of '{owner}'; use '{owner}', or choose another --card")
    if facts.foreign.get(name) == WIRELESS:
        raise Conflict(f"'{name}' is a Wi-Fi card, which can't be part of a bridge; use a wired card")
    if (manager := facts.foreign.get(name)) and manager not in MANAGERS:
        raise Conflict(f"{manager} manages '{name}'; configure the card in /etc/network/interfaces instead")
    if manager and any(file.stanzas(name) for file in (facts.file, *(s.file for s in facts.included))):
        raise Conflict(
            f"both {manager} and /etc/network/interfaces configure '{name}'; remove it from one of them first"
        )
    if not link.mac:
        raise Conflict(f"'{name}' is not an Ethernet card; choose another card with --card")


def _check_stanzas(facts: Facts, link: Link) -> None:
    """Refuse a card whose settings in the interfaces file can't move to a bridge."""
    name, stanzas = link.name, facts.file.stanzas(link.name)
    for source in facts.included:
        if source.file.stanzas(name):
            raise Conflict(
                f"'{name}' is configured in /etc/{source.path}, which Kvorum does not change; move its "
                "lines to /etc/network/interfaces first"
            )
    # The kernel takes IPv6 addresses from routers without any configuration.
    configured = [own.interface for own in link.addresses if own.interface.version == 4]
    has_address = any(not address.is_link_local for address in configured)
    if has_address and all(block.method == "manual" for block in stanzas):
        raise Conflict(
            f"'{name}' has an address that /etc/network/interfaces does not give it; configure the card in "
            "that file first"
        )
    if method := next((block.method for block in stanzas if block.method not in _METHODS), ""):
        raise Conflict(f"'{name}' uses the method '{method}', which a bridge can't; choose another --card")
    if alias := next((other for other in facts.file.names() if other.startswith(f"{name}:")), ""):
        raise Conflict(
            f"'{name}' has the alias '{alias}'; rename the alias's stanza to '{name}' in "
            "/etc/network/interfaces and remove its 'auto' line first"
        )


def _with_bridge(file: Interfaces, bridge: str, link: Link) -> Interfaces:
    """Returns the file in which the card's stanzas have become the bridge's, in the same place."""
    card = link.name
    if not any(block.family == "inet" for block in file.stanzas(card)):
        file = file.with_stanza(card, "inet", "manual", {})
    stanzas = file.stanzas(card)
    kept = [(key, value) for block in stanzas for key, value in block.options if _stays(key, value)]
    mtu = [("mtu", options["mtu"])] if "mtu" in (options := options_of(file, card)) else []
    is_virtual = link.kind in ("bond", "vlan")
    bridge_options = {
        "bridge-ports": card,
        "bridge-stp": "off",
        "bridge-fd": "0",
        **KEEP_TAPS,
        **bridge_identity(link.mac, [] if is_virtual else [card]),
    }
    if link.has_dynamic_ipv6 and "address" in options:
        bridge_options["up"] = accept_routers(bridge)
    # ifupdown creates the bridge with the stanza that has the ports, so that stanza comes first.
    first, *others = sorted(stanzas, key=lambda block: block.family != "inet")
    paragraphs = [
        [f"iface {card} inet manual", *_option_lines([*kept, *mtu])],
        [f"auto {bridge}", *_moved(first, bridge), *_option_lines(list(bridge_options.items()))],
        *([*(line.rstrip("\r\n") for line in block.above), *_moved(block, bridge)] for block in others),
    ]
    newline = line_ending(first.lines[0])
    text = newline.join("".join(line + newline for line in paragraph) for paragraph in paragraphs)
    blocks = []
    for block in file.blocks:
        if block is first:
            blocks.append(replace(block, lines=(text,)))
        elif block.iface == card:
            blocks.append(Block("", (), (), (), block.below if "".join(block.below).strip() else ()))
        elif block.word.startswith(("auto", "allow-")) and card in block.words and not (kept or is_virtual):
            blocks.append(_without_name(block, card))
        else:
            blocks.append(block)
    return Interfaces.parse(Interfaces(tuple(blocks)).render())


def _without_name(start: Block, name: str) -> Block:
    """Returns an ``auto`` or ``allow-`` line without an interface. The comments around the line stay."""
    others = [word for word in start.words if word != name]
    header = (f"{start.word} {' '.join(others)}{line_ending(start.lines[0])}",) if others else ()
    return replace(start, lines=(*header, *start.lines[1:]))


def _moved(block: Block, bridge: str) -> list[str]:
    """Returns the lines of a card's stanza as the bridge's, with the card's name replaced in commands."""
    card = re.compile(rf"(?<![\w.-]){re.escape(block.iface)}(?![\w-]|\.\d)")
    options = [
        (key, card.sub(bridge, value) if key_of(key) in _COMMANDS else value)
        for key, value in block.options
        if not _stays(key, value)
    ]
    comments = [f"\t#{comment}" for comment in block.comments.split("\n")[:-1]]
    return [f"iface {bridge} {block.family} {block.method}", *comments, *_option_lines(options)]


def _stays(key: str, value: str) -> bool:
    return key_of(key).startswith(_CARD_OPTIONS) or (key_of(key) in _COMMANDS and "ethtool" in value)


def _option_lines(options: Sequence[tuple[str, str]]) -> list[str]:
    return [f"\t{key} {value}".rstrip() for key, value in options]
