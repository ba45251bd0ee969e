"""Defines what the task asks of a node, and the answers. Nodes exchange them, so fields may only be added."""

from __future__ import annotations

from typing import Literal

import msgspec

PATH = "/kvorum/nodes/{node}/selftest"


class Bridge(msgspec.Struct, frozen=True):
    """A bridge of a node. Guests' ports don't count."""

    mac: str
    has_port: bool
    has_signal: bool
    vlan_aware: bool = False
    is_blocked: bool = False
    """Whether iptables drops the guests' packets. A probe can't show that, since it is not forwarded."""
    zone_type: str = ""
    """``vlan`` or ``vxlan`` for a vnet. It has no ``mac`` if the node should have it, but does not."""
    udp_port: int = 0


class Facts(msgspec.Struct, frozen=True):
    """The answer to ``survey``."""

    qemu: str
    no_kvm: str
    """Why KVM does not work, or ""."""
    bridges: dict[str, Bridge]
    used_ids: dict[str, list[int]]
    """For each storage that answers: the ids for test VMs that have a volume or a backup there."""
    errors: dict[str, str]
    """Why the other storages don't answer."""
    with_snapshots: list[str]
    """The storages on which a VM can have snapshots and replicas."""
    has_device_vote: bool | None
    """``None`` without a QDevice."""
    tries_windows: bool = True
    """Only a node with Kvorum 0.6 reads this. Without it, that node would skip Windows' settings."""
    hardware: dict[str, str] = {}
    """See ``hardware.describe``."""


class Probe(msgspec.Struct, frozen=True, array_like=True):
    """A connection, datagram or frame from one node to another."""

    kind: Literal["tcp", "udp", "frame"]
    sender: str
    receiver: str
    address: str
    """The receiver's IP address, host name or MAC address."""
    port: int = 0
    via: str = ""
    """The sender's address or bridge."""
    label: str = ""
    """The port's name in the report. A probe without one only tests the size."""
    is_full: bool = False


class Pulse(msgspec.Struct, frozen=True):
    """The answer to ``pulse``."""

    boot: str
    clock: float
    """The node's monotonic clock."""
    flushed: int
    flushed_at: float
    """The last write to the store's disk, by the same clock. After a boot, both are read from that disk."""
    counts: dict[int, int]
    """The last number that each test VM has flushed."""
    running: list[int]


class Course(msgspec.Struct, frozen=True):
    """What the kernel has done with a test VM's processes since an outage began, by the node's clock."""

    paused_at: float | None = None
    thawed_at: float | None = None
    ended_at: float | None = None


class OutageNotes(msgspec.Struct, frozen=True):
    """The answer to ``outage-notes``. It has no courses before the outage has begun."""

    began: float = 0.0
    ends: float = 0.0
    courses: dict[int, Course] = {}


class OnNode(msgspec.Struct, frozen=True, tag=True):
    """A step that concerns the whole node."""

    action: Literal[
        "survey", "obstacles", "backs-up", "listen", "send", "heard", "start-pulse", "pulse", "freeze",
        "outage", "outage-notes",
    ]  # fmt: skip
    probes: dict[int, Probe] = {}
    seconds: int = 0
    """The length of an outage."""


Action = Literal[
    "create", "start", "stop", "count", "snapshot", "roll-back", "delete-snapshot", "back-up", "restore",
    "add-job", "add-sync-job", "replicate", "migrate", "manage", "unmanage", "create-windows", "has-booted",
    "pin",
]  # fmt: skip


class OnGuest(msgspec.Struct, frozen=True, tag=True):
    """A step that concerns a test VM. ``target`` is a storage or a node."""

    action: Action
    vmid: int
    target: str = ""


type Step = OnNode | OnGuest
