"""Checks that root has a password. Debian's installer offers to leave it empty, and to use sudo instead."""

from __future__ import annotations

import asyncio

from kvorum.core.host_files import HostFiles
from kvorum.core.problems import Object, Problem, ProblemType, Severity, View
from kvorum.node.host_identity import root_has_password

ROOT_WITHOUT_PASSWORD = ProblemType(
    "root-without-password",
    Severity.WARNING,
    values="node",
    message="Root has no password on node {node}, and so can't log in to that node's web page.",
    remedy="Run 'pvenode setup' or 'passwd root' on {node}.",
    view=View(node="shell"),
    manual="install.md",
)


async def check(node: str, files: HostFiles) -> list[Problem]:
    """Returns the problem of a node on which root can't log in."""
    if await asyncio.to_thread(root_has_password, files):
        return []
    return [ROOT_WITHOUT_PASSWORD.at(Object.node(node), node=node)]
