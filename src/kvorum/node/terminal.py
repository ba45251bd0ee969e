"""Runs a shell of this node over a websocket."""

from __future__ import annotations

import os

from kvorum.api.declaration import ROOT, WebSocket
from kvorum.api.tasks.terminal import run_in_terminal


def command(user: str) -> list[str]:
    """Returns the command that starts a shell for ``user``.

    Root is logged in directly (``login -f``), and other users get a login prompt. A daemon that does not run
    as root can't use ``login``, so it starts a shell under its own account.
    """
    if os.geteuid() != 0:
        return ["/bin/sh", "-i"]
    return ["/bin/login", "-f", "root"] if user == ROOT else ["/bin/login"]


async def shell(socket: WebSocket, user: str) -> str:
    """Run a shell for a user until the shell exits or the websocket closes.

    Always returns "", so the client is not told why the console ended. Raises ``KvorumError`` if the shell
    does not start.
    """
    await run_in_terminal(socket, command(user))
    return ""
