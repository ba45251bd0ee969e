"""Parses the configuration of a guest of either type."""

from __future__ import annotations

from collections.abc import Mapping

from kvorum.core.guest_types import GuestType
from kvorum.guests.model.config import GuestConfig
from kvorum.guests.model.container_config import ContainerConfig
from kvorum.guests.model.vm_config import VmConfig

CLASSES: Mapping[GuestType, type[GuestConfig]] = {
    GuestType.VM: VmConfig,
    GuestType.CONTAINER: ContainerConfig,
}


def parse_config(vmid: int, text: str, path: str = "", version: int | None = None) -> GuestConfig:
    """Parse a configuration. Its ``path`` in the store tells the type, or else its text."""
    type = GuestType.of_path(path) if path else GuestType.of_text(text)
    return CLASSES[type].parse(vmid, text, path, version)
