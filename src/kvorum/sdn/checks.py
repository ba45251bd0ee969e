"""Finds what keeps a node from having a vnet, or from being its gateway. No I/O.

The same sentences refuse a change, and describe a node that has joined or changed since.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Iterable, Iterator, Mapping
from ipaddress import IPv4Network

from kvorum.network.vnets.forwards import Forward
from kvorum.network.vnets.model import VXLAN_MTU, VXLAN_OVERHEAD, Networks, Vnet, is_host, overlaps
from kvorum.network.vnets.stored import Report
from kvorum.network.vnets.values import MIN_MTU, Address
from kvorum.sdn.host import Host

_CANDIDATES = ("10.77.0.0/16", "172.27.0.0/16", "192.168.192.0/18")
"""Where new networks get their ranges. Routers, Docker and Kubernetes prefer others."""


def fault(vnet: Vnet, node: str, host: Host) -> str:
    """Says why a node can't have a vnet at all, or returns ""."""
    if found := _same_name(vnet, node, host):
        return found
    if vnet.type == "vlan":
        if not (parent := host.interface(vnet.parent)) or not parent.is_bridge:
            return (
                f"node {node} has no bridge '{vnet.parent}' for network '{vnet.name}'; create it, or limit "
                f"the zone '{vnet.zone}' to other nodes"
            )
        if vnet.mtu > parent.mtu:
            return _too_large(vnet, node, parent.name, parent.mtu, 0)
    return overlap(vnet, node, host) if vnet.type == "simple" else ""


def overlap(vnet: Vnet, node: str, host: Host) -> str:
    """Says why a gateway on the node would take its own traffic, or returns ""."""
    for subnet in vnet.routed:
        own = {str(each.network): f"the network of {link.name}" for link, each in host.addresses()}
        for text, what in (*own.items(), *host.destinations.items()):
            if overlaps(subnet.network, ipaddress.ip_network(text)):
                return (
                    f"the range {subnet.network} of network '{vnet.name}' overlaps {text}, {what} of node "
                    f"{node}; choose another range"
                )
    return ""


def trouble(vnet: Vnet, node: str, host: Host) -> str:
    """Says what goes wrong if a node has a vnet or is its gateway, or returns ""."""
    if found := overlap(vnet, node, host):
        return found
    end = tunnel_end(vnet, host)
    if end and (link := host.owner_of(end)) and vnet.mtu + VXLAN_OVERHEAD[end.version] > link.mtu:
        return _too_large(vnet, node, link.name, link.mtu, VXLAN_OVERHEAD[end.version])
    if vnet.has_dnsmasq and not host.has_dnsmasq:
        return f"node {node} lacks dnsmasq for network '{vnet.name}'; run 'apt install dnsmasq-base' there"
    if vnet.has_dnsmasq and host.is_dns_taken:
        return (
            f"a program on node {node} has port 53 on all addresses, which network '{vnet.name}' needs; bind "
            "that program to the node's own addresses"
        )
    if address := vnet.address:
        if host.owner_of(address):
            return f"{address} belongs to node {node}; give network '{vnet.name}' a free address"
        if not any(is_host(address, own.network) for _, own in host.addresses()):
            return (
                f"{address}, the address of network '{vnet.name}', is in no network of node {node}; choose a "
                "free address beside the nodes' own"
            )
    return ""


def reported(networks: Networks, reports: Mapping[str, Report]) -> dict[str, str]:
    """Returns the worst that the nodes' reports tell of each vnet. Among equals, the first node wins."""
    ordered = sorted(reports.items(), reverse=True)
    found = {
        name: f"node {node} has no default route, so the NAT of network '{name}' leads nowhere; give it one"
        for node, report in ordered
        for name, vnet in networks.vnets.items()
        if vnet.has_nat and name in report.serving and not report.has_way_out
    }
    for rank in zip(*((each.troubles, each.failures, each.faults) for _, each in ordered), strict=True):
        for told in rank:
            found |= told
    return found


def refusals(before: Networks, after: Networks, hosts: Mapping[str, Host]) -> Iterator[str]:
    """Yields why the nodes can't take a change. A fault that a node has already stops no other change."""
    yield from after.errors
    for name, vnet in after.vnets.items():
        old = before.vnets.get(name)
        for node, host in sorted(hosts.items()) if not vnet.refusal else ():
            # Permissions go by a bridge's name, so no node may have its own bridge of that name.
            for check in (fault, trouble) if vnet.is_on(node) else (_same_name,):
                is_new = not (old and not old.refusal and old.is_on(node) == vnet.is_on(node))
                if (found := check(vnet, node, host)) and (
                    is_new or (old and check(old, node, host) != found)
                ):
                    yield found


def taken_port(forward: Forward, node: str, listeners: Iterable[tuple[str, int]]) -> str:
    """Says that a node's own program has a forward's port, or returns ""."""
    if (forward.protocol, forward.port) not in listeners:
        return ""
    return (
        f"a program on node {node} uses {forward.protocol.upper()} port {forward.port}; choose another port"
    )


def tunnel_end(vnet: Vnet, host: Host) -> Address | None:
    """Returns the node's own address among the ends of a VXLAN, if it has one."""
    if vnet.type != "vxlan":
        return None
    ends = vnet.peers or ([ipaddress.ip_address(host.tunnel)] if host.tunnel else [])
    return next((end for end in ends if host.owner_of(end)), None)


def fitting_mtu(hosts: Iterable[Host]) -> int:
    """Returns the MTU for a new private network. A larger one than the internet's would only cause delays."""
    mtus = [VXLAN_MTU]
    for host in hosts:
        if host.tunnel and (link := host.owner_of(end := ipaddress.ip_address(host.tunnel))):
            mtus.append(link.mtu - VXLAN_OVERHEAD[end.version])
    return max(MIN_MTU, min(mtus))


def free_range(networks: Iterable[Networks], hosts: Iterable[Host]) -> IPv4Network | None:
    """Returns a range of 256 addresses that no node and no other network uses."""
    hosts = list(hosts)
    taken = [subnet.network for each in networks for vnet in each.vnets.values() for subnet in vnet.subnets]
    taken += [ipaddress.ip_network(text) for host in hosts for text in host.destinations]
    taken += [own.network for host in hosts for _, own in host.addresses()]
    candidates = (each for text in _CANDIDATES for each in IPv4Network(text).subnets(new_prefix=24))
    return next((each for each in candidates if not any(overlaps(each, other) for other in taken)), None)


def _same_name(vnet: Vnet, node: str, host: Host) -> str:
    if host.interface(vnet.name):
        return f"node {node} has its own interface '{vnet.name}'; rename one of the two"
    return ""


def _too_large(vnet: Vnet, node: str, link: str, mtu: int, overhead: int) -> str:
    smaller = f", or give the network the MTU {mtu - overhead}" if mtu - overhead >= MIN_MTU else ""
    return (
        f"{link} on node {node} has the MTU {mtu}, but network '{vnet.name}' needs {vnet.mtu + overhead}; "
        f"raise the MTU of {link}{smaller}"
    )
