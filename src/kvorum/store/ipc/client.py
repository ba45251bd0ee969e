"""Connects to the store's daemon, pve-cluster, and keeps an up-to-date copy of the store in memory."""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import AsyncIterator, Callable, Iterable, Mapping, Sequence
from pathlib import Path
from typing import Self

import msgspec

from kvorum.core.errors import KvorumError, NoQuorum, OutcomeUnknown, Unreachable
from kvorum.core.reconciler import Reconciler
from kvorum.store.api import Change, Expect, File, Membership, Operation, Store, check_value
from kvorum.store.ipc import messages
from kvorum.store.names import check_lease
from kvorum.store.published_values import PublishedValues
from kvorum.store.revision import Revision
from kvorum.store.tree import Tree

log = logging.getLogger(__name__)

_RETRY_MIN, _RETRY_MAX = 0.05, 1.0
_HISTORY_SECONDS = 10.0
_GRACE_SECONDS = 2.0
"""How long the client keeps waiting after a request's deadline, in seconds. The server reports the timeout
itself, and its reply needs time to arrive.
"""


class StoreClient(Store):
    """Mirrors the store through pve-cluster's local socket. Use the client as an async context manager.

    While pve-cluster restarts, reads still work. Writes wait until pve-cluster is back, or until their
    deadline passes.
    """

    def __init__(self, socket: Path) -> None:
        self._socket = socket
        self._node = ""
        self._version = 0
        self._mark = b""
        """The checksum of this client's copy of the store. Empty if the client needs a whole new copy."""
        self._tree = Tree()
        self._membership = Membership(None, (), False, 0, "the store (pve-cluster) has not answered yet")
        self._membership_changed = asyncio.Event()
        self._watchers: dict[asyncio.Queue[Change], str | tuple[str, ...]] = {}
        self._values = PublishedValues()
        self._kept: dict[str, messages.PublishValue] = {}
        self._writer: asyncio.StreamWriter | None = None
        self._connected = asyncio.Event()
        self._snapshot: list[messages.Snapshot] = []
        self._pending_replies: dict[int, asyncio.Future[int]] = {}
        self._histories: dict[int, tuple[Revision, ...]] = {}
        self._lease_ends: dict[int, float] = {}
        self._holders: dict[str, str] = {}
        self._last_request_id = 0
        self._retry_delay_s = _RETRY_MIN
        """Seconds to wait before the next attempt to connect."""
        self._task: asyncio.Task[None] | None = None

    async def start(self, timeout: float = 30.0) -> None:
        """Connect to pve-cluster, and fetch a copy of the store.

        Raises ``Unreachable`` if pve-cluster doesn't answer in time.
        """
        self._task = asyncio.create_task(Reconciler("the store's mirror", self._mirror).run())
        try:
            async with asyncio.timeout(timeout):
                await self._connected.wait()
        except TimeoutError:
            await self.close()
            raise Unreachable(
                f"the store does not answer on '{self._socket}' within {timeout:g} s; see 'systemctl "
                "status pve-cluster'"
            ) from None

    async def close(self) -> None:
        """Close the connection. Changes in progress end with ``OutcomeUnknown``."""
        task, self._task = self._task, None
        if task is not None:
            task.cancel()
            with contextlib.suppress(asyncio.CancelledError):
                await task

    async def __aenter__(self) -> Self:
        await self.start()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    @property
    def connected(self) -> bool:
        """Whether this client is connected to pve-cluster. Reads work even without a connection."""
        return self._connected.is_set()

    @property
    def node(self) -> str:
        return self._node

    @property
    def version(self) -> int:
        return self._version

    @property
    def membership(self) -> Membership:
        return self._membership

    def read(self, path: str) -> File | None:
        return self._tree.read(path)

    def names(self, path: str) -> tuple[str, ...]:
        return self._tree.names(path)

    def is_directory(self, path: str) -> bool:
        """Returns whether ``path`` is a directory."""
        return self._tree.is_directory(path)

    def guests(self) -> Mapping[str, str]:
        return self._tree.guests()

    async def transact(
        self,
        operations: Sequence[Operation],
        expect: Sequence[Expect] = (),
        *,
        who: str = "",
        timeout: float = 20.0,
    ) -> int:
        loop = asyncio.get_running_loop()
        deadline = loop.time() + timeout
        writer = await self._wait_connected(timeout)
        self._last_request_id += 1
        remaining_s = max(0.1, deadline - loop.time())
        preconditions = tuple(self._with_digest(precondition) for precondition in expect)
        message = messages.Transact(self._last_request_id, tuple(operations), preconditions, who, remaining_s)
        return await self._request(writer, message, remaining_s + _GRACE_SECONDS)

    def _with_digest(self, expect: Expect) -> Expect:
        """Returns the precondition with the file's digest added, so that the content is checked too.

        The digest comes from this client's copy of the file. The precondition is returned unchanged if it
        already has a digest, or if the client lacks the expected version of the file.
        """
        if expect.digest:
            return expect
        file = self._tree.read(expect.path)
        return Expect.of(file) if file is not None and file.version == expect.version else expect

    async def publish(self, key: str, value: bytes, ttl: float = 30.0) -> None:
        self._kept.pop(key, None)
        writer = await self._wait_connected(_GRACE_SECONDS)
        self._last_request_id += 1
        await self._request(
            writer, messages.PublishValue(self._last_request_id, key, value, ttl), _GRACE_SECONDS
        )

    def keep_published(self, key: str, value: bytes | None, ttl: float = 30.0) -> None:
        check_value(key, value or b"")
        message = messages.PublishValue(
            0, key, value or b"", 0.0 if value is None else ttl, value is not None
        )
        if self._kept.get(key) != message:
            self._kept[key] = message
            if self._writer is not None and not self._writer.is_closing():
                self._writer.write(messages.frame(message))

    def watch_published(self, key: str) -> AsyncIterator[None]:
        return self._values.watch(key)

    async def hold(self, name: str, owner: str, seconds: float) -> float:
        check_lease(name, owner, seconds)
        return await self._claim(name, owner, seconds)

    async def release_lease(self, name: str, owner: str) -> None:
        if self._holders.get(name) == owner:
            await self._claim(name, owner, 0.0)

    def holder(self, name: str) -> str | None:
        return self._holders.get(name)

    async def _claim(self, name: str, owner: str, seconds: float) -> float:
        writer = await self._wait_connected(_GRACE_SECONDS)
        self._last_request_id += 1
        number = self._last_request_id
        await self._request(writer, messages.Hold(number, name, owner, seconds), max(seconds, _GRACE_SECONDS))
        return self._lease_ends.pop(number)

    async def adopt(self, *, without_quorum: bool = False) -> None:
        """Declare the missing nodes lost (``pvecm adopt``)."""
        writer = await self._wait_connected(_GRACE_SECONDS)
        self._last_request_id += 1
        await self._request(writer, messages.Adopt(self._last_request_id, without_quorum), _GRACE_SECONDS)

    async def history(self, path: str, limit: int = 100) -> tuple[Revision, ...]:
        """Returns the revisions of ``path`` in this node's history, newest first, without their contents.

        Raises ``KvorumError`` if they can't be read, and ``NoQuorum`` if pve-cluster is not running.
        """
        return await self._request_history(lambda id: messages.ReadHistory(id, path, 0, limit))

    async def revision(self, path: str, number: int) -> Revision:
        """Returns one recorded change of ``path``, with the content that the file had before the change.

        Raises ``KvorumError`` if this node has no revision with this ``number``.
        """
        # No revision has the number 0. The server would take it as a request for the list, without contents.
        revisions: tuple[Revision, ...] = ()
        if number:
            revisions = await self._request_history(lambda id: messages.ReadHistory(id, path, number, 1))
        if not revisions:
            raise KvorumError(
                f"the history of '{path}' has no revision {number} on this node: it does not exist"
            )
        return revisions[0]

    async def revisions(self, patterns: Sequence[str], below: int = 0) -> tuple[Revision, ...]:
        return await self._request_history(lambda id: messages.ReadRevisions(id, tuple(patterns), below))

    def published(self, key: str) -> Mapping[str, bytes]:
        return self._values.of(key)

    async def watch(self, prefix: str | tuple[str, ...] = "") -> AsyncIterator[Change]:
        queue: asyncio.Queue[Change] = asyncio.Queue()
        self._watchers[queue] = prefix
        try:
            while True:
                yield await queue.get()
        finally:
            del self._watchers[queue]

    async def watch_membership(self) -> AsyncIterator[Membership]:
        while True:
            changed = self._membership_changed
            yield self._membership
            await changed.wait()

    # Requests

    async def _wait_connected(self, timeout: float) -> asyncio.StreamWriter:
        try:
            async with asyncio.timeout(timeout):
                while self._writer is None or not self._connected.is_set():
                    await self._connected.wait()
                return self._writer
        except TimeoutError:
            raise NoQuorum("the store (pve-cluster) does not answer; nothing was changed") from None

    async def _request_history(
        self, request: Callable[[int], messages.ReadHistory | messages.ReadRevisions]
    ) -> tuple[Revision, ...]:
        writer = await self._wait_connected(_GRACE_SECONDS)
        self._last_request_id += 1
        message = request(self._last_request_id)
        await self._request(writer, message, _HISTORY_SECONDS + _GRACE_SECONDS)
        return self._histories.pop(message.id)

    async def _request(
        self,
        writer: asyncio.StreamWriter,
        message: messages.Transact
        | messages.PublishValue
        | messages.Adopt
        | messages.ReadHistory
        | messages.ReadRevisions
        | messages.Hold,
        timeout: float,
    ) -> int:
        data = messages.frame(message)
        if len(data) > messages.FRAME_BYTES:
            raise KvorumError(
                f"the change has {len(data)} bytes, but the store takes at most {messages.FRAME_BYTES} at "
                "once; nothing was changed, split it into smaller changes"
            )
        future: asyncio.Future[int] = asyncio.get_running_loop().create_future()
        self._pending_replies[message.id] = future
        try:
            writer.write(data)
            async with asyncio.timeout(timeout):
                return await future
        except TimeoutError:
            raise OutcomeUnknown(
                "the store did not answer in time; check whether the change took effect before you try again"
            ) from None
        finally:
            self._pending_replies.pop(message.id, None)

    # The mirror

    async def _mirror(self) -> float:
        """Follow pve-cluster until the connection ends. Returns the pause before the next attempt."""
        try:
            await self._session()
        except (OSError, asyncio.IncompleteReadError):
            log.debug("can't connect to the store on %s", self._socket)
        except (ValueError, msgspec.MsgspecError) as error:
            log.error("the store sent invalid data; reconnecting: %s", error)
            self._mark = b""
        pause_s, self._retry_delay_s = self._retry_delay_s, min(self._retry_delay_s * 2, _RETRY_MAX)
        return pause_s

    async def _session(self) -> None:
        reader, writer = await asyncio.open_unix_connection(self._socket, limit=1 << 20)
        try:
            self._snapshot = []
            writer.write(messages.frame(messages.Hello(self._mark)))
            writer.write(b"".join(map(messages.frame, self._kept.values())))
            self._writer = writer
            while True:  # own loop: reads a socket
                self._on_message(messages.read_server_message(await messages.read_frame(reader)))
        finally:
            writer.close()
            self._on_disconnected()

    def _on_disconnected(self) -> None:
        self._writer = None
        self._connected.clear()
        for future in self._pending_replies.values():
            if not future.done():
                future.set_exception(
                    OutcomeUnknown(
                        "the connection to the store (pve-cluster) was lost; check "
                        "whether the change took effect before you try again"
                    )
                )

    def _on_message(self, message: messages.ServerMessage | messages.Unknown) -> None:
        match message:
            case messages.Unknown():
                log.debug("ignored a message of pve-cluster, whose version is newer than this program")
            case messages.Changes(version, mark, changes):
                self._version, self._mark = version, mark
                self._apply(changes)
            case messages.Reply() | messages.History() | messages.Leased():
                self._on_reply(message)
            case messages.Holders(owners):
                self._holders = owners
            case messages.Value(node, key, value, ttl):
                self._values.add(node, key, value, ttl)
            case messages.Members(membership):
                # The server sends this message after the tree, so the mirror is complete now.
                self._connected.set()
                self._retry_delay_s = _RETRY_MIN
                if membership != self._membership:
                    self._membership = membership
                    self._values.forget_others(membership.nodes)
                    self._membership_changed.set()
                    self._membership_changed = asyncio.Event()
            case messages.Snapshot():
                self._snapshot.append(message)
                if message.last:
                    self._apply_snapshot()
            case messages.Welcome(node, version, mark):
                self._node = node
                if mark == self._mark:
                    self._version = version

    def _on_reply(self, message: messages.Reply | messages.History | messages.Leased) -> None:
        future = self._pending_replies.get(message.id)
        if future is None or future.done():
            return
        match message:
            case messages.Reply(_, version, "", _):
                future.set_result(version)
            case messages.Reply(_, _, error, text):
                future.set_exception(messages.ERRORS.get(error, messages.ERRORS["error"])(text))
            case messages.History(number, revisions):
                self._histories[number] = revisions
                future.set_result(0)
            case messages.Leased(number, until):
                self._lease_ends[number] = until
                future.set_result(0)

    def _apply(self, changes: Iterable[Change]) -> None:
        changes = tuple(changes)
        self._tree.patch(
            [c.path for c in changes if c.file is None and not c.directory],
            [c.path for c in changes if c.directory],
            [c.file for c in changes if c.file is not None],
        )
        for change in changes:
            for queue, prefix in self._watchers.items():
                if change.path.startswith(prefix):
                    queue.put_nowait(change)

    def _apply_snapshot(self) -> None:
        """Replace the client's copy of the store with the received snapshot. Tell watchers what changed."""
        last = self._snapshot[-1]
        files = {file.path: file for part in self._snapshot for file in part.files}
        directories = {path for part in self._snapshot for path in part.directories}
        self._snapshot = []
        old = {file.path: file for file in self._tree.files()}
        removed = [
            path
            for path in (*old, *self._tree.directories())
            if path not in files and path not in directories
        ]
        changes = [Change(last.version, path, None) for path in sorted(removed, key=len, reverse=True)]
        changes += [
            Change(last.version, path, None, True)
            for path in sorted(directories, key=len)
            if not self._tree.is_directory(path)
        ]
        changes += [
            Change(file.version, file.path, file) for file in files.values() if old.get(file.path) != file
        ]
        self._version, self._mark = last.version, last.checksum
        self._apply(changes)
