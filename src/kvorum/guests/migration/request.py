"""Defines the messages that the source and the target of a migration exchange. Does no I/O.

``problems`` checks whether the target can accept a request.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping

import msgspec

from kvorum.guests.config import Disk, GuestConfig
from kvorum.guests.config.drives import migrates_without_copy
from kvorum.guests.migration import network, processors
from kvorum.guests.qemu import spice
from kvorum.guests.qemu.processor import Processor
from kvorum.guests.volumes.references import renamed, volume_references


class DiskRequest(msgspec.Struct, frozen=True, kw_only=True):
    """One disk of the migrating guest. Sizes are in bytes."""

    key: str
    volid: str
    storage: str
    """The storage that will hold the disk on the target."""
    format: str
    size: int
    shared: bool
    """Whether the target can use the same volume, so that nothing is copied."""


class Request(msgspec.Struct, frozen=True, kw_only=True):
    """The request that the source sends to the target to begin a migration."""

    vmid: int
    source: str
    token: str
    """The token that identifies this migration. The source's later calls must include it."""
    config: str
    """The text of the guest's configuration on the source, as prepared by ``with_pending_volumes``."""
    online: bool
    running: bool = True
    """Whether the guest is running. A paused guest stays paused at the target."""
    needs_thaw: bool = False
    """Whether the target must thaw the guest's file systems. An older target ignores this field."""
    disks: list[DiskRequest] = []
    bridges: dict[str, str] = {}
    """The bridge of each network card."""
    machine: str = ""
    accelerator: str = ""
    version: str = ""
    memory_mib: int = 0
    key: str = ""
    """The pre-shared key for this migration's TLS, in hexadecimal."""
    secure: bool = True
    """Whether the memory is encrypted by TLS. Disk data is always encrypted, because that costs little."""
    network: str = ""
    """The network (CIDR) in which the target listens; empty to use its cluster address."""
    channels: int = 0
    """The number of additional channels for the memory (multifd)."""
    copies: dict[str, str] = {}
    """Maps each replicated disk's key to its volume on the target. For these disks, only changes are sent."""
    cpu: str = ""
    """The running guest's ``-cpu`` argument. An older source omits it, and an older target ignores it."""
    processor: Processor | None = None
    """What a guest that runs under KVM needs of the target's processor."""


def with_pending_volumes(config: GuestConfig) -> GuestConfig:
    """Returns the configuration to send to the target, with an ``unusedN`` entry for each pending volume.

    A volume is pending if it appears only in a pending change. A target with an older version of Kvorum
    ignores pending changes, so without these entries it would not receive the volumes.
    """
    known_files = {disk.file for disk in (*config.disks.values(), *config.unused.values())}
    for ref in volume_references(config):
        if ref.pending and not ref.is_cd and ref.disk.file not in known_files:
            config = config.with_unused(ref.disk)
            known_files.add(ref.disk.file)
    return config


def moved_text(request: Request, text: str, new_volumes: Mapping[str, str]) -> str:
    """Returns a migrating guest's configuration ``text``, rewritten for the target node.

    ``new_volumes`` maps the key of each copied disk to its volume id on the target. These ids replace the old
    ones. The setting ``lock`` is removed.
    """
    names = {disk.volid: new_volumes[disk.key] for disk in request.disks if disk.key in new_volumes}
    config = renamed(GuestConfig.parse(request.vmid, text), names)
    return config.edit({}, frozenset({"lock"})).document.render()


def copied(request: Request) -> list[str]:
    """Returns the keys of the drives whose whole content must be copied to the target."""
    return [
        disk.key
        for disk in request.disks
        if not disk.shared
        and disk.key not in request.copies
        and not migrates_without_copy(disk.key, Disk.parse(disk.volid), running=request.online)
    ]


def copied_attached(request: Request) -> list[str]:
    """Returns the keys of the attached drives (not ``unusedN``) that must be copied in full."""
    return [key for key in copied(request) if not key.startswith("unused")]


def copied_unused(request: Request) -> list[str]:
    """Returns the keys of the unused volumes (``unusedN``) that must be copied to the target.

    The guest's QEMU does not have these volumes open.
    """
    return [key for key in copied(request) if key.startswith("unused")]


class Answer(msgspec.Struct, frozen=True, kw_only=True):
    """The target's answer: its address and ports, and the names of the new volumes."""

    address: str
    memory_port: int = 0
    disk_port: int = 0
    volumes: dict[str, str] = {}
    """The volume ids of the copied disks, by key."""


class TargetFacts(msgspec.Struct, frozen=True, kw_only=True):
    """The state of the target, against which a request is checked."""

    node: str
    version: str
    accelerator: str
    reason: str
    machine_types: Collection[str]
    storages: Mapping[str, str]
    """Maps each requested storage to its error message, which is empty if the storage works."""
    free_bytes: Mapping[str, int]
    missing: Collection[str] = ()
    """The guest's volumes that the target can't find, such as an ISO image that only the source has.

    Volumes that the migration copies are not listed.
    """
    unshared: Collection[str] = ()
    """Storages that are not shared between the nodes."""
    bridges: Collection[str]
    """The bridges that the guest needs and that exist on the target."""
    busy: bool = False
    """Whether the guest already has a QEMU process or another incoming migration on the target."""
    owner: str | None = None
    """The node that has the guest's configuration."""
    memory_free_mib: int = 0
    addresses: Collection[str] = ()
    """The target's addresses in all its networks."""
    has_spice: bool = True
    """Whether the target's QEMU supports SPICE."""
    processor: Processor = Processor()


def problems(request: Request, facts: TargetFacts) -> list[str]:
    """Returns all reasons why the guest can't migrate to the target, each as a sentence."""
    reasons: list[str] = []
    if facts.busy:
        reasons.append(f"a process of VM {request.vmid} already runs on node '{facts.node}'; stop it first")
    if facts.owner != request.source:
        reasons.append(f"VM {request.vmid} belongs to node '{facts.owner}', not to '{request.source}'")
    for storage in sorted({disk.storage for disk in request.disks}):
        if problem := facts.storages.get(storage, "unknown"):
            reasons.append(f"node '{facts.node}': {problem}")
    for volid in sorted(facts.missing):
        reasons.append(_missing_volume_message(request, facts, volid))
    needed: dict[str, int] = {}
    for disk in request.disks:
        if not disk.shared and disk.key not in request.copies:
            needed[disk.storage] = needed.get(disk.storage, 0) + disk.size
    for storage, size in sorted(needed.items()):
        free = facts.free_bytes.get(storage, 0)
        if not facts.storages.get(storage, "unknown") and size > free:
            reasons.append(
                f"storage '{storage}' on node '{facts.node}' has not enough space: {_gib(size)} needed, "
                f"{_gib(free)} free"
            )
    if request.network and (network_problem := network.problem(request.network, facts.addresses, facts.node)):
        reasons.append(network_problem)
    for key, bridge in sorted(request.bridges.items()):
        if bridge not in facts.bridges:
            reasons.append(f"{key}: bridge '{bridge}' does not exist on node '{facts.node}'; create it there")
    if request.online:
        reasons += _machine_problems(request, facts)
    return reasons


def _missing_volume_message(request: Request, facts: TargetFacts, volid: str) -> str:
    """Returns the error message for a volume in ``TargetFacts.missing``, with advice on what to do."""
    key = next((disk.key for disk in request.disks if disk.volid == volid), "")
    storage = volid.partition(":")[0]
    if storage in facts.unshared:
        return (
            f"{key}: '{volid}' is on node '{request.source}' only; eject it "
            f"(qm set {request.vmid} --{key} none,media=cdrom) or copy it to node '{facts.node}'"
        )
    return (
        f"{key}: '{volid}' does not exist on node '{facts.node}', although storage '{storage}' is "
        "shared; run 'pvesm status' there to see whether it is mounted"
    )


def _machine_problems(request: Request, facts: TargetFacts) -> list[str]:
    reasons = []
    if request.machine not in facts.machine_types:
        reasons.append(
            f"QEMU {facts.version} on node '{facts.node}' does not support the machine type "
            f"'{request.machine}' (this node has QEMU {request.version}); upgrade QEMU there"
        )
    if request.accelerator == "kvm":
        offer = processors.Offer(facts.accelerator, facts.reason, facts.processor)
        reasons += processors.obstacles(request.processor, facts.node, offer)
    if spice.wanted(GuestConfig.parse(request.vmid, request.config)) and not facts.has_spice:
        reasons.append(
            f"the VM has a SPICE display, which QEMU on node '{facts.node}' does not support; install "
            f"{spice.PACKAGE} there and restart pvedaemon"
        )
    if request.memory_mib > facts.memory_free_mib:
        reasons.append(
            f"node '{facts.node}' has only {facts.memory_free_mib} MiB of free memory; the VM needs "
            f"{request.memory_mib} MiB"
        )
    return reasons


def _gib(size_bytes: int) -> str:
    return f"{size_bytes / (1 << 30):.2f} GiB"
