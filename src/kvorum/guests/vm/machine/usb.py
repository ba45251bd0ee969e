"""Builds QEMU's arguments for the USB devices of a guest. Does no I/O.

QEMU runs with the guest's own uid and has no access to /dev/bus/usb. So the daemon opens each device and
passes the descriptor (``-add-fd``), and QEMU controls the device with libusb. In the guest, the devices are
attached to a separate xHCI controller. Only guests with USB devices get this controller.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.vm.machine import layout, spice

CONTROLLER_ID = "xhci"
FIRST_SET = 900
"""The id of the fd set for ``usb0``. It is high because QEMU numbers its own fd sets from 0."""


def arguments(config: VmConfig, fds: Mapping[str, int | None]) -> Iterator[str]:
    """Returns QEMU's arguments for the USB controller and for each USB device.

    A device is either passed through from the host, or redirected from a SPICE client. A host device that is
    not in ``fds`` is left out, and one with ``None`` gets a placeholder.
    """
    if not fds and not any(usb.spice for usb in config.usbs.values()):
        return
    yield from ("-device", controller(config))
    for key, usb in config.usbs.items():
        if usb.spice and spice.wanted(config):
            yield from spice.redirected_usb(key, int(key[3:]) + 1)
        elif key in fds and fds[key] is None:
            yield from ("-device", placeholder(key))
        elif key in fds:
            yield from ("-add-fd", f"fd={fds[key]},set={fd_set(key)},opaque={key}")
            yield from ("-device", device(key))


def controller(config: VmConfig) -> str:
    """Returns the ``-device`` value of the controller. It has a USB 2 and a USB 3 port for each ``usbN``."""
    return f"qemu-xhci,id={CONTROLLER_ID},{layout.place(config, CONTROLLER_ID)},p2=15,p3=15"


def device(key: str) -> str:
    """Returns the ``-device`` value that passes a USB device of the host to the guest."""
    return f"usb-host,id={key},bus=xhci.0,port={int(key[3:]) + 1},hostdevice=/dev/fdset/{fd_set(key)}"


def placeholder(key: str) -> str:
    """Returns the ``-device`` value for a device that is not connected. The guest sees an empty port.

    So QEMU has the same devices with and without it, and saved memory loads in both cases.
    """
    return f"usb-host,id={key},bus=xhci.0,port={int(key[3:]) + 1},hostport=none"


def fd_set(key: str) -> int:
    """Returns the id of the fd set (``-add-fd``) through which QEMU gets a USB device."""
    return FIRST_SET + int(key[3:])
