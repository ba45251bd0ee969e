"""Decides who may read or stop a task."""

from __future__ import annotations

from kvorum.api.declaration import Context
from kvorum.core.ids import Upid


def may_access_task(ctx: Context, node: str, upid: Upid, privilege: str) -> bool:
    """Returns whether the caller owns a task, or has ``privilege`` on the task's node.

    The privilege is ``Sys.Audit`` for reading the task, and ``Sys.Modify`` for stopping it.
    """
    return ctx.identity.owns(upid.user) or ctx.allowed(f"/nodes/{node}", privilege)
