"""pveproxy: serves the web page and the API over TLS on port 8006, as an unprivileged user.

It is started as ``python -m kvorum.server.pveproxy``. Other programs can embed it with ``running``.
"""

from __future__ import annotations

import logging
import ssl
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from typing import Any

import kvorum.core.lean_aiohttp  # noqa: F401

# isort: split
from aiohttp import web

from kvorum.api.access import AccessAuthority, Authentication, Keys, PamRealm, PveRealm, Realm, Realms
from kvorum.api.declaration import Caller, NoAudit, NoTasks, Router, Services
from kvorum.core.errors import KvorumError
from kvorum.core.paths import Paths
from kvorum.core.reconciler import until
from kvorum.server.api import METRICS, PREFIX, Api
from kvorum.server.certificates import Certificates
from kvorum.server.cluster_files import add_file_checks
from kvorum.server.daemon import main
from kvorum.server.events import Events
from kvorum.server.forward import PORT, DaemonForwarder, NodeForwarder, close_all
from kvorum.server.listen import on_port
from kvorum.server.page import BuiltPage
from kvorum.store import Store

log = logging.getLogger(__name__)

CERTIFICATE_TIMEOUT_S = 60.0
"""How long pveproxy waits at startup for pvedaemon to create this node's certificate, in seconds."""


@asynccontextmanager
async def running(
    store: Store,
    paths: Paths,
    realms: Sequence[Realm] | None = None,
    port: int = PORT,
    address: str = "",
    page: BuiltPage | None = None,
) -> AsyncIterator[Services]:
    """Run pveproxy on ``port`` while the context is open. An empty ``address`` means all addresses.

    Raises ``KvorumError`` if the node has no certificate.
    """
    authority = AccessAuthority(store)
    authentication = Authentication(Keys(store), authority)
    certificates = Certificates(store)
    nodes = NodeForwarder(store, certificates.client, port)
    daemon = DaemonForwarder(paths.daemon_socket)
    services = proxy_services(store, authentication, realms or [PamRealm()])
    caller = Caller(store, services, authority, NoTasks(), NoAudit())
    events = Events(store, authority, services)
    api = Api(Router.generated(), store, caller, authentication, nodes, daemon, events=events)
    web_page = page or BuiltPage()

    async def handle(request: web.BaseRequest) -> web.StreamResponse:
        if request.raw_path.startswith(PREFIX) or request.raw_path.partition("?")[0] == METRICS:
            return await api.handle(request)
        return await web_page.handle(request)

    try:
        context = await listening_context(store, certificates)
        async with on_port(handle, port, context, address), events.streaming():
            yield services
    finally:
        await close_all(daemon, nodes)


def proxy_services(store: Store, authentication: Authentication, realms: Sequence[Realm]) -> Services:
    """Returns the services of the methods that are not ``protected``. pveproxy runs these methods itself."""
    services = Services()
    services.add(Authentication, authentication)
    services.add(Realms, Realms([*realms, PveRealm(store)], lambda name: None))  # pvedaemon asks the others
    add_file_checks(services, store)

    def provide(kind: type[Any]) -> None:
        match kind.__name__:  # by name, so that only the methods that need a service import it
            case "ResourceRows" | "Prospects":
                services.add(kind, kind(store))
            case "DefaultsFile":
                services.add(kind, kind())
            case "Collector":
                from kvorum.ha.outlook.prospects import Prospects
                from kvorum.monitoring.verdict.verdict_reader import Verdicts

                services.add(kind, kind(store, Verdicts(store, services.get(Prospects)), asks_corosync=False))

    services.providers.append(provide)
    return services


async def listening_context(store: Store, certificates: Certificates) -> ssl.SSLContext:
    """Returns the TLS context as soon as this node has a certificate.

    Raises ``KvorumError`` if there is none after ``CERTIFICATE_TIMEOUT_S``.
    """

    def context() -> ssl.SSLContext | None:
        try:
            return certificates.listener()
        except KvorumError as error:
            log.info("waiting: %s", error)
            return None

    try:
        return await until(
            context, on=[store.on_files(f"nodes/{store.node}/")], within_s=CERTIFICATE_TIMEOUT_S
        )
    except TimeoutError:
        return certificates.listener()


if __name__ == "__main__":
    main("pveproxy", running)
