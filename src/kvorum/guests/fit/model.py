"""Defines the input and the result of ``judge``. Does no I/O."""

from __future__ import annotations

from collections.abc import Collection, Hashable, Mapping
from dataclasses import dataclass, field
from enum import Enum, StrEnum, auto
from functools import cached_property
from typing import NamedTuple

import msgspec

from kvorum.core.error_codes import Cause, ErrorCode
from kvorum.core.ids import VolumeId
from kvorum.guests.config import Disk, GuestConfig
from kvorum.guests.config.drives import is_cloudinit
from kvorum.guests.config.references import VolumeReference, volume_references
from kvorum.guests.snapshots import tree
from kvorum.guests.vm.config import Cpu, VmConfig
from kvorum.guests.vm.config.cloud import custom
from kvorum.guests.vm.machine.devices import DeviceNeeds, devices_of
from kvorum.guests.vm.machine.processor import Processor
from kvorum.guests.vm.passthrough.model import Mapped
from kvorum.storage import StorageEntry


class Way(Enum):
    """How the guest gets to the node."""

    LIVE = auto()
    """The running guest migrates with its memory."""
    OFFLINE = auto()
    """The stopped guest migrates."""
    FAILOVER = auto()
    """The guest's node is lost, so nothing can be copied from it. The guest boots on the new node."""


class Code(StrEnum):
    """What a ``Finding`` is about. The API publishes these values, so they may only be added."""

    STORAGE = "storage"
    VOLUME = "volume"
    """A disk on a shared storage."""
    FOREIGN = "foreign-volume"
    REPLICA = "replica"
    """A local disk that the node has no replica of."""
    EXCLUDED = "not-replicated"
    """A local disk with ``replicate=0``."""
    UNUSED = "unused"
    PENDING = "pending"
    SNAPSHOT = "snapshot"
    MEMORY = "saved-memory"
    CD = "cd"
    SNIPPET = "snippet"
    BRIDGE = "bridge"
    DEVICE = "device"
    """A USB device, a PCI device, a shared directory or a serial port of the node."""
    MAPPING = "mapping"
    """A mapping that has no usable device or directory on the node."""
    PATH = "path"
    """A drive that is a file or a device of the node, outside of any storage."""
    ACCELERATOR = "accelerator"
    PROCESSOR = "processor"
    VERSION = "version"
    """The node's version of Kvorum."""
    QEMU = "qemu"
    CLONE = "linked-clone"
    """A linked clone that a migration turns into a full copy."""
    UNLISTED_SNAPSHOT = "unlisted-snapshot"
    """A snapshot in a disk that the guest's configuration does not list."""
    UNREFERENCED = "unreferenced-volume"
    """A local volume with the guest's id that its configuration does not name."""
    UNEXAMINED = "unexamined"
    """A disk or a storage that can't tell whether it has either of these."""


ON_EVERY_NODE = frozenset({Code.DEVICE, Code.FOREIGN})
"""The obstacles to a migration that no choice of the target avoids."""


@dataclass(frozen=True, slots=True)
class Finding:
    """One obstacle, loss, warning or unknown fact. ``str`` joins the message and the remedy."""

    code: Code
    message: str
    """One clause that says what is the matter, in the style of an error message."""
    remedy: str
    key: str = ""
    """The setting that the finding is about, such as ``scsi0``."""
    value: str = ""
    """The volume, storage, bridge or snapshot that the finding is about."""

    def __str__(self) -> str:
        return f"{self.message}; {self.remedy}"

    def migration_cause(self, vmid: int) -> Cause | None:
        """Returns the code of the error with which this obstacle refuses a migration, if there is one."""
        if self.code is Code.CD:
            return ErrorCode.LOCAL_CD.cause(vmid=vmid, drive=self.key, volume=self.value)
        if self.code is Code.DEVICE:
            return ErrorCode.LOCAL_DEVICE.cause(vmid=vmid, key=self.key)
        return None

    @property
    def sentence(self) -> str:
        """The message and the remedy as a sentence that can stand among others."""
        text = str(self)
        return f"{text}." if self.key and text.startswith(self.key) else f"{text[0].upper()}{text[1:]}."


@dataclass(frozen=True, slots=True)
class Verdict:
    """The answer of ``judge``. The guest is known to fit only if ``obstacles`` and ``unknown`` are empty."""

    config: VmConfig
    """The configuration that would run on the node, without everything in ``lost``.

    A migration's target chooses the names of the copied volumes, so they keep their old names here.
    """
    obstacles: tuple[Finding, ...] = ()
    """The reasons why the guest can't get to the node in this way."""
    lost: tuple[Finding, ...] = ()
    warnings: tuple[Finding, ...] = ()
    """The guest gets to the node, but runs slowly there, or can't start there later."""
    unknown: tuple[Finding, ...] = ()
    """What the guest needs, but the node's facts don't tell. These are never a reason to refuse."""


class Offer(msgspec.Struct, frozen=True):
    """What a node offers to guests. An empty ``accelerator`` and ``None`` mean that a fact is unknown.

    Nodes send this record to each other, so fields may only be added.
    """

    accelerator: str = ""
    reason: str = ""
    """Why KVM does not work."""
    processor: Processor = Processor()
    bridges: frozenset[str] | None = None
    files: Mapping[str, frozenset[str]] = {}
    """Maps a storage to the names of its ISO images and snippets, such as ``iso/debian.iso``.

    The names ``iso/`` and ``snippets/`` say that the list covers that type of content.
    """
    mappings: Mapping[str, Mapped] | None = None
    """The state of each mapping that has an entry for the node, by its id, such as ``pci/gpu``."""
    has_layouts: bool = False
    """Whether the node knows ``machine.layout`` and ``kvorum-instance-id``, if it has an ``accelerator``."""
    newest_machine: str = ""
    """QEMU's newest machine type, such as ``pc-i440fx-10.0``."""
    cpu_models: Mapping[str, str] | None = None
    """The custom CPU models that the node can use (see ``cpu_models.parse``). Kvorum 0.3 publishes none."""


class ReplicaDisk(NamedTuple):
    """A volume on the node that replaces one of the guest's local disks."""

    volume: str
    size_bytes: int = 0
    """0 keeps the size in the guest's configuration."""


@dataclass(frozen=True, slots=True)
class Node:
    """What is known about the node that the guest would go to. ``None`` means that a fact is unknown."""

    name: str
    offer: Offer = field(default_factory=Offer)
    replica: Mapping[str, ReplicaDisk] = field(default_factory=dict)
    """The disks in the node's replica of the guest, by key."""
    snapshots: Collection[str] = ()
    """The guest's snapshots that the replica has."""
    storages: Mapping[str, str] = field(default_factory=dict)
    """Maps a storage to the one that receives its disks in a migration. ``*`` stands for local storages."""
    storage_errors: Mapping[str, str] = field(default_factory=dict)
    """The error message of each storage that does not work on the node."""
    volumes: Mapping[str, bool] = field(default_factory=dict)
    """Whether a volume exists on the node, for the volumes that the caller has looked for."""
    qemu_version: str = ""
    machine_types: Collection[str] | None = None
    has_spice: bool | None = None

    def has(self, volume: VolumeId) -> bool | None:
        """Returns whether the node has an ISO image or a snippet, or ``None`` if that is unknown."""
        if (found := self.volumes.get(str(volume))) is not None:
            return found
        names, (folder, _, file) = self.offer.files.get(volume.storage, ()), volume.name.partition("/")
        return volume.name in names if f"{folder}/" in names and "/" not in file else None


@dataclass(frozen=True, slots=True)
class Run:
    """The virtual hardware of a running guest, which a live migration must keep."""

    accelerator: str
    cpu: str = ""
    """The ``-cpu`` argument; empty if it is unknown."""
    processor: Processor | None = None
    """What the guest needs of a processor under KVM; ``None`` if that is unknown."""
    machine: str = ""
    qemu_version: str = ""


@dataclass(frozen=True)
class Guest:
    """A guest on its present node. The object caches what it parses, so reuse it to judge several nodes."""

    config: VmConfig
    node: str
    storages: Mapping[str, StorageEntry]
    """The cluster's storages by id. A storage that is not listed counts as local."""
    run: Run | None = None

    def is_shared(self, storage: str) -> bool:
        """Returns whether all nodes that have the storage see the same data."""
        return storage in self._shared

    @cached_property
    def _shared(self) -> frozenset[str]:
        return frozenset(name for name, entry in self.storages.items() if entry.shared)

    @cached_property
    def local_disks(self) -> dict[str, Disk]:
        """The disks that a replica must contain, by key."""
        return local_disks(self.config, self._shared)

    @cached_property
    def references(self) -> list[VolumeReference]:
        """Every reference to a volume, also in pending changes and snapshots."""
        return volume_references(self.config)

    @cached_property
    def restore_points(self) -> frozenset[str]:
        """The snapshots that are restore points."""
        return frozenset(tree.restore_points(self.config))

    @cached_property
    def now(self) -> Needs:
        """What the guest needs with its current settings."""
        return Needs.of(self.config)

    @cached_property
    def at_boot(self) -> Needs:
        """What the guest needs at its next start, which applies the pending changes."""
        return Needs.of(self.config.applied()) if self.config.pending else self.now


@dataclass(frozen=True, slots=True)
class Needs:
    """What a configuration needs of a node, apart from its drives' volumes. The mappings are by key."""

    bridges: Mapping[str, str]
    snippets: tuple[tuple[str, VolumeId], ...]
    devices: Mapping[str, DeviceNeeds]
    """The devices that are part of the node."""
    paths: Mapping[str, str]
    files: frozenset[str]
    """The volumes of the attached drives."""
    cpu: Cpu
    allows_kvm: bool

    @classmethod
    def of(cls, config: VmConfig) -> Needs:
        """Reads the needs from the current settings. Pending changes are not applied."""
        disks, snippets = config.disks, []
        if "cicustom" in config.settings and any(map(is_cloudinit, disks.values())):
            snippets += [("cicustom", volume) for volume in custom(config.text("cicustom")).values()]
        if "hookscript" in config.settings:
            snippets.append(("hookscript", VolumeId.parse(config.text("hookscript"))))
        devices = {device.key: device.needs() for device in devices_of(config)}
        return cls(
            {key: needs.bridge for key, needs in devices.items() if needs.bridge},
            tuple(snippets),
            {key: needs for key, needs in devices.items() if needs.of_node},
            {key: needs.path for key, needs in devices.items() if needs.path},
            frozenset(disk.file for disk in disks.values()),
            config.cpu,
            config.flag("kvm", True),
        )


@dataclass(frozen=True, slots=True)
class Demands:
    """The storages, bridges, files and mappings that ``judge`` may look up. It ignores all others."""

    storages: frozenset[str]
    bridges: frozenset[str]
    files: frozenset[VolumeId]
    mappings: frozenset[str]

    @classmethod
    def of(cls, guest: Guest) -> Demands:
        """Collects the names from the guest's settings, pending changes and snapshots."""
        both = (guest.now, guest.at_boot)
        snippets = {volume for needs in both for _, volume in needs.snippets}
        return cls(
            frozenset(volume.storage for volume in (*snippets, *(ref.volume for ref in guest.references))),
            frozenset(bridge for needs in both for bridge in needs.bridges.values()),
            frozenset(snippets | {ref.volume for ref in guest.references if not ref.is_owned}),
            frozenset(
                device.mapping for needs in both for device in needs.devices.values() if device.mapping
            ),
        )

    def profile(self, name: str, offer: Offer, storages: Mapping[str, StorageEntry]) -> Hashable:
        """Returns what the node ``name`` has of these demands.

        Nodes with equal profiles and replicas get the same verdict, apart from the wording of its messages.
        """
        node = Node(name, offer)
        return (
            offer.accelerator,
            offer.processor,
            offer.has_layouts,
            None if offer.cpu_models is None else frozenset(offer.cpu_models.items()),
            None if offer.mappings is None else tuple(offer.mappings.get(id) for id in sorted(self.mappings)),
            None if offer.bridges is None else offer.bridges & self.bridges,
            frozenset((volume, node.has(volume)) for volume in self.files),
            frozenset(id for id in self.storages if id in storages and storages[id].available_on(name)),
        )


def local_disks(config: GuestConfig, shared: Collection[str]) -> dict[str, Disk]:
    """Returns the guest's disks on local storages, except for CDs and cloud-init drives.

    ``shared`` contains the storages that all nodes share.
    """
    return {
        key: disk
        for key, disk in config.disks.items()
        if disk.volume is not None
        and disk.volume.storage not in shared
        and not (disk.is_cdrom or is_cloudinit(disk))
    }


def target_storage(storages: Mapping[str, str], source: str, *, shared: bool) -> str:
    """Returns the target node's storage for disks that are now on the storage named ``source``.

    ``storages`` maps source storages to target storages. The key ``*`` gives the default for local storages.
    Set ``shared`` if ``source`` is a shared storage. If no entry applies, the result is ``source``.
    """
    return storages.get(source, source if shared else storages.get("*", source))
