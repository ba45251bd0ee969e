"""Finds what keeps a node from having a vnet, or from being its gateway. No I/O.

The same sentences refuse a change, and describe a node that has joined or changed since.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Iterable, Iterator, Mapping, Sequence
from ipaddress import IPv4Network

from kvorum.core.error_codes import CodedText, ErrorCode
from kvorum.core.findings import Finding, Reason
from kvorum.host_network.vnets.forwards import Forward
from kvorum.host_network.vnets.model import VXLAN_MTU, VXLAN_OVERHEAD, Networks, Vnet, is_host, overlaps
from kvorum.host_network.vnets.stored import Report
from kvorum.host_network.vnets.values import MIN_MTU, Address
from kvorum.network.sdn.host import Host

_CANDIDATES = ("10.77.0.0/16", "172.27.0.0/16", "192.168.192.0/18")
"""Where new networks get their ranges. Routers, Docker and Kubernetes prefer others."""

NAME_TAKEN = Reason(
    "network-name-taken", "node {node} has its own interface '{network}'", "rename one of the two"
)
NO_PARENT = Reason(
    "network-lacks-bridge",
    "node {node} has no bridge '{bridge}' for network '{network}'",
    "create it, or limit the zone '{zone}' to other nodes",
)
MTU_TOO_LARGE = Reason(
    "network-mtu",
    "{link} on node {node} has the MTU {mtu}, but network '{network}' needs {needed}",
    "raise the MTU of {link}{smaller}",
)
OVERLAP = Reason(
    "network-overlaps",
    "the range {range} of network '{network}' overlaps {other}, {what} of node {node}",
    "choose another range",
)
NO_DNSMASQ = Reason(
    "network-lacks-dnsmasq",
    "node {node} lacks dnsmasq for network '{network}'",
    "run 'apt install dnsmasq-base' there",
)
DNS_TAKEN = Reason(
    "network-dns-taken",
    "a program on node {node} has port 53 on all addresses, which network '{network}' needs",
    "bind that program to the node's own addresses",
)
ADDRESS_TAKEN = Reason(
    "network-address-taken", "{address} belongs to node {node}", "give network '{network}' a free address"
)
ADDRESS_OUTSIDE = Reason(
    "network-address-outside",
    "{address}, the address of network '{network}', is in no network of node {node}",
    "choose a free address beside the nodes' own",
)
NO_WAY_OUT = Reason(
    "network-no-route",
    "node {node} has no default route, so the NAT of network '{network}' leads nowhere",
    "give it one",
)
EXPOSED = Reason(
    "network-exposed",
    "network '{network}' does not reach node {node}, because it would cross the internet unencrypted",
    "connect the nodes with WireGuard, and name their addresses on that link as the network's 'peers'",
)
PORT_TAKEN = Reason(
    "forward-port-taken", "a program on node {node} uses {protocol} port {port}", "choose another port"
)


def fault(vnet: Vnet, node: str, host: Host) -> Finding | None:
    """Returns why a node can't have a vnet at all."""
    if found := _same_name(vnet, node, host):
        return found
    if vnet.type == "vlan":
        if not (parent := host.interface(vnet.parent)) or not parent.is_bridge:
            return NO_PARENT.found(node=node, bridge=vnet.parent, network=vnet.name, zone=vnet.zone)
        if vnet.mtu > parent.mtu:
            return _too_large(vnet, node, parent.name, parent.mtu, 0)
    return overlap(vnet, node, host) if vnet.type == "simple" else None


def exposed(vnet: Vnet, node: str, tunnels: Mapping[str, Address]) -> Finding | None:
    """Returns why a vnet without ``peers`` must not reach a node. VXLAN is neither encrypted nor signed.

    ``tunnels`` has each node's address on Corosync's first link, the oldest node first. That node keeps the
    vnet, so a rented server's guests stay connected when another server joins it.
    """
    first = next((each for each in tunnels if vnet.is_on(each)), node)
    if vnet.type != "vxlan" or vnet.peers or node == first or node not in tunnels:
        return None
    is_public = tunnels[node].is_global or tunnels[first].is_global
    return EXPOSED.found(network=vnet.name, node=node) if is_public else None


def overlap(vnet: Vnet, node: str, host: Host) -> Finding | None:
    """Returns why a gateway on the node would take its own traffic."""
    for subnet in vnet.routed:
        own = {str(each.network): f"the network of {link.name}" for link, each in host.addresses()}
        for text, what in (*own.items(), *host.destinations.items()):
            if overlaps(subnet.network, ipaddress.ip_network(text)):
                return OVERLAP.found(
                    range=subnet.network, network=vnet.name, other=text, what=what, node=node
                )
    return None


def trouble(vnet: Vnet, node: str, host: Host) -> Finding | None:
    """Returns what goes wrong if a node has a vnet or is its gateway."""
    if found := overlap(vnet, node, host):
        return found
    end = tunnel_end(vnet, host)
    if end and (link := host.owner_of(end)) and vnet.mtu + VXLAN_OVERHEAD[end.version] > link.mtu:
        return _too_large(vnet, node, link.name, link.mtu, VXLAN_OVERHEAD[end.version])
    if vnet.has_dnsmasq and not host.has_dnsmasq:
        return NO_DNSMASQ.found(node=node, network=vnet.name)
    if vnet.has_dnsmasq and host.is_dns_taken:
        return DNS_TAKEN.found(node=node, network=vnet.name)
    if address := vnet.address:
        if host.owner_of(address):
            return ADDRESS_TAKEN.found(address=address, node=node, network=vnet.name)
        if not any(is_host(address, own.network) for _, own in host.addresses()):
            return ADDRESS_OUTSIDE.found(address=address, node=node, network=vnet.name)
    return None


def stranded(networks: Networks, node: str, report: Report) -> dict[str, Finding]:
    """Returns the vnets whose NAT leads nowhere, because their gateway is this node."""
    return {
        name: NO_WAY_OUT.found(node=node, network=name)
        for name, vnet in networks.vnets.items()
        if vnet.has_nat and name in report.serving and not report.has_way_out
    }


def reported(networks: Networks, reports: Mapping[str, Report]) -> dict[str, str]:
    """Returns the worst that the nodes' reports tell of each vnet. Among equals, the first node wins."""
    ordered, found = sorted(reports.items(), reverse=True), dict[str, str]()
    for node, report in ordered:
        found |= texts(stranded(networks, node, report))
    for rank in zip(*((each.troubles, each.failures, each.faults) for _, each in ordered), strict=True):
        for told in rank:
            found |= told
    return found


def texts(findings: Mapping[str, Finding]) -> dict[str, str]:
    """Returns the findings as the sentences that a ``Report`` has."""
    return {name: str(found) for name, found in findings.items()}


def refusals(before: Networks, after: Networks, hosts: Mapping[str, Host]) -> Iterator[str]:
    """Yields why the nodes can't take a change. A fault that a node has already stops no other change."""
    yield from after.errors
    tunnels = {node: ipaddress.ip_address(host.tunnel) for node, host in hosts.items() if host.tunnel}
    for name, vnet in after.vnets.items():
        old = before.vnets.get(name)
        for node in filter(vnet.is_on, tunnels):
            was_exposed = old and old.is_on(node) and exposed(old, node, tunnels)
            if (found := exposed(vnet, node, tunnels)) and not was_exposed:
                yield str(found)
        for node, host in sorted(hosts.items()) if not vnet.refusal else ():
            # Permissions go by a bridge's name, so no node may have its own bridge of that name.
            for check in (fault, trouble) if vnet.is_on(node) else (_same_name,):
                is_new = not (old and not old.refusal and old.is_on(node) == vnet.is_on(node))
                if (found := check(vnet, node, host)) and (
                    is_new or (old and check(old, node, host) != found)
                ):
                    yield str(found)


def taken_port(forward: Forward, node: str, listeners: Iterable[tuple[str, int]]) -> str:
    """Says that a node's own program has a forward's port, or returns ""."""
    if not (ports := forward.among(listeners)):
        return ""
    protocol = forward.protocol.upper()
    finding = PORT_TAKEN.found(node=node, protocol=protocol, port=ports[0])
    return CodedText(str(finding), ErrorCode.PORT_OF_NODES.cause(port=f"{protocol} {ports[0]}"))


def tunnel_end(vnet: Vnet, host: Host) -> Address | None:
    """Returns the node's own address among the ends of a VXLAN, if it has one."""
    if vnet.type != "vxlan":
        return None
    ends = vnet.peers or ([ipaddress.ip_address(host.tunnel)] if host.tunnel else [])
    return next((end for end in ends if host.owner_of(end)), None)


def fitting_mtu(hosts: Iterable[Host], peers: Sequence[Address] = ()) -> int:
    """Returns the MTU for a new private network. A larger one than the internet's would only cause delays."""
    mtus = [VXLAN_MTU]
    for host in hosts:
        for end in peers or ([ipaddress.ip_address(host.tunnel)] if host.tunnel else []):
            if link := host.owner_of(end):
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


def _same_name(vnet: Vnet, node: str, host: Host) -> Finding | None:
    return NAME_TAKEN.found(node=node, network=vnet.name) if host.interface(vnet.name) else None


def _too_large(vnet: Vnet, node: str, link: str, mtu: int, overhead: int) -> Finding:
    smaller = f", or give the network the MTU {mtu - overhead}" if mtu - overhead >= MIN_MTU else ""
    return MTU_TOO_LARGE.found(
        link=link, node=node, mtu=mtu, network=vnet.name, needed=vnet.mtu + overhead, smaller=smaller
    )
