"""Parses the configuration of a guest of either type."""

from __future__ import annotations

from collections.abc import Mapping

from kvorum.core.guest_types import GuestType
from kvorum.guests.config import GuestConfig
from kvorum.guests.container.config import ContainerConfig
from kvorum.guests.vm.config import VmConfig

CLASSES: Mapping[GuestType, type[GuestConfig]] = {
    GuestType.VM: VmConfig,
    GuestType.CONTAINER: ContainerConfig,
}


def parse_config(vmid: int, text: str, path: str = "", version: int | None = None) -> GuestConfig:
    """Parse a configuration. Its ``path`` in the store tells the type; a text without one is a VM's."""
    return CLASSES[GuestType.of_path(path)].parse(vmid, text, path, version)
