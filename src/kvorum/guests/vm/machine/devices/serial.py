"""A guest's serial port: a socket of the daemon, or a device that QEMU opens itself."""

from __future__ import annotations

import asyncio
import os

from kvorum.core.guest_errors import GuestError
from kvorum.guests.vm.machine.devices.base import Device, Launch, missing_path


class SerialDevice(Device):
    """The setting ``serialN``."""

    async def acquire(self, launch: Launch) -> None:
        vmid, is_needed = launch.config.vmid, self.needs().of_node and not launch.only_disks
        if is_needed and not await asyncio.to_thread(os.path.exists, self.value):
            raise GuestError(f"VM {vmid}: {missing_path(vmid, self.key, self.value)}")
