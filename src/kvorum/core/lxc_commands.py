"""Builds the commands that enter a running container, for pvedaemon's consoles and for ``pct``."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

LXC_FOLDER = Path("/var/lib/lxc")
"""Has a folder for each running container, where LXC's programs find it by its id."""
PROGRAMS = "/usr/bin"
NO_ESCAPE = "-1"


def attach(
    vmid: int,
    command: Sequence[str] = (),
    *,
    keep_environment: bool = False,
    user: tuple[str, str] | None = None,
) -> list[str]:
    """Returns the command that runs ``command`` as the container's root, or else root's shell.

    ``user`` has the ids of another user and group. That user keeps the container's own ``HOME``.
    """
    clear = ("--clear-env", "--keep-var", "TERM")
    account = ("--uid", user[0], "--gid", user[1]) if user else ("--set-var", "HOME=/root")
    return [
        "lxc-attach",
        "--name",
        str(vmid),
        *(("--keep-env",) if keep_environment else (*clear, *account)),
        "--",
        *command,
    ]


def console(vmid: int, cmode: str, escape: str = NO_ESCAPE) -> list[str]:
    """Returns the command for a container's console. With ``cmode`` tty, it takes the first free terminal."""
    if cmode == "shell":
        return attach(vmid)
    return ["lxc-console", "--name", str(vmid), "--escape", escape, *(("--tty", "0") * (cmode == "console"))]
