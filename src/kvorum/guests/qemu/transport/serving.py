"""Serves a replica's volumes to the source node by NBD, and takes snapshots of the open volumes."""

from __future__ import annotations

import contextlib
import socket
from abc import ABC, abstractmethod
from collections.abc import Collection, Mapping, Sequence
from pathlib import Path

import msgspec

from kvorum.core import durable, transfer_ports
from kvorum.core.guest_errors import QmpError
from kvorum.core.keep.permit import Permit
from kvorum.guests.qemu import secret
from kvorum.guests.qemu.host_resources import PlainHostResources
from kvorum.guests.qemu.qmp import Monitor
from kvorum.storage.blocks import storage_daemon

RECEIVE_BYTES = 4 << 20
"""The size of the NBD server's receive buffer.

A large buffer lets another node keep sending disk data while this node is busy.
"""
_RCVBUFFORCE = 33
"""``SO_RCVBUFFORCE``, which Python does not define. It lets root exceed the system's buffer limit."""

Nodes = Mapping[str, Mapping[str, object]]
"""The disks to serve. Maps each disk's key to the options of its QEMU block node."""


class Endpoint(msgspec.Struct, frozen=True, kw_only=True):
    """The address of an NBD server for a replica's volumes. Each export is named after its disk's key."""

    address: str
    port: int
    key: str
    """The pre-shared key for TLS. Empty if the cluster's transport type for replication is ``insecure``."""
    disks: tuple[str, ...] = ()
    synced: tuple[str, ...] = ()
    """The disks that the source node need not flush, such as ``scsi0``.

    The target node flushes these disks itself when it takes its snapshot.
    """


class OpenVolumes(ABC):
    """Takes and deletes snapshots of volumes that another process has open for writing.

    That process does the work, because it alone is allowed to change the snapshots.
    """

    keys: frozenset[str]
    """The keys of the disks that are open."""

    @abstractmethod
    async def snapshot(self, keys: Collection[str], name: str) -> None:
        """Make a snapshot of these disks."""

    @abstractmethod
    async def delete_snapshot(self, volumes: Mapping[str, str], name: str, permit: Permit) -> None:
        """Delete the snapshot ``name`` of some volumes, which are given by key."""


class Served(OpenVolumes):
    """The volumes that a qemu-storage-daemon serves to the source node of a replication job.

    This class takes snapshots of the volumes by QMP.
    """

    def __init__(self, job: str, endpoint: Endpoint, control: socket.socket) -> None:
        """Use ``control``, a socket that is connected to the storage daemon's monitor."""
        self.keys = frozenset(endpoint.synced)
        self.endpoint = endpoint
        self._job = job
        self._control = control
        self._monitor: Monitor | None = None

    async def is_alive(self) -> bool:
        """Returns whether the volumes are still served."""
        try:
            return not (await self._connected()).closed.is_set()
        except QmpError:
            return False

    async def snapshot(self, keys: Collection[str], name: str) -> None:
        await self._execute(storage_daemon.take_snapshot(keys, name))

    async def delete_snapshot(self, volumes: Mapping[str, str], name: str, permit: Permit) -> None:
        await self._execute(storage_daemon.delete_snapshot(volumes, name, permit))

    async def close(self) -> None:
        """Close the QMP connection to the storage daemon."""
        if self._monitor is not None:
            await self._monitor.close()

    async def _connected(self) -> Monitor:
        """Returns the QMP session. Raises ``QmpError`` if the storage daemon has ended or doesn't answer."""
        if self._monitor is None:
            self._monitor = await Monitor.connect(f"replication job {self._job}", self._control)
        return self._monitor

    async def _execute(self, commands: Sequence[storage_daemon.Command]) -> None:
        monitor = await self._connected()
        for command, arguments in commands:
            await monitor.execute(command, arguments, deadline_s=storage_daemon.SNAPSHOT_S)


async def serve_locally(stack: contextlib.AsyncExitStack, path: Path, nodes: Nodes) -> None:
    """Serve disks by NBD on a local Unix socket, for this process to read, until ``stack`` is closed."""
    server = stack.enter_context(storage_daemon.listening(path))
    await stack.enter_async_context(storage_daemon.serving(server, nodes))


async def serve_for_writing(
    stack: contextlib.AsyncExitStack,
    job: str,
    address: str,
    nodes: Nodes,
    *,
    tls: Path | None,
    synced: Collection[str],
) -> Served:
    """Serve disks like ``serve``, with a QMP connection for taking their snapshots."""
    control, daemon_end = socket.socketpair()
    stack.enter_context(control)
    with daemon_end:
        endpoint = await serve(stack, address, nodes, tls=tls, control=daemon_end, synced=synced)
    served = Served(job, endpoint, control)
    stack.push_async_callback(served.close)
    return served


async def serve(
    stack: contextlib.AsyncExitStack,
    address: str,
    nodes: Nodes,
    *,
    tls: Path | None,
    control: socket.socket | None = None,
    synced: Collection[str] = (),
) -> Endpoint:
    """Serve disks to another node over NBD, until ``stack`` is closed. The server is a qemu-storage-daemon.

    - ``tls`` is the directory for the TLS key. ``None`` turns TLS off.
    - ``control`` is a socket on which the server accepts QMP commands.
    - ``synced`` lists the disks that this node flushes itself. The other node need not flush them.
    """
    server = stack.enter_context(transfer_ports.listen(address))
    with contextlib.suppress(PermissionError):
        server.setsockopt(socket.SOL_SOCKET, _RCVBUFFORCE, RECEIVE_BYTES)
    endpoint = Endpoint(
        address=address, port=int(server.getsockname()[1]), key=secret.new_key() if tls else "",
        disks=tuple(nodes), synced=tuple(synced),
    )  # fmt: skip
    objects, credentials = [], ""
    if tls is not None:
        await durable.in_thread(secret.write, tls, PlainHostResources(), 0, endpoint.key)
        stack.callback(secret.remove, tls)
        objects, credentials = [secret.option(tls, "server")], "tls"
    serving = storage_daemon.serving(server, nodes, objects=objects, credentials=credentials, control=control)
    await stack.enter_async_context(serving)
    return endpoint
