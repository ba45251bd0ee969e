"""Decides which node is the gateway of a private network. No I/O.

With quorum, the store names the gateway, and ``successor`` says when that must change. Without quorum, a
node asks the nodes that it can still reach, and ``without_quorum`` gives each part one gateway.

Nothing is fenced. Two gateways exist only in parts that can't reach each other, and neither has any state
that the other needs.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping

import msgspec

from kvorum.host_network.vnets.model import Vnet
from kvorum.host_network.vnets.stored import Gateway, Report


class View(msgspec.Struct, frozen=True):
    """What a node knows about the gateways. Nodes send it to each other, so fields may only be added."""

    is_quorate: bool
    chosen: dict[str, Gateway]
    report: Report


def successor(
    vnet: Vnet,
    holder: str,
    online: Collection[str],
    reports: Mapping[str, Report],
    maintenance: Collection[str],
) -> str:
    """Returns the node that should be a network's gateway, or "" if none can. ``holder`` is the present one.

    A move ends the connections through NAT, so the holder stays unless another node is better.
    """
    nodes = [node for node, report in reports.items() if node in online and _can_serve(vnet, node, report)]
    if holder in online and vnet.is_on(holder) and holder not in reports:
        return holder  # only its pvedaemon is down, so it works on, and could not step down

    def rank(node: str) -> tuple[object, ...]:
        report = reports[node]
        lacks_way_out = vnet.has_way_out and not report.has_way_out
        drawbacks = (
            vnet.name in report.troubles or vnet.name in report.failures,
            lacks_way_out,
            node in maintenance,
        )
        return *drawbacks, vnet.name not in report.serving and node != holder, node != holder, node

    return min(nodes, key=rank, default="")


def acting(name: str, holder: str, online: Collection[str], serving: Mapping[str, Collection[str]]) -> str:
    """Returns the node that does a holder's work now. ``serving`` has the gateways of each node that reports.

    A node that has stood in goes on until the holder is back with its pvedaemon.
    """
    if holder in online and holder in serving:
        return holder
    return min((node for node, names in serving.items() if name in names), default=holder)


def without_quorum(vnet: Vnet, views: Mapping[str, View], online: Collection[str]) -> str:
    """Returns the gateway for a node without quorum, or "" if that is for the majority to decide.

    ``views`` are those of the node itself and of all that answer it. ``online`` are its Corosync members.
    """
    known = (view.chosen[vnet.name] for view in views.values() if vnet.name in view.chosen)
    holder = max(known, key=lambda gateway: gateway.term, default=Gateway("", 0)).node
    if holder in views or holder in online:
        return acting(vnet.name, holder, views, {node: view.report.serving for node, view in views.items()})
    if any(view.is_quorate for view in views.values()):
        return ""
    return successor(vnet, "", views, {node: view.report for node, view in views.items()}, ())


def _can_serve(vnet: Vnet, node: str, report: Report) -> bool:
    return vnet.is_on(node) and vnet.name not in report.faults and vnet.name not in report.overlapping
