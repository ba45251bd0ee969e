"""The API methods for the capabilities of this node's QEMU."""

from __future__ import annotations

from typing import Literal, TypedDict

from pydantic import Field

from kvorum.api.declaration import Context, LoggedIn, Where, method
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.vm_config import Cpu
from kvorum.guests.model.vm_config import cpu_models as custom
from kvorum.node import capabilities
from kvorum.node.methods.models import AUDIT, NodePath, Row
from kvorum.store.edits import Edit


class ArchFilter(NodePath):
    arch: Literal["x86_64", "aarch64"] | None = Field(
        None, description="The guest's architecture. The list is empty for aarch64, which is not supported."
    )


class CpuModel(TypedDict):
    """A CPU model that a VM can use."""

    name: str
    vendor: str
    custom: bool


@method("GET", "/nodes/{node}/capabilities/qemu/cpu", permission=LoggedIn())
async def cpu_models(ctx: Context, p: ArchFilter) -> list[CpuModel]:
    """List the CPU models that a VM can use, with their vendors.

    The list does not depend on the node's CPU. It includes the custom models if you have Sys.Audit on /nodes.
    """
    if p.arch == "aarch64":
        return []
    vendors = capabilities.CPU_MODELS
    rows: list[CpuModel] = [{"name": name, "vendor": vendors[name], "custom": False} for name in vendors]
    if ctx.allowed("/nodes", "Sys.Audit"):
        for name, setting in sorted(custom.parse(Edit(ctx.store).text(custom.FILE)).items()):
            rows.append(
                {"name": name, "vendor": capabilities.vendor(Cpu.parse(setting).type), "custom": True}
            )
    return rows


@method(
    "GET", "/nodes/{node}/capabilities/qemu/machines", permission=LoggedIn(), where=Where.NODE, protected=True
)
async def machines(ctx: Context, p: ArchFilter) -> list[capabilities.MachineRow]:
    """List the q35 and i440fx machine versions of the node's QEMU, newest first."""
    if p.arch == "aarch64":
        return []
    return capabilities.machine_rows(ctx.service(GuestManager).starter.facts.machine_types)


@method("GET", "/nodes/{node}/capabilities/qemu/migration", permission=AUDIT, where=Where.NODE)
async def migration(ctx: Context, p: NodePath) -> Row:
    """Get the optional migration features of a node. 'has-dbus-vmstate' is always false."""
    return {"has-dbus-vmstate": False}
