"""The API methods that list a node's devices for passthrough to guests."""

from __future__ import annotations

import asyncio
from typing import Annotated

from pydantic import Field

from kvorum.interface import Boolean, Context, Fields, LoggedIn, Privilege, TextList, Where, method
from kvorum.node import hardware
from kvorum.node.methods.models import NodePath, Row

_AUDIT_OR_MODIFY = Privilege("/", "Sys.Audit", "Sys.Modify", any_of=True)

UsbRow = Annotated[
    Row,
    Fields(
        {
            **dict.fromkeys(("busnum", "devnum", "level", "port", "class"), int),
            **dict.fromkeys(("vendid", "prodid", "speed"), str),
            **dict.fromkeys(("usbpath", "manufacturer", "product", "serial"), str | None),
        }
    ),
]
"""A USB device. A root hub has no ``usbpath``."""


class PciFilter(NodePath):
    pci_class_blacklist: TextList = Field(
        ("05", "06", "0b"),
        alias="pci-class-blacklist",
        description=(
            "Leave out devices whose hexadecimal class code starts with one of these prefixes. Default: "
            "memory controllers, bridges and processors."
        ),
    )
    verbose: Boolean = Field(
        True,
        description=(
            "Include each device's class, vendor, name and IOMMU group. With 0, a row has only the PCI "
            "address."
        ),
    )


@method("GET", "/nodes/{node}/hardware", permission=LoggedIn(), where=Where.NODE)
async def index(ctx: Context, p: NodePath) -> list[Row]:
    """List the buses whose devices a node can report: pci and usb."""
    return [{"type": "pci"}, {"type": "usb"}]


@method(
    "GET", "/nodes/{node}/hardware/usb", permission=Privilege("/", "Sys.Modify"),
    where=Where.NODE, protected=True,
)  # fmt: skip
async def usb(ctx: Context, p: NodePath) -> list[UsbRow]:
    """List the USB devices of a node, including hubs, sorted by bus and port."""
    return await asyncio.to_thread(hardware.usb_devices)


@method("GET", "/nodes/{node}/hardware/pci", permission=_AUDIT_OR_MODIFY, where=Where.NODE, protected=True)
async def pci(ctx: Context, p: PciFilter) -> list[Row]:
    """List the PCI devices of a node, sorted by address."""
    return await asyncio.to_thread(hardware.pci_devices, p.pci_class_blacklist, verbose=p.verbose)
