"""Defines the messages that the source and the target of a migration exchange. Does no I/O.

``problems`` checks whether the target can accept a request.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace

import msgspec

from kvorum.core.guest_types import GuestType
from kvorum.guests.model import snapshot_tree as tree
from kvorum.guests.model.config import Disk, GuestConfig
from kvorum.guests.model.config.drives import migrates_without_copy
from kvorum.guests.model.config.references import renamed, volume_references
from kvorum.guests.model.configs import parse_config
from kvorum.guests.model.fit import Node, Run, Way
from kvorum.guests.model.processor import Processor
from kvorum.guests.operations.migration import network
from kvorum.guests.placement.guest import Guest
from kvorum.guests.placement.rules import judge
from kvorum.guests.qemu.sync_nodes import Endpoint
from kvorum.storage import StorageEntry
from kvorum.storage.model import Stamp
from kvorum.storage.space import Need, Statuses, refusals

KEPT = "kept"
"""Begins the key of a volume that only snapshots name, such as their saved memory."""
type Seeds = Mapping[str, Sequence[tuple[str, str]]]
"""Maps a disk's key to volumes on the target, each with the name of one of its snapshots."""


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
    stamp: Stamp | None = None
    """Recognizes the source's volume, in case the target sees the same file."""
    thin_size: int | None = None
    """The data that the copy gets: 0 if the amount is unknown, and ``None`` if it was not measured."""
    history: bool = False
    """Whether the volume is sent state by state (``history``)."""
    first_size: int = 0
    """With ``history``, the size of the smallest state, with which the copy is created."""
    read_only: bool = False
    """Whether a VM's drive has ``ro=1``. The target's QEMU can't write to it, so it needs ``history``."""

    @property
    def is_unchanging(self) -> bool:
        """Whether the guest can't write to the volume, so that it is complete before QEMU starts."""
        return self.read_only or self.key.startswith(("unused", KEPT))


class Change(msgspec.Struct, frozen=True, kw_only=True):
    """What the target does to a volume between two states, in the order of the fields."""

    key: str
    take: str = ""
    """The name of a new snapshot."""
    roll_back: str = ""
    delete: str = ""
    size: int = 0
    """The size to which the volume grows."""
    serve: bool = False
    """Whether the source writes to the volume next."""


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
    """Whether the guest is running, or only an operation has paused it. Any other guest stays paused."""
    needs_thaw: bool = False
    """Whether the target must thaw the guest's file systems."""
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
    arrived: dict[str, str] = {}
    """Maps each replicated volume that only snapshots name to its copy. ``disks`` leaves it out."""
    cpu: str = ""
    """The running guest's ``-cpu`` argument."""
    processor: Processor | None = None
    """What a guest that runs under KVM needs of the target's processor."""
    keeps_names: bool = False
    """Whether the target frees the disks' names for their copies. It is set if all nodes know disk ids."""
    seeds: Seeds = {}
    """The restore points that the copies of small disks get as snapshots."""
    bitmap: str = ""
    """The dirty bitmap that the target's QEMU begins on the disks in ``copies``, for the next replication."""
    turn: Endpoint | None = None
    """The source's exports, if the guest stays in sync. The disks in ``copies`` then need no data."""
    booted_at: float = 0.0
    """When the running guest was started, as Unix time."""

    @property
    def label(self) -> str:
        """The guest's name in messages."""
        return GuestType.of_text(self.config).label(self.vmid)

    @property
    def changed(self) -> list[str]:
        """The keys of the disks whose replicas get the guest's last changes."""
        return [] if self.turn else list(self.copies)


def with_pending_volumes(config: GuestConfig) -> GuestConfig:
    """Returns the configuration to send to the target, with an ``unusedN`` entry for each pending volume.

    A volume is pending if it appears only in a pending change. The target ignores pending changes, so without
    these entries it would not receive the volumes.
    """
    known_files = {disk.file for disk in (*config.disks.values(), *config.unused.values())}
    for ref in volume_references(config):
        if ref.pending and not ref.is_cd and ref.disk.file not in known_files:
            config = config.with_unused(ref.disk)
            known_files.add(ref.disk.file)
    return config


def moved_text(
    request: Request, text: str, new_volumes: Mapping[str, str], added: Sequence[tree.Snapshot] = ()
) -> str:
    """Returns a migrating guest's configuration ``text``, rewritten for the target node.

    ``new_volumes`` maps the key of each copied disk to its volume id on the target. These ids replace the old
    ones. The setting ``lock`` is removed, and so are the restore points that the request leaves out.
    The snapshots in ``added`` are new, and name the old volumes.
    """
    config = parse_config(request.vmid, text)
    if points := tree.restore_points(config):
        sent = parse_config(request.vmid, request.config)
        unused = {disk.file for disk in sent.unused.values()}
        for name in sorted(points.keys() - tree.names_of(sent)):
            config = tree.deleted(config, name)
        unsent = {key for key, disk in config.unused.items() if disk.file not in unused}
        config = config.edit({}, frozenset(unsent))
    for each in added:
        config = tree.with_snapshot(config, each)
    names = new_names(request, new_volumes)
    config = tree.with_volumes_renamed(renamed(config, names), names)
    return config.edit({}, frozenset({"lock"})).document.render()


def using_replica(request: Request, copies: Mapping[str, str], whole: Mapping[str, str]) -> Request:
    """Returns the request that leaves out what the target's replica has.

    ``copies`` has the replica's volume for each disk's key. ``whole`` is the result of ``with_snapshots``.
    A replica never has the restore points that migrate. A read-only disk is copied whole, because the last
    changes go through the target's QEMU.
    """
    points = tree.restore_points(parse_config(request.vmid, request.config)).values()
    with_points = {disk.file for point in points for disk in point.disks.values()}
    whole = {volume: copy for volume, copy in whole.items() if volume not in with_points}
    local = [disk for disk in request.disks if not (disk.shared or disk.read_only)]
    copies = {d.key: copies[d.key] for d in local if d.key in copies and (not d.history or d.volid in whole)}
    arrived = {d.volid: whole[d.volid] for d in local if d.key.startswith(KEPT) and d.volid in whole}
    disks = [
        msgspec.structs.replace(disk, history=False) if disk.key in copies else disk
        for disk in request.disks
        if disk.volid not in arrived
    ]
    return msgspec.structs.replace(request, disks=disks, copies=copies, arrived=arrived)


def new_names(request: Request, new_volumes: Mapping[str, str]) -> dict[str, str]:
    """Maps each copied disk's volume on the source to its volume on the target."""
    copies = {disk.volid: new_volumes[disk.key] for disk in request.disks if disk.key in new_volumes}
    return request.arrived | copies


def copied(request: Request) -> list[str]:
    """Returns the keys of the drives whose present content is copied to the target's QEMU."""
    return [
        disk.key
        for disk in request.disks
        if not disk.shared
        and disk.key not in request.copies
        and not migrates_without_copy(disk.key, Disk.parse(disk.volid), running=request.online)
        and (not disk.history or is_mirrored(request, disk))
    ]


def is_mirrored(request: Request, disk: DiskRequest) -> bool:
    """Returns whether the guest's QEMU has a volume open as a disk, so that a copy needs a mirror job."""
    return request.online and not disk.is_unchanging and disk.key != "tpmstate0"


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
    warnings: list[str] = []
    """A sentence for each disk that can't keep its name."""
    seeded: list[str] = []
    """The keys of the disks whose copies have got their ``Request.seeds``."""


class TargetFacts(msgspec.Struct, frozen=True, kw_only=True):
    """The state of the target, against which a request is checked."""

    node: Node
    storages: Mapping[str, StorageEntry]
    """The cluster's storages by id."""
    space: Statuses = {}
    """The space of each requested storage that works."""
    promised: Mapping[str, int] = {}
    """What other operations have yet to write to each storage."""
    thin_storages: Collection[str] = ()
    """The requested storages on which a new disk takes space only for its data."""
    busy: bool = False
    """Whether the guest already has a QEMU process or another incoming migration on the target."""
    owner: str | None = None
    """The node that has the guest's configuration."""
    memory_free_mib: int = 0
    addresses: Collection[str] = ()
    """The target's addresses in all its networks."""


def needs(request: Request, thin_storages: Collection[str]) -> list[Need]:
    """Returns the space that the new volumes take on the target. A replica that is used counts nothing."""
    found = []
    for disk in request.disks:
        if not disk.shared and disk.key not in request.copies:
            size, is_thin = disk.size, disk.storage in thin_storages
            if is_thin and disk.thin_size is not None:
                size = disk.thin_size if disk.history else min(size, disk.thin_size)
            found.append(Need(disk.storage, size, is_thin))
    return found


def problems(request: Request, facts: TargetFacts) -> list[str]:
    """Returns all reasons why the guest can't migrate to the target, each as a sentence."""
    name, reasons = facts.node.name, []
    if facts.busy:
        reasons.append(f"a process of {request.label} already runs on node '{name}'; stop it first")
    if facts.owner != request.source:
        reasons.append(f"{request.label} belongs to node '{facts.owner}', not to '{request.source}'")
    run = Run(request.accelerator, request.cpu, request.processor, request.machine, request.version)
    guest = Guest(parse_config(request.vmid, request.config), request.source, facts.storages, run)
    node = replace(facts.node, storages={d.volid.partition(":")[0]: d.storage for d in request.disks})
    reasons += map(str, judge(guest, node, Way.LIVE if request.online else Way.OFFLINE).obstacles)
    reasons += refusals(needs(request, facts.thin_storages), facts.space, facts.promised, name)
    if request.network and (network_problem := network.problem(request.network, facts.addresses, name)):
        reasons.append(network_problem)
    if request.online and request.memory_mib > facts.memory_free_mib:
        reasons.append(
            f"node '{name}' has only {facts.memory_free_mib} MiB of free memory; the VM needs "
            f"{request.memory_mib} MiB"
        )
    return reasons
