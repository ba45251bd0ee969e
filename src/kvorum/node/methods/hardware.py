"""The API methods that list a node's devices for passthrough to guests."""

from __future__ import annotations

import asyncio
from typing import Annotated, TypedDict

from pydantic import Field

from kvorum.api.declaration import Boolean, Context, Fields, LoggedIn, Privilege, TextList, Where, method
from kvorum.core.errors import ParameterError
from kvorum.guests.model.obstacles import Unavailable
from kvorum.guests.model.vm_config.passthrough import pci_addresses
from kvorum.guests.vm.passthrough.host_devices import HostDevices
from kvorum.guests.vm.passthrough.mappings import Entry, Kind
from kvorum.node import hardware
from kvorum.node.methods.models import NodePath, Row

_AUDIT_OR_MODIFY = Privilege("/", "Sys.Audit", "Sys.Modify", any_of=True)
_DEVICE = "/nodes/{node}/hardware/pci/{pci-id-or-mapping}"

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


PciRow = Annotated[
    Row,
    Fields(
        {
            "id": str,
            **dict.fromkeys(("class", "vendor", "device", "vendor_name", "device_name"), str | None),
            **dict.fromkeys(("subsystem_vendor", "subsystem_device", "subsystem_vendor_name"), str | None),
            **dict.fromkeys(("kvorum-driver", "kvorum-obstacle"), str | None),
            **dict.fromkeys(("iommugroup", "kvorum-vmid"), int | None),
            "mdev": bool | None,
        }
    ),
]
"""A function of a PCI device. Without an IOMMU, ``iommugroup`` is -1."""


class MediatedRow(TypedDict):
    """A type of mediated device. ``available`` says how many more can be created."""

    type: str
    available: int
    name: str
    description: str


class PciPath(NodePath):
    device: str = Field(
        alias="pci-id-or-mapping",
        pattern=r"^(?:(?:[0-9a-fA-F]{4}:)?[0-9a-fA-F]{2}:[0-9a-fA-F]{2}\.[0-9a-fA-F]|[a-zA-Z][a-zA-Z0-9_-]+)$",
        description="The address of a PCI device, such as 0000:00:02.0, or the name of a PCI mapping.",
    )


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
    return await asyncio.to_thread(hardware.usb_devices, ctx.service(HostDevices).sysfs.root / "sys")


@method("GET", "/nodes/{node}/hardware/pci", permission=_AUDIT_OR_MODIFY, where=Where.NODE, protected=True)
async def pci(ctx: Context, p: PciFilter) -> list[PciRow]:
    """List the PCI devices of a node with their IOMMU groups, sorted by address.

    ``kvorum-obstacle`` says why no VM can get a device, and ``kvorum-vmid`` which VM has it.
    """
    host = ctx.service(HostDevices)

    def rows() -> list[Row]:
        found = hardware.pci_devices(p.pci_class_blacklist, verbose=p.verbose, sysfs=host.sysfs.root / "sys")
        view = host.view()
        for row in found if p.verbose else ():
            functions = host.sysfs.functions(str(row["id"]))
            if functions and functions[0].driver:
                row["kvorum-driver"] = functions[0].driver
            if vmid := view.user(functions):
                row["kvorum-vmid"] = vmid
            try:
                view.usable(Entry(ctx.store.node, str(row["id"])))
            except Unavailable as error:
                row["kvorum-obstacle"] = str(error)
        return found

    return await asyncio.to_thread(rows)


@method("GET", _DEVICE, permission=LoggedIn())
async def pci_index(ctx: Context, p: PciPath) -> list[Row]:
    """List the subpaths of a PCI device: mdev."""
    return [{"method": "mdev"}]


@method("GET", f"{_DEVICE}/mdev", permission=_AUDIT_OR_MODIFY, where=Where.NODE, protected=True)
async def mediated_types(ctx: Context, p: PciPath) -> list[MediatedRow]:
    """List the types of mediated devices, such as virtual GPUs, that a PCI device or a mapping offers."""
    host, rows = ctx.service(HostDevices), dict[str, MediatedRow]()
    paths = [p.device] if ":" in p.device else [entry.path for entry in host.entries(Kind.PCI, p.device)]
    for path in paths:
        try:
            address = pci_addresses(path)[0]
        except ValueError as error:
            raise ParameterError({"pci-id-or-mapping": str(error)}) from None
        for each in await asyncio.to_thread(
            host.sysfs.mediated_types, address if "." in address else f"{address}.0"
        ):
            row = MediatedRow(type=each.type, available=0, name=each.name, description=each.description)
            rows.setdefault(each.type, row)["available"] += each.available
    return [*rows.values()]
