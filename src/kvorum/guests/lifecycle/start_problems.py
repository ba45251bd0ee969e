"""Adds each stopped guest that can't start on its own node to the list of problems.

It asks the checks that a start and a failover ask, starts no QEMU, and lists each storage once. A missing
bridge, device or package has an entry of its own, and so has a container's faulty line.
"""

from __future__ import annotations

import asyncio
import contextlib
import re
from collections.abc import Collection, Iterator
from dataclasses import replace
from pathlib import Path

from kvorum.core import clock
from kvorum.core.errors import KvorumError
from kvorum.core.findings import Finding
from kvorum.core.ids import VolumeId
from kvorum.core.problems import Object, Problem, ProblemType, Severity, View
from kvorum.guests.container import obstacles
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.config import GuestConfig
from kvorum.guests.model.container_config import ContainerConfig
from kvorum.guests.model.fit import Code, Node
from kvorum.guests.model.gate import Gate
from kvorum.guests.model.registry import SUSPENDED
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.placement import offers
from kvorum.guests.placement.guest import Guest
from kvorum.guests.placement.rehearsal import advised, finding_in, rehearse
from kvorum.guests.placement.rules import start_obstacles
from kvorum.guests.vm.machine.devices.base import missing_path
from kvorum.guests.vm.machine.firmware import check_installed
from kvorum.storage import Storages, names

CHECK, CHECK_EVERY_S = "stopped-guests", 60.0
_LISTED_ELSEWHERE = (Code.BRIDGE, Code.MAPPING, "package-missing")
_BEFORE_HOOK = (Code.STORAGE, Code.VOLUME)
"""What a hook script may provide before the start, for example by mounting a storage."""
_HARDWARE = re.compile(r"/dev/(?:disk/(?!by-id/(?:dm|md|lvm)-)|sd|nvme|sr|serial/|tty)")
"""The paths that a hook script is not expected to provide, unlike files and mapped devices."""

GUEST_CANNOT_START = ProblemType(
    "guest-cannot-start",
    Severity.WARNING,
    values="vmid reason remedy",
    message="{guest} can't start: {reason}.",
    remedy="{Remedy}.",
    view=View(guest="hardware"),
    manual="guests.md",
    note="With a hook script, disks and storages are not checked, because the script may provide them.",
)


async def find(manager: GuestManager) -> list[Problem]:
    """Returns an entry for each reason why one of this node's stopped guests can't start."""
    starter, node, configs = manager.starter, manager.store.node, await _stopped(manager)
    try:
        entries = {entry.id: entry for entry in starter.storages.config().entries}
    except KvorumError:
        return []  # the list has an entry for storage.cfg
    configs = [config.applied() if config.pending else config for config in configs]  # they keep the version
    guests = [Guest(config, node, entries) for config in configs]
    volumes, errors = await _look_up(starter.storages, {each for guest in guests for each in _needed(guest)})
    for id in errors.keys() - entries.keys():
        errors[id] = f"storage '{id}' does not exist; add it with 'pvesm add TYPE {id}'"
    here = Node(node, offers.own(starter), storage_errors=errors, volumes=volumes)
    of_files = await asyncio.to_thread(lambda: [list(each) for each in map(_missing_files, guests)])
    problems: list[Problem] = []
    for config, guest, missing in zip(configs, guests, of_files, strict=True):
        await clock.pass_turn()  # there may be thousands of guests
        reasons = [*_refusals(config, here), *(finding_in(config, text) for text in missing)]
        reasons += _misfits(manager.gate, guest, here)
        if isinstance(config, VmConfig):
            reasons += (each.about(each.code, key) for key, each in (await starter.obstacles(config)).items())
        if reasons and _is_idle(manager, config.vmid) and _is_current(manager, config):
            problems += dict.fromkeys(_problem(config, reason) for reason in reasons)
    return problems


def _is_idle(manager: GuestManager, vmid: int) -> bool:
    """Returns whether a guest is off, and no operation may be changing its volumes."""
    is_locked = manager.registry.lock(vmid) not in ("", SUSPENDED)
    return manager.running(vmid) is None and manager.gate.busy(vmid) is None and not is_locked


def _is_current(manager: GuestManager, config: GuestConfig) -> bool:
    file = manager.store.read(manager.registry.path(config.vmid))
    return file is not None and file.version == config.version


async def _stopped(manager: GuestManager) -> list[GuestConfig]:
    configs = []
    for vmid in manager.registry.vmids():
        await clock.pass_turn()
        with contextlib.suppress(KvorumError):  # the guest has just left
            if _is_idle(manager, vmid) and not (config := manager.registry.config(vmid)).template:
                configs.append(config)
    return configs


def _needed(guest: Guest) -> Iterator[VolumeId]:
    yield from (disk.volume for disk in guest.config.disks.values() if disk.volume is not None)
    yield from (volume for _, volume in guest.at_boot.snippets)


async def _look_up(
    storages: Storages, needed: Collection[VolumeId]
) -> tuple[dict[str, bool], dict[str, str]]:
    """Returns whether each volume exists, and the error of each storage that does not work."""
    volumes, errors = dict[str, bool](), dict[str, str]()

    async def look(storage: str) -> None:
        own = [volume for volume in needed if volume.storage == storage]
        try:
            listed = await storages.content(storage, content=sorted({*map(names.content, own)}))
        except KvorumError as error:
            errors[storage] = str(error)
            return
        known = {volume.volid for volume in listed}
        for volume in own:
            volumes[str(volume)] = str(volume) in known or await _exists(storages, volume)

    await asyncio.gather(*map(look, {volume.storage for volume in needed}))
    return volumes, errors


async def _exists(storages: Storages, volume: VolumeId) -> bool:
    """Looks for a volume that no listing has. A start also finds a type of content that is not enabled."""
    try:
        kind = storages.of(volume)
        if names.content(volume) == "images":
            return await kind.exists(volume)
        return await asyncio.to_thread(kind.file(volume).exists)
    except (KvorumError, OSError):
        return False


def _refusals(config: GuestConfig, node: Node) -> Iterator[Finding]:
    listed = [str(fault) for fault in config.faults] if isinstance(config, ContainerConfig) else []
    for found in rehearse(config, node.offer):
        if found.code not in _LISTED_ELSEWHERE and not any(fault in str(found) for fault in listed):
            yield found


def _missing_files(guest: Guest) -> Iterator[str]:
    """Yields the files of the node that a guest lacks. This call blocks."""
    if isinstance(config := guest.config, ContainerConfig):
        yield from obstacles.missing_files(config)
        return
    assert isinstance(config, VmConfig)
    try:
        check_installed(config)
    except KvorumError as error:
        yield str(error)
    ports = {key: value for key, value in config.settings.items() if re.fullmatch(r"serial\d", key)}
    for key, path in {**guest.at_boot.paths, **ports}.items():
        if path.startswith("/") and ("hookscript" not in config.settings or _HARDWARE.match(path)):
            with contextlib.suppress(OSError):
                if not Path(path).exists():
                    yield missing_path(config.vmid, key, path)


def _misfits(gate: Gate, guest: Guest, node: Node) -> Iterator[Finding]:
    skipped = (*_LISTED_ELSEWHERE, *(_BEFORE_HOOK if "hookscript" in guest.config.settings else ()))
    for finding in start_obstacles(guest, node):
        if finding.code not in skipped:
            copies = gate.other_copies(guest.config.vmid) if finding.code is Code.VOLUME else []
            yield advised(guest.config, replace(finding, remedy="; ".join(copies) or finding.remedy))


def _problem(config: GuestConfig, found: Finding) -> Problem:
    severity = Severity.ERROR if config.flag("onboot") else Severity.WARNING
    vmid = config.vmid
    return GUEST_CANNOT_START.at(Object.guest(vmid), severity, vmid=vmid, guest=config.label, reason=found)
