"""Finds the entries of the list of problems that concern the guests' networks on this node."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Iterator, Mapping
from ipaddress import IPv4Network

from kvorum.core.errors import KvorumError
from kvorum.core.problems import Object, Problem, Severity
from kvorum.guests.registry import Registry
from kvorum.network.host import NetworkHost
from kvorum.network.vnets import stored
from kvorum.network.vnets.model import Networks
from kvorum.node.network_problems import is_blocked
from kvorum.sdn import changes, checks, host
from kvorum.sdn.leases import Follower
from kvorum.sdn.loader import NetworkLoader
from kvorum.store import Store

CHECK = "guest-networks"


async def find(
    loader: NetworkLoader, follower: Follower, registry: Registry, system: NetworkHost | None
) -> list[Problem]:
    """Returns this node's problems. ``system`` is ``None`` unless the node is an installed one."""
    store, report = registry.store, loader.report
    node, networks = store.node, stored.applied(store)
    found = [*_of_files(store, networks), *_of_guests(registry, loader, follower)]
    for name, text in (report.troubles | report.failures | report.faults).items():
        is_working = name not in report.faults and name not in report.failures and name not in report.serving
        severity = Severity.WARNING if is_working else Severity.ERROR
        found.append(_problem("network-unfit", severity, Object.node(node), text, network=name, node=node))
    if system and (translations := loader.plan.translations):
        listeners = await asyncio.to_thread(host.listeners, guests_ranges(networks))
        for forward in (each.forward for each in translations):
            if text := checks.taken_port(forward, node, listeners):
                text = f"the forward to {registry.label(forward.vmid)} has no effect, because {text}"
                found.append(
                    _problem("forward-unusable", Severity.ERROR, Object.node(node), text, port=forward.port)
                )
    if system and loader.plan.routes:
        found += _blocked(node, loader, await system.routed_rules())
    return found


def guests_ranges(networks: Networks) -> list[IPv4Network]:
    """Returns the ranges in which only dnsmasq listens."""
    return [IPv4Network(each.network) for vnet in networks.vnets.values() for each in vnet.served]


def _of_files(store: Store, networks: Networks) -> Iterator[Problem]:
    errors = list(networks.errors[:1]) if networks.version < 0 else []
    try:
        stored.leases(store)
    except KvorumError as error:
        errors += [str(error)] if networks.vnets else []
    yield from (_problem("network-file-damaged", Severity.ERROR, Object.cluster(), text) for text in errors)
    troubles = stored.forward_troubles(store)
    for forward in (each for each in stored.forwards(store) if each.id in troubles):
        port = f"{forward.protocol.upper()} port {forward.port}"
        text = f"the forward of {port} has no effect, because {troubles[forward.id]}"
        yield _problem("forward-unusable", Severity.WARNING, Object.cluster(), text, port=forward.port)


def _of_guests(registry: Registry, loader: NetworkLoader, follower: Follower) -> Iterator[Problem]:
    refusals = {vmid: text for vmid, text in follower.refusals.items() if registry.exists(vmid)}
    if unusable := {
        name: text for name, text in loader.unusable().items() if name not in loader.report.faults
    }:
        for name, guests in changes.users(registry.store).items():
            own = (vmid for vmid, node in guests.items() if node == registry.store.node and name in unusable)
            refusals |= dict.fromkeys(own, unusable[name])
    for vmid, text in sorted(refusals.items()):
        with contextlib.suppress(KvorumError):  # it has just left
            if not (config := registry.config(vmid)).template and not config.lock:
                text = f"{config.label} can't start: {text}"
                yield _problem("guest-network-unusable", Severity.ERROR, Object.guest(vmid), text, vmid=vmid)


def _blocked(node: str, loader: NetworkLoader, rules: Mapping[str, str]) -> Iterator[Problem]:
    """Yields the networks whose packets iptables drops, as it does by default beside Docker."""
    text = rules.get("iptables", "")
    commands = [
        f"iptables -A FORWARD {side} {name} -j ACCEPT"
        for name in (each.vnet.name for each in loader.plan.gateways)
        if is_blocked(name, text)
        for side in ("-i", "-o")
    ]
    if loader.plan.translations and "-P FORWARD DROP" in text and "--ctstate DNAT -j ACCEPT" not in text:
        commands.append("iptables -A FORWARD -m conntrack --ctstate DNAT -j ACCEPT")
    if commands:
        yield Problem(
            "network-blocked",
            Severity.ERROR,
            Object.node(node),
            f"The FORWARD policy of iptables on node {node} drops the packets of the guests' networks.",
            f"Run '{'; '.join(commands)}' on {node}, also at each boot. If Docker sets the policy, add "
            '"ip-forward-no-drop": true to /etc/docker/daemon.json instead, and reboot.',
            {"node": node, "command": "; ".join(commands)},
        )


def _problem(code: str, severity: Severity, object: Object, text: str, **values: str | int) -> Problem:
    """``text`` says what is wrong, and after its last semicolon what to do."""
    reason, _, remedy = text.rpartition("; ")
    message, advice = (f"{each[0].upper()}{each[1:]}." for each in (reason, remedy))
    return Problem(code, severity, object, message, advice, {**values, "reason": reason, "remedy": remedy})
