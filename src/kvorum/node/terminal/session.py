"""Runs a shell of this node over a websocket."""

from __future__ import annotations

import asyncio
import os

from kvorum.core.errors import KvorumError
from kvorum.core.terminal_frames import Resized, Typed
from kvorum.core.waiting import until_first
from kvorum.interface import ROOT, WebSocket
from kvorum.node.terminal.pty import Pty
from kvorum.tasks.consoles import read_frames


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
    home = {"HOME": os.environ["HOME"]} if "HOME" in os.environ else {}
    environment = {"TERM": "xterm-256color", "LANG": "C.UTF-8", "PATH": os.defpath, **home}
    try:
        pty = await Pty.start(command(user), environment)
    except OSError as error:
        raise KvorumError(f"can't start the shell: {error}") from error
    try:
        done = await until_first(
            asyncio.create_task(_forward_output(socket, pty), name=f"show {user}"),
            asyncio.create_task(_forward_input(socket, pty), name=f"type {user}"),
        )
        for task in done:
            task.result()  # re-raises the task's exception, if it had one
    finally:
        await pty.close()
    return ""


async def _forward_output(socket: WebSocket, pty: Pty) -> None:
    while data := await pty.read():
        await socket.send(data)


async def _forward_input(socket: WebSocket, pty: Pty) -> None:
    async for frame in read_frames(socket):
        match frame:
            case Typed(keys):
                await pty.write(keys)
            case Resized(columns, rows):
                pty.resize(columns, rows)
