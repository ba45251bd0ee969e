"""API methods that resize, mount, check, trim and measure the volumes of a container."""

from __future__ import annotations

from pathlib import Path

from pydantic import Field

from kvorum.api.declaration import (
    Boolean,
    Command,
    Context,
    Privilege,
    RootOnly,
    TaskLog,
    Where,
    Work,
    method,
)
from kvorum.core.lxc_commands import LXC_FOLDER
from kvorum.core.paths import Paths
from kvorum.core.task_lines import result
from kvorum.guests.container.volumes import ContainerVolumes
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.gate import Kind
from kvorum.guests.operations import sizes
from kvorum.guests.operations.container.upkeep import Upkeep, Usage
from kvorum.guests.operations.parameters import ContainerPath, NewSize
from kvorum.guests.operations.rights import Request, check_rights

_BASE = "/nodes/{node}/lxc/{vmid}"
_OWN = f"/kvorum{_BASE}"
_KEY = r"^(rootfs|mp\d+)$"


class ResizeParameters(ContainerPath):
    disk: str = Field(pattern=_KEY, description="The volume to grow, such as rootfs or mp0.")
    size: NewSize
    must_fit: sizes.MustFit = False
    digest: str | None = Field(
        None, description="Refuse the change if the configuration no longer has this SHA-1 digest."
    )


class CheckParameters(ContainerPath):
    device: str = Field("rootfs", pattern=_KEY, description="The volume to check, such as mp0.")
    force: Boolean = Field(
        False, description="Check a file system that seems clean too, and make repairs that may lose files."
    )


class TrimParameters(ContainerPath):
    ignore_mountpoints: Boolean = Field(
        False, alias="ignore-mountpoints", description="Trim only the root volume."
    )


def _upkeep(ctx: Context, p: ContainerPath) -> Upkeep:
    return Upkeep(ctx.service(GuestManager), ctx.service(ContainerVolumes), p.vmid, ctx.identity.name)


def _link(ctx: Context, vmid: int) -> Path | None:
    """Returns the path at which Proxmox VE's users expect a mounted container, on an installed node."""
    is_installed = ctx.service(ContainerVolumes).directory == Paths.system().container_volumes
    return LXC_FOLDER / str(vmid) / "rootfs" if is_installed else None


@method("PUT", f"{_BASE}/resize", permission=Privilege("/vms/{vmid}", "VM.Config.Disk"), where=Where.NODE,
        protected=True, task=True, commands=(Command("pct resize", "vmid", "disk", "size"),))  # fmt: skip
async def resize(ctx: Context, p: ResizeParameters) -> Work:
    """Grow a container's volume and its file system, also while it runs. Shrinking is not supported."""
    upkeep, config = _upkeep(ctx, p), ctx.service(GuestManager).registry.container_config(p.vmid)
    check_rights(ctx, Request(Kind.RESIZE, p.vmid, config, drive=p.disk))
    old_bytes, new_bytes = await upkeep.check_growth(p.disk, p.size, p.digest)
    await sizes.check_growth(ctx, config.disks[p.disk], old_bytes, new_bytes, must_fit=p.must_fit)

    async def run(log: TaskLog) -> None:
        await upkeep.grow(p.disk, p.size, p.digest, log.line)

    return Work("resize", str(p.vmid), run)


@method("POST", f"{_OWN}/mount", permission=RootOnly(), where=Where.NODE, protected=True, task=True,
        commands=(Command("pct mount", "vmid"),))  # fmt: skip
async def mount(ctx: Context, p: ContainerPath) -> Work:
    """Mount a stopped container's volumes on the node. The container is locked until it is unmounted."""
    (upkeep := _upkeep(ctx, p)).check()

    async def run(log: TaskLog) -> None:
        log.line(result(f"mounted CT {p.vmid} in '{await upkeep.mount(_link(ctx, p.vmid), log.line)}'"))

    return Work("vzmount", str(p.vmid), run)


@method("POST", f"{_OWN}/unmount", permission=RootOnly(), where=Where.NODE, protected=True, task=True,
        commands=(Command("pct unmount", "vmid"),))  # fmt: skip
async def unmount(ctx: Context, p: ContainerPath) -> Work:
    """Unmount a container's volumes from the node, and unlock the container."""
    (upkeep := _upkeep(ctx, p)).check_unmount()

    async def run(log: TaskLog) -> None:
        await upkeep.unmount(_link(ctx, p.vmid))

    return Work("vzumount", str(p.vmid), run)


@method("POST", f"{_OWN}/fsck", permission=RootOnly(), where=Where.NODE, protected=True, task=True,
        commands=(Command("pct fsck", "vmid"),))  # fmt: skip
async def fsck(ctx: Context, p: CheckParameters) -> Work:
    """Check and repair the file system on a stopped container's volume."""
    (upkeep := _upkeep(ctx, p)).check_fsck(p.device)

    async def run(log: TaskLog) -> None:
        await upkeep.fsck(p.device, log.line, force=p.force)

    return Work("vzfsck", str(p.vmid), run)


@method("POST", f"{_OWN}/fstrim", permission=RootOnly(), where=Where.NODE, protected=True, task=True,
        commands=(Command("pct fstrim", "vmid"),))  # fmt: skip
async def fstrim(ctx: Context, p: TrimParameters) -> Work:
    """Give the unused blocks of a container's volumes back to their storages."""
    (upkeep := _upkeep(ctx, p)).check()

    async def run(log: TaskLog) -> None:
        await upkeep.trim(log.line, only_root=p.ignore_mountpoints)

    return Work("vzfstrim", str(p.vmid), run)


@method("POST", f"{_OWN}/df", permission=RootOnly(), where=Where.NODE, protected=True,
        commands=(Command("pct df", "vmid"),))  # fmt: skip
async def df(ctx: Context, p: ContainerPath) -> list[Usage]:
    """Show how full a container's volumes are. Those of a stopped container are mounted for a moment."""
    return await _upkeep(ctx, p).usage()
