"""Plans the steps that take the running network from one interfaces file to another. Does no I/O.

ifupdown has no reload, so each changed interface is stopped with its old settings and started with its new
ones. A bridge that stays is never deleted, because the guests' taps would fall off.

ifupdown2 has ``ifreload -a``, which skips ``allow-hotplug`` interfaces. It also leaves behind what ifupdown
had set up before ifupdown2 replaced it.

A DHCP lease is never released. It moves with the address between a card and its bridge, so that the client
asks for the same address again.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, field

from kvorum.host_network.interfaces import Interfaces, key_of
from kvorum.host_network.kernel import Link
from kvorum.host_network.rules import in_start_order, lower_devices, member_devices, options_of, vlan_of
from kvorum.host_network.tools import DHCPCD, IFUPDOWN2, Tools


@dataclass(frozen=True, slots=True)
class Running:
    """The state of the network at one moment."""

    links: Mapping[str, Link] = field(default_factory=dict)
    dhcp_clients: Mapping[str, str] = field(default_factory=dict)
    """Maps an interface to the DHCP client that runs for it."""

    def master(self, name: str) -> str:
        """Returns the bridge or bond that an interface belongs to, or "" if there is none."""
        index = self.links[name].master if name in self.links else None
        return next((link.name for link in self.links.values() if link.index == index), "")

    def carriers(self, addresses: Collection[str]) -> set[str]:
        """Returns the interfaces that have one of these IP addresses."""
        return {
            name
            for name, link in self.links.items()
            if any(str(address.interface.ip) in addresses for address in link.addresses)
        }


@dataclass(frozen=True, slots=True)
class StopDhcp:
    """End the DHCP client of an interface, without releasing its lease."""

    iface: str


@dataclass(frozen=True, slots=True)
class MoveLease:
    """Give the stored DHCP lease of one interface to another."""

    source: str
    target: str


@dataclass(frozen=True, slots=True)
class Stop:
    """Run ``ifdown`` for an interface with the settings in ``stanzas``, and ignore its errors."""

    iface: str
    stanzas: str


@dataclass(frozen=True, slots=True)
class Ip:
    """Run ip(8) with these arguments. An error is only logged, because the interface may be gone."""

    arguments: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Start:
    """Run a command that brings up interfaces. An error for one of ``ifaces`` fails the change."""

    argv: tuple[str, ...]
    ifaces: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Attach:
    """Connect a guest's interface to its bridge. A failed command ends the step, with a warning."""

    iface: str
    commands: tuple[tuple[str, ...], ...]


@dataclass(frozen=True, slots=True)
class Solicit:
    """Ask the IPv6 routers on an interface to advertise themselves now, instead of some minutes later."""

    iface: str


Step = StopDhcp | MoveLease | Stop | Ip | Start | Attach | Solicit
_ETHERNET_MTU = "1500"


def plan(old: Interfaces, new: Interfaces, tools: Tools, now: Running, before: Running) -> list[Step]:
    """Returns the steps from ``old`` to ``new``. Both must contain the stanzas of their included files.

    ``before`` is the state when the change began. In a rollback it differs from ``now``, and everything that
    was up then is brought up again.
    """
    affected = interrupted(old, new, tools, now)
    steps: list[Step] = []
    for name in affected:
        if _has_dhcp(old, name) or name in now.dhcp_clients:
            steps.append(StopDhcp(name))
            if heir := _lease_heir(old, new, name):
                steps.append(MoveLease(name, heir))
    if tools.program != IFUPDOWN2:
        steps += _stop_steps(old, new, affected, now)
    steps += _clear_steps(old, new, affected, now)
    if tools.program != IFUPDOWN2:
        steps += _mtu_steps(old, new, now, before)
    steps += _mac_steps(old, new, now, before)
    return steps + list(_start_steps(new, affected, tools, now, before))


def interrupted(old: Interfaces, new: Interfaces, tools: Tools, now: Running) -> list[str]:
    """Returns the interfaces that lose their addresses for a moment, the lower devices first."""
    names = list(dict.fromkeys((*old.names(), *new.names())))
    if tools.program == IFUPDOWN2:
        return [name for name in names if _methods(old, name) not in (set(), _methods(new, name))]
    changed = {n for n in names if _settings(old, n) != _settings(new, n) or _is_broken(new, n, now)}
    while upper := {
        name
        for name in set(names) - changed
        if any(changed.intersection(lower_devices(file, name)) for file in (old, new))
    }:
        changed |= upper
    ordered = in_start_order(new, in_start_order(old, names))
    return [name for name in ordered if name in changed and name != "lo"]


def _stop_steps(old: Interfaces, new: Interfaces, affected: list[str], now: Running) -> Iterator[Step]:
    for name in reversed(in_start_order(old, affected)):
        if name not in affected or not old.stanzas(name) or name.partition(":")[0] not in now.links:
            continue
        options = options_of(new, name)
        stays = "bridge-ports" in options and name in now.links and now.links[name].kind == "bridge"
        yield Stop(name, _stanzas_for_ifdown(old, name, keep_bridge=stays))
        if not stays:
            continue
        for port in member_devices(options_of(old, name)):
            if port not in member_devices(options) and now.master(port) == name:
                yield Ip(("link", "set", "dev", port, "down", "nomaster"))
        vlan_aware = options.get("bridge-vlan-aware") == "yes"
        if vlan_aware != now.links[name].vlan_aware:
            yield Ip(("link", "set", "dev", name, "type", "bridge", "vlan_filtering", str(int(vlan_aware))))


def _stanzas_for_ifdown(file: Interfaces, name: str, *, keep_bridge: bool) -> str:
    """Returns an interface's stanzas without the parts for which ifdown would release or delete too much."""
    text = ""
    for block in reversed(file.stanzas(name)):  # the first stanza may delete the device
        method = "manual" if (block.family, block.method) == ("inet", "dhcp") else block.method
        text += f"iface {name} {block.family} {method}\n"
        for key, value in block.options:
            if not (keep_bridge and key_of(key) == "bridge-ports"):
                text += f"\t{key} {value}\n"
    return text


def _clear_steps(old: Interfaces, new: Interfaces, affected: list[str], now: Running) -> Iterator[Step]:
    """Yields the steps that remove what a stopped DHCP client or a former bridge has left on a device."""
    old_ports, new_ports = _ports(old), _ports(new)
    for name, link in now.links.items():
        stays = bool(new.stanzas(name)) or not _is_virtual(old, name)
        if name in affected and stays and _methods(old, name) and link.kind != "vlan":
            yield Ip(("address", "flush", "dev", name, "scope", "global"))
            yield Ip(("-6", "route", "flush", "dev", name, "proto", "ra"))
        # bridge-utils and dhcpcd both tell the kernel to give the device no link-local IPv6 address.
        had_none = name in old_ports or (name in affected and now.dhcp_clients.get(name) == DHCPCD)
        if had_none and stays and name not in new_ports and link.kind != "vlan":
            yield Ip(("link", "set", "dev", name, "addrgenmode", "eui64"))


def _mtu_steps(old: Interfaces, new: Interfaces, now: Running, before: Running) -> Iterator[Step]:
    """Yields the steps that give the devices the MTU that they would have after a boot.

    ifupdown never takes an MTU back, and passes a bridge's MTU only to the ports that it adds.
    """
    old_mtus, new_mtus = _mtus(old), _mtus(new)
    for name in in_start_order(new, (*new.names(), *old_mtus)):
        if name in now.links and old_mtus.get(name) != new_mtus.get(name):
            former = str(before.links[name].mtu) if name in before.links else _ETHERNET_MTU
            mtu = new_mtus.get(name) or (former if former != old_mtus[name] else _ETHERNET_MTU)
            yield Ip(("link", "set", "dev", name, "mtu", mtu))


def _mac_steps(old: Interfaces, new: Interfaces, now: Running, before: Running) -> Iterator[Step]:
    """Yields the steps by which a rollback takes back a MAC address. Neither program does so."""
    for name in new.names():
        was_set = "hwaddress" in options_of(old, name) and "hwaddress" not in options_of(new, name)
        link, former = now.links.get(name), before.links.get(name)
        if was_set and link and former and link.mac != former.mac:
            yield Ip(("link", "set", "dev", name, "address", former.mac))


def _start_steps(
    new: Interfaces, affected: list[str], tools: Tools, now: Running, before: Running
) -> Iterator[Step]:
    ports = _ports(new)

    def is_wanted(name: str) -> bool:
        device = name.partition(":")[0]
        # A bridge brings up its new ports itself, and without an IPv6 address.
        is_new_port = name in ports and not now.master(name) and not _is_virtual(new, name)
        was_up = device in before.links and before.links[device].up and not is_new_port
        return new.automatic(name) or was_up or (new.hotplug(name) and device in now.links)

    wanted = [name for name in in_start_order(new, new.names()) if new.stanzas(name) and is_wanted(name)]
    by_dhcpcd: list[str] = []
    if tools.program == IFUPDOWN2:
        # dhcpcd still runs if ifupdown2 was installed since the boot. dhclient may be missing or get another
        # address, so such an interface stays with dhcpcd.
        by_dhcpcd = [n for n in wanted if _has_dhcp(new, n) and before.dhcp_clients.get(n) == DHCPCD]
        excluded = [f"--exclude=^{name}$" for name in by_dhcpcd]
        yield Start(("ifreload", "-a", *excluded), new.names())
        for name in wanted:
            was_used = name in before.links and before.links[name].addresses
            skipped = new.automatic(name) or name in by_dhcpcd or name in ports
            if not skipped and _methods(new, name) and (new.hotplug(name) or was_used):
                yield Start(("ifup", name), (name,))
    for name in wanted:
        if name in affected and tools.program != IFUPDOWN2:
            yield Start(("ifup", "--force", name), (name,))
        elif name in by_dhcpcd and (name in affected or name not in now.dhcp_clients):
            yield Start((DHCPCD, name), (name,))
    # From an interface with a static address, ifupdown2 removes the addresses that routers have advertised.
    if tools.program == IFUPDOWN2 and any(link.has_dynamic_ipv6 for link in before.links.values()):
        yield from (
            Solicit(name) for name in wanted if "address" in options_of(new, name) and ":" not in name
        )


def _lease_heir(old: Interfaces, new: Interfaces, name: str) -> str:
    """Returns the bridge above or the port below an interface that takes over its DHCP, or ""."""
    if _has_dhcp(new, name):
        return ""
    bridges = [other for other in new.names() if name in member_devices(options_of(new, other))]
    relatives = (*bridges, *member_devices(options_of(old, name)))
    return next((other for other in relatives if _has_dhcp(new, other) and not _has_dhcp(old, other)), "")


def _is_broken(file: Interfaces, name: str, now: Running) -> bool:
    """Returns whether an interface should have come up at boot, and is missing, down or without a port."""
    if not file.automatic(name) or ":" in name:
        return False
    if name not in now.links:
        return _is_virtual(file, name)
    ports = member_devices(options_of(file, name))
    return not now.links[name].up or any(port in now.links and now.master(port) != name for port in ports)


def _is_virtual(file: Interfaces, name: str) -> bool:
    options = options_of(file, name)
    return "bridge-ports" in options or "bond-slaves" in options or vlan_of(name, options) is not None


def _ports(file: Interfaces) -> set[str]:
    return {port for name in file.names() for port in member_devices(options_of(file, name))}


def _mtus(file: Interfaces) -> dict[str, str]:
    """Maps the interfaces to their configured MTU. With ifupdown, a bridge's MTU overrides its ports'."""
    mtus = {name: mtu for name in file.names() if (mtu := options_of(file, name).get("mtu"))}
    for name, mtu in list(mtus.items()):
        if "bridge-ports" in (options := options_of(file, name)):
            mtus |= dict.fromkeys(member_devices(options), mtu)
    return mtus


def _has_dhcp(file: Interfaces, name: str) -> bool:
    return ("inet", "dhcp") in _methods(file, name)


def _methods(file: Interfaces, name: str) -> set[tuple[str, str]]:
    """Returns the pairs of family and method by which an interface gets addresses."""
    return {(b.family, b.method) for b in file.stanzas(name) if b.method not in ("manual", "loopback")}


def _settings(file: Interfaces, name: str) -> list[object]:
    """Returns what an interface's stanzas mean, without their comments and layout."""
    return [
        (block.family, block.method, [(key_of(key), value.split()) for key, value in block.options])
        for block in file.stanzas(name)
    ]
