"""Finds the entries of the list of problems that concern the guests' networks on this node."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from dataclasses import replace

from kvorum.core.errors import KvorumError
from kvorum.core.findings import Finding
from kvorum.core.problems import Object, Problem, ProblemType, Severity, View
from kvorum.guests.model.registry import Registry
from kvorum.host_network.vnets import stored
from kvorum.host_network.vnets.model import Networks
from kvorum.network.sdn import changes, checks
from kvorum.network.sdn.leases import Follower
from kvorum.network.sdn.loader import NetworkLoader
from kvorum.store import Store

CHECK = "guest-networks"

UNFIT = ProblemType(
    "network-unfit",
    Severity.ERROR,
    values="network node reason remedy",
    message="{Reason}.",
    remedy="{Remedy}.",
    view=View(datacenter="networks"),
    manual="networks.md",
)
FORWARD_UNUSABLE = ProblemType(
    "forward-unusable",
    Severity.ERROR,
    values="port reason remedy",
    message="{Reason}.",
    remedy="{Remedy}.",
    view=View(datacenter="networks"),
    manual="networks.md",
)
FILE_DAMAGED = ProblemType(
    "network-file-damaged",
    Severity.ERROR,
    values="reason remedy",
    message="{Reason}.",
    remedy="{Remedy}.",
    view=View(datacenter="networks"),
    manual="networks.md",
)
GUEST_UNUSABLE = ProblemType(
    "guest-network-unusable",
    Severity.ERROR,
    values="vmid reason remedy",
    message="{Reason}.",
    remedy="{Remedy}.",
    view=View(guest="network"),
    manual="networks.md",
)


async def find(loader: NetworkLoader, follower: Follower, registry: Registry) -> list[Problem]:
    """Returns this node's problems."""
    store, report = registry.store, loader.report
    node, networks = store.node, stored.applied(store)
    found = [*_of_files(store, networks), *_of_guests(registry, loader, follower)]
    served = {name for each in stored.reports(store).values() for name in each.serving}
    for name, reason in loader.findings.items():
        is_spare = name in served and name not in report.serving and name not in report.faults
        severity = Severity.WARNING if is_spare else Severity.ERROR
        found.append(UNFIT.at(Object.node(node), severity, network=name, node=node, reason=reason))
    for forward, port in ((each, port) for each in stored.forwards(store) for port in report.taken_of(each)):
        reason = checks.PORT_TAKEN.found(node=node, protocol=forward.protocol.upper(), port=port)
        effect = "has no effect" if forward.count == 1 else "lacks one of its ports"
        reason = reason.after(f"the forward to {registry.label(forward.vmid)} {effect}, because ")
        found.append(FORWARD_UNUSABLE.at(Object.node(node), port=port, reason=reason))
    return found


def _of_files(store: Store, networks: Networks) -> Iterator[Problem]:
    errors = list(networks.errors[:1]) if networks.version < 0 else []
    try:
        stored.leases(store)
    except KvorumError as error:
        errors += [str(error)] if networks.vnets else []
    yield from (FILE_DAMAGED.at(Object.cluster(), reason=_advised(Finding.in_plain(text))) for text in errors)
    leases = stored.readable_leases(store)
    for forward in stored.forwards(store):
        if trouble := forward.trouble(networks, has_target=bool(forward.target(networks, leases))):
            reason = Finding.in_plain(trouble).after(
                f"the forward of {forward.label} has no effect, because "
            )
            yield FORWARD_UNUSABLE.at(Object.cluster(), Severity.WARNING, port=forward.port, reason=reason)


def _of_guests(registry: Registry, loader: NetworkLoader, follower: Follower) -> Iterator[Problem]:
    refusals = {
        vmid: Finding.in_plain(text) for vmid, text in follower.refusals.items() if registry.exists(vmid)
    }
    if unusable := {
        name: found for name, found in loader.unusable().items() if name not in loader.report.faults
    }:
        users = changes.users(registry.store)
        for name, found in unusable.items():
            refusals |= {
                vmid: found for vmid, node in users.get(name, {}).items() if node == registry.store.node
            }
    for vmid, found in sorted(refusals.items()):
        with contextlib.suppress(KvorumError):  # it has just left
            if not (config := registry.config(vmid)).template and not config.lock:
                reason = _advised(found).after(f"{config.label} can't start: ")
                yield GUEST_UNUSABLE.at(Object.guest(vmid), vmid=vmid, reason=reason)


def _advised(found: Finding) -> Finding:
    """Returns the finding with a remedy. Some errors in a file, such as a missing tag, name none."""
    return found if found.remedy else replace(found, remedy="correct the network's settings")
