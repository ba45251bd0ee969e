"""Parses the devices in a guest's configuration.

Each class parses a property string (``key=value,key=value``). ``Disk`` and ``Nic`` can be converted back with
``str()``. An unknown property raises an error that lists the allowed ones.
"""

from kvorum.guests.config.devices.disk import (
    BUSES,
    STATE_DISKS,
    THROTTLES,
    Disk,
    bus_disk,
    parse_size,
    render_size,
    state_disk,
)
from kvorum.guests.config.devices.machine import Agent, Cpu, Machine, Vga, boot_order, memory_mib
from kvorum.guests.config.devices.nic import NIC_MODELS, Nic

__all__ = [
    "BUSES", "NIC_MODELS", "STATE_DISKS", "THROTTLES", "Agent", "Cpu", "Disk", "Machine", "Nic", "Vga",
    "boot_order", "bus_disk", "memory_mib", "parse_size", "render_size", "state_disk",
]  # fmt: skip
