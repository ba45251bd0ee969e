"""Defines ``Device``, the life cycle that all devices of a guest share."""

from __future__ import annotations

import os
from collections.abc import Awaitable, Callable, Mapping
from contextlib import AsyncExitStack, ExitStack
from dataclasses import dataclass, field
from enum import Enum, auto
from typing import TYPE_CHECKING, ClassVar

from kvorum.core.findings import Finding
from kvorum.guests.model.obstacles import DeviceNeeds
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.qemu.arguments import Link
from kvorum.guests.qemu.disks import Drive
from kvorum.guests.qemu.process import Process
from kvorum.guests.vm.device_needs import NEEDS, family
from kvorum.guests.vm.machine import layout

if TYPE_CHECKING:
    from kvorum.guests.vm.machine.devices.plugging import Plugging
    from kvorum.guests.vm.machine.starter import QemuStarter
    from kvorum.guests.vm.passthrough.host_devices import HostDevices


class ApplyMode(Enum):
    """When a change takes effect."""

    CONFIG_ONLY = auto()
    """At once; QEMU is not involved."""
    HOTPLUG = auto()
    """At once; the running QEMU is changed."""
    NEXT_START = auto()
    """At the guest's next start."""


def missing_path(vmid: int, key: str, path: str) -> str:
    """Returns the error message, with its remedy, for a file or a device that the node lacks."""
    return f"{key}: '{path}' does not exist; connect it, or detach it (qm set {vmid} --delete {key})"


@dataclass(slots=True)
class Extras:
    """The arguments of the devices that build their own. They come after those of all other devices."""

    arguments: list[str] = field(default_factory=list)
    shares_memory: bool = False
    """Whether another process must be able to map the guest's memory."""

    def add_once(self, option: str, value: str) -> None:
        """Add an argument that several devices need."""
        if value not in self.arguments:
            self.arguments += [option, value]

    def place(self, config: VmConfig, device: str) -> layout.Place:
        """Returns the place of a device, and adds the bridges to it that the guest lacks."""
        place, present = layout.place(config, device), layout.board(config)
        for bridge in layout.bridges_to(config, place.bus):
            if bridge not in present:
                self.add_once("-device", bridge)
        return place


@dataclass(slots=True)
class Launch:
    """One start of a QEMU. Each device adds what it has acquired. The mappings are by the setting's key."""

    starter: QemuStarter
    config: VmConfig
    until_spawned: ExitStack
    """Closes the daemon's descriptors as soon as QEMU has inherited them, or has failed to start."""
    until_ready: AsyncExitStack
    """Releases what the daemon must hold until QEMU answers."""
    only_disks: bool = False
    """Whether QEMU only receives the disks of a stopped guest. It then gets no device of the node."""
    migrating: bool = False
    """Whether the guest's QEMU on another node still holds the disks."""
    sizes: Mapping[str, int] = field(default_factory=dict)
    """The size that the guest must see of each drive, if its volume may be larger."""
    loads_memory: bool = False
    """Whether the guest brings its memory along, instead of booting."""
    synchronous: bool = False
    """Whether the guest has a synchronous replica."""

    drives: dict[str, Drive] = field(default_factory=dict)
    drive_fds: dict[str, int] = field(default_factory=dict)
    lock_fds: dict[str, int] = field(default_factory=dict)
    links: dict[str, Link] = field(default_factory=dict)
    usb_fds: dict[str, int | None] = field(default_factory=dict)
    lacks: dict[str, Finding] = field(default_factory=dict)
    """Why the guest starts without a device."""
    tpm_fd: int | None = None
    extras: Extras = field(default_factory=Extras)
    inherited: list[int] = field(default_factory=list)
    """The descriptors that QEMU inherits."""
    helpers: dict[str, Callable[[], Awaitable[Process]]] = field(default_factory=dict)
    """Starts each process that serves a device. It runs in the guest's scope, and must exit with QEMU."""

    def inherit(self, descriptor: int) -> int:
        """Give a descriptor to QEMU, and close the daemon's copy afterwards. Returns the descriptor."""
        self.until_spawned.callback(os.close, descriptor)
        self.inherited.append(descriptor)
        return descriptor


@dataclass(frozen=True)
class Device:
    """One device of a guest: the key of its setting, and the value. By default, it needs nothing."""

    key: str
    value: str
    invalid_needs_root: ClassVar[bool] = False
    """Whether an invalid value may mean a device of the host, so that only root may change it."""

    def needs(self) -> DeviceNeeds:
        """Returns what the device needs. Does no I/O, and raises ``ValueError`` for an invalid value."""
        return NEEDS[family(self.key)](self.value)

    def only_root_may_change(self) -> bool:
        """Returns whether only root may set or remove this value, which may be invalid or empty."""
        try:
            return bool(self.value) and self.needs().root_only
        except ValueError:
            return self.invalid_needs_root

    async def check(self, host: HostDevices) -> None:
        """Raise ``Unavailable`` if the device keeps the guest off. Another guest's use does not count."""

    def preview(self, config: VmConfig, host: HostDevices, extras: Extras) -> None:
        """Add the arguments that ``acquire`` would add to ``Launch.extras``, but take nothing."""

    async def acquire(self, launch: Launch) -> None:
        """Get the host's side of the device for a QEMU that is about to start. Raises ``KvorumError``."""

    def apply_mode(self, before: VmConfig, after: VmConfig) -> ApplyMode:
        """Returns when a running guest gets the change of this device from ``before`` to ``after``."""
        return ApplyMode.NEXT_START

    @property
    def can_be_released(self) -> bool:
        """Whether QEMU has a device with the id ``key``, which a running guest can let go of."""
        return False

    async def plug(self, plugging: Plugging, before: VmConfig, after: VmConfig) -> None:
        """Add, change or remove the device in a running guest. Called if ``apply_mode`` is ``HOTPLUG``."""
        raise NotImplementedError(f"{self.key} can't be hot-plugged")

    async def remove_backend(self, plugging: Plugging) -> None:
        """Close the host's side of the device, after the running guest has released the device."""
