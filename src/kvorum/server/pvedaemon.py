"""pvedaemon: accepts API calls on a Unix socket, and runs the methods and their tasks as root.

It is started as ``python -m kvorum.server.pvedaemon``. Other programs can embed it through the context
manager ``running``.
"""

from __future__ import annotations

import logging
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager

import kvorum.core.lean_aiohttp  # noqa: F401
from kvorum.api.access import (
    AccessAuthority,
    Authentication,
    PamRealm,
    Realm,
)
from kvorum.api.declaration import Services
from kvorum.api.tasks import TaskRunner
from kvorum.cluster.join.create_join import node_files_at_start
from kvorum.core.errors import NoQuorum, OutcomeUnknown
from kvorum.core.paths import Paths
from kvorum.server.api import Api
from kvorum.server.build import build
from kvorum.server.certificates import Certificates
from kvorum.server.credentials import command_identity
from kvorum.server.daemon import main
from kvorum.server.events import Events
from kvorum.server.forward import PORT, NodeForwarder
from kvorum.server.listen import on_unix_socket
from kvorum.server.machine import this_machine
from kvorum.server.peers import HttpsPeers
from kvorum.store import Store

log = logging.getLogger(__name__)


@asynccontextmanager
async def running(
    store: Store, paths: Paths, realms: Sequence[Realm] | None = None, port: int = PORT
) -> AsyncIterator[Services]:
    """Run pvedaemon while the context is open: start the services of all packages, and serve its socket.

    ``port`` is the API port of the other nodes. When the context exits, tasks are cancelled and get time to
    clean up. VMs continue to run.
    """
    certificates = Certificates(store)
    nodes = NodeForwarder(store, certificates.client, port)
    try:
        await _ensure_files(store, paths)
        async with this_machine(store.node, paths, realms or [PamRealm()]) as machine:
            daemon = build(
                store, paths, machine, lambda signer: HttpsPeers(store, signer, nodes, certificates)
            )
            services = daemon.services
            events = Events(store, services.get(AccessAuthority), services)
            api = Api(
                daemon.router, store, daemon.caller, services.get(Authentication), nodes,
                trusted=command_identity, events=events, follow=services.get(TaskRunner).follow,
            )  # fmt: skip
            async with daemon.running(), on_unix_socket(api.handle, paths.daemon_socket), events.streaming():
                yield services
    finally:
        await nodes.close()


async def _ensure_files(store: Store, paths: Paths) -> None:
    """Create this node's keys and certificates. Without quorum, continue with the existing ones."""
    try:
        await node_files_at_start(store, paths)
    except (NoQuorum, OutcomeUnknown) as error:
        log.warning("can't create or renew the files of this node now: %s", error)


if __name__ == "__main__":
    main("pvedaemon", running)
