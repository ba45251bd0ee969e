"""Simulates a power switch, with which the nodes of a test cluster turn each other off and on.

The switch stands in for the nodes' BMCs. The fence agent ``fence_lab`` reaches it through a unix socket in
each node. The agent writes a line such as ``off n3``, ``on n3`` or ``status n3``. The answer is ``on``,
``off`` or an error message.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable
from pathlib import Path

from kvorum.core.errors import KvorumError

NAME = "power"

Switch = Callable[[str, str], Awaitable[str]]
"""Takes an action and a machine's name, runs the action, and returns the new state: ``on`` or ``off``."""


async def serve(folder: Path, switch: Switch) -> asyncio.Server:
    """Listen for one machine's fence agents on a socket in ``folder``. Raises ``OSError``."""

    async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.suppress(OSError, ValueError):
            action, _, name = (await reader.readline()).decode().strip().partition(" ")
            try:
                reply = await switch(action, name)
            except (KvorumError, ValueError, OSError, TimeoutError) as error:
                reply = str(error) or type(error).__name__
            writer.write(f"{reply}\n".encode())
            await writer.drain()
        writer.close()

    return await asyncio.start_unix_server(answer, _prepare_socket_path(folder))


def _prepare_socket_path(folder: Path) -> str:
    folder.mkdir(parents=True, exist_ok=True)
    (folder / NAME).unlink(missing_ok=True)
    return str(folder / NAME)
