"""Serves the socket of a guest agent, whose answers a test chooses."""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

from stream_server import ConnectionHandler, unix_server

from kvorum.guests.vm.machine.agent import AgentChannel

Handler = Callable[[str, dict[str, Any]], Any]


@asynccontextmanager
async def socket_server(path: Path, on_connect: ConnectionHandler) -> AsyncIterator[AgentChannel]:
    """Serves a socket with ``on_connect``, and yields a channel to it."""
    async with unix_server(on_connect, path):
        yield AgentChannel(path)


@asynccontextmanager
async def fake_agent(
    path: Path, handle: Handler, before: bytes = b"", during: Callable[[], Awaitable[None]] | None = None
) -> AsyncIterator[AgentChannel]:
    """Run a fake guest agent that answers with ``handle``, and yield a channel to it.

    The agent first sends the stale bytes ``before``. It awaits ``during`` before each answer.
    """

    async def on_connect(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(before)
        while line := await reader.readline():
            request = json.loads(line.lstrip(b"\xff"))
            name, arguments = request["execute"], request["arguments"]
            if name == "guest-sync-delimited":
                writer.write(b"\xff" + json.dumps({"return": arguments["id"]}).encode() + b"\n")
                continue
            if during is not None:
                await during()
            try:
                answer = {"return": handle(name, arguments)}
            except ValueError as error:
                answer = {"error": {"class": "GenericError", "desc": str(error)}}
            writer.write(json.dumps(answer).encode() + b"\n")

    async with socket_server(path, on_connect) as channel:
        yield channel
