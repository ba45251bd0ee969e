"""Runs the configuration store inside ``kvorum serve``, for a single node without Corosync.

The store keeps its data in SQLite, and listens on the same socket as a separate store daemon would.
"""

from __future__ import annotations

import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from kvorum.core.paths import Paths
from kvorum.store import Store, StoreClient
from kvorum.store.daemon import running_store


@asynccontextmanager
async def own_store(paths: Paths) -> AsyncIterator[Store]:
    """Run the node's own store while the context is open.

    Raises ``KvorumError`` if another process is using the store.
    """
    node = socket.gethostname().partition(".")[0]
    async with (
        running_store(paths, node=node, fuse=False, corosync=False),
        StoreClient(paths.store_socket) as store,
    ):
        yield store
