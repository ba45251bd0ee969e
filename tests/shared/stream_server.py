"""Provides a test server that closes all its connections when it ends.

asyncio's server leaks a connection that it accepts just before it is closed, and any connection whose handler
is cancelled. The garbage collector's warning then fails a later test.
"""

from __future__ import annotations

import asyncio
import socket
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import ExitStack, asynccontextmanager, closing, suppress
from pathlib import Path

ConnectionHandler = Callable[[asyncio.StreamReader, asyncio.StreamWriter], Awaitable[None]]


@asynccontextmanager
async def unix_server(on_connect: ConnectionHandler, path: Path) -> AsyncIterator[None]:
    """Serves the Unix socket ``path`` with ``on_connect``."""
    with socket.socket(socket.AF_UNIX) as listener:
        path.unlink(missing_ok=True)
        listener.bind(str(path))
        listener.listen()
        async with _accepting(on_connect, listener):
            yield


@asynccontextmanager
async def tcp_server(on_connect: ConnectionHandler) -> AsyncIterator[int]:
    """Serves a free port of 127.0.0.1 with ``on_connect``, and yields the port."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        async with _accepting(on_connect, listener):
            yield listener.getsockname()[1]


@asynccontextmanager
async def _accepting(on_connect: ConnectionHandler, listener: socket.socket) -> AsyncIterator[None]:
    loop = asyncio.get_running_loop()
    tasks: set[asyncio.Task[None]] = set()

    async def serve(connection: socket.socket) -> None:
        reader, writer = await asyncio.open_connection(sock=connection)
        with closing(writer), suppress(ConnectionError):
            await on_connect(reader, writer)

    def accept() -> None:
        connection = sockets.enter_context(listener.accept()[0])
        tasks.add(asyncio.create_task(serve(connection)))

    with ExitStack() as sockets:
        loop.add_reader(listener, accept)
        try:
            yield
        finally:
            loop.remove_reader(listener)
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)
            await asyncio.sleep(0)
