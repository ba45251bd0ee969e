"""Both ends of a console's websocket in one process, without a server."""

from __future__ import annotations

import asyncio

from kvorum.guests.lifecycle.vm.console.rfb import ByteStream


class Ends:
    """Acts as the daemon's websocket. The test sends with ``put`` and reads from ``stream``."""

    def __init__(self) -> None:
        self.typed: asyncio.Queue[bytes | None] = asyncio.Queue()
        self.shown: asyncio.Queue[bytes] = asyncio.Queue()
        self.stream = ByteStream(self.shown.get)

    async def receive(self) -> bytes | None:
        return await self.typed.get()

    async def send(self, data: bytes) -> None:
        await self.shown.put(data)

    async def put(self, data: bytes) -> None:
        """Sends data to the daemon."""
        await self.typed.put(data)

    async def close(self) -> None:
        """Closes the client's end."""
        await self.typed.put(None)
