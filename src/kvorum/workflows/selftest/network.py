"""Plans the probes between the nodes, and judges what has arrived. Does no I/O."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from itertools import permutations
from typing import NamedTuple

from msgspec.structs import replace

from kvorum.cluster.join.reachability import PORT as API_PORT
from kvorum.ha.daemons.datagrams import PORT as HEARTBEAT_PORT
from kvorum.monitoring.problems.checks.port_listener import Endpoint
from kvorum.store.group.datagrams import PORT as STORE_PORT
from kvorum.workflows.selftest.report import Place, Row
from kvorum.workflows.selftest.steps import Bridge, Probe

SPICE_PORT = 3128


class Node(NamedTuple):
    """How a node is connected."""

    links: Mapping[int, str]
    transfers: Sequence[Endpoint]
    bridges: Mapping[str, Bridge]
    corosync: Mapping[tuple[str, int], bool] = {}
    """Whether Corosync is connected, by the other node and the link."""


class Outcome(NamedTuple):
    """What became of a probe."""

    has_arrived: bool
    size: int


def plan(nodes: Mapping[str, Node]) -> list[Probe]:
    """Returns the probes from each node to each other one. A full-sized probe always has a small twin."""
    probes = []
    for (a, sender), (b, receiver) in permutations(nodes.items(), 2):
        for index, link in enumerate(sorted(sender.links.keys() & receiver.links.keys())):
            address, via = receiver.links[link], sender.links[link]
            for port in () if index else (API_PORT, SPICE_PORT):
                probes.append(Probe("tcp", a, b, address, port, label=f"TCP {port}"))
            for port in (HEARTBEAT_PORT,) if index else (STORE_PORT, HEARTBEAT_PORT):
                label = f"UDP {port} on link {link}" if index else f"UDP {port}"
                probes.append(Probe("udp", a, b, address, port, via, label))
        for each in receiver.transfers:
            label = f"TCP {each.first_port}-{each.last_port}"
            probes.append(Probe("tcp", a, b, each.address, each.port, label=label))
            if each.address not in receiver.links.values():
                probes.append(Probe("udp", a, b, each.address, HEARTBEAT_PORT))
        for name in sorted(sender.bridges.keys() & receiver.bridges.keys()):
            if sender.bridges[name].has_signal and receiver.bridges[name].has_signal:
                probes.append(Probe("frame", a, b, receiver.bridges[name].mac, via=name))
    return probes + [replace(probe, is_full=True) for probe in probes if probe.kind != "tcp"]


def judge(nodes: Mapping[str, Node], outcomes: Mapping[Probe, Outcome]) -> Iterator[Row]:
    """Yields the rows for the ports, the packets and the bridges of each node, as a receiver."""
    for name, node in nodes.items():
        own = {probe: outcome for probe, outcome in outcomes.items() if probe.receiver == name}
        yield from _ports(Place("ports", name), node, own)
        yield _sizes(Place("packets", name), {p: outcome for p, outcome in own.items() if p.kind == "udp"})
        for bridge in sorted({bridge for each in nodes.values() for bridge in each.bridges}):
            frames = {p: outcome for p, outcome in own.items() if (p.kind, p.via) == ("frame", bridge)}
            same = {other: each.bridges[bridge] for other, each in nodes.items() if bridge in each.bridges}
            if not any(each.zone_type for each in same.values()):
                yield _bridge(Place("bridge", name, bridge), same, frames)
            elif name in same:  # a zone may be meant for only some nodes
                yield _vnet(Place("bridge", name, bridge), same, frames)


def _ports(place: Place, node: Node, outcomes: Mapping[Probe, Outcome]) -> list[Row]:
    tests = [(p.label, p.sender, each.has_arrived) for p, each in outcomes.items() if not p.is_full]
    if not tests:
        return [place.row("alone")]
    tests += [(f"Corosync link {link}", peer, is_up) for (peer, link), is_up in node.corosync.items()]
    labels = sorted({label for label, _, _ in tests if label})
    closed = {x: [peer for label, peer, is_open in tests if label == x and not is_open] for x in labels}
    rows = [place.row("closed", *peers, ports=label) for label, peers in closed.items() if peers]
    return rows or [place.row("open", ports=", ".join(labels))]


def _sizes(place: Place, outcomes: Mapping[Probe, Outcome]) -> Row:
    """A full-sized probe counts only if its small twin has arrived."""
    full = [p for p in outcomes if p.is_full and outcomes[replace(p, is_full=False)].has_arrived]
    if not full:
        return place.row("skipped" if outcomes else "alone")
    lost = [probe for probe in full if not outcomes[probe].has_arrived]
    sizes = "/".join(map(str, sorted({outcomes[probe].size for probe in lost or full})))
    return place.row("small-mtu" if lost else "arrived", *(p.sender for p in lost or full), bytes=sizes)


def _vnet(place: Place, same: Mapping[str, Bridge], outcomes: Mapping[Probe, Outcome]) -> Row:
    own = same[place.node]
    if own.is_blocked:
        return place.row("blocked")
    if not own.mac or (len(same) > 1 and not own.has_signal):
        return place.row("network-down")
    if silent := [p.sender for p, outcome in outcomes.items() if not (p.is_full or outcome.has_arrived)]:
        if own.zone_type == "vlan":
            return place.row("vlan-closed", *silent)
        return place.row("tunnel-closed", *silent, ports=f"UDP {own.udp_port}")
    row = _sizes(place, outcomes)
    return place.row("network-mtu", *row.nodes, **row.values) if row.code == "small-mtu" else row


def _bridge(place: Place, same: Mapping[str, Bridge], outcomes: Mapping[Probe, Outcome]) -> Row:
    if place.node not in same:
        return place.row("no-bridge")
    if same[place.node].is_blocked:
        return place.row("blocked")
    if not any(bridge.has_port for bridge in same.values()):
        return place.row("internal")
    if not same[place.node].has_signal:
        return place.row("unconnected")
    if silent := [p.sender for p, outcome in outcomes.items() if not (p.is_full or outcome.has_arrived)]:
        is_trunk = same[place.node].vlan_aware and not any(each.has_arrived for each in outcomes.values())
        return place.row("only-tagged" if is_trunk else "unreached", *silent)
    return _sizes(place, outcomes)
