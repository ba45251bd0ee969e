"""Says what a guest's devices need of a node, and why a guest can't get them."""

from __future__ import annotations

from dataclasses import dataclass

import msgspec

from kvorum.core.errors import Failure
from kvorum.core.findings import Finding
from kvorum.core.guest_errors import GuestError


class Unavailable(GuestError):
    """A guest can't get a device on this node. Another node may have it."""

    def __init__(self, message: str, remedy: str) -> None:
        self.obstacle = Finding("device", message, remedy)
        super().__init__(str(self.obstacle))

    def of(self, vmid: int, key: str) -> GuestError:
        """Returns the error for a guest's setting."""
        error = GuestError(f"VM {vmid}: {key}: {self.obstacle}")
        return error.with_cause(self.cause).meaning(Failure.NOT_HERE)


@dataclass(frozen=True, slots=True)
class DeviceNeeds:
    """What a device needs of users and nodes. Rights, migration and HA know nothing else about a device."""

    root_only: bool = False
    """Whether only root may set or remove the device."""
    bridge: str = ""
    path: str = ""
    """A file or a block device of the node, outside of any storage."""
    of_node: bool = False
    """Whether the device is part of the node. A guest with such a device can't migrate while it runs."""
    mapping: str = ""
    """The mapping that the device comes from, such as ``pci/gpu``. Users need ``Mapping.Use`` on it."""
    exclusive: bool = False
    """Whether the guest takes one of the mapping's devices for itself."""
    has_outside_state: bool = False
    """Whether a part of the guest's state is outside of QEMU, so that saved memory could not be resumed."""
    pins_memory: bool = False
    """Whether all of the guest's memory must stay in the node's RAM."""


class Mapped(msgspec.Struct, frozen=True):
    """The state of one mapping on one node. Nodes publish it, so fields may only be added."""

    obstacles: tuple[Finding, ...] = ()
    """Why each entry that does not work can't be used."""
    works: bool = True
    """Whether at least one entry works, even if a guest has its device at the moment."""
    free: int | None = None
    """The number of devices that no guest has. ``None`` if any number of guests can use the mapping."""
    users: tuple[int, ...] = ()
    """The guest of each device that is taken."""
