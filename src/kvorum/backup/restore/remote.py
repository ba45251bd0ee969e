"""Reads a backup that lies on another node. That node exports it over NBD with TLS, as for a replica.

    backup = await archives.find(ctx, options)  # None if this node can read the backup
    async with backup.served() as file:
        await client.extract(Extract(archive=str(backup), source=file, disks=disks), on_report)

Of a backup in a repository, that node exports the disks instead. The data is streamed, so it takes no space
on the restoring node. An export ends when its reader stops renewing it, so a dead reader leaves nothing.
"""

from __future__ import annotations

import asyncio
import contextlib
import secrets
import tempfile
from collections.abc import AsyncIterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

import msgspec

from kvorum.api.declaration import Context, Peers, on_behalf_of
from kvorum.backup.damage import note_damage
from kvorum.backup.errors import BackupError, DamagedSource
from kvorum.backup.worker import client
from kvorum.backup.worker.jobs import SUMS_EXPORT, Content, Exported, Notice, Serve
from kvorum.core import clock
from kvorum.core.background import cancelled_on_exit
from kvorum.core.error_codes import ErrorCode
from kvorum.core.errors import KvorumError, ParameterError, check_node
from kvorum.core.ids import VolumeId
from kvorum.core.reconciler import Reconciler, running
from kvorum.guests.operations.migration import network
from kvorum.guests.operations.migration.transport import transport
from kvorum.guests.operations.restoring import RestoreOptions
from kvorum.guests.qemu.transport.file import EXPORT, ServedFile
from kvorum.guests.qemu.transport.remote import connect_nbd
from kvorum.guests.qemu.transport.serving import Endpoint, serve
from kvorum.storage import Source, Storages
from kvorum.storage.blocks import storage_daemon
from kvorum.storage.kinds.restic.repository import Snapshot
from kvorum.store import Store

PATH = "/kvorum/nodes/{node}/backup-exports"
LEASE_S = 120.0
"""How long an export lasts after its last renewal."""
_ANSWER_S = 100.0
CACHED_PIECES = 64
"""A file system is read in no order, so the worker keeps more pieces than for a VM."""


class Examined(msgspec.Struct, frozen=True, kw_only=True):
    """What a node has read from one of its backups. Nodes exchange it, so fields may only be added."""

    content: Content
    """A container's archive has no ``devices``, and ``configs`` has its saved texts."""
    identity: str
    """The result of ``identity_of_backup``."""
    has_pieces: bool = False
    """Whether the backup is in a repository, so that the node exports its disks instead of a file."""


@dataclass(frozen=True, slots=True)
class RemoteArchive:
    """A backup on another node, which the caller may read."""

    node: str
    name: str
    examined: Examined
    request: Mapping[str, object]
    """The parameters that name the backup and the caller."""
    peers: Peers
    folder: Path

    def __str__(self) -> str:
        return f"{self.name} on node {self.node}"

    @contextlib.asynccontextmanager
    async def served(self) -> AsyncIterator[ServedFile]:
        """Have the other node export the file while the context is open. Raises ``KvorumError``."""
        async with self._connected([EXPORT]) as socket:
            yield ServedFile(socket=str(socket), size_bytes=self.examined.content.file_bytes)

    @contextlib.asynccontextmanager
    async def served_disks(self) -> AsyncIterator[Exported]:
        """Like ``served``, for a backup that ``has_pieces``."""
        devices = self.examined.content.devices
        async with self._connected([*devices, SUMS_EXPORT]) as socket:
            yield Exported(name=str(self), socket=str(socket), devices=devices)

    @contextlib.asynccontextmanager
    async def _connected(self, exports: Sequence[str]) -> AsyncIterator[Path]:
        id = secrets.token_hex(6)
        path = f"{PATH.format(node=self.node)}/{id}"

        async def renew() -> None:
            with contextlib.suppress(KvorumError):  # the reader notices an export that has ended
                await self.peers.call(self.node, "POST", f"{path}/renew")

        try:
            answer = await self.peers.call(self.node, "POST", path, self.request, timeout=_ANSWER_S)
            endpoint = msgspec.convert(answer, Endpoint)
            async with (
                running(Reconciler("export of a backup", renew, every_s=LEASE_S / 6)),
                connect_nbd(endpoint, self.folder, id, exports, read_only=True) as socket,
            ):
                yield socket
        finally:
            with contextlib.suppress(KvorumError):  # then the lease ends the export
                await self.peers.call(self.node, "DELETE", path)


class RemoteArchives:
    """Finds backups on other nodes."""

    def __init__(self, peers: Peers, folder: Path) -> None:
        """``folder`` gets the sockets and the keys of the connections."""
        self._peers, self._folder = peers, folder

    async def find(self, ctx: Context, options: RestoreOptions) -> RemoteArchive | None:
        """Returns the backup of a restore, or ``None`` if this node can read it by itself.

        The backup's node checks the caller's rights. Raises ``KvorumError``.
        """
        node, membership = options.archive_node, ctx.store.membership
        if node in ("", ctx.store.node):
            return None
        check_node(node, membership.nodes, "archive-node")
        if _is_readable_here(ctx, options.archive):
            return None
        if options.live:
            message = f"the backup is on node '{node}'; restore it there, or leave out --live-restore"
            raise ParameterError({"live-restore": message})
        if not membership.is_online(node):
            message = f"node '{node}', which has the backup, is offline; start it, or use another backup"
            raise BackupError(message).because(ErrorCode.NODE_UNREACHABLE, node=node)
        request = {"archive": options.archive, **on_behalf_of(ctx.identity)}
        answer = await self._peers.call(
            node, "GET", PATH.format(node=node), {**request, "vmid": options.vmid}, timeout=_ANSWER_S
        )
        examined = msgspec.convert(answer, Examined, strict=False)
        return RemoteArchive(node, options.archive, examined, request, self._peers, self._folder)


def _is_readable_here(ctx: Context, archive: str) -> bool:
    """Returns whether this node has a backup's storage, and that is shared."""
    return any(
        entry.id == archive.partition(":")[0] and entry.available_on(ctx.store.node) and entry.shared
        for entry in ctx.service(Storages).config().entries
    )


def _damage_in(failures: Sequence[Notice]) -> DamagedSource | None:
    errors = map(client.error_of, failures)
    return next((each for each in errors if isinstance(each, DamagedSource)), None)


@dataclass(frozen=True, slots=True)
class _Export:
    task: asyncio.Task[None]
    renewed: asyncio.Event
    failures: Sequence[Notice]


class Exports:
    """Exports this node's backups to other nodes."""

    def __init__(self, store: Store, storages: Storages, folder: Path) -> None:
        """``folder`` gets the keys of the exports."""
        self._store, self._storages, self._folder = store, storages, folder
        self._exports: dict[str, _Export] = {}

    @property
    def is_in_use(self) -> bool:
        """Whether another node reads a backup."""
        return bool(self._exports)

    @contextlib.asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        """End all exports when the context ends."""
        try:
            yield
        finally:
            await asyncio.gather(*map(self.close, list(self._exports)))

    async def open(self, id: str, backup: Path | Snapshot) -> Endpoint:
        """Export a backup, in the network and with the encryption of migrations. Raises ``KvorumError``."""
        await self.close(id)
        way, stack, renewed = transport(self._store), contextlib.AsyncExitStack(), asyncio.Event()
        failures: Sequence[Notice] = ()
        async with stack:
            if isinstance(backup, Path):
                nodes = {EXPORT: storage_daemon.node(Source(backup, "raw", locking=False))}
            else:
                nodes, failures = await self._serve_disks(backup, stack)
            tls = self._folder / f"{id}.tls" if way["secure"] else None
            address = network.serving_address(self._store, way["network"], "migration", BackupError)
            endpoint = await serve(stack, address, nodes, tls=tls)
            task = asyncio.create_task(self._keep(id, stack.pop_all(), renewed), name=f"export {id}")
        self._exports[id] = _Export(task, renewed, failures)
        await clock.pass_turn()  # a task that is cancelled before its start would not close the server
        return endpoint

    async def _serve_disks(
        self, backup: Snapshot, stack: contextlib.AsyncExitStack
    ) -> tuple[dict[str, dict[str, object]], Sequence[Notice]]:
        """Returns a block node for each export of a backup's worker, and the reads that fail."""
        content = await client.inspect_backup(backup)
        socket = str(Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="kvorum-export-")), "nbd"))
        job = Serve(archive=backup, socket=socket, cached_pieces=CACHED_PIECES)
        failures = await stack.enter_async_context(client.served(job))

        async def note() -> None:
            if (damage := _damage_in(failures)) is not None:
                await note_damage(self._storages, VolumeId.parse(backup.volume), damage)

        stack.push_async_callback(note)
        node = {"driver": "nbd", "server": {"type": "unix", "path": socket}, "read-only": True}
        return {name: {**node, "export": name} for name in (*content.devices, SUMS_EXPORT)}, failures

    def damage(self, id: str) -> DamagedSource | None:
        """Returns the damage that the reader of an export has met."""
        return _damage_in(self._exports[id].failures) if id in self._exports else None

    def renew(self, id: str) -> None:
        """Let an export last for another ``LEASE_S``."""
        if id in self._exports:
            self._exports[id].renewed.set()

    async def close(self, id: str) -> None:
        """End an export, if it still exists."""
        if (export := self._exports.pop(id, None)) is not None:
            async with cancelled_on_exit(export.task):
                pass

    async def _keep(self, id: str, server: contextlib.AsyncExitStack, renewed: asyncio.Event) -> None:
        async with server:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(LEASE_S) as lease:
                    while await renewed.wait():
                        renewed.clear()
                        lease.reschedule(asyncio.get_running_loop().time() + LEASE_S)
        self._exports.pop(id, None)
