"""Finds the entries of the list of problems that concern a node's bridges and its network programs."""

from __future__ import annotations

import asyncio
import contextlib
import re
from collections.abc import Collection, Iterator, Mapping

from kvorum.core import clock
from kvorum.core.errors import KvorumError
from kvorum.core.guest_types import GuestType
from kvorum.core.host_files import HostFiles
from kvorum.core.problems import Object, Problem, ProblemType, Severity, View
from kvorum.guests.model.registry import Registry
from kvorum.host_network.apply import CURRENT, NetworkChange
from kvorum.host_network.bridge import CAUTIONS, WITHOUT_BRIDGE, Caution, Facts, caution
from kvorum.host_network.config import KEEP_TAPS
from kvorum.host_network.host import NetworkHost
from kvorum.host_network.interfaces import Interfaces
from kvorum.host_network.kernel import Link, is_guest_interface
from kvorum.host_network.rules import member_devices, options_of
from kvorum.host_network.sources import with_sourced
from kvorum.host_network.steps import Running
from kvorum.host_network.taps import has_tag
from kvorum.host_network.tools import IFUPDOWN2, Tools, lacks
from kvorum.node.guest_bridges import guest_bridges, uplinks_of
from kvorum.store import Store

CHECK = "network"
_PATTERNS = frozenset({"all", "regex", "glob"})
"""The words with which a list of ports has patterns instead of names."""

WITHOUT_ROOT = ProblemType(
    "without-root",
    Severity.NOTICE,
    values="node",
    message="Node {node} runs without root, so it has no bridges, containers or cluster.",
    remedy="To try those, run 'sudo make lab', or install Kvorum's package on a server.",
    manual="install.md",
)
GUEST_BRIDGE_MISSING = ProblemType(
    "guest-bridge-missing",
    Severity.ERROR,
    values="vmid bridge node",
    message="{guest} uses the bridge {bridge}, which does not exist on its node {node}.",
    remedy="Run {creation} on {node}, or give the {noun} another bridge.",
    page_remedy="Create the bridge, or give the guest another one.",
    button="firstBridge",
    view=View(guest="hardware", node="network"),
    manual="network.md",
)
BRIDGE_UNPLUGGED = ProblemType(
    "bridge-unplugged",
    Severity.WARNING,
    values="node bridge ports",
    message="The bridge {bridge} on node {node} has no link on {ports}, so its {nouns} can't reach the "
    "network.",
    remedy="Check the cable and the switch of {ports}, or give {bridge} another port.",
    view=View(guest="hardware", node="network"),
    manual="network.md",
)
BRIDGE_WITHOUT_VLANS = ProblemType(
    "bridge-without-vlans",
    Severity.WARNING,
    values="node bridge",
    message="The bridge {bridge} on node {node} passes no VLAN to its network card, so VMs with a VLAN tag "
    "can't reach the network.",
    remedy="Set the allowed VLANs (bridge_vids) of {bridge}, which needs the package ifupdown2. Or stop "
    "these VMs, and turn 'VLAN aware' off; their tags then work without further settings.",
    view=View(guest="hardware", node="network"),
    manual="network.md",
)
NO_BRIDGE_ADVISED = ProblemType(
    "no-bridge-advised",
    Severity.WARNING,
    values="node",
    message="Node {node} has no bridge, and none is proposed: {caution}.",
    remedy="{alternative} For a wired card whose network allows further MAC addresses, run 'pvenode network "
    "bridge --card CARD'.",
    page_remedy="Without a bridge, a VM reaches the network but can't be reached, and a container has no "
    "network. Create a private network under Networks. Or, if a wired network allows further MAC addresses, "
    "create a bridge under the node's Network.",
    view=View(guest="hardware", node="network"),
    manual="network.md",
)
NO_BRIDGE = ProblemType(
    "no-bridge",
    Severity.WARNING,
    values="node",
    message="Node {node} has no bridge, so its {nouns} can't reach the network.",
    remedy="Run 'pvenode network bridge' on {node}.",
    page_remedy="Create a bridge on the node's network card.",
    button="bridge",
    view=View(guest="hardware", node="network"),
    manual="network.md",
)
BRIDGE_LOSES_GUESTS = ProblemType(
    "bridge-loses-guests",
    Severity.WARNING,
    values="node bridge line",
    message="The command 'ifreload' on node {node} can take running guests out of the bridge {bridge}.",
    remedy="Set '{line}' for {bridge} in /etc/network/interfaces.",
    view=View(guest="hardware", node="network"),
    manual="network.md",
)
BOND_CARD_DOWN = ProblemType(
    "bond-card-down",
    Severity.WARNING,
    values="node bond ports",
    message="The bond {bond} on node {node} has no link on {ports}.",
    remedy="Check the card, the cable and the switch of {ports}.",
    view=View(guest="hardware", node="network"),
    manual="network.md",
)
NETWORK_PACKAGE_MISSING = ProblemType(
    "network-package-missing",
    Severity.ERROR,
    values="node iface package",
    message="Node {node} can't bring up {iface} at its next boot without the package {package}.",
    remedy="Run 'apt install {package}' on {node}.",
    view=View(node="shell"),
    manual="install.md",
)
BRIDGE_PORT_MISSING = ProblemType(
    "bridge-port-missing",
    Severity.ERROR,
    values="node bridge port",
    message="The bridge {bridge} on node {node} is not connected to its port {port}.",
    remedy="Check that 'ip link' lists {port}, then run 'pvesh set /nodes/{node}/network'.",
    page_remedy="Check that the node has {port}, and apply its network configuration again.",
    view=View(guest="hardware", node="network"),
    manual="network.md",
)


async def find(
    registry: Registry, files: HostFiles, host: NetworkHost, change: NetworkChange
) -> list[Problem]:
    """Returns this node's problems. Returns none while a change takes interfaces down and up.

    Pass the same ``registry`` each time, because a new one parses the configurations of all guests.
    """
    file = await asyncio.to_thread(lambda: with_sourced(files, files.read(CURRENT)))
    tools, running = await asyncio.to_thread(host.tools), await host.running()
    if change.is_busy():
        return []
    guests, containers, vnets = {}, set(), _vnets(registry.store)
    for vmid in registry.vmids():
        with contextlib.suppress(KvorumError):  # a guest that has just left, or whose file is damaged
            config = registry.config(vmid)
            if not config.template:
                guests[vmid] = {*config.bridges.values()} - vnets
                if config.type is GuestType.CONTAINER:
                    containers.add(vmid)
        await clock.pass_turn()  # a node may have a thousand guests
    node, bridges = registry.store.node, guest_bridges(running)
    foreign = {} if bridges else await asyncio.to_thread(host.foreign, running.links.values())
    against = caution(Facts(file, (), running, foreign))
    found = [*problems_of(node, file, tools, running, guests, containers, against)]
    if tables := await host.dropping_rules():
        from kvorum.node.iptables import problems

        found += await problems.find(registry.store, running, tables)
    return found


async def without_root(node: str) -> list[Problem]:
    """Replaces ``find`` for a daemon that can't change its host's network. The page offers less then."""
    return [WITHOUT_ROOT.at(Object.node(node), node=node)]


def _vnets(store: Store) -> set[str]:
    """Returns the names of the guests' networks, which have their own check."""
    if not store.names("sdn"):
        return set()
    from kvorum.host_network.vnets import stored

    return set(stored.named(store))


def problems_of(
    node: str,
    file: Interfaces,
    tools: Tools,
    running: Running,
    guests: Mapping[int, set[str]],
    containers: Collection[int] = (),
    against: Caution = "",
) -> Iterator[Problem]:
    """Yields a node's problems. ``guests`` maps each of the node's guests to its bridges. Does no I/O."""
    nouns = "VMs and containers" if containers else "VMs"
    bridges = {name for name, link in running.links.items() if link.kind == "bridge"}
    configured = [name for name in file.names() if "bridge-ports" in options_of(file, name)]
    has_uplink = not bridges.isdisjoint(uplinks_of(running))
    if not configured and not guest_bridges(running) and not any(e.is_vnet for e in running.links.values()):
        yield _no_bridge(node, nouns, against)
    for vmid, needed in guests.items():
        type = GuestType.CONTAINER if vmid in containers else GuestType.VM
        for bridge in sorted(needed - bridges):
            command = f"pvenode network bridge --bridge {bridge}"
            # The command's default card is probably the port of the bridge that exists.
            creation = f"'{command} --card CARD' with a free card" if has_uplink else f"'{command}'"
            yield GUEST_BRIDGE_MISSING.at(
                Object.guest(vmid),
                vmid=vmid,
                bridge=bridge,
                node=node,
                guest=type.label(vmid),
                creation=creation,
                noun=type.noun,
            )
    for bridge in sorted(bridges):
        ports = [link for name, link in running.links.items() if running.master(name) == bridge]
        if cards := ", ".join(_unplugged_cards(ports)):
            yield BRIDGE_UNPLUGGED.at(Object.node(node), node=node, bridge=bridge, ports=cards, nouns=nouns)
        if _keeps_vlans_on_node(ports):
            yield BRIDGE_WITHOUT_VLANS.at(Object.node(node), node=node, bridge=bridge)
    yield from _problems_of_bonds(node, file, running)
    if tools.program:
        yield from _problems_of_file(node, file, tools, running, configured)
    if tools.program == IFUPDOWN2:
        yield from _unkept_guests(node, file, running, configured)


def _no_bridge(node: str, nouns: str, against: Caution) -> Problem:
    if against:
        return NO_BRIDGE_ADVISED.at(
            Object.node(node), node=node, caution=CAUTIONS[against], alternative=WITHOUT_BRIDGE
        )
    return NO_BRIDGE.at(Object.node(node), node=node, nouns=nouns)


def _unkept_guests(node: str, file: Interfaces, running: Running, bridges: list[str]) -> Iterator[Problem]:
    ((option, wanted),) = KEEP_TAPS.items()
    line = f"{option} {wanted}"
    for bridge in bridges:
        pattern = options_of(file, bridge).get(option, "$")
        ports = (
            name for name in running.links if is_guest_interface(name) and running.master(name) == bridge
        )
        with contextlib.suppress(re.error):
            if all(re.match(pattern, port) for port in ports):
                continue
        yield BRIDGE_LOSES_GUESTS.at(Object.node(node), node=node, bridge=bridge, line=line)


def _unplugged_cards(ports: list[Link]) -> list[str]:
    """Returns the names of a bridge's cards if none of its ports to the outside has a carrier."""
    outside = [port for port in ports if not is_guest_interface(port.name)]
    if any(port.carrier for port in outside):
        return []
    return sorted(port.name for port in outside if port.kind != "tun")  # libvirt keeps idle taps


def _keeps_vlans_on_node(ports: list[Link]) -> bool:
    """Returns whether a guest has a tag on a VLAN-aware bridge whose cards have only the default VLAN.

    ifupdown leaves the cards like that, because bridge-utils-interfaces(5) has no option for their VLANs.
    """
    cards = [port for port in ports if not is_guest_interface(port.name)]
    if not cards or any(card.tagged or has_tag(card) for card in cards):
        return False
    return any(map(has_tag, ports))


def _problems_of_bonds(node: str, file: Interfaces, running: Running) -> Iterator[Problem]:
    """A card that has vanished is only in the file."""
    for bond in sorted(name for name, link in running.links.items() if link.kind == "bond" and link.up):
        cards = {name: link.carrier for name, link in running.links.items() if running.master(name) == bond}
        named = member_devices(options_of(file, bond)) if bond in file.names() else []
        wanted = {*cards, *(named if _PATTERNS.isdisjoint(named) else ())}
        if dead := ", ".join(sorted(name for name in wanted if not cards.get(name))):
            yield BOND_CARD_DOWN.at(
                Object.node(node),
                Severity.WARNING if any(cards.values()) else Severity.ERROR,
                node=node,
                bond=bond,
                ports=dead,
            )


def _problems_of_file(
    node: str, file: Interfaces, tools: Tools, running: Running, bridges: list[str]
) -> Iterator[Problem]:
    for lack in lacks(file, tools):
        yield NETWORK_PACKAGE_MISSING.at(Object.node(node), node=node, iface=lack.iface, package=lack.package)
    for bridge in filter(file.automatic, bridges):
        ports = member_devices(options_of(file, bridge))
        if _PATTERNS.intersection(ports):
            continue
        for port in ports:
            if running.master(port) != bridge:
                yield BRIDGE_PORT_MISSING.at(Object.node(node), node=node, bridge=bridge, port=port)
