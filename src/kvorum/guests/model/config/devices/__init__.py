"""Parses the disks and network cards in a guest's configuration.

Each class parses a property string (``key=value,key=value``). ``Disk`` and ``Nic`` can be converted back with
``str()``. An unknown property raises an error that lists the allowed ones.
"""

from kvorum.guests.model.config.devices.disk import (
    BUSES,
    STATE_DISKS,
    THROTTLES,
    Disk,
    bus_disk,
    parse_size,
    render_size,
    state_disk,
)
from kvorum.host_network.links.nic import NIC_MODELS, Nic

__all__ = [
    "BUSES", "NIC_MODELS", "STATE_DISKS", "THROTTLES", "Disk", "Nic", "bus_disk", "parse_size", "render_size",
    "state_disk",
]  # fmt: skip
