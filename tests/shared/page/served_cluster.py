"""Serves the page for the cluster in one process (``three_nodes``), so that a browser drives real daemons.

Only the login is a fake: every request runs as root@pam. There is no event stream, so the page polls.
"""

from __future__ import annotations

import asyncio
import contextlib
import threading
from collections.abc import Callable, Coroutine, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from urllib.parse import parse_qs

import conformance
from aiohttp import web
from three_nodes import DEADLINE_S, ThreeNodes, running_cluster

from kvorum.api.declaration import Identity
from kvorum.core.errors import KvorumError
from kvorum.server import replies
from kvorum.server.page import BuiltPage

TICKET = "PVE:root@pam:5F000000::unchecked"
CLIENT = "198.51.100.7"
"""The browser's address, as the daemons see it."""
Retouch = Callable[[str, dict[str, Any], Any], Any]
"""Gets a request's path, its parameters and the daemon's answer. Returns the answer for the page."""


@dataclass(frozen=True)
class ServedCluster:
    """The cluster, whose event loop runs in another thread."""

    nodes: ThreeNodes
    url: str
    loop: asyncio.AbstractEventLoop

    def run[T](self, work: Coroutine[Any, Any, T]) -> T:
        """Runs ``work`` in the cluster's thread, and returns its result."""
        return asyncio.run_coroutine_threadsafe(work, self.loop).result(2 * DEADLINE_S)


async def _parameters(request: web.Request) -> dict[str, Any]:
    """Returns the fields of the query and the form. A field that is repeated becomes a list."""
    fields = parse_qs(request.rel_url.raw_query_string or await request.text(), keep_blank_values=True)
    return {name: values if len(values) > 1 else values[0] for name, values in fields.items()}


def _application(nodes: ThreeNodes, retouch: Retouch) -> web.Application:
    async def ticket(request: web.Request) -> web.StreamResponse:
        login = {"ticket": TICKET, "CSRFPreventionToken": "unchecked", "username": "root@pam"}
        return replies.reply({"data": login})

    async def events(request: web.Request) -> web.StreamResponse:
        return replies.reply({"data": None}, status=501)

    async def api(request: web.Request) -> web.StreamResponse:
        path, parameters = request.path.removeprefix("/api2/json"), await _parameters(request)
        if path.endswith("/ha/enable"):  # it would reach the test machine's systemd
            return replies.failure(KvorumError("HA already runs on all nodes."), "json")
        try:
            warnings: list[str] = []
            root = Identity("root@pam", address=CLIENT)
            answer = await nodes.answer(root, request.method, path, parameters, "", warnings)
            answer = retouch(path, parameters, answer)
            return replies.reply({"data": answer} | replies.warning_fields(warnings))
        except KvorumError as error:
            return replies.failure(error, "json")

    async def picture(request: web.Request) -> web.StreamResponse:
        try:
            answer = await nodes.call("GET", request.path.removeprefix("/api2/png"))
        except KvorumError as error:
            return replies.failure(error, "json")
        return web.FileResponse(answer["data"]["filename"])

    app = web.Application(middlewares=[conformance.middleware])
    app.router.add_post("/api2/json/access/ticket", ticket)
    app.router.add_get("/api2/events", events)
    app.router.add_get("/api2/png/{path:.*}", picture)
    app.router.add_route("*", "/api2/json/{path:.*}", api)
    app.router.add_get("/{file:.*}", BuiltPage().handle)
    return app


@contextlib.contextmanager
def running(
    root: Path, retouch: Retouch = lambda path, parameters, answer: answer
) -> Iterator[ServedCluster]:
    """Yields a cluster in the folder ``root``, whose path must be short enough for sockets."""
    loop, stack = asyncio.new_event_loop(), contextlib.AsyncExitStack()
    thread = threading.Thread(target=loop.run_forever, daemon=True)

    async def start() -> ServedCluster:
        nodes = await stack.enter_async_context(running_cluster(root))
        runner = web.AppRunner(_application(nodes, retouch), access_log=None, shutdown_timeout=1)
        await runner.setup()
        stack.push_async_callback(runner.cleanup)
        await web.TCPSite(runner, "127.0.0.1", 0).start()
        return ServedCluster(nodes, f"http://127.0.0.1:{runner.addresses[0][1]}", loop)

    async def stop() -> None:
        await stack.aclose()
        # The browser is still open. aiohttp leaves a connection that is new, or that has unsent data.
        for transport in list(loop._transports.values()):
            with contextlib.suppress(AttributeError):  # it is closed already
                transport.abort()
        await asyncio.sleep(0)

    thread.start()
    try:
        yield asyncio.run_coroutine_threadsafe(start(), loop).result(2 * DEADLINE_S)
    finally:
        asyncio.run_coroutine_threadsafe(stop(), loop).result(DEADLINE_S)
        loop.call_soon_threadsafe(loop.stop)
        thread.join(DEADLINE_S)
        loop.close()
