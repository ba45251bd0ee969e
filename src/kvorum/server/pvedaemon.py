"""pvedaemon: accepts API calls on a Unix socket, and runs the methods and their tasks as root.

It is started as ``python -m kvorum.server.pvedaemon``. Other programs can embed it through the context
manager ``running``.
"""

from __future__ import annotations

import logging
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from functools import partial

from kvorum.access import (
    AccessAuthority,
    AuditLog,
    Authentication,
    Keys,
    PamRealm,
    Providers,
    PveRealm,
    Realm,
    Realms,
    SecondFactor,
    Throttle,
    find_realm,
)
from kvorum.cluster.node_files import ensure_node_files
from kvorum.core.errors import NoQuorum, OutcomeUnknown
from kvorum.core.paths import Paths
from kvorum.interface import Authority, Caller, Peers, Router, Services, Work
from kvorum.node.resource_rows import ResourceRows
from kvorum.server import packages
from kvorum.server.api import Api
from kvorum.server.certificates import Certificates
from kvorum.server.credentials import command_identity
from kvorum.server.daemon import main
from kvorum.server.events import Events
from kvorum.server.forward import PORT, NodeForwarder
from kvorum.server.listen import on_unix_socket
from kvorum.server.peers import NodePeers
from kvorum.store import Store
from kvorum.tasks import TaskRunner
from kvorum.tasks.follow import Follower

log = logging.getLogger(__name__)


@asynccontextmanager
async def running(
    store: Store, paths: Paths, realms: Sequence[Realm] | None = None, port: int = PORT
) -> AsyncIterator[Services]:
    """Run pvedaemon while the context is open: start the services of all packages, and serve its socket.

    ``port`` is the API port of the other nodes. When the context exits, tasks are cancelled and get time to
    clean up. VMs continue to run.
    """
    services = Services()
    authority = AccessAuthority(store)
    authentication = Authentication(Keys(store), authority)
    certificates = Certificates(store)
    nodes = NodeForwarder(store, certificates.client, port)
    router = Router(packages.methods())
    tasks = DeferredTasks(services)
    caller = Caller(store, services, authority, tasks, AuditLog(paths.audit_log))
    services.add(Authentication, authentication)
    services.add(Providers, Providers())
    services.add(Realms, Realms([*(realms or [PamRealm()]), PveRealm(store)], partial(find_realm, store)))
    services.add(SecondFactor, SecondFactor(store))
    services.add(AccessAuthority, authority)
    services.add(Throttle, Throttle())
    services.add(Authority, authority)
    services.add(
        Peers,
        NodePeers(store, router, caller, authentication, nodes, certificates),
    )
    rows = ResourceRows(store)
    services.add(ResourceRows, rows)
    events = Events(store, authority, rows)

    def follow(upid: str) -> Follower:
        return services.get(TaskRunner).follow(upid)

    api = Api(
        router, store, caller, authentication, nodes, trusted=command_identity, events=events, follow=follow
    )
    try:
        await _ensure_files(store, paths)
        async with (
            packages.services(services, store, paths),
            on_unix_socket(api.handle, paths.daemon_socket),
            events.streaming(),
        ):
            yield services
    finally:
        await nodes.close()


async def _ensure_files(store: Store, paths: Paths) -> None:
    """Create this node's keys and certificates. Without quorum, continue with the existing ones."""
    try:
        await ensure_node_files(store, paths)
    except (NoQuorum, OutcomeUnknown) as error:
        log.warning("can't create or renew the files of this node now: %s", error)


class DeferredTasks:
    """A stand-in for the task runner, which does not exist yet when the ``Caller`` is created.

    Whenever the ``Caller`` starts a task, the stand-in looks up the real task runner and passes the task on.
    """

    def __init__(self, services: Services) -> None:
        self._services = services

    def start(self, work: Work, user: str) -> str:
        """Start ``work`` as a task of ``user``, and return the task's UPID."""
        return self._services.get(TaskRunner).start(work, user)


if __name__ == "__main__":
    main("pvedaemon", running)
