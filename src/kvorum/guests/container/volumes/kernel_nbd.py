"""Connects the kernel's NBD driver to an export, by netlink (include/uapi/linux/nbd-netlink.h).

A device is known by its *backend*, a text that the kernel shows in sysfs. So no device is ever mistaken for
a later one with the same number. The functions block, and raise ``OSError``.
"""

from __future__ import annotations

import errno
import os
import socket
import struct
import time
from pathlib import Path

from kvorum.core import netlink
from kvorum.core.netlink import NESTED, attribute
from kvorum.guests.container.volumes import devices
from kvorum.storage.blocks.nbd_handshake import open_export

RECONNECT_S = 600
"""How long requests wait for a new connection before they fail."""
_DEADLINE_S = 10.0
_CONTROLLER, _GET_FAMILY, _FAMILY_ID, _FAMILY_NAME = 16, 3, 1, 2
_CONNECT, _DISCONNECT, _RECONFIGURE = 1, 2, 3
_INDEX, _SIZE, _BLOCK_SIZE, _TIMEOUT, _SERVER_FLAGS = 1, 2, 3, 4, 5
_SOCKETS, _DEAD_TIMEOUT, _BACKEND = 7, 8, 10


def is_loaded() -> bool:
    """Returns whether the kernel has the driver. Asking for it loads its module."""
    try:
        _family()
    except OSError:
        return False
    return True


def connect(backend: str, address: Path, export: str) -> str:
    """Returns a new device for an export. Its requests never time out while the server is connected."""
    connection, size_bytes, flags = _open_export(address, export)
    with connection:
        numbers = {_SIZE: size_bytes, _BLOCK_SIZE: 512, _SERVER_FLAGS: flags}
        numbers |= {_TIMEOUT: 0, _DEAD_TIMEOUT: RECONNECT_S}
        attributes = b"".join(attribute(kind, struct.pack("=Q", value)) for kind, value in numbers.items())
        answer = _ask(_family(), _CONNECT, attributes + attribute(_BACKEND, backend) + _sockets(connection))
    return devices.node(f"nbd{netlink.number(answer[_INDEX])}")


def reconnect(backend: str, address: Path, export: str) -> bool:
    """Offer a device a new connection, and tell it the export's size. Returns whether it took the offer.

    The kernel takes it only if it has seen the old connection end.
    """
    connection, size_bytes, _ = _open_export(address, export)
    with connection:
        inode = os.fstat(connection.fileno()).st_ino
        _ask(_family(), _RECONFIGURE, _identify(backend) + _sockets(connection))
    # The kernel reports success in any case, so look whether the socket has outlived our descriptor.
    lines = Path("/proc/net/unix").read_text(errors="replace").splitlines()
    if not any(line.split()[6:7] == [str(inode)] for line in lines):
        return False
    # A new size waits for all requests. In one call with the socket, it would wait for ever.
    _ask(_family(), _RECONFIGURE, _identify(backend) + attribute(_SIZE, struct.pack("=Q", size_bytes)))
    return True


def await_reconnect(backend: str, address: Path, export: str) -> None:
    """Give a new connection to a device whose server has closed the old one."""
    deadline = time.monotonic() + _DEADLINE_S
    while not reconnect(backend, address, export):
        if time.monotonic() > deadline:
            raise OSError(errno.EBUSY, "the kernel did not take the new connection")
        time.sleep(0.02)


def disconnect(backend: str) -> None:
    """End a device, if it exists. All requests that wait for it fail at once."""
    if device_of(backend):
        _ask(_family(), _DISCONNECT, _identify(backend))


def device_of(backend: str) -> str:
    """Returns the name of the device with this backend, such as ``nbd0``, or ""."""
    names = (path.name for path in devices.SYS_BLOCK.glob("nbd*"))
    return next((name for name in names if devices.attribute(name, "backend") == backend), "")


def _open_export(address: Path, export: str) -> tuple[socket.socket, int, int]:
    """Do NBD's handshake. Returns the socket, and the export's size and flags."""
    connection = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    try:
        connection.settimeout(_DEADLINE_S)
        connection.connect(str(address))
        size_bytes, flags = open_export(connection, export)
        connection.settimeout(None)
    except BaseException:
        connection.close()
        raise
    return connection, size_bytes, flags


def _identify(backend: str) -> bytes:
    if not (name := device_of(backend)):
        raise OSError(errno.ENODEV, "its NBD device has been disconnected")
    return attribute(_INDEX, int(name.removeprefix("nbd"))) + attribute(_BACKEND, backend)


def _sockets(connection: socket.socket) -> bytes:
    item = attribute(1 | NESTED, attribute(1, connection.fileno()))
    return attribute(_SOCKETS | NESTED, item)


def _family() -> int:
    answer = _ask(_CONTROLLER, _GET_FAMILY, attribute(_FAMILY_NAME, "nbd"))
    return netlink.number(answer[_FAMILY_ID])


def _ask(family: int, command: int, attributes: bytes) -> dict[int, bytes]:
    """Send a request of generic netlink, and return the attributes of the answer."""
    answers = netlink.request(netlink.GENERIC, family, struct.pack("=BBH", command, 1, 0) + attributes)
    return netlink.attributes(answers[0][4:]) if answers else {}
