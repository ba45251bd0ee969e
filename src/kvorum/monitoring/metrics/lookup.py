"""Resolves the names of metric servers without asyncio's pool of threads.

A lookup can't be cancelled. With a dead name server, a lookup every 10 s would fill that pool, and all of the
daemon's work with files would wait.
"""

from __future__ import annotations

import asyncio
import contextlib
import socket
import threading
from concurrent.futures import Future

DEADLINE_S = 5.0

Address = tuple[socket.AddressFamily, str]
_running: dict[str, Future[list[Address]]] = {}
"""The lookups under way. A name has at most one."""


async def addresses(host: str) -> list[Address]:
    """Returns the IP addresses of a host. Raises ``OSError``."""
    with contextlib.suppress(socket.gaierror):
        return _look_up(host, socket.AI_NUMERICHOST)
    if (lookup := _running.get(host)) is None:
        lookup = _running[host] = Future()
        lookup.set_running_or_notify_cancel()  # so that a waiter that gives up does not cancel it
        threading.Thread(target=_run, args=(host, lookup), name="metric-server-lookup", daemon=True).start()
    try:
        async with asyncio.timeout(DEADLINE_S):
            return await asyncio.wrap_future(lookup)
    except TimeoutError:
        raise socket.gaierror(socket.EAI_AGAIN, "no answer in time") from None


def _run(host: str, lookup: Future[list[Address]]) -> None:
    try:
        try:
            found = _look_up(host, 0)
        finally:
            del _running[host]
    except Exception as error:
        lookup.set_exception(error)
    else:
        lookup.set_result(found)


def _look_up(host: str, flags: int) -> list[Address]:
    found = socket.getaddrinfo(host, None, type=socket.SOCK_STREAM, flags=flags)
    return list(dict.fromkeys((family, host if flags else str(address[0])) for family, *_, address in found))
