"""Reports a node on which the firewall's rules are not in force as they are written."""

from __future__ import annotations

import socket
from collections.abc import Iterator
from functools import partial

from kvorum.core.problems import Object, Problem, Severity
from kvorum.firewall import dhcp, vnets
from kvorum.firewall.large_files import in_worker
from kvorum.firewall.last_good import OWN_FILE, Files
from kvorum.firewall.loader import Loader, State
from kvorum.firewall.model import CLUSTER_FILE, BrokenRule
from kvorum.guests.registry import Registry


async def find(loader: Loader, node: str) -> list[Problem]:
    """Returns the problems of this node's kernel. Errors in the files have entries of their own."""
    problems = [
        Problem(
            "firewall-kernel",
            Severity.ERROR,
            Object.guest(vmid),
            f"Guest {vmid} runs unfiltered, because the kernel of {node} can't filter a bridge with state.",
            f"Boot Debian's kernel on {node}, or move the guest to another node.",
            {"vmid": vmid, "node": node},
        )
        for vmid in loader.unfiltered_guests()
    ]
    problems += (_refused(vmid, node, *each) for vmid, each in loader.refused_guests().items())
    if loader.state is State.STOPPED:
        message = f"The firewall is stopped on node {node}, so the node and its guests are not filtered."
        remedy = f"Run 'pve-firewall start' on {node}."
        problems.append(
            Problem("firewall-stopped", Severity.WARNING, Object.node(node), message, remedy, {"node": node})
        )
    if loader.state is State.FAILED:
        message = (
            f"Node {node} can't load the firewall's newest rules, and keeps the earlier ones: {loader.error}"
        )
        remedy = f"'pve-firewall compile' on {node} shows the rules. The node tries again by itself."
        values = {"node": node, "cause": loader.error}
        problems.append(
            Problem("firewall-not-loaded", Severity.ERROR, Object.node(node), message, remedy, values)
        )
    if loader.files is not None and loader.state is not State.STOPPED:
        problems += _of_files(loader.files, node)
    return problems


def _refused(vmid: int, node: str, cause: str, is_blocked: bool) -> Problem:
    where, remedy = Object.guest(vmid), "Change or remove some of the guest's rules."
    values: dict[str, str | int] = {"vmid": vmid, "node": node, "cause": cause}
    if is_blocked:
        message = f"Guest {vmid} has no network, because node {node} can't load its firewall rules: {cause}"
        return Problem("firewall-guest-blocked", Severity.ERROR, where, message, remedy, values)
    message = (
        f"Guest {vmid} keeps its earlier firewall rules, because node {node} can't load the newest: {cause}"
    )
    return Problem("firewall-guest-outdated", Severity.ERROR, where, message, remedy, values)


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
            message = f"Guest {vmid} gets no address on {cards}, because its firewall blocks DHCP."
            remedy = f"Run 'pvesh set /nodes/{node}/{config.type.api}/{vmid}/firewall/options --dhcp 1'."
            values: dict[str, str | int] = {"vmid": vmid, "cards": cards}
            problems.append(
                Problem("firewall-dhcp", Severity.WARNING, Object.guest(vmid), message, remedy, values)
            )
    return problems


def _of_files(files: Files, node: str) -> Iterator[Problem]:
    """Yields what the errors in the node's two files mean for it."""
    where, remedy = Object.node(node), "Correct the line that the file's own entry in this list names."
    outdated, strict = (
        ", ".join(path for path in paths if path in (CLUSTER_FILE, OWN_FILE))
        for paths in (files.outdated, files.strict)
    )
    if outdated:
        message = f"Node {node} keeps the last good version of {outdated}, so later changes have no effect."
        values = {"node": node, "files": outdated}
        yield Problem("firewall-outdated", Severity.WARNING, where, message, remedy, values)
    if strict:
        message = (
            f"Node {node} has no last good version of {strict}. So a rule that can't be read may block all "
            "traffic that reaches it, except that of the cluster and the management access."
        )
        values = {"node": node, "files": strict}
        yield Problem("firewall-strict", Severity.ERROR, where, message, remedy, values)
    rules = files.host.rules if files.host.options.enable else ()
    named = {rule.iface for rule in rules if not isinstance(rule, BrokenRule) and rule.enabled and rule.iface}
    if named and (names := ", ".join(sorted(named - {name for _, name in socket.if_nameindex()}))):
        message = f"Node {node} has no interface {names}, so its firewall rules for that match nothing."
        remedy = "Correct the rules, unless the interface appears later."
        values = {"node": node, "names": names}
        yield Problem("firewall-no-interface", Severity.NOTICE, where, message, remedy, values)
