"""The files that Debian's installer writes, and the running networks that belong to them."""

from __future__ import annotations

from ipaddress import ip_interface

from kvorum.host_network.kernel import Address, Link
from kvorum.host_network.steps import Running
from kvorum.host_network.tools import Tools

MAC = "52:54:00:00:00:02"
HEAD = """\
# This file describes the network interfaces available on your system
# and how to activate them. For more information, see interfaces(5).

source /etc/network/interfaces.d/*

# The loopback network interface
auto lo
iface lo inet loopback

# The primary network interface
"""
DHCP = HEAD + "allow-hotplug eno1\niface eno1 inet dhcp\n"
STATIC = (
    HEAD + "allow-hotplug eno1\niface eno1 inet static\n\taddress 192.0.2.5/24\n\tgateway 192.0.2.1\n"
    "\t# dns-* options are implemented by the resolvconf package, if installed\n"
    "\tdns-nameservers 192.0.2.1\n"
)
AUTO6 = "# This is an autoconfigured IPv6 interface\niface eno1 inet6 auto\n"
STATIC6 = "\niface eno1 inet6 static\n\taddress 2001:db8::5/64\n\tgateway 2001:db8::1\n"
BRIDGED = (
    "iface eno1 inet manual\n\nauto vmbr0\niface vmbr0 inet static\n"
    "\taddress 192.0.2.5/24\n\tgateway 192.0.2.1\n\tbridge-ports eno1\n"
)

_ADDRESSES = (Address(ip_interface("192.0.2.5/24")),)
CARD = Link(2, "eno1", mac=MAC, addresses=_ADDRESSES, gateways=("192.0.2.1",))
SPARE = Link(3, "eno2", mac="52:54:00:00:00:03", up=False)
BRIDGE = Link(4, "vmbr0", kind="bridge", mac=MAC, addresses=_ADDRESSES, gateways=("192.0.2.1",))
PORT = Link(2, "eno1", mac=MAC, master=4)
TAP = Link(9, "tap100i0", kind="tun", master=4)

ONE = Tools("ifupdown", frozenset({"dhcpcd"}), frozenset({"bridge-utils"}))
TWO = Tools("ifupdown2", frozenset({"dhcpcd", "dhclient"}), frozenset({"bridge-utils"}))


def running(*links: Link, **dhcp_clients: str) -> Running:
    return Running({link.name: link for link in links}, dhcp_clients)
