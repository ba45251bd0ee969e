"""Says whether the installed programs can bring up an /etc/network/interfaces. Does no I/O.

Debian has two programs that read this file. ifupdown is the default, and needs further packages for bridges
and bonds. ifupdown2 needs none of these, but its only DHCP client is dhclient.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass

from kvorum.host_network.interfaces import Interfaces
from kvorum.host_network.rules import in_start_order, member_devices, options_of, vlan_of

IFUPDOWN, IFUPDOWN2 = "ifupdown", "ifupdown2"
DHCLIENT, DHCPCD, UDHCPC = "dhclient", "dhcpcd", "udhcpc"


@dataclass(frozen=True, slots=True)
class Tools:
    """The network programs that are installed."""

    program: str
    """``IFUPDOWN``, ``IFUPDOWN2``, or "" if neither is installed."""
    dhcp_clients: frozenset[str] = frozenset()
    packages: frozenset[str] = frozenset()
    """The installed ones of bridge-utils, ifenslave, vlan and openvswitch-switch."""

    @property
    def dhcp_client(self) -> str:
        """The DHCP client that ``program`` starts for IPv4, or "" if it finds none."""
        known = (DHCLIENT,) if self.program == IFUPDOWN2 else (DHCLIENT, UDHCPC, DHCPCD)
        return next((client for client in known if client in self.dhcp_clients), "")


@dataclass(frozen=True, slots=True)
class Lack:
    """An interface that can't be brought up until ``package`` is installed, or a line is removed."""

    iface: str
    feature: str
    """What the interface uses, such as "DHCP"."""
    package: str

    line: str = ""
    """A line of the file that the administrator can remove instead of installing the package."""

    def sentence(self, tools: Tools) -> str:
        """Returns the error message for a configuration that is refused."""
        removal = f"remove the stanza '{self.line}' from /etc/network/interfaces, or " if self.line else ""
        return (
            f"{tools.program} can't bring up '{self.iface}', which uses {self.feature}; "
            f"{removal}run 'apt install {self.package}' on the node first"
        )


def lacks(file: Interfaces, tools: Tools) -> list[Lack]:
    """Returns what is missing for the interfaces that start at boot, and for the devices below them."""
    starting = [name for name in file.names() if file.automatic(name) or file.hotplug(name)]
    found = (next(_lacks_of(file, name, tools), None) for name in in_start_order(file, starting))
    return [lack for lack in found if lack]


def _lacks_of(file: Interfaces, name: str, tools: Tools) -> Iterator[Lack]:
    options = options_of(file, name)
    has_dhcp = any((block.family, block.method) == ("inet", "dhcp") for block in file.stanzas(name))
    for block in file.stanzas(name):
        if block.method == "dhcp" and block.family == "inet" and not tools.dhcp_client:
            yield Lack(name, "DHCP", "isc-dhcp-client" if tools.program == IFUPDOWN2 else "dhcpcd-base")
        if block.method == "dhcp" and block.family == "inet6" and DHCLIENT not in tools.dhcp_clients:
            yield Lack(name, "DHCPv6", "isc-dhcp-client")
        # Debian's ifupdown2 uses one method for both families, so it would wait for a DHCPv6 server for ever.
        if has_dhcp and block.family == "inet6" and block.method != "dhcp" and tools.program == IFUPDOWN2:
            yield Lack(name, f"'inet6 {block.method}' beside DHCP", IFUPDOWN, f"inet6 {block.method}")
    if "ovs-type" in options and "openvswitch-switch" not in tools.packages:
        yield Lack(name, "Open vSwitch", "openvswitch-switch")
    if tools.program == IFUPDOWN:
        yield from _lacks_of_ifupdown(file, name, tools)


def _lacks_of_ifupdown(file: Interfaces, name: str, tools: Tools) -> Iterator[Lack]:
    options = options_of(file, name)
    if "bridge-ports" in options and "bridge-utils" not in tools.packages:
        yield Lack(name, "'bridge-ports'", "bridge-utils")
    if "bond-slaves" in options and "ifenslave" not in tools.packages:
        yield Lack(name, "'bond-slaves'", "ifenslave")
    if "bridge-vids" in options:
        yield Lack(name, "'bridge-vids'", IFUPDOWN2)
    if any(len(block.words) < 3 for block in file.stanzas(name)):
        yield Lack(name, "an 'iface' line without family and method", IFUPDOWN2)
    if vlan_of(name, options) and "." not in name:
        if not re.fullmatch(r"vlan\d+", name):
            yield Lack(name, "'vlan-id'", IFUPDOWN2)
        elif "vlan" not in tools.packages:
            yield Lack(name, "'vlan-raw-device'", "vlan")
    # ifupdown follows the 'auto' lines from top to bottom, and starts no port for a bridge.
    order = file.automatic_names()
    for port in member_devices(options) if "bridge-ports" in options and name in order else ():
        if "bond-slaves" in options_of(file, port) and port not in order[: order.index(name)]:
            yield Lack(name, f"the bond '{port}' without an earlier line 'auto {port}'", IFUPDOWN2)
