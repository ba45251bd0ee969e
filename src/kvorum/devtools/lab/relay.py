"""Relays connections from the host's 127.0.0.1:8006 to the web page of the test cluster's first node."""

from __future__ import annotations

import asyncio
import socket
from contextlib import suppress

_CONNECT_S = 10.0
_CHUNK_BYTES = 1 << 16


async def serve(listener: socket.socket, host: str, port: int) -> asyncio.Server:
    """Accept connections on ``listener``, and relay each one to a node of the test cluster.

    ``host`` and ``port`` are the node's address and port.
    """

    async def relay_connection(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            async with asyncio.timeout(_CONNECT_S):
                node_reader, node_writer = await asyncio.open_connection(host, port)
        except (OSError, TimeoutError):
            writer.close()
            return
        async with asyncio.TaskGroup() as group:
            group.create_task(_pump(reader, node_writer))
            group.create_task(_pump(node_reader, writer))
        for stream in (writer, node_writer):
            stream.close()

    return await asyncio.start_server(relay_connection, sock=listener)


async def _pump(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    with suppress(OSError):
        while data := await reader.read(_CHUNK_BYTES):
            writer.write(data)
            await writer.drain()
        if writer.can_write_eof():
            writer.write_eof()
            return
    writer.close()
