"""Finds where a guest keeps its data, and which of it no backup or replica has. Does no I/O."""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from kvorum.core.guest_types import GuestType
from kvorum.guests.model.config import GuestConfig
from kvorum.guests.model.config.drives import is_cloudinit
from kvorum.guests.model.container_config import ContainerConfig
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.vm.device_needs import NEEDS, device_settings, family


class Attached(NamedTuple):
    """A device of the node that a guest names directly. A mapping would name one on each node."""

    name: str
    path: str = ""
    """A container's device has a path, and another node may have the same one."""


class Layout(NamedTuple):
    """What a verdict needs of a guest's configuration. A name is a key, such as ``mp0 (/mnt/media)``."""

    type: GuestType = GuestType.VM
    name: str = ""
    is_template: bool = False
    storages: frozenset[str] = frozenset()
    """The storages of the guest's disks."""
    not_backed_up: tuple[str, ...] = ()
    paths: tuple[str, ...] = ()
    """The folders and devices of the node. No copy has them."""
    bound: tuple[str, ...] = ()
    """Those of the ``paths`` that keep the guest on its node."""
    backed_up: tuple[str, ...] = ()
    """The keys of the disks or mount points that the next backup will hold."""
    devices: tuple[Attached, ...] = ()
    excluded: tuple[tuple[str, str], ...] = ()
    """The key and the setting of each volume that is left out of backups or replicas."""


def layout_of(config: GuestConfig) -> Layout:
    """Returns the layout of a VM or a container."""
    excluded = tuple(
        (key, config.text(key))
        for key, disk in config.disks.items()
        if disk.volume is not None and not (disk.flag("backup", True) and disk.flag("replicate", True))
    )
    layout = Layout(config.type, config.name, config.template, excluded=excluded)
    return _of_container(layout, config) if isinstance(config, ContainerConfig) else _of_vm(layout, config)


def _of_vm(layout: Layout, config: GuestConfig) -> Layout:
    disks = {
        key: disk
        for key, disk in config.disks.items()
        if not (disk.is_cdrom or is_cloudinit(disk) or disk.file == "none")
    }
    paths = {key: f"{key} ({disk.file})" for key, disk in disks.items() if disk.volume is None}
    left_out = [key for key, disk in disks.items() if key in paths or not disk.flag("backup", True)]
    return layout._replace(
        storages=frozenset(disk.volume.storage for disk in disks.values() if disk.volume is not None),
        not_backed_up=tuple(paths.get(key, key) for key in left_out),
        paths=tuple(paths.values()),
        bound=tuple(name for key, name in paths.items() if not disks[key].flag("shared")),
        backed_up=tuple(key for key in disks if key not in left_out),
        devices=tuple(_vm_devices(config)) if isinstance(config, VmConfig) else (),
    )


def _vm_devices(config: VmConfig) -> Iterator[Attached]:
    for key, value in device_settings(config).items():
        if key not in config.disks and (needs := NEEDS[family(key)](value)).of_node and not needs.mapping:
            parts = value.split(",")
            host = next((part for part in parts if part.startswith("host=") or "=" not in part), value)
            yield Attached(f"{key} ({host.removeprefix('host=')})")


def _of_container(layout: Layout, config: ContainerConfig) -> Layout:
    mounts = config.mounts.values()
    names = {m.key: f"{m.key} ({m.disk.file if m.volume is None else m.path})" for m in mounts}
    raw = [f"lxc.mount.entry ({path})" for path in config.raw_binds]
    return layout._replace(
        storages=frozenset(m.volume.storage for m in mounts if m.volume is not None),
        not_backed_up=(*(names[m.key] for m in mounts if not m.backup), *raw),
        paths=(*(names[m.key] for m in mounts if m.volume is None), *raw),
        bound=tuple(names[m.key] for m in mounts if m.volume is None and not m.shared),
        backed_up=tuple(m.key for m in mounts if m.backup),
        devices=tuple(Attached(f"{key} ({each.path})", each.path) for key, each in config.devices.items()),
    )
