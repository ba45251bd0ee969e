"""Collects on a migration's source what ``placement`` needs to know about a guest and its targets."""

from __future__ import annotations

import contextlib
from collections.abc import Mapping, Sequence
from dataclasses import replace

from kvorum.core.errors import KvorumError
from kvorum.core.findings import Finding
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.config import GuestConfig
from kvorum.guests.model.fit import Code, Node, Offer, Run, Verdict, Way
from kvorum.guests.model.processor import EXPANSION, Processor, expanded_features, expansion_arguments
from kvorum.guests.operations.migration import processors
from kvorum.guests.placement import offers
from kvorum.guests.placement.guest import Guest
from kvorum.guests.placement.rules import judge
from kvorum.guests.qemu.guest import RunningGuest
from kvorum.guests.vm.machine.cpu import model_of
from kvorum.storage import Storages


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


def verdict_at_source(
    manager: GuestManager, storages: Storages, config: GuestConfig, target: str, mapping: Mapping[str, str]
) -> Verdict:
    """Judges a migration by what its source knows for certain. The target then adds its own facts."""
    guest = _guest(manager, storages, config, None)
    way = Way.LIVE if guest.run else Way.OFFLINE
    verdict = judge(guest, Node(target, storages=mapping), way)
    if not (way is Way.LIVE and guest.now.moves_by_restart):
        return verdict
    # The target is asked only after the shutdown.
    published = judge(guest, Node(target, offers.of_node(manager.store, target), storages=mapping), way)
    return replace(verdict, obstacles=(*published.obstacles, *verdict.obstacles))


def warnings_at_source(
    manager: GuestManager, storages: Storages, config: GuestConfig, target: str, mapping: Mapping[str, str]
) -> list[Finding]:
    """Returns what would trouble a later start on the target, by the facts that it has published."""
    guest = _guest(manager, storages, config, None)
    node = Node(target, offers.of_node(manager.store, target), storages=mapping)
    return list(only_news(manager, judge(guest, node, Way.LIVE if guest.run else Way.OFFLINE)).warnings)


def only_news(manager: GuestManager, verdict: Verdict) -> Verdict:
    """Returns a verdict without the warning that the target lacks KVM, if this node has none either."""
    if manager.starter.facts.accelerator == "kvm":
        return verdict
    return replace(verdict, warnings=tuple(w for w in verdict.warnings if w.code is not Code.ACCELERATOR))


async def verdicts(
    manager: GuestManager, storages: Storages, config: GuestConfig, nodes: Sequence[str]
) -> dict[str, Verdict]:
    """Judges a migration to each of the nodes, by the facts that they have published."""
    running, needed = manager.vm(config.vmid), None
    if running is not None and running.responsive.is_set():
        with contextlib.suppress(KvorumError):
            needed = await needed_processor(manager, running)
    guest = _guest(manager, storages, config, needed)
    published, way = offers.read(manager.store), Way.LIVE if guest.run else Way.OFFLINE
    return {name: judge(guest, Node(name, published.get(name, Offer())), way) for name in nodes}


def _guest(manager: GuestManager, storages: Storages, config: GuestConfig, needed: Processor | None) -> Guest:
    run = None
    if (running := manager.vm(config.vmid)) is not None:
        record, vendor = running.record, manager.starter.facts.processor.vendor
        run = Run(record.accelerator, record.cpu, needed, record.machine, record.version, vendor)
    elif manager.running(config.vmid) is not None:
        run = Run("")
    return Guest(config, manager.store.node, {entry.id: entry for entry in storages.config().entries}, run)
