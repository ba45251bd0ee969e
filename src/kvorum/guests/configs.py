"""Parses the configuration of a guest of either type."""

from __future__ import annotations

import re
from collections.abc import Mapping

from kvorum.core.guest_types import GuestType
from kvorum.guests.config import GuestConfig
from kvorum.guests.container_config import ContainerConfig
from kvorum.guests.vm_config import VmConfig

CLASSES: Mapping[GuestType, type[GuestConfig]] = {
    GuestType.VM: VmConfig,
    GuestType.CONTAINER: ContainerConfig,
}
_ROOT_VOLUME = re.compile(r"(?:^\ufeff?|[\r\n])[ \t]*rootfs[ \t]*:")


def parse_config(vmid: int, text: str, path: str = "", version: int | None = None) -> GuestConfig:
    """Parse a configuration. Its ``path`` in the store tells the type.

    A copy of a configuration, as in a restore point, has no path. It is a container's if it has ``rootfs``.
    """
    type = GuestType.CONTAINER if not path and _ROOT_VOLUME.search(text) else GuestType.of_path(path)
    return CLASSES[type].parse(vmid, text, path, version)
