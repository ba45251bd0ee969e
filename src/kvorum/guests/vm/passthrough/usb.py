"""Finds the node's USB devices in sysfs, opens them for guests, and reads the kernel's events about them."""

from __future__ import annotations

import asyncio
import errno
import fcntl
import os
import socket
from collections.abc import Callable
from pathlib import Path

from kvorum.core.small_files import value_in
from kvorum.guests.model.obstacles import Unavailable
from kvorum.guests.vm.passthrough.mappings import Entry
from kvorum.guests.vm.passthrough.model import Absent
from kvorum.guests.vm.passthrough.sysfs import Sysfs

_HUB_CLASS = "09"
_EVENT_BYTES = 8192


class InUse(Unavailable):
    """A guest has the USB device."""


def in_use(port: str) -> InUse:
    """Returns the error for the device on a port."""
    return InUse(f"the USB device on port {port} is in use by a VM", "remove it there first")


def find(sysfs: Sysfs, wanted: Entry, mapping: str = "") -> str:
    """Returns the port of the device with the ids and the path of ``wanted``. One of the two may be empty.

    Raises ``Absent`` if no device matches, and ``Unavailable`` if several do. This call blocks.
    """
    connected, node = sysfs.usb_ids(), wanted.node
    ports = [port for port, ids in connected.items() if wanted.ids in ("", ids) and wanted.path in ("", port)]
    if len(ports) > 1:
        remedy = (
            f"give mapping '{mapping}' one of the ports {', '.join(ports)} as its path"
            if mapping
            else f"choose one by its port: {', '.join(f'host={port}' for port in ports)}"
        )
        raise Unavailable(f"node '{node}' has several USB devices {wanted.ids}", remedy)
    if ports and value_in(sysfs.usb_folder(ports[0]) / "bDeviceClass") == _HUB_CLASS:
        # Taking a hub would cut off the devices behind it, which the node or other guests may have.
        raise Absent(f"USB port {ports[0]} of node '{node}' has a hub", "choose a device behind the hub")
    if ports:
        return ports[0]
    if not mapping:
        raise Absent(
            f"USB device {wanted.ids or wanted.path} is not connected to node '{node}'",
            f"connect it, or list the devices with 'pvesh get /nodes/{node}/hardware/usb'",
        )
    remedy = "connect the right device, or correct the mapping"
    if other := connected.get(wanted.path):
        raise Absent(
            f"USB port {wanted.path} of node '{node}' has the device {other}, but mapping '{mapping}' "
            f"expects {wanted.ids}",
            remedy,
        )
    place = f"port {wanted.path} of node" if wanted.path else "node"
    raise Absent(f"USB device {wanted.ids} of mapping '{mapping}' is missing on {place} '{node}'", remedy)


def device_file(sysfs: Sysfs, port: str) -> Path:
    """Returns a device's file, such as /dev/bus/usb/002/007. Each replug gives the device another one."""
    bus, number = (value_in(sysfs.usb_folder(port) / name) for name in ("busnum", "devnum"))
    return sysfs.root / "dev/bus/usb" / bus.zfill(3) / number.zfill(3)


def open_locked(sysfs: Sysfs, port: str) -> int:
    """Open the device on a port for one guest. Raises ``Unavailable``. The caller closes the descriptor."""
    path = device_file(sysfs, port)
    try:
        descriptor = os.open(path, os.O_RDWR | os.O_CLOEXEC)
    except OSError as error:
        if error.errno in (errno.ENOENT, errno.ENODEV):  # it is just coming or going
            raise Absent(f"the USB device on port {port} has no file {path}", "connect it again") from None
        raise Unavailable(f"'{path}' can't be opened: {error.strerror}", "see 'dmesg'") from error
    try:
        # QEMU inherits the lock with the descriptor, so the lock lasts as long as the guest has the device.
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except OSError:
        os.close(descriptor)
        raise in_use(port) from None
    return descriptor


async def watch(events: socket.socket, notify: Callable[[], None]) -> None:
    """Call ``notify`` whenever a USB device comes or goes. ``events`` is from ``Sysfs.open_events``."""
    loop = asyncio.get_running_loop()
    while True:  # own loop: reads a socket
        try:
            fields = set((await loop.sock_recv(events, _EVENT_BYTES)).split(b"\0"))
        except OSError as error:
            if error.errno != errno.ENOBUFS:
                raise
            notify()  # the kernel has dropped events
            continue
        if b"DEVTYPE=usb_device" in fields and fields & {b"ACTION=add", b"ACTION=remove"}:
            notify()
