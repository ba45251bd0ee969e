"""Builds QEMU's arguments for SPICE displays. A guest has such a display if its ``vga`` type is qxl.

QEMU's SPICE server does not listen on a port (``port=0``). The daemon checks the client's password and passes
each connection to QEMU over QMP, so QEMU itself needs no password. In Debian, QEMU's SPICE support is a
separate package.
"""

from __future__ import annotations

from collections.abc import Iterator

from kvorum.core.error_codes import ErrorCode
from kvorum.core.guest_errors import GuestConfigError
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.vm.machine.layout import place

PACKAGE = "qemu-system-modules-spice"
SERVER = "port=0,disable-ticketing=on"
VGA_MIB = 16
"""The video memory for one screen."""


def wanted(config: VmConfig) -> bool:
    """Returns whether the guest has a SPICE display."""
    return config.vga.screens > 0


def server(config: VmConfig, available: bool) -> list[str]:
    """Returns the arguments for the SPICE server. Raises ``GuestConfigError`` if QEMU lacks SPICE support."""
    if not wanted(config):
        return []
    if not available:
        raise GuestConfigError(
            f"VM {config.vmid}: vga: {config.vga.type}: QEMU on this node has no SPICE; install "
            f"{PACKAGE} and restart pvedaemon, or use std or virtio"
        ).because(ErrorCode.PACKAGE_MISSING, package=PACKAGE)
    streaming = config.spice_enhancements.video_streaming
    return ["-spice", f"{SERVER},streaming-video={streaming}" if streaming else SERVER]


def screens(config: VmConfig) -> Iterator[str]:
    """Returns the ``-device`` values for the guest's displays.

    Windows needs one device for each screen. Linux uses a single device for all screens.
    """
    count, memory = config.vga.screens, config.vga.memory_mib
    if count > 1 and not config.windows:
        # All screens share one framebuffer (``vgamem_mb``). As in QEMU's defaults, ``ram_size_mb`` and
        # ``vram_size_mb`` are four times as large.
        total_mib = memory or VGA_MIB * count
        yield (
            f"qxl-vga,id=vga,max_outputs={count},{place(config, 'vga')},vgamem_mb={total_mib},"
            f"ram_size_mb={total_mib * 4},vram_size_mb={total_mib * 4}"
        )
        return
    size = f",vgamem_mb={memory}" if memory else ""
    yield f"qxl-vga,id=vga,{place(config, 'vga')}{size}"
    for number in range(1, count):
        yield f"qxl,id=vga{number},{place(config, f'vga{number}')}{size}"


def channels(config: VmConfig) -> Iterator[str]:
    """Returns QEMU's arguments for the SPICE agent's port and for folder sharing."""
    if not wanted(config):
        return
    if not config.vga.clipboard:  # with clipboard=vnc, the VNC clipboard uses the agent's port
        yield from ("-chardev", "spicevmc,id=vdagent,name=vdagent")
        yield from ("-device", "virtserialport,bus=vserial0.0,chardev=vdagent,name=com.redhat.spice.0")
    if config.spice_enhancements.folder_sharing:
        yield from ("-chardev", "spiceport,id=folder,name=org.spice-space.webdav.0")
        yield from ("-device", "virtserialport,bus=vserial0.0,chardev=folder,name=org.spice-space.webdav.0")


def redirected_usb(key: str, port: int) -> Iterator[str]:
    """Returns QEMU's arguments for redirecting a USB device from the SPICE client's computer to the guest."""
    yield from ("-chardev", f"spicevmc,id={key}-redir,name=usbredir")
    yield from ("-device", f"usb-redir,id={key},chardev={key}-redir,bus=xhci.0,port={port}")
