"""Defines the input and the result of ``judge``. Does no I/O."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from enum import Enum, StrEnum, auto
from typing import NamedTuple, Self

import msgspec

from kvorum.core.error_codes import Cause, ErrorCode
from kvorum.core.findings import Finding
from kvorum.core.ids import VolumeId
from kvorum.guests.model.config import Disk, GuestConfig
from kvorum.guests.model.config.drives import is_cloudinit
from kvorum.guests.model.obstacles import DeviceNeeds, Mapped
from kvorum.guests.model.processor import Processor
from kvorum.host_network.links.filter import Filtering
from kvorum.host_network.links.nic import Nic
from kvorum.host_network.links.vlan import Bridge, cable


class Way(Enum):
    """How the guest gets to the node."""

    LIVE = auto()
    """The running guest migrates: a VM with its memory, and a container by a restart."""
    OFFLINE = auto()
    """The stopped guest migrates."""
    FAILOVER = auto()
    """The guest's node is lost, so nothing can be copied from it. The guest boots on the new node."""


class Code(StrEnum):
    """What a ``Finding`` is about. The API publishes these values, so they may only be added."""

    found: str
    """The page's sentences for an obstacle or a warning. Without them, the page shows the finding's own."""
    unknown: str
    """The page's sentence for a fact that the node has not published."""

    def __new__(cls, code: str, found: str = "", unknown: str = "") -> Self:
        member = str.__new__(cls, code)
        member._value_, member.found, member.unknown = code, found, unknown
        return member

    STORAGE = ("storage", "Storage – {message}; {remedy}.")
    VOLUME = (
        "volume",
        "{node} does not find the disk {value} ({key}). Check that the storage is mounted there.",
    )
    """A disk on a shared storage."""
    FOREIGN = ("foreign-volume", "Disk of another guest – {message}; {remedy}.")
    REPLICA = "replica"
    """A local disk that the node has no replica of."""
    EXCLUDED = "not-replicated"
    """A local disk with ``replicate=0``."""
    UNUSED = "unused"
    PENDING = "pending"
    SNAPSHOT = "snapshot"
    EARLIER_REPLICA = "earlier-replica"
    """An earlier replica inside the guest's disks."""
    MEMORY = "saved-memory"
    CD = (
        "cd",
        "{node} lacks the CD {value} in {key}. Eject the CD, or make it available there.",
        "Check that {node} has the CD {value} ({key}), or eject it.",
    )
    SNIPPET = (
        "snippet",
        "{node} lacks the file {value} ({key}). Copy it there, or keep it on a shared storage.",
        "Check that {node} has the file {value} ({key}).",
    )
    BRIDGE = (
        "bridge",
        "{node} has no bridge {value}, which {key} uses. Create it there, or choose another bridge.",
        "Check that {node} has the bridge {value} ({key}).",
    )
    DEVICE = (
        "device",
        "{key} is a device of the guest's node. Remove the device, or shut the guest down.",
        "Check that {node} has the device of {key}.",
    )
    """A USB device, a PCI device, a shared directory or a serial port of the node."""
    DEVICE_PATH = "device-path"
    """A container's device, such as /dev/ttyUSB0, that the node lacks."""
    MAPPING = (
        "mapping",
        "Mapping – {message}; {remedy}.",
        "Check that the mapping {value} ({key}) works on {node}.",
    )
    """A mapping that has no usable device or directory on the node."""
    PATH = ("path", "", "Check that {node} has {value} ({key}), or move the data to a storage.")
    """A drive that is a file or a device of the node, outside of any storage."""
    ACCELERATOR = ("accelerator", "KVM – {message}; {remedy}.")
    PROCESSOR = ("processor", "Processor – {message}; {remedy}.")
    VENDOR = (
        "processor-vendor",
        "{node} has a processor of another vendor, so the guest may crash. Choose another node, or shut it "
        "down.",
    )
    """A live migration between processors of two vendors."""
    QEMU = ("qemu", "QEMU – {message}; {remedy}.")
    CLONE = "linked-clone"
    """A linked clone that a migration turns into a full copy."""
    UNLISTED_SNAPSHOT = ("unlisted-snapshot", "Snapshots of {key} – {message}; {remedy}.")
    """A snapshot in a disk that the guest's configuration does not list."""
    UNREFERENCED = (
        "unreferenced-volume",
        "{value} stays behind, because it is not one of the guest's disks.",
    )
    """A local volume with the guest's id that its configuration does not name."""
    UNEXAMINED = (
        "unexamined",
        "",
        "{value} could not be examined. Snapshots and volumes that the guest does not list stay behind.",
    )
    """A disk or a storage that can't tell whether it has either of these."""


ON_EVERY_NODE = frozenset({Code.DEVICE, Code.FOREIGN, Code.PATH})
"""The obstacles to a migration that no choice of the target avoids."""


@dataclass(frozen=True, slots=True)
class Verdict:
    """The answer of ``judge``. The guest is known to fit only if ``obstacles`` and ``unknown`` are empty."""

    config: GuestConfig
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

    def migration_cause(self) -> Cause | None:
        """Returns the code of the error with which the first obstacle refuses a migration, if it has one."""
        found, vmid = self.obstacles[0], self.config.vmid
        if found.code is Code.CD:
            return ErrorCode.LOCAL_CD.cause(vmid=vmid, drive=found.key, volume=found.value)
        return ErrorCode.LOCAL_DEVICE.cause(vmid=vmid, key=found.key) if found.code is Code.DEVICE else None

    @property
    def obstacle(self) -> str:
        """The first obstacle as a sentence, or ""."""
        return self.obstacles[0].sentence if self.obstacles else ""

    @property
    def changes_vendor(self) -> bool:
        """Whether the running guest would get a processor of another vendor."""
        return any(found.code is Code.VENDOR for found in self.warnings)

    @property
    def is_emulated(self) -> bool:
        """Whether the guest would run without KVM, although it allows KVM."""
        return any(found.code is Code.ACCELERATOR for found in self.warnings)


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
    newest_machine: str = ""
    """QEMU's newest machine type, such as ``pc-i440fx-10.0``."""
    cpu_models: Mapping[str, str] | None = None
    """The custom CPU models that the node can use (see ``cpu_models.parse``)."""
    device_paths: Mapping[str, bool] = {}
    """Whether the node has each device that a container of the cluster names, by its path."""

    # The facts for a rehearsal. Their defaults refuse nothing.
    qemu_version: str = ""
    machines: Mapping[str, str] = {}
    machine_types: frozenset[str] = frozenset()
    has_spice: bool = True
    bridge_states: Mapping[str, Bridge] = {}
    filtering: Filtering = Filtering()

    def check_card(self, vmid: int, key: str, nic: Nic, *, is_behind_nat: bool) -> None:
        """Raise the ``GuestError`` with which the node's firewall or bridge would refuse a network card."""
        self.filtering.check(vmid, key, nic, is_behind_nat=is_behind_nat)
        if bridge := self.bridge_states.get(nic.bridge or ""):
            cable(key, nic, bridge)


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
    vendor: str = ""
    """The vendor of the processor on which the guest runs; empty if it is unknown."""


class Findings:
    """Collects the findings about one guest and one node."""

    def __init__(self, node: Node) -> None:
        self.node = node
        self.obstacles: list[Finding] = []
        self.lost: list[Finding] = []
        self.warnings: list[Finding] = []
        self.unknown: list[Finding] = []

    def not_known(self, code: Code, fact: str, remedy: str, key: str = "", value: str = "") -> None:
        """Record that the node may or may not have what the guest needs."""
        message = f"{f'{key}: ' if key else ''}it is not known whether node '{self.node.name}' {fact}"
        self.unknown.append(Finding(code, message, remedy, key, value))


class Needs(ABC):
    """What a configuration needs of a node, apart from its drives' volumes. The mappings are by key.

    Each type of guest has a subclass with the rules that only this type has.
    """

    moves_by_restart = False
    """Whether a running guest boots again on a migration's target."""

    def __init__(self, config: GuestConfig, devices: Mapping[str, DeviceNeeds]) -> None:
        """Reads the needs from the current settings. Pending changes are not applied."""
        script = config.text("hookscript")
        self.bridges = config.bridges
        self.snippets = [("hookscript", VolumeId.parse(script))] if script else []
        self.devices = {key: needs for key, needs in devices.items() if needs.of_node}
        """The devices that are part of the node."""
        self.paths = {key: needs.path for key, needs in devices.items() if needs.path}
        self.files = frozenset(disk.file for disk in config.disks.values())
        """The volumes of the attached drives."""
        self.device_paths: Mapping[str, str] = {}
        """The paths of those ``devices`` that a node's offer tells of."""

    def check_device(self, found: Findings, key: str, failures: list[Finding]) -> None:
        """Check one of ``devices``. Adds to ``failures`` what would make a start fail."""
        message = f"{key}: the device stays behind, and node '{found.node.name}' may have none like it"
        found.unknown.append(Finding(Code.DEVICE, message, "connect one there, or do without it", key))

    def check_leaving(self, found: Findings, source: str, way: Way) -> None:  # noqa: B027  # optional to override
        """Check what ties the guest to the node ``source``, however it leaves."""

    @abstractmethod
    def check_boot(self, found: Findings, failures: list[Finding]) -> None:
        """Check what else a start needs."""

    @abstractmethod
    def check_live(self, found: Findings, source: str, run: Run) -> None:
        """Check that the running guest can move from the node ``source`` with its memory."""

    def run_on(self, offer: Offer) -> Run | None:
        """Returns the virtual hardware that the guest gets at most, if it boots on a node with this offer."""
        return None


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
