"""API methods that give a container a newer OCI image, and take that back."""

from __future__ import annotations

from pydantic import Field

from kvorum.api.declaration import Boolean, Command, Context, Privilege, Where, Work, method
from kvorum.guests.operations.container.image_change import ImageChange
from kvorum.guests.operations.parameters import ContainerPath

_BASE = "/kvorum/nodes/{node}/lxc/{vmid}"
_CONFIGURE = Privilege("/vms/{vmid}", "VM.Config.Disk", "VM.Config.Options")


class ImageParameters(ContainerPath):
    timeout: int = Field(
        60, ge=0, le=86_400, description="Switch the container off if its shutdown takes more seconds."
    )


class UpdateParameters(ImageParameters):
    ostemplate: str = Field(
        max_length=255, description="The volume id of the image. Root may also use the path of a file."
    )
    pull: Boolean = Field(
        False, description="Take 'ostemplate' as an image's name, such as nginx:latest, and pull it first."
    )
    prune: Boolean = Field(False, description="Destroy the root volume that the last update has kept.")


class RevertParameters(ImageParameters):
    volume: str | None = Field(
        None,
        pattern=r"^unused\d{1,3}$",
        description="An earlier root volume, such as unused1. Default: the previous one.",
    )


@method("POST", f"{_BASE}/update-image", permission=_CONFIGURE, where=Where.NODE, protected=True, task=True,
        commands=(Command("pct update-image", "vmid", "ostemplate"),))  # fmt: skip
async def update(ctx: Context, p: UpdateParameters) -> Work:
    """Replace a container's root volume with a newer OCI image. Its data and your own settings stay.

    A running container restarts. The old root volume is kept as ``unusedN``.
    """
    change = ImageChange(ctx, p.vmid, p.timeout, prune=p.prune)
    return await (change.pull_and_update if p.pull else change.update)(p.ostemplate)


@method("POST", f"{_BASE}/revert-image", permission=_CONFIGURE, where=Where.NODE, protected=True, task=True,
        commands=(Command("pct revert-image", "vmid"),))  # fmt: skip
async def revert(ctx: Context, p: RevertParameters) -> Work:
    """Return a container to its previous OCI image. Its mount points keep their present data.

    A running container restarts. The newer root volume is kept as ``unusedN``.
    """
    return ImageChange(ctx, p.vmid, p.timeout).revert(p.volume or "")
