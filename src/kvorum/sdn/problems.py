"""Finds the entries of the list of problems that concern the guests' networks on this node."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator, Mapping

from kvorum.core.errors import KvorumError
from kvorum.core.problems import Object, Problem, Severity
from kvorum.guests.registry import Registry
from kvorum.network.host import NetworkHost
from kvorum.network.vnets import stored
from kvorum.network.vnets.model import Networks
from kvorum.node.network_problems import is_blocked
from kvorum.sdn import changes, checks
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
    served = {name for each in stored.reports(store).values() for name in each.serving}
    for name, text in checks.reported(networks, {node: report}).items():
        is_spare = name in served and name not in report.serving and name not in report.faults
        severity = Severity.WARNING if is_spare else Severity.ERROR
        found.append(
            Problem("network-unfit", severity, Object.node(node), *_told(text, network=name, node=node))
        )
    for forward in (each for each in stored.forwards(store) if each.id in report.taken):
        cause = checks.taken_port(forward, node, [(forward.protocol, forward.port)])
        told = _told(
            f"the forward to {registry.label(forward.vmid)} has no effect, because {cause}", port=forward.port
        )
        found.append(Problem("forward-unusable", Severity.ERROR, Object.node(node), *told))
    if system and loader.plan.routes:
        found += _blocked(node, loader, await system.routed_rules())
    return found


def _of_files(store: Store, networks: Networks) -> Iterator[Problem]:
    errors = list(networks.errors[:1]) if networks.version < 0 else []
    try:
        stored.leases(store)
    except KvorumError as error:
        errors += [str(error)] if networks.vnets else []
    yield from (
        Problem("network-file-damaged", Severity.ERROR, Object.cluster(), *_told(text)) for text in errors
    )
    troubles = stored.forward_troubles(store)
    for forward in (each for each in stored.forwards(store) if each.id in troubles):
        port = f"{forward.protocol.upper()} port {forward.port}"
        text = f"the forward of {port} has no effect, because {troubles[forward.id]}"
        yield Problem("forward-unusable", Severity.WARNING, Object.cluster(), *_told(text, port=forward.port))


def _of_guests(registry: Registry, loader: NetworkLoader, follower: Follower) -> Iterator[Problem]:
    refusals = {vmid: text for vmid, text in follower.refusals.items() if registry.exists(vmid)}
    if unusable := {
        name: text for name, text in loader.unusable().items() if name not in loader.report.faults
    }:
        users = changes.users(registry.store)
        for name, text in unusable.items():
            refusals |= {
                vmid: text for vmid, node in users.get(name, {}).items() if node == registry.store.node
            }
    for vmid, text in sorted(refusals.items()):
        with contextlib.suppress(KvorumError):  # it has just left
            if not (config := registry.config(vmid)).template and not config.lock:
                text = f"{config.label} can't start: {text}"
                yield Problem(
                    "guest-network-unusable", Severity.ERROR, Object.guest(vmid), *_told(text, vmid=vmid)
                )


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


def _told(text: str, **values: str | int) -> tuple[str, str, dict[str, str | int]]:
    """Returns an entry's message, remedy and values. After its last semicolon, ``text`` says what to do."""
    reason, _, remedy = text.rpartition("; ")
    message, advice = (f"{each[0].upper()}{each[1:]}." for each in (reason, remedy))
    return message, advice, {**values, "reason": reason, "remedy": remedy}
