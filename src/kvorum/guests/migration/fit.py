"""Finds out what a running guest needs of a processor, and which nodes can't give it that.

The module ``processors`` makes the decisions.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Sequence

import msgspec

from kvorum.core.errors import KvorumError
from kvorum.core.features import KEPT_CPU
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.migration import processors
from kvorum.guests.qemu.cpu import model_of
from kvorum.guests.qemu.guest import RunningGuest
from kvorum.guests.qemu.processor import EXPANSION, Processor, expanded_features, expansion_arguments
from kvorum.interface import Peers
from kvorum.store.node_versions import node_versions

ASK_DEADLINE_S = 3.0


async def needed_processor(manager: GuestManager, guest: RunningGuest) -> Processor | None:
    """Returns what a guest needs of a processor, or ``None`` if it is emulated. Raises ``GuestError``."""
    record = guest.record
    if record.accelerator != "kvm":
        return None
    result = await guest.monitor.execute(EXPANSION, expansion_arguments(model_of(record.cpu)))
    features, facts = expanded_features(result), manager.starter.facts
    # KVM may have become unusable for new guests. The node's processor is then unknown.
    own = facts.processor if facts.accelerator == "kvm" else Processor(features, address_bits=64)
    return processors.needs(guest.config, record.cpu, features, own)


def old_target_obstacle(manager: GuestManager, guest: RunningGuest, node: str) -> str:
    """Returns why a node's version of Kvorum is too old for a running guest, or "" if it is not."""
    record = guest.record
    if not record.cpu or node_versions(manager.store).has(node, KEPT_CPU):
        return ""
    return processors.old_target_obstacle(guest.config, record.cpu, record.accelerator, node)


async def cpu_obstacles(
    manager: GuestManager, peers: Peers, guest: RunningGuest, nodes: Sequence[str]
) -> dict[str, list[str]]:
    """Returns those of the nodes that can't give a running guest its CPU, each with the reasons.

    A node that does not answer is left out. The migration itself checks again.
    """
    needed, versions = None, node_versions(manager.store)
    if guest.responsive.is_set():
        with contextlib.suppress(KvorumError):
            needed = await needed_processor(manager, guest)

    async def obstacles(node: str) -> list[str]:
        if obstacle := old_target_obstacle(manager, guest, node):
            return [obstacle]
        if guest.record.accelerator != "kvm" or not versions.has(node, KEPT_CPU):
            return []
        path = f"/kvorum/nodes/{node}/incoming/{guest.vmid}/processor"
        try:
            offer = await peers.call(node, "GET", path, timeout=ASK_DEADLINE_S)
        except KvorumError:
            return []
        return processors.obstacles(needed, node, msgspec.convert(offer, processors.Offer))

    found = await asyncio.gather(*map(obstacles, nodes))
    return {node: reasons for node, reasons in zip(nodes, found, strict=True) if reasons}
