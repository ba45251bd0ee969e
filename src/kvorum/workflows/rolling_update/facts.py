"""Defines what the planner and the steps know about the cluster. Does no I/O.

Nodes of different versions send ``NodeReport`` to each other during an update, so fields may only be added.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

import msgspec

from kvorum.cluster.quorum import Shape

OLD_LISTS_S = 2 * 86400


class GuestReport(msgspec.Struct, frozen=True):
    """A guest whose configuration or QEMU is on the reporting node."""

    vmid: int
    running: bool
    memory: int = 0
    """The bytes that the guest uses now."""
    lock: str = ""
    busy: bool = False
    """Whether an operation is working on the guest."""
    obstacles: Mapping[str, str] = {}
    """The nodes to which the guest can't migrate, each with a sentence. Only a full report has them."""
    local: Mapping[str, int] = {}
    """The bytes of the guest's disks on each local storage. Only a full report has them."""
    is_container: bool = False
    other_vendor: tuple[str, ...] = ()
    """The nodes whose processor has another vendor. Only a full report has them."""


class Packages(msgspec.Struct, frozen=True):
    """The state of a node's packages."""

    updates: int = 0
    unfinished: bool = False
    """Whether the last installation has failed or still runs, so that packages may not be set up."""
    reboot_likely: bool = False
    """Whether the updates will probably need a reboot."""
    reboot_needed: bool = False
    refusal: str = ""
    """Why the updates can't be listed or installed."""
    lists: str = ""
    """Why the package lists may lack updates; see ``state_of_lists``."""
    boot_obstacle: str = ""
    """What the newest kernel lacks, and the remedy."""
    file_version: str = ""
    """The version of Kvorum in the package file that waits for its installation, if there is one."""
    file_sha256: str = ""

    @property
    def are_due(self) -> bool:
        """Whether there is, or may be, something to install."""
        return bool(self.updates or self.unfinished or self.refusal)


def state_of_lists(age_s: float | None, *, has_failed: bool) -> str:
    """Returns "failed", "never", "old", or "" for fresh lists. ``age_s`` counts from the last success."""
    if has_failed:
        return "failed"
    if age_s is None:
        return "never"
    return "old" if age_s > OLD_LISTS_S else ""


class NodeReport(msgspec.Struct, frozen=True):
    """What a node says about itself."""

    boot: str
    """The kernel's boot id."""
    memory: int = 0
    free_memory: int = 0
    guests: tuple[GuestReport, ...] = ()
    work: str = ""
    """A task that an installation or a reboot would interrupt, such as ``vzdump``."""
    changing: bool = False
    """Whether the node is installing packages, rebooting or shutting down."""
    services: tuple[str, ...] = ()
    """Those of the cluster's services that run."""
    storages: Mapping[str, int] = {}
    """The free bytes of each storage that works."""
    storage_trouble: str = ""
    """Why a shared storage might not survive the node's reboot. Only a full report has this."""
    packages: Packages | None = None
    """Only a full report has this."""
    has_device_vote: bool = True
    """False if the cluster has a QDevice, and this node's Corosync lacks its vote."""

    def guest(self, vmid: int) -> GuestReport | None:
        """Returns one of the node's guests."""
        return next((guest for guest in self.guests if guest.vmid == vmid), None)


@dataclass(frozen=True, slots=True)
class HaGuest:
    """A guest that HA manages."""

    node: str
    started: bool = True
    """Whether HA wants the guest to run."""
    target: str = ""
    """The node to which a maintenance would move the guest, or "" if the guest would stay."""
    reason: str = ""
    """Why the guest would stay, as a sentence."""
    moving: bool = False
    home: str = ""
    """The node to which HA will return the guest after that node's maintenance."""
    error: str = ""
    """Why HA's latest start or move has failed."""
    failed: bool = False
    """Whether HA has given up, so that the guest waits for the administrator."""


@dataclass(frozen=True, slots=True)
class Ha:
    """The state of high availability."""

    nodes: frozenset[str] = frozenset()
    """The nodes on which HA works."""
    maintenance: frozenset[str] = frozenset()
    """The nodes whose maintenance the HA manager has been asked for."""
    drained: frozenset[str] = frozenset()
    """The nodes whose maintenance has taken effect."""
    guests: Mapping[int, HaGuest] = field(default_factory=dict)
    has_orders: bool = False
    """Whether orders wait for the HA manager."""
    trouble: str = ""
    """Why HA can't empty a node now, as a sentence."""


@dataclass(frozen=True, slots=True)
class Cluster:
    """The cluster at one moment."""

    shape: Shape
    reports: Mapping[str, NodeReport]
    errors: Mapping[str, str] = field(default_factory=dict)
    """Why an online node has sent no report."""
    ha: Ha = Ha()
    replicas: Mapping[int, frozenset[str]] = field(default_factory=dict)
    """The nodes that have a usable replica of each guest."""
    versions: Mapping[str, str] = field(default_factory=dict)
    storages: Mapping[str, frozenset[str]] = field(default_factory=dict)
    """The storages that storage.cfg enables on each node."""
    device_guest: int = 0
    """The guest that is known to run the QDevice, or 0. Only a new plan has this."""
    asleep: tuple[str, ...] = ()
    """The nodes that sleep on a schedule. Only a new plan has this."""

    @property
    def voters(self) -> Shape:
        """The ``shape``, in which the QDevice is present only if every node has its vote.

        A node that has just rebooted may not have reached the QDevice yet, and can't hold quorum alone.
        """
        device = self.shape.device
        if device is None or all(report.has_device_vote for report in self.reports.values()):
            return self.shape
        return self.shape._replace(device=device._replace(present=False))

    @property
    def containers(self) -> frozenset[int]:
        """The ids of the containers on the nodes that have sent a report."""
        guests = (guest for report in self.reports.values() for guest in report.guests)
        return frozenset(guest.vmid for guest in guests if guest.is_container)

    @property
    def nodes(self) -> tuple[str, ...]:
        """The names of all nodes, online or not."""
        return tuple(voter.name for voter in self.shape.nodes)
