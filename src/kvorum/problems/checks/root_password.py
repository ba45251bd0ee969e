"""Checks that root has a password. Debian's installer offers to leave it empty, and to use sudo instead."""

from __future__ import annotations

import asyncio

from kvorum.core.host_files import HostFiles
from kvorum.core.problems import Object, Problem, Severity
from kvorum.node.host_identity import root_has_password


async def check(node: str, files: HostFiles) -> list[Problem]:
    """Returns the problem of a node on which root can't log in."""
    if await asyncio.to_thread(root_has_password, files):
        return []
    return [
        Problem(
            code="root-without-password",
            severity=Severity.WARNING,
            object=Object.node(node),
            message=f"Root has no password on node {node}, and so can't log in to that node's web page.",
            remedy=f"Run 'pvenode setup' or 'passwd root' on {node}.",
            values={"node": node},
        )
    ]
