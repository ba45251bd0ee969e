"""The API method that reboots a node or shuts it down."""

from __future__ import annotations

from typing import Literal

from pydantic import Field

from kvorum.api.declaration import Boolean, Context, Where, method
from kvorum.core.errors import Conflict
from kvorum.node.methods.models import POWER, NodePath
from kvorum.node.services import ServiceControl
from kvorum.node.sleep.own_absence import OwnAbsence
from kvorum.node.updates.service import Updates
from kvorum.store.absences import Kind


class Power(NodePath):
    command: Literal["reboot", "shutdown"] = Field(description="Whether to reboot the node or shut it down.")
    force: Boolean = Field(False, description="Reboot even if the newest kernel lacks its initrd or its ZFS.")


@method("POST", "/nodes/{node}/status", permission=POWER, where=Where.NODE, protected=True)
async def node_power(ctx: Context, p: Power) -> None:
    """Tell systemd to reboot a node or to power it off.

    The other nodes raise no alarm while it is off, unless a reboot takes more than ten minutes.
    A reboot is refused if the newest kernel lacks its initrd, or the ZFS module that the node uses.
    """
    updates = ctx.service(Updates)
    if updates.manages_packages and (obstacle := (await updates.reboot()).obstacle):
        if p.command == "reboot" and not p.force:
            raise Conflict(
                f"node '{p.node}' was not rebooted: {obstacle}. To reboot it all the same, run "
                f"'pvesh create /nodes/{p.node}/status --command reboot --force 1'."
            )
        ctx.warnings.append(obstacle)
    kind, target = (Kind.REBOOT, "reboot.target") if p.command == "reboot" else (Kind.OFF, "poweroff.target")
    async with ctx.service(OwnAbsence).announced(kind, ctx.identity.name):
        await ctx.service(ServiceControl).power(target)
