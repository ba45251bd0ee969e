"""Checks that this node can confine the programs that read guests' data."""

from __future__ import annotations

from kvorum.core import sandbox_launcher
from kvorum.core.problems import Object, Problem, ProblemType, Severity, View

SANDBOX_UNAVAILABLE = ProblemType(
    "sandbox-unavailable",
    Severity.WARNING,
    values="node",
    message="Node {node} reads guests' disks and imported files without a sandbox.",
    remedy="Run Kvorum as root with CAP_SYS_ADMIN, or give it only files that you trust.",
    view=View(node="shell"),
    manual="install.md",
)


async def check(node: str) -> list[Problem]:
    """Returns an entry if the sandbox only limits memory and time."""
    if sandbox_launcher.may_confine():
        return []
    return [SANDBOX_UNAVAILABLE.at(Object.node(node), node=node)]
