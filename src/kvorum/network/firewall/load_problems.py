"""Reports a node on which the firewall's rules are not in force as they are written."""

from __future__ import annotations

import socket
from collections.abc import Iterator
from functools import partial

from kvorum.core.problems import Object, Problem, ProblemType, Severity, View
from kvorum.guests.model.registry import Registry
from kvorum.network.firewall import dhcp, vnets
from kvorum.network.firewall.large_files import in_worker
from kvorum.network.firewall.last_good import OWN_FILE, Files
from kvorum.network.firewall.loader import Loader, State
from kvorum.network.firewall.model import CLUSTER_FILE, BrokenRule

FIREWALL_KERNEL = ProblemType(
    "firewall-kernel",
    Severity.ERROR,
    values="vmid node",
    message="Guest {vmid} runs unfiltered, because the kernel of {node} can't filter a bridge with state.",
    remedy="Boot Debian's kernel on {node}, or move the guest to another node.",
    view=View(guest="firewall", node="firewall"),
    manual="firewall.md",
)
FIREWALL_STOPPED = ProblemType(
    "firewall-stopped",
    Severity.WARNING,
    values="node",
    message="The firewall is stopped on node {node}, so the node and its guests are not filtered.",
    remedy="Run 'pve-firewall start' on {node}.",
    view=View(guest="firewall", node="firewall"),
    manual="firewall.md",
)
FIREWALL_NOT_LOADED = ProblemType(
    "firewall-not-loaded",
    Severity.ERROR,
    values="node cause",
    message="Node {node} can't load the firewall's newest rules, and keeps the earlier ones: {cause}",
    remedy="'pve-firewall compile' on {node} shows the rules. The node tries again by itself.",
    view=View(guest="firewall", node="firewall"),
    manual="firewall.md",
)
FIREWALL_GUEST_BLOCKED = ProblemType(
    "firewall-guest-blocked",
    Severity.ERROR,
    values="vmid node cause",
    message="Guest {vmid} has no network, because node {node} can't load its firewall rules: {cause}",
    remedy="Change or remove some of the guest's rules.",
    view=View(guest="firewall", node="firewall"),
    manual="firewall.md",
)
FIREWALL_GUEST_OUTDATED = ProblemType(
    "firewall-guest-outdated",
    Severity.ERROR,
    values="vmid node cause",
    message="Guest {vmid} keeps its earlier firewall rules, because node {node} can't load the newest: "
    "{cause}",
    remedy="Change or remove some of the guest's rules.",
    view=View(guest="firewall", node="firewall"),
    manual="firewall.md",
)
FIREWALL_DHCP = ProblemType(
    "firewall-dhcp",
    Severity.WARNING,
    values="vmid cards",
    message="Guest {vmid} gets no address on {cards}, because its firewall blocks DHCP.",
    remedy="Run 'pvesh set /nodes/{node}/{type}/{vmid}/firewall/options --dhcp 1'.",
    page_remedy="Allow DHCP in the options of the guest's firewall.",
    view=View(guest="firewall", node="firewall"),
    manual="firewall.md",
)
FIREWALL_OUTDATED = ProblemType(
    "firewall-outdated",
    Severity.WARNING,
    values="node files",
    message="Node {node} keeps the last good version of {files}, so later changes have no effect.",
    remedy="Correct the line that the file's own entry in this list names.",
    view=View(guest="firewall", node="firewall"),
    manual="firewall.md",
)
FIREWALL_STRICT = ProblemType(
    "firewall-strict",
    Severity.ERROR,
    values="node files",
    message="Node {node} has no last good version of {files}. So a rule that can't be read may block all "
    "traffic that reaches it, except that of the cluster and the management access.",
    remedy="Correct the line that the file's own entry in this list names.",
    view=View(guest="firewall", node="firewall"),
    manual="firewall.md",
)
FIREWALL_NO_INTERFACE = ProblemType(
    "firewall-no-interface",
    Severity.NOTICE,
    values="node names",
    message="Node {node} has no interface {names}, so its firewall rules for that match nothing.",
    remedy="Correct the rules, unless the interface appears later.",
    view=View(guest="firewall", node="firewall"),
    manual="firewall.md",
)


async def find(loader: Loader, node: str) -> list[Problem]:
    """Returns the problems of this node's kernel. Errors in the files have entries of their own."""
    problems = [
        FIREWALL_KERNEL.at(Object.guest(vmid), vmid=vmid, node=node) for vmid in loader.unfiltered_guests()
    ]
    problems += (_refused(vmid, node, *each) for vmid, each in loader.refused_guests().items())
    if loader.state is State.STOPPED:
        problems.append(FIREWALL_STOPPED.at(Object.node(node), node=node))
    if loader.state is State.FAILED:
        problems.append(FIREWALL_NOT_LOADED.at(Object.node(node), node=node, cause=loader.error))
    if loader.files is not None and loader.state is not State.STOPPED:
        problems += _of_files(loader.files, node)
    return problems


def _refused(vmid: int, node: str, cause: str, is_blocked: bool) -> Problem:
    where = Object.guest(vmid)
    if is_blocked:
        return FIREWALL_GUEST_BLOCKED.at(where, vmid=vmid, node=node, cause=cause)
    return FIREWALL_GUEST_OUTDATED.at(where, vmid=vmid, node=node, cause=cause)


async def find_blocked_dhcp(loader: Loader, registry: Registry) -> list[Problem]:
    """Returns this node's guests that can't get their addresses."""
    if (files := loader.files) is None or loader.state is State.STOPPED:
        return []
    vmids = files.filtered_guests.intersection(registry.vmids())
    problems, node, served = [], registry.store.node, vnets.with_dhcp(loader.vnets.networks)
    for vmid in sorted(vmid for vmid in vmids if not files.guests[vmid].options.dhcp):
        if not registry.exists(vmid):
            continue
        config = registry.config(vmid)
        blocked = dhcp.blocked_cards(files.cluster, files.guests[vmid], config, served)
        if cards := await in_worker(partial(", ".join, blocked)):
            problems.append(
                FIREWALL_DHCP.at(Object.guest(vmid), vmid=vmid, cards=cards, node=node, type=config.type.api)
            )
    return problems


def _of_files(files: Files, node: str) -> Iterator[Problem]:
    """Yields what the errors in the node's two files mean for it."""
    where = Object.node(node)
    outdated, strict = (
        ", ".join(path for path in paths if path in (CLUSTER_FILE, OWN_FILE))
        for paths in (files.outdated, files.strict)
    )
    if outdated:
        yield FIREWALL_OUTDATED.at(where, node=node, files=outdated)
    if strict:
        yield FIREWALL_STRICT.at(where, node=node, files=strict)
    rules = files.host.rules if files.host.options.enable else ()
    named = {rule.iface for rule in rules if not isinstance(rule, BrokenRule) and rule.enabled and rule.iface}
    if named and (names := ", ".join(sorted(named - {name for _, name in socket.if_nameindex()}))):
        yield FIREWALL_NO_INTERFACE.at(where, node=node, names=names)
