"""Describes a server, as far as its setup depends on it."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Literal

from kvorum.host_network.bridge import Caution

StorageType = Literal["lvmthin", "zfspool"]


@dataclass(frozen=True, slots=True)
class Disk:
    """A whole disk, named as in ``sdb``."""

    name: str
    size: int
    model: str = ""
    serial: str = ""
    wwn: str = ""
    uses: Sequence[str] = ()
    """What the disk and its partitions hold, in the words of the list of disks. Empty for an empty disk."""
    has_guest: bool = False


@dataclass(frozen=True, slots=True)
class Group:
    """A volume group. ``free`` is in bytes."""

    name: str
    free: int
    is_local: bool = True
    """Whether no other machine can see the group's disks."""
    devices: Sequence[str] = ()


@dataclass(frozen=True, slots=True)
class Pool:
    """A ZFS pool, or a thin pool in the volume group ``group``."""

    type: StorageType
    name: str
    group: str = ""
    size: int = 0

    @property
    def options(self) -> dict[str, str]:
        """The settings with which a storage names the pool."""
        if self.type == "zfspool":
            return {"pool": self.name}
        return {"vgname": self.group, "thinpool": self.name}


@dataclass(frozen=True, slots=True)
class Storage:
    """An entry of storage.cfg."""

    id: str
    type: str
    options: Mapping[str, str] = field(default_factory=dict)
    is_here: bool = True
    """Whether the storage is meant for this node."""
    is_usable: bool = True
    """Whether the storage is enabled, and takes guests' disks."""
    is_shared: bool = False

    def is_on(self, pool: Pool) -> bool:
        """Returns whether the storage's settings name the pool, or a dataset in it."""
        own = {key: self.options.get(key, "").partition("/")[0] for key in pool.options}
        return self.type == pool.type and own == pool.options


@dataclass(frozen=True, slots=True)
class Network:
    """A server's addresses and bridges."""

    addresses: Sequence[str] = ()
    """The server's own addresses. Those of the default route's interface come first."""
    resolved: Sequence[str] = ()
    """The addresses to which the server's name resolves."""
    bridge: str = ""
    """A bridge that guests can use."""
    card: str = ""
    """The card on which a bridge would be made."""
    obstacle: str = ""
    """Why no card is proposed."""
    caution: Caution = ""
    vnets: Sequence[str] = ()
    """The server's networks for guests that have DHCP."""


@dataclass(frozen=True, slots=True)
class Facts:
    """The state of a server."""

    node: str
    has_password: bool = True
    network: Network = Network()
    cluster: str = ""
    members: Sequence[str] = ()
    identifiers: Sequence[str] = ()
    disks: Sequence[Disk] = ()
    groups: Sequence[Group] = ()
    pools: Sequence[Pool] = ()
    storages: Sequence[Storage] = ()
    installed: Sequence[StorageType] = ()
    """The types of storage whose programs the server has."""
    targets: Sequence[str] = ()
    """The notification targets that users have added."""
    has_heartbeat: bool = False
    is_filtered: bool = False
    """Whether the firewall filters the server's own traffic."""
    has_second_factor: bool = False
    """Whether root needs a second factor to log in."""
