"""Answers the CA's requests of http-01 challenges on port 80 (RFC 8555, section 8.3).

The port is open only during an order, and anybody can reach it then. So the server knows nothing but the
challenges' paths, and limits the size and time of each request.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Mapping

from kvorum.core.connection_errors import describe
from kvorum.core.errors import KvorumError

PORT = 80
ADDRESSES: list[str] | None = None
"""``None`` stands for all addresses, of both IPv4 and IPv6."""
_MAX_REQUEST_BYTES, _REQUEST_S, _MAX_CONNECTIONS = 8192, 10.0, 200


def response(request: bytes, answers: Mapping[str, str]) -> bytes:
    """Returns the HTTP response to a request. ``answers`` has the key authorizations by their paths."""
    verb, path, *_ = (*request.decode("latin-1").split(" ", 2), "")
    body = answers.get(path, "") if verb == "GET" else ""
    status = "200 OK" if body else "404 Not Found"
    head = f"HTTP/1.1 {status}\r\nContent-Type: text/plain\r\nContent-Length: {len(body)}\r\n"
    return f"{head}Connection: close\r\n\r\n{body}".encode()


@contextlib.asynccontextmanager
async def serving(answers: Mapping[str, str]) -> AsyncIterator[None]:
    """Serve ``answers`` while the block runs. Raises ``KvorumError`` if the port is taken."""
    connections: dict[asyncio.StreamWriter, asyncio.Task[None]] = {}

    async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.suppress(OSError, asyncio.IncompleteReadError, asyncio.LimitOverrunError):
            async with asyncio.timeout(_REQUEST_S):
                writer.write(response(await reader.readuntil(b"\r\n\r\n"), answers))
        writer.close()
        del connections[writer]

    def accept(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        if len(connections) >= _MAX_CONNECTIONS:
            next(iter(connections)).transport.abort()  # idle connections must not keep the CA out
        connections[writer] = asyncio.create_task(answer(reader, writer))

    try:
        server = await asyncio.start_server(accept, ADDRESSES, PORT, limit=_MAX_REQUEST_BYTES)
    except OSError as error:
        raise KvorumError(
            f"can't listen on port {PORT} for the CA's request: {describe(error)}. Stop the program that "
            "uses the port, or validate the domain with a DNS plugin"
        ) from None
    try:
        yield
    finally:
        server.close()
        for writer in connections:
            writer.transport.abort()
        await asyncio.gather(*connections.values())
