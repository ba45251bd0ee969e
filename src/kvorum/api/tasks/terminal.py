"""Runs a program in a terminal whose client is connected by a websocket."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Sequence

from kvorum.api.declaration import WebSocket
from kvorum.api.tasks.consoles import read_frames
from kvorum.api.tasks.pty import Pty
from kvorum.core.errors import KvorumError
from kvorum.core.terminal_frames import Resized, Typed
from kvorum.core.waiting import until_first


async def run_in_terminal(socket: WebSocket, command: Sequence[str]) -> None:
    """Run a program until it exits or the websocket closes. Raises ``KvorumError`` if it does not start."""
    home = {"HOME": os.environ["HOME"]} if "HOME" in os.environ else {}
    environment = {"TERM": "xterm-256color", "LANG": "C.UTF-8", "PATH": os.defpath, **home}
    try:
        pty = await Pty.start(command, environment)
    except OSError as error:
        raise KvorumError(f"can't start the shell: {error}") from error
    try:
        done = await until_first(
            asyncio.create_task(_forward_output(socket, pty), name=f"show {command[0]}"),
            asyncio.create_task(_forward_input(socket, pty), name=f"type {command[0]}"),
        )
        for task in done:
            task.result()  # re-raises the task's exception, if it had one
    finally:
        await pty.close()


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
