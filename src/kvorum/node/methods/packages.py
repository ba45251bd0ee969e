"""The API methods for a node's packages."""

from __future__ import annotations

import asyncio

from kvorum.core.errors import KvorumError
from kvorum.interface import Context, Where, method
from kvorum.node import installed
from kvorum.node.methods.models import AUDIT, MODIFY, NodePath, Row
from kvorum.node.updates import Updates


@method("GET", "/nodes/{node}/apt/versions", permission=AUDIT, where=Where.NODE)
async def version_list(ctx: Context, p: NodePath) -> list[Row]:
    """List the installed versions of Kvorum, Corosync, QEMU, systemd and ifupdown on a node."""
    try:
        return await asyncio.to_thread(installed.rows)
    except OSError as error:
        raise KvorumError(f"can't read the list of installed packages: {error}") from error


@method("GET", "/nodes/{node}/apt/update", permission=MODIFY, where=Where.NODE, protected=True)
async def update_list(ctx: Context, p: NodePath) -> list[Row]:
    """List the installed packages that 'apt-get dist-upgrade' would upgrade on a node.

    This call does not refresh apt's package lists.
    """
    return await ctx.service(Updates).rows()
