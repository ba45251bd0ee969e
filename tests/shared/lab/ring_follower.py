"""Runs the store on one node of a Corosync ring, and applies each change of the store's corosync.conf.

On a real node, pve-cluster and pvedaemon do this. Run the script inside the node's namespaces:

    python ring_follower.py NAME ROOT [PEER=ROOT …]

It prints ``ready`` after start-up, and ``restart`` where systemd would restart Corosync. It reads a peer's
corosync.conf directly from the peer's file.
"""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Mapping
from pathlib import Path

from kvorum.api.declaration import Peers
from kvorum.cluster.config.sync import CorosyncConfiguration
from kvorum.cluster.join.create_join import cluster_on
from kvorum.core.errors import Unreachable
from kvorum.core.paths import Paths
from kvorum.server.cluster_files import CLUSTER_FILES
from kvorum.store import StoreClient
from kvorum.store.daemon import running_store


class FilePeers(Peers):
    """Returns a peer's local corosync.conf, as its pvedaemon would."""

    def __init__(self, roots: Mapping[str, Path]) -> None:
        self._roots = roots

    async def call(
        self, node: str, verb: str, path: str, parameters: Mapping[str, object] | None = None, *,
        timeout: float = 10.0,
    ) -> object:  # fmt: skip
        if node not in self._roots:
            raise Unreachable(f"can't reach node '{node}'")
        return (self._roots[node] / "corosync" / "corosync.conf").read_text()


async def main(name: str, root: Path, peers: Mapping[str, Path]) -> None:
    paths = Paths.under(root)
    async with (
        running_store(paths, node=name, fuse=True, corosync=True),
        StoreClient(paths.store_socket) as store,
    ):
        cluster = cluster_on(store, paths, CLUSTER_FILES, lambda: None)

        async def restart() -> None:
            print("restart", flush=True)

        cluster.host.restart_corosync = restart  # type: ignore[method-assign]  # no systemd here
        print("ready", flush=True)
        await CorosyncConfiguration.of(cluster, FilePeers(peers), _log).follow()


def _log(message: str) -> None:
    print(f"note {message}", flush=True)


if __name__ == "__main__":
    others = dict(pair.split("=") for pair in sys.argv[3:])
    asyncio.run(main(sys.argv[1], Path(sys.argv[2]), {n: Path(r) for n, r in others.items()}))
