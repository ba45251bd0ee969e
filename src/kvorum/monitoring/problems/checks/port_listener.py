"""Keeps a test port open, with which the other nodes check that they could migrate guests to this node.

Migrations and replications listen on any free port of a range. Connecting to a closed port of that
range would prove nothing, because a firewall that rejects gives the same answer as a closed port. So each
node of a cluster listens on one such port, and publishes it. The node closes every connection at once, and
reads nothing.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import Mapping

import msgspec

from kvorum.core import lenient, transfer_ports
from kvorum.core.errors import KvorumError
from kvorum.core.reconciler import TICK_S, Reconciler
from kvorum.guests.operations.migration import network
from kvorum.guests.operations.migration.transport import cluster_transport
from kvorum.store import Store

log = logging.getLogger(__name__)

KEY = "test-ports"


class Endpoint(msgspec.Struct, frozen=True):
    """An address at which a node receives migrations, with an open port and the range of possible ports."""

    address: str
    port: int
    first_port: int
    last_port: int


def endpoints(store: Store, node: str) -> list[Endpoint]:
    """Returns the test ports that a node has published."""
    return lenient.from_msgpack(store.published(KEY).get(node, b""), list[Endpoint]) or []


def transfer_networks(store: Store) -> Mapping[str, str]:
    """Maps the cluster's options ``migration`` and ``replication`` to their networks, if they name one."""
    networks = {}
    for option in ("migration", "replication"):
        with contextlib.suppress(KvorumError):  # the watch of edited files reports an invalid option
            networks[option] = cluster_transport(store, option).get("network", "")
    return {option: cidr for option, cidr in networks.items() if cidr}


class _Close(asyncio.Protocol):
    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        transport.close()


class PortListener:
    """Listens on one port at each address at which this node receives migrations and replications."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._servers: dict[str, asyncio.Server] = {}

    async def run(self) -> None:
        """Keep the ports open and published, until cancelled."""
        store = self._store

        def depends_on_addresses() -> object:
            return len(store.membership.members) > 1 and (not self._servers or transfer_networks(store))

        on = [store.watch_membership, store.on_files("datacenter.cfg")]
        try:
            await Reconciler(
                "test ports", self.update, on=on, every_s=TICK_S, while_=depends_on_addresses
            ).run()
        finally:
            self.close()

    async def update(self) -> None:
        """Open and close ports to match the node's addresses, and publish the open ones."""
        wanted = await self._addresses()
        for address in self._servers.keys() - wanted:
            self._servers.pop(address).close()
        for address in wanted - self._servers.keys():
            try:
                sock = transfer_ports.listen(address)
                self._servers[address] = await asyncio.get_running_loop().create_server(_Close, sock=sock)
            except OSError as error:
                log.info("can't open a test port at %s: %s", address, error)
        names = [server.sockets[0].getsockname() for _, server in sorted(self._servers.items())]
        ports = transfer_ports.usable()
        opened = [Endpoint(name[0], name[1], ports[0], ports[-1]) for name in names]
        self._store.keep_published(KEY, msgspec.msgpack.encode(opened) if opened else None)

    def close(self) -> None:
        """Close the ports, and tell the other nodes, which would otherwise report them as blocked."""
        self._store.keep_published(KEY, None)
        while self._servers:
            self._servers.popitem()[1].close()

    async def _addresses(self) -> set[str]:
        membership = self._store.membership
        if len(membership.members) < 2:
            return set()
        networks = transfer_networks(self._store)
        addresses = set() if "migration" in networks else {membership.address_of(self._store.node)}
        own = await asyncio.to_thread(network.own_addresses) if networks else []
        return (addresses | {a for cidr in networks.values() for a in network.within(cidr, own)[:1]}) - {""}
