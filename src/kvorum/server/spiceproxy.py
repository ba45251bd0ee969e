"""spiceproxy: serves SPICE clients on port 3128.

systemd starts the daemon when the first client connects, and the daemon exits after some idle time. So it
takes no memory on nodes where nobody uses SPICE. systemd runs ``python -m kvorum.server.spiceproxy`` and
passes it the listening socket (spiceproxy.socket).
"""

from __future__ import annotations

import asyncio
import logging
import signal
import socket
import ssl
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager, suppress

from kvorum.api.access import AccessAuthority, Authentication, Keys, SpiceTicket
from kvorum.api.declaration import Services
from kvorum.core.errors import KvorumError
from kvorum.core.paths import Paths
from kvorum.core.spice_names import PROXY_PORT
from kvorum.core.systemd.activation import inherited
from kvorum.server.certificates import Certificates
from kvorum.server.daemon import main
from kvorum.server.node_addresses import listed_nodes
from kvorum.server.spice.proxy import SpiceProxy
from kvorum.store import Store

log = logging.getLogger(__name__)

IDLE_S = 300.0


class StoredCluster:
    """Implements the proxy's ``Cluster`` interface with data from the store."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._authentication = Authentication(Keys(store), AccessAuthority(store))
        self._certificates = Certificates(store)

    @property
    def node(self) -> str:
        """This node's name."""
        return self._store.node

    def ticket(self, text: str) -> SpiceTicket | None:
        """Returns the content of a ticket, or ``None`` if it is invalid or too old."""
        return self._authentication.spice_ticket_of(text)

    def address(self, node: str) -> str | None:
        """Returns the address of a node, or ``None`` if it is unknown. ``node`` must be in lower case."""
        return {name.lower(): address for name, address in listed_nodes(self._store).items()}.get(node)

    def context(self) -> ssl.SSLContext:
        """Returns the TLS context with the node's own certificate. Raises ``KvorumError`` if it is missing.

        A SPICE viewer's settings file names the subject of this certificate, so the viewer accepts no other.
        """
        return self._certificates.node()


def end_this_process() -> None:
    """Send SIGTERM to this process, so that it shuts down as if systemd had stopped it."""
    signal.raise_signal(signal.SIGTERM)


@asynccontextmanager
async def running(
    store: Store,
    paths: Paths,
    sockets: Sequence[socket.socket] | None = None,
    port: int = PROXY_PORT,
) -> AsyncIterator[Services]:
    """Run the proxy on ``sockets``, or on those from systemd. Raises ``KvorumError`` if there are none."""
    listening = inherited() if sockets is None else sockets
    if not listening:
        raise KvorumError("no socket was passed; start spiceproxy.socket")
    proxy = SpiceProxy(StoredCluster(store), paths.daemon_socket, port)
    servers = [await asyncio.start_server(proxy.begin, sock=sock) for sock in listening]
    idle_watch = asyncio.create_task(until_idle(proxy, IDLE_S, end_this_process), name="idle")
    try:
        yield Services()
    finally:
        idle_watch.cancel()
        with suppress(asyncio.CancelledError):
            await idle_watch
        for server in servers:
            server.close()
        await proxy.close()


async def until_idle(proxy: SpiceProxy, idle_s: float, on_idle: Callable[[], None]) -> None:
    """Call ``on_idle`` after ``idle_s`` seconds without connections. systemd restarts the proxy on demand."""
    while True:
        await proxy.idle.wait()
        try:
            async with asyncio.timeout(idle_s):
                await proxy.busy.wait()
        except TimeoutError:
            log.info("no client connected within %g s; ending until the next one connects", idle_s)
            on_idle()
            return


if __name__ == "__main__":
    main("spiceproxy", running)
