"""Opens a replica's volumes for the target's side of a comparison."""

from __future__ import annotations

import contextlib
from collections.abc import Mapping
from functools import partial
from pathlib import Path

from kvorum.core import durable
from kvorum.core.ids import VolumeId
from kvorum.guests.operations.point_in_time.points import allocation
from kvorum.guests.qemu import sync_nodes as session_nodes
from kvorum.guests.qemu.transport.remote import connect_nbd
from kvorum.guests.qemu.transport.serving import Endpoint, serve_locally
from kvorum.replication.records.replica import Replica
from kvorum.replication.transfer.comparison import LocalSide
from kvorum.replication.transfer.replicas import ReplicationError
from kvorum.storage import Source, Storages
from kvorum.storage.blocks import storage_daemon
from kvorum.storage.blocks.nbd import NbdClient
from kvorum.storage.images.protocol import has_file

READ_BYTES = 256 << 10
"""No guest depends on the storage daemons of a comparison, so their answers may be large."""


class Reading:
    """The disks of one replica that are open for reading, until ``stack`` is closed."""

    def __init__(self, stack: contextlib.AsyncExitStack, storages: Storages, socket: Path) -> None:
        self._stack, self._storages, self._socket = stack, storages, socket
        self._sides: dict[str, LocalSide] = {}
        self._sources: Mapping[str, Source] = {}
        self._is_point = False

    async def serve(self, sources: Mapping[str, Source], *, is_point: bool = False) -> None:
        """Serve the volumes that no session has open, or the disks of a restore point."""
        self._sources, self._is_point = sources, is_point
        if nodes := {key: storage_daemon.node(source) for key, source in sources.items()}:
            await serve_locally(self._stack, self._socket, nodes)

    async def side(self, replica: Replica, key: str, session: session_nodes.Endpoint | None) -> LocalSide:
        """Returns a disk. One that is in sync is read through its session. Raises ``KvorumError``."""
        if key in self._sides:
            return self._sides[key]
        if key in self._sources:
            connect = partial(NbdClient, self._socket, key, read_bytes=READ_BYTES)
        elif session is not None and key in session.disks:
            server = Endpoint(address=session.address, port=session.port, key=session.key)
            connection = connect_nbd(
                server, self._socket.parent, f"{replica.job}-{key}", [key], read_only=True,
                export=partial(session_nodes.export_name, session.session),
            )  # fmt: skip
            connect = partial(NbdClient, await self._stack.enter_async_context(connection), key)
        else:
            raise ReplicationError(f"the replica of job {replica.job} has no disk '{key}'")
        allocated = None
        if not self._is_point:
            allocated = await allocation(self._storages, VolumeId.parse(replica.volumes[key][0]))
        return self._sides.setdefault(key, LocalSide(connect, allocated))

    async def flush(self) -> None:
        """Sync the volumes, so that no draft relies on what a killed writer has left in the cache."""
        for path in (each.path for each in self._sources.values() if has_file(each.path)):
            try:
                await durable.in_thread(durable.sync_file, path)
            except OSError as error:
                raise ReplicationError(f"'{path}' can't be written to disk: {error.strerror}") from error
