"""Derives problems from what every node knows about the cluster. Does no I/O.

These problems need no check, so they are found also for nodes that are offline.
"""

from __future__ import annotations

import re
from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple

from kvorum.cluster.quorum.explanation import awaits_new_vote
from kvorum.cluster.watch import report as watch
from kvorum.cluster.watch.clocks import median
from kvorum.core.features import NodeVersions
from kvorum.core.problems import Case, Object, Problem, ProblemType, Severity, Trait, View
from kvorum.ha.status.reports import ENABLE
from kvorum.monitoring.alerts.cluster_state import FULL_USAGE
from kvorum.monitoring.problems import report
from kvorum.storage.statistics import StorageRecord, unshared
from kvorum.store import Membership
from kvorum.store.absences import Absence, Kind, moment

_FORECASTS = frozenset({"ha-no-majority", "ha-unprotected", "ha-no-room", "slow-watchdog"})
"""The codes whose messages begin with "If node ... fails"."""
_OF_ONLINE_NODE = _FORECASTS | {"api-port-closed", "migration-ports-closed"}

READ_ONLY = ProblemType(
    "read-only",
    Severity.ERROR,
    values="node reason cause awaits",
    message="Node {node} can't change the configuration or start guests: {reason}.",
    remedy="Run 'pvecm status' on {node}. It says which nodes have to come back, or what else is wrong.",
    page_remedy="The view Cluster says which nodes have to come back, or what else is wrong.",
    view=View(datacenter="cluster"),
    cases={
        "no-quorum": Case(page_remedy="Start the missing nodes, or check the network to them."),
        "planned": Case(
            message="Node {node} can't change the configuration or start guests until {awaits} is there.",
            remedy="This ends by itself.",
            page_remedy="This ends by itself.",
        ),
    },
    manual="quorum.md",
)
NODE_OFFLINE = ProblemType(
    "node-offline",
    Severity.ERROR,
    values="node",
    message="Node {node} is offline.",
    remedy="Start {node}, or check its network. If it is lost for good, run 'pvecm delnode {node}'.",
    page_remedy="Start {node}, or check its network.",
    view=View(datacenter="cluster"),
    manual="troubleshooting.md",
)
NODE_AWAY = ProblemType(
    "node-away",
    Severity.NOTICE,
    values="node cause time",
    message="Node {node} {state}.",
    remedy="If you need it now, switch it on, or run 'pvenode wakeonlan {node}'.",
    page_remedy="If you need it now, switch it on, or click Wake.",
    view=View(datacenter="nodes"),
    cases={
        "reboot": Case(remedy="This ends by itself."),
        "join": Case(remedy="This ends by itself."),
    },
    manual="sleep.md",
    note="What follows from a planned absence is only a notice.",
)
NODE_SILENT = ProblemType(
    "node-silent",
    Severity.WARNING,
    values="node",
    message="Node {node} is online, but does not report its problems.",
    remedy="If {node} has just started, wait a moment. Otherwise run 'systemctl status pvedaemon "
    "pve-cluster' there.",
    view=View(node="journal"),
    traits=Trait.HINDERS_FAILOVER,
    manual="troubleshooting.md",
)
NODE_UNSTABLE = ProblemType(
    "node-unstable",
    Severity.ERROR,
    values="node",
    message="Node {node} keeps leaving the cluster.",
    remedy="Check the network of {node}, and read its journal to see whether it reboots.",
    view=View(node="journal"),
    manual="troubleshooting.md",
    note="After 15 minutes of failures soon after each return. It ends when the node has stayed for three "
    "minutes.",
)
HA_OFF = ProblemType(
    "ha-off",
    Severity.WARNING,
    values="nodes",
    message="HA does not run on {nodes}, so it can't start guests there.",
    remedy="Run there: {command}",
    page_remedy="Enable HA there.",
    button="enableHa",
    view=View(datacenter="ha"),
    traits=Trait.HINDERS_FAILOVER,
    manual="ha.md",
)
HA_DISARMED = ProblemType(
    "ha-disarmed",
    Severity.WARNING,
    message="HA is disarmed, so no guest is restarted when its node fails.",
    remedy="When your work is done, run 'ha-manager crm-command arm-ha'.",
    page_remedy="Arm HA when your work is done.",
    button="armHa",
    view=View(datacenter="ha"),
    traits=Trait.HINDERS_FAILOVER,
    manual="ha.md",
)
VERSIONS_DIFFER = ProblemType(
    "versions-differ",
    Severity.NOTICE,
    values="nodes version",
    message="Some nodes run an older version than Kvorum {version}: {nodes}.",
    remedy="Upgrade these nodes to {version}, one after the other.",
    view=View(datacenter="nodes"),
    manual="updates.md",
)
STORAGE_FULL = ProblemType(
    "storage-full",
    Severity.WARNING,
    values="storage percent",
    message="Storage '{storage}' is {percent} % full.",
    remedy="Remove old backups, snapshots or unused disks, or enlarge the storage. 'qm disk leftovers' "
    "lists what failovers have left. Guests pause when their storage is full.",
    page_remedy="Remove old backups, snapshots, replicas or unused disks, or enlarge the storage. Guests "
    "pause when their storage is full.",
    view=View(storage=True, datacenter="storage"),
    traits=Trait.RISKS_DATA,
    manual="storage.md",
    note="From 90 %.",
)
STORAGE_NOT_SHARED = ProblemType(
    "storage-not-shared",
    Severity.ERROR,
    values="storage nodes",
    message="Storage '{storage}' is called shared, but {nodes} see different files in it.",
    remedy="Mount the same file system there on all nodes, or run 'pvesm set {storage} --shared 0'.",
    page_remedy="Mount the same file system there on all nodes, or clear the storage's option Shared.",
    view=View(storage=True, datacenter="storage"),
    traits=Trait.RISKS_DATA,
    manual="storage.md",
)
LINK_DOWN = ProblemType(
    "link-down",
    Severity.WARNING,
    values="node link peers",
    message="Corosync's link {link} between node {node} and {peers} is down.",
    remedy="Check the cable, switch and addresses of this link ('pvecm link status'), and that the "
    "firewalls allow UDP ports 5405 to 5412.",
    page_remedy="Check the cable, switch and addresses of this link, and that the firewalls allow UDP ports "
    "5405 to 5412.",
    view=View(datacenter="cluster"),
    traits=Trait.OWN_CAUSE,
    manual="cluster.md",
)
LINK_LOSS = ProblemType(
    "link-loss",
    Severity.WARNING,
    values="node link peers",
    message="Corosync's link {link} between node {node} and {peers} loses packets.",
    remedy="Check the cable, switch and load of this link. 'pvecm link status' shows the loss.",
    page_remedy="Check the cable, switch and load of this link.",
    view=View(datacenter="cluster"),
    traits=Trait.OWN_CAUSE,
    manual="cluster.md",
    note="From 5 % of its pings.",
)
LINK_SLOW = ProblemType(
    "link-slow",
    Severity.WARNING,
    values="node link peers",
    message="Corosync's link {link} between node {node} and {peers} is slow.",
    remedy="Keep backups and migrations off this network. 'pvecm link status' shows the latency.",
    page_remedy="Keep backups and migrations off this network.",
    view=View(datacenter="cluster"),
    traits=Trait.OWN_CAUSE,
    manual="cluster.md",
    note="From 10 ms.",
)
CLOCK_WRONG = ProblemType(
    "clock-wrong",
    Severity.WARNING,
    values="node seconds",
    message="The clock of node {node} differs from the other nodes' clocks by {seconds} s.",
    remedy="Set the clock by NTP: run 'timedatectl set-ntp true' on {node}.",
    view=View(datacenter="cluster"),
    traits=Trait.OWN_CAUSE,
    manual="install.md",
    note="From one second.",
)
CLOCKS_DIFFER = ProblemType(
    "clocks-differ",
    Severity.WARNING,
    values="node peer seconds",
    message="The clocks of the nodes {node} and {peer} differ by {seconds} s.",
    remedy="Set the clocks by NTP: run 'timedatectl set-ntp true' on both nodes.",
    view=View(datacenter="cluster"),
    traits=Trait.OWN_CAUSE,
    manual="install.md",
    note="From one second.",
)


class Entry(NamedTuple):
    """A problem, and the nodes on which it shows."""

    problem: Problem
    nodes: tuple[str, ...]


def reported(
    local: str,
    membership: Membership,
    reports: Mapping[str, bytes],
    planned: Mapping[str, Absence],
    joining: Collection[str],
    awaited: Sequence[str],
) -> Iterator[Entry]:
    """Yields the problems that the nodes have published, and an entry for each node without a report.

    ``local`` is the node that answers. The last report of an offline node is ignored. ``joining`` and
    ``awaited`` are from ``cluster/planned.py``.
    """
    if not membership.quorate:
        yield Entry(_read_only(local, membership.reason, awaited), (local,))
    for node in sorted({local, *membership.nodes}):
        if node in joining and node != local:
            yield Entry(_joining(node), (node,))
        elif node in planned and node != local:
            yield Entry(_away(node, planned[node]), (node,))
        elif node != local and not membership.is_online(node):
            yield Entry(NODE_OFFLINE.at(Object.node(node), node=node), (node,))
        elif (problems := report.decode(node, reports.get(node, b""))) is None:
            yield Entry(NODE_SILENT.at(Object.node(node), node=node), (node,))
        else:
            current = (problem for problem in problems if not _is_overtaken(problem, membership))
            yield from (Entry(problem, (node,)) for problem in current)


def _is_overtaken(problem: Problem, membership: Membership) -> bool:
    """Returns whether a problem assumes that a node is online, which has failed since.

    A node's report is older than the membership, and may not be renewed while the node has no quorum.
    """
    node = problem.values.get("node")
    return (
        problem.code in _OF_ONLINE_NODE and node in membership.nodes and not membership.is_online(str(node))
    )


def _read_only(node: str, reason: str, awaited: Sequence[str]) -> Problem:
    reason = reason.rstrip(".") or "no quorum"
    if awaited:
        return READ_ONLY.at(
            Object.node(node), Severity.NOTICE, node=node, reason=reason, cause="planned", awaits=awaited[0]
        )
    cause = "no-quorum" if re.match(r"no quorum($|: \d+ of)", reason) else None
    if awaits_new_vote(reason):
        cause = "new-vote"
    return READ_ONLY.at(Object.node(node), node=node, reason=reason, cause=cause, awaits=None)


def _joining(node: str) -> Problem:
    return NODE_AWAY.at(Object.node(node), node=node, state="is joining the cluster", cause="join", time=None)


def _away(node: str, absence: Absence) -> Problem:
    until = moment(absence.until) if absence.kind is Kind.SLEEP else None
    return NODE_AWAY.at(
        Object.node(node), node=node, state=absence.state, cause=absence.kind.value, time=until
    )


def unstable(node: str) -> Entry:
    """Returns the entry for a node that fails again and again."""
    problem = NODE_UNSTABLE.at(Object.node(node), node=node)
    return Entry(problem, (node,))


def ha_off(nodes: Iterable[str], *, has_manager: bool) -> Iterator[Entry]:
    """Yields one entry for the nodes that lack HA's services, if there are any."""
    if nodes := tuple(sorted(nodes)):
        problem = HA_OFF.at(
            Object.cluster(),
            Severity.WARNING if has_manager else Severity.ERROR,
            nodes=", ".join(nodes),
            command=ENABLE,
        )
        yield Entry(problem, nodes)


def ha_disarmed() -> Entry:
    """Returns the entry for a cluster whose HA is disarmed."""
    return Entry(HA_DISARMED.at(Object.cluster()), ())


def versions_differ(versions: NodeVersions) -> Iterator[Entry]:
    """Yields one entry if some nodes run an older version of Kvorum than others."""
    if older := tuple(entry.node for entry in versions.outdated()):
        names, newest = ", ".join(older), versions.newest()
        problem = VERSIONS_DIFFER.at(Object.cluster(), nodes=names, version=newest)
        yield Entry(problem, older)


def full_storages(records: Mapping[str, Sequence[StorageRecord]]) -> Iterator[Entry]:
    """Yields the storages that are nearly full. ``records`` has the storages of each online node."""
    percents: dict[tuple[str, str], dict[str, int]] = defaultdict(dict)
    for node, node_records in records.items():
        for record in node_records:
            if record.available and record.maxdisk and record.usage >= FULL_USAGE:
                place = "" if record.shared else node
                percents[record.storage, place][node] = 100 * record.disk // (record.disk + record.free)
    for (storage, _), by_node in percents.items():
        percent = max(by_node.values())
        problem = STORAGE_FULL.at(Object.storage(storage), storage=storage, percent=percent)
        yield Entry(problem, tuple(sorted(by_node)))


def unshared_storages(records: Mapping[str, Sequence[StorageRecord]]) -> Iterator[Entry]:
    """Yields the storages that are called shared, although the nodes have folders of their own."""
    for storage, nodes in unshared(records).items():
        problem = STORAGE_NOT_SHARED.at(Object.storage(storage), storage=storage, nodes=", ".join(nodes))
        yield Entry(problem, nodes)


def faulty_links(reports: Mapping[str, watch.Report]) -> Iterator[Entry]:
    """Yields the faults of Corosync's links. ``reports`` has the measurements of each online node.

    One loose cable breaks a node's link to all other nodes. So the node that is part of the most faults gets
    one entry for all of them.
    """
    pairs: dict[tuple[str, int], list[tuple[str, ...]]] = defaultdict(list)
    for warning in watch.warnings(reports):
        if warning.link is not None and warning.kind in _LINK_FAULTS and set(warning.nodes) <= reports.keys():
            pairs[warning.kind, warning.link].append(warning.nodes)
    for (kind, link), remaining in pairs.items():
        while remaining:
            ((node, _),) = Counter(name for pair in remaining for name in pair).most_common(1)
            peers = sorted(name for pair in remaining if node in pair for name in pair if name != node)
            remaining = [pair for pair in remaining if node not in pair]
            problem = _LINK_FAULTS[kind](node, link, ", ".join(peers))
            yield Entry(problem, tuple(sorted((node, *peers))))


def _link_down(node: str, link: int, peers: str) -> Problem:
    return LINK_DOWN.at(Object.node(node), node=node, link=link, peers=peers)


def _link_loss(node: str, link: int, peers: str) -> Problem:
    return LINK_LOSS.at(Object.node(node), node=node, link=link, peers=peers)


def _link_slow(node: str, link: int, peers: str) -> Problem:
    return LINK_SLOW.at(Object.node(node), node=node, link=link, peers=peers)


_LINK_FAULTS = {"link-down": _link_down, "link-loss": _link_loss, "link-slow": _link_slow}


def wrong_clocks(reports: Mapping[str, watch.Report]) -> Iterator[Entry]:
    """Yields the clocks that differ from the others. ``reports`` has the measurements of each online node."""
    single: dict[str, Entry] = {}
    pairs: dict[tuple[str, ...], Entry] = {}
    for reporter, measured in reports.items():
        ahead_ms = {reporter: 0.0} | {row.to: row.ahead_ms for row in measured.clocks}
        for warning in measured.warnings:
            nodes = warning.nodes
            if warning.kind != "clock-apart" or not set(nodes) <= ahead_ms.keys() & reports.keys():
                continue
            if len(nodes) == 1:
                seconds = _seconds(ahead_ms[nodes[0]] - median(ahead_ms.values()))
                single.setdefault(nodes[0], Entry(_clock_wrong(nodes[0], seconds), nodes))
            else:
                seconds = _seconds(ahead_ms[nodes[0]] - ahead_ms[nodes[1]])
                pairs.setdefault(nodes, Entry(_clocks_differ(nodes, seconds), nodes))
    yield from single.values()
    yield from (finding for nodes, finding in pairs.items() if single.keys().isdisjoint(nodes))


def _seconds(milliseconds: float) -> int:
    return max(1, round(abs(milliseconds) / 1000))


def _clock_wrong(node: str, seconds: int) -> Problem:
    return CLOCK_WRONG.at(Object.node(node), node=node, seconds=seconds)


def _clocks_differ(nodes: Iterable[str], seconds: int) -> Problem:
    node, peer = nodes
    return CLOCKS_DIFFER.at(Object.node(node), node=node, peer=peer, seconds=seconds)
