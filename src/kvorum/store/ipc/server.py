"""Serves the store on a Unix socket, and sends every change to the clients in order.

A client's user is taken from SO_PEERCRED. Root and this daemon's own user may read and change everything.
Members of the group www-data may only read files. They can't see the ``priv`` directories or the TLS keys of
other nodes.

A client that reads too slowly is disconnected. It can reconnect and resume.
"""

from __future__ import annotations

import asyncio
import contextlib
import grp
import logging
import os
import socket
import struct
from collections import deque
from collections.abc import AsyncIterator, Iterator
from pathlib import Path

import msgspec

from kvorum.core.background import start_task
from kvorum.core.errors import KvorumError
from kvorum.core.reconciler import running
from kvorum.store.api import File
from kvorum.store.disk.revisions import read_history, read_revisions
from kvorum.store.fuse.corosync_conf import RUNNING_VERSION_KEY
from kvorum.store.group.membership import MembershipSource
from kvorum.store.ipc import messages as stream
from kvorum.store.ipc.kept_values import KeptValues
from kvorum.store.names import is_hidden
from kvorum.store.protocol.events import Changed, DiskSynced, LeaseTaken, Published, StatusChanged
from kvorum.store.replica_driver import ListenerEvent, ReplicaDriver
from kvorum.store.viewers import SIGN

log = logging.getLogger(__name__)

_BACKLOG = 2048
_BACKLOG_BYTES = 1 << 20
_MAX_UNSENT_BYTES = 192 << 20
_MAX_REQUESTS = 256

_GATHER_SECONDS = 0.005
"""The minimum time between two deliveries of changes to the clients. Changes that arrive during this time are
sent together.
"""

_DISK_WAIT_SECONDS = 0.05
"""How long to wait for a change to reach this node's disk. After that, the clients get the change anyway."""

_UNSUPPORTED_TEXT = (
    "pve-cluster on this node is older than the program that uses it and does not support this request; "
    "nothing was changed. Run: systemctl restart pve-cluster"
)

type _Request = stream.Transact | stream.Adopt | stream.ReadHistory | stream.ReadRevisions | stream.Hold


class _Client:
    def __init__(self, writer: asyncio.StreamWriter, trusted: bool) -> None:
        self.writer = writer
        self.trusted = trusted
        """Whether the client may read ``priv`` and change things."""
        self.ready = False
        self.queued: list[bytes] = []
        """Encoded changes that have not been sent yet. They go out ahead of the next message."""
        self.requests: set[asyncio.Task[None]] = set()

    def send(self, data: bytes = b"") -> None:
        if self.queued:
            data, self.queued = b"".join((*self.queued, data)), []
        if self.writer.transport.get_write_buffer_size() > _MAX_UNSENT_BYTES:
            log.warning("closing the connection to a local client of the store, because it reads too slowly")
            self.writer.transport.abort()
        else:
            self.writer.write(data)


class Server:
    """Serves the store's socket while the context manager ``running`` is open."""

    def __init__(self, driver: ReplicaDriver, membership: MembershipSource, path: Path) -> None:
        self._driver = driver
        self._membership = membership
        self._path = path
        self._clients: set[_Client] = set()
        self._backlog: deque[tuple[bytes, stream.Changes]] = deque()
        """The latest changes, for clients that reconnect.

        Each item is a pair: the tree's checksum before the change, and the change.
        """
        self._backlog_bytes = 0
        self._mark = driver.root
        self._loop = asyncio.get_running_loop()
        self._send_timer: asyncio.TimerHandle | None = None
        """The timer that delays sending the queued changes. It is used for two waits in turn: first for more
        changes (``_GATHER_SECONDS``), then for the disk (at most ``_DISK_WAIT_SECONDS``).
        """
        self._gather_over = False
        self._sent_at = float("-inf")
        """When changes were last sent to the clients, by the event loop's clock."""
        self._on_disk = False
        """Whether the queued changes are on disk."""
        self._holders: dict[str, str] = {}
        self._kept = KeptValues(driver)
        self._next_viewer_at = 0.0

    @contextlib.asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        """Listen on the socket while the context is open. Closes all connections at the end."""
        self._path.parent.mkdir(parents=True, exist_ok=True)
        self._path.unlink(missing_ok=True)
        server = await asyncio.start_unix_server(self._serve, self._path, limit=1 << 20)
        self._path.chmod(0o660)
        with contextlib.suppress(KeyError, PermissionError):
            os.chown(self._path, -1, grp.getgrnam("www-data").gr_gid)
        unsubscribe = self._driver.listen(self._on_event)
        try:
            async with running(self._kept.reconciler):
                yield
        finally:
            unsubscribe()
            server.close()
            self._send_queued()
            for client in list(self._clients):
                client.writer.transport.abort()
            self._path.unlink(missing_ok=True)

    def refresh(self) -> None:
        """Recompute the membership, and send it to the clients if it has changed.

        Call this after a change to the store's status on this node, to Corosync's votes or to corosync.conf.
        """
        if self._membership.update(self._driver.status):
            self._driver.values.forget_others(self._membership.current.nodes)
            self._kept.repeat_soon()
            self._broadcast(stream.Members(self._membership.current))
            for member in self._membership.current.members:
                if member.name == self._driver.node:
                    self._driver.listen_at(member.address)

    # Sending

    def _on_event(self, event: ListenerEvent) -> None:
        match event:
            case Changed(version, changes, root):
                message = stream.Changes(version, root, changes)
                self._add_to_backlog(message)
                self._queue_change(message)
            case DiskSynced():
                self._on_disk = True
                if self._gather_over:
                    self._send_queued()
            case StatusChanged():
                self.refresh()
                self._broadcast_holders()
            case LeaseTaken():
                self._broadcast_holders()
            case Published(node, key, value, ttl):
                if key == RUNNING_VERSION_KEY and node == self._driver.node:
                    self.refresh()  # an offline node may have been removed from corosync.conf
                self._broadcast(stream.Value(node, key, value, ttl))

    def _broadcast_holders(self) -> None:
        """Send the owners of all leases to the clients if an owner has changed. A renewal sends nothing."""
        owners = {lease.name: lease.owner for lease in self._driver.leases()}
        if owners != self._holders:
            self._holders = owners
            self._broadcast(stream.Holders(owners))

    def _add_to_backlog(self, message: stream.Changes) -> None:
        self._backlog.append((self._mark, message))
        self._mark = message.checksum
        self._backlog_bytes += _size(message)
        while len(self._backlog) > _BACKLOG or self._backlog_bytes > _BACKLOG_BYTES:
            self._backlog_bytes -= _size(self._backlog.popleft()[1])

    def _queue_change(self, message: stream.Changes) -> None:
        """Queue a change, to be sent to the clients once it is on this node's disk.

        A client always receives its own change no later than the reply to its request.
        """
        for client, data in self._frames_for_clients(message):
            client.queued.append(data)
        self._on_disk = False
        if self._send_timer is None:
            elapsed_s = self._loop.time() - self._sent_at
            # Send rapid changes in one batch. Waking the clients takes CPU time away from the next writes.
            if elapsed_s < _GATHER_SECONDS:
                self._send_timer = self._loop.call_later(_GATHER_SECONDS - elapsed_s, self._gather_ended)
            else:
                self._gather_ended()

    def _gather_ended(self) -> None:
        self._gather_over = True
        if self._on_disk:
            self._send_queued()
        else:
            self._send_timer = self._loop.call_later(_DISK_WAIT_SECONDS, self._send_queued)

    def _send_queued(self) -> None:
        if self._send_timer is not None:
            self._send_timer.cancel()
            self._send_timer, self._gather_over = None, False
            self._sent_at = self._loop.time()
            for client in list(self._clients):
                if client.queued:
                    client.send()

    def _broadcast(self, message: stream.ServerMessage) -> None:
        for client, data in self._frames_for_clients(message):
            client.send(data)

    def _frames_for_clients(self, message: stream.ServerMessage) -> Iterator[tuple[_Client, bytes]]:
        full_frame: bytes | None = None
        public_frame: bytes | None = None
        for client in self._clients:
            if not client.ready:
                continue
            if client.trusted:
                full_frame = full_frame or stream.frame(message)
                yield client, full_frame
            else:
                public_frame = public_frame or stream.frame(_without_hidden(message, self._driver.node))
                yield client, public_frame

    def _greet(self, client: _Client, mark: bytes) -> None:
        driver = self._driver
        messages: list[stream.ServerMessage] = [stream.Welcome(driver.node, driver.version, driver.root)]
        if mark != driver.root:
            start = next(
                (i for i in range(len(self._backlog) - 1, -1, -1) if self._backlog[i][0] == mark), None
            )
            if start is None:
                messages += self._snapshot()
            else:
                messages += [self._backlog[i][1] for i in range(start, len(self._backlog))]
        messages.append(stream.Holders(self._holders))
        messages += [
            stream.Value(node, key, value, ttl)
            for (node, key), (value, ttl) in driver.values.current().items()
        ]
        messages.append(stream.Members(self._membership.current))  # last, as it marks the client connected
        for message in messages:
            client.send(
                stream.frame(message if client.trusted else _without_hidden(message, self._driver.node))
            )
        client.ready = True

    def _snapshot(self) -> list[stream.ServerMessage]:
        driver = self._driver
        parts: list[stream.ServerMessage] = []
        files: list[File] = []
        size = 0
        for file in driver.tree.files():
            files.append(file)
            size += len(file.data)
            if size > stream.SNAPSHOT_BYTES:
                parts.append(stream.Snapshot(False, driver.version, b"", tuple(files)))
                files, size = [], 0
        directories = tuple(driver.tree.directories())
        parts.append(stream.Snapshot(True, driver.version, driver.root, tuple(files), directories))
        return parts

    # Requests

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        client = _Client(writer, _is_trusted(writer))
        self._clients.add(client)
        try:
            while True:  # own loop: reads a socket
                self._on_message(client, stream.read_client_message(await stream.read_frame(reader)))
        except (asyncio.IncompleteReadError, ConnectionError):
            pass
        except (ValueError, msgspec.MsgspecError) as error:
            log.warning(
                ("closing the connection to a local client of the store, because it sent invalid data: %s"),
                error,
            )
        finally:
            self._clients.discard(client)
            self._kept.drop_all_of(client)
            for task in client.requests:
                task.cancel()
            writer.transport.abort()

    def _on_message(self, client: _Client, message: stream.ClientMessage | stream.Unknown) -> None:
        if isinstance(message, stream.Hello):
            self._greet(client, message.checksum)
            return
        if isinstance(message, stream.Unknown):
            client.send(stream.frame(stream.Reply(message.id, 0, "error", _UNSUPPORTED_TEXT)))
            return
        if not client.trusted and not self._admits_viewer(message):
            action = (
                "read a file's history"
                if isinstance(message, stream.ReadHistory | stream.ReadRevisions)
                else "change the store"
            )
            client.send(stream.frame(stream.Reply(message.id, 0, "error", f"only root may {action}")))
            return
        if isinstance(message, stream.PublishValue):
            # The reply waits a turn, so that a standalone node's client has its value by then.
            self._loop.call_soon(client.send, stream.frame(self._publish(client, message)))
            return
        if len(client.requests) >= _MAX_REQUESTS:
            text = (
                f"{_MAX_REQUESTS} requests of this connection are already waiting; nothing was changed, try "
                "again later"
            )
            client.send(stream.frame(stream.Reply(message.id, 0, "error", text)))
            return
        start_task(self._handle_request(client, message), keep_in=client.requests)

    def _admits_viewer(self, message: stream.ClientMessage) -> bool:
        """pveproxy may say that it has viewers, but too seldom to flood Corosync."""
        is_sign = isinstance(message, stream.PublishValue) and message == stream.PublishValue(
            message.id, *SIGN
        )
        if not is_sign or self._loop.time() < self._next_viewer_at:
            return False
        self._next_viewer_at = self._loop.time() + 1.0
        return True

    def _publish(self, client: _Client, message: stream.PublishValue) -> stream.Reply:
        try:
            self._driver.publish(message.key, message.value, message.ttl)
        except KvorumError as error:
            return stream.Reply(message.id, 0, stream.error_name(error), str(error))
        if message.keep:
            self._kept.add(client, message.key, message.value, message.ttl)
        else:
            self._kept.drop(message.key)
        return stream.Reply(message.id, 0)

    async def _handle_request(self, client: _Client, message: _Request) -> None:
        try:
            version = 0
            match message:
                case stream.ReadHistory(number, path, revision, limit):
                    await self._settle(path)
                    revisions = await asyncio.to_thread(
                        read_history, self._driver.database, path, revision, limit
                    )
                    client.send(stream.frame(stream.History(number, revisions)))
                    return
                case stream.ReadRevisions(number, patterns, below):
                    if not below:
                        await self._settle("/etc/pve")
                    revisions = await asyncio.to_thread(
                        read_revisions, self._driver.database, patterns, below
                    )
                    client.send(stream.frame(stream.History(number, revisions)))
                    return
                case stream.Hold(number, name, owner, seconds):
                    until = await self._driver.claim(name, owner, seconds)
                    client.send(stream.frame(stream.Leased(number, until)))
                    return
                case stream.Transact(_, operations, expect, who, timeout):
                    version = await self._driver.transact(operations, expect, who, timeout)
                case stream.Adopt(_, without_quorum):
                    self._driver.adopt(without_quorum=without_quorum)
            reply = stream.Reply(message.id, version)
        except KvorumError as error:
            reply = stream.Reply(message.id, 0, stream.error_name(error), str(error))
        client.send(stream.frame(reply))

    async def _settle(self, path: str) -> None:
        """Wait until all changes so far are in the database, so that the history is complete.

        Raises ``KvorumError`` if that takes too long. ``path`` is only used in the error message.
        """
        try:
            await self._driver.settle()
        except TimeoutError:
            raise KvorumError(
                f"can't read the history of '{path}', because the newest changes were not written to the "
                f"database '{self._driver.database}' in time; check this node's disk, or ask another node"
            ) from None


def _size(message: stream.Changes) -> int:
    return 64 + sum(len(change.file.data) if change.file else 0 for change in message.changes)


def _without_hidden(message: stream.ServerMessage, node: str) -> stream.ServerMessage:
    """Returns the message without the files and directories that pveproxy on ``node`` must not read."""
    match message:
        case stream.Changes(version, mark, changes):
            return stream.Changes(version, mark, tuple(c for c in changes if not is_hidden(c.path, node)))
        case stream.Snapshot(last, version, mark, files, directories):
            return stream.Snapshot(
                last,
                version,
                mark,
                tuple(file for file in files if not is_hidden(file.path, node)),
                tuple(path for path in directories if not is_hidden(path, node)),
            )
    return message


def _is_trusted(writer: asyncio.StreamWriter) -> bool:
    peer: socket.socket = writer.get_extra_info("socket")
    _pid, uid, _gid = struct.unpack("3i", peer.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12))
    return uid in (0, os.getuid())
