"""Implements ``pvecm link status``, which shows the state of the cluster's links and clocks."""

from __future__ import annotations

import time
from typing import TypedDict

from kvorum.api.declaration import Anyone, Command, Context, NoParameters, Privilege, method
from kvorum.cluster.status.current import configuration_of
from kvorum.cluster.watch import report

_AUDIT = Privilege("/", "Sys.Audit")


class LinkStatusRow(TypedDict):
    """The state of one link, as one of its two nodes measures it."""

    node: str
    to: str
    link: int
    address: str
    """The node's own address."""
    to_address: str
    connected: bool
    latency_us: int
    """The average round-trip time. Corosync measures it over at most ten minutes."""
    loss_percent: float | None
    """The percentage of the last minute's pings that were lost, or ``None`` if too few were sent."""
    downs: int
    """How often the link went down since the node's Corosync started."""


class ClockStatusRow(TypedDict):
    """The difference between the clocks of the nodes ``node`` and ``to``, as measured by ``node``."""

    node: str
    to: str
    ahead_ms: float
    """How far the other node's clock is ahead of the measuring node's clock."""
    unsure_ms: float
    asked: int


class WarningRow(TypedDict):
    """A warning. Its kind is ``link-down``, ``link-loss``, ``link-slow`` or ``clock-apart``."""

    kind: str
    nodes: list[str]
    link: int | None
    sentence: str


class LinksRow(TypedDict):
    """The present state of the cluster's links and clocks."""

    links: list[LinkStatusRow]
    clocks: list[ClockStatusRow]
    warnings: list[WarningRow]
    silent: list[str]
    """The online nodes that have not yet published a report about their links and clocks."""


@method("GET", "/kvorum/cluster/clock", permission=Anyone())
async def clock(ctx: Context, p: NoParameters) -> float:
    """Get this node's time in Unix seconds. Other nodes compare it with their own clocks."""
    return time.time()


@method(
    "GET", "/kvorum/links", permission=_AUDIT, commands=(Command("pvecm link status", output="link status"),)
)
async def link_status(ctx: Context, p: NoParameters) -> LinksRow:
    """Get each link's state, latency and loss, the differences between the nodes' clocks, and warnings."""
    reports = report.decode(ctx.store.published(report.KEY))
    configuration = configuration_of(ctx.store)
    addresses = {node.name: node.addresses for node in configuration.nodes} if configuration else {}
    online = ctx.store.membership.online
    return LinksRow(
        links=[
            LinkStatusRow(
                node=node,
                to=row.to,
                link=row.link,
                address=addresses.get(node, {}).get(row.link, ""),
                to_address=addresses.get(row.to, {}).get(row.link, ""),
                connected=row.connected,
                latency_us=row.latency_us,
                loss_percent=row.loss_percent,
                downs=row.downs,
            )
            for node, node_report in reports.items()
            for row in node_report.links
        ],
        clocks=[
            ClockStatusRow(
                node=node, to=r.to, ahead_ms=r.ahead_ms, unsure_ms=r.uncertainty_ms, asked=r.measured_at
            )
            for node, node_report in reports.items()
            for r in node_report.clocks
        ],
        warnings=[
            WarningRow(kind=w.kind, nodes=list(w.nodes), link=w.link, sentence=w.message)
            for w in report.warnings(reports)
        ],
        silent=[name for name in online if len(online) > 1 and name not in reports],
    )
