"""Defines the interface through which all other packages use the configuration store.

Paths are relative to /etc/pve and have no leading or trailing slash, as in ``nodes/n1/qemu-server/100.conf``.

Each process keeps a copy of the store in its memory, called the mirror. Reads come from the mirror, so they
are synchronous and consistent, and cost no I/O. When ``transact`` returns, the caller's mirror already
contains the change.
"""

from __future__ import annotations

import hashlib
from abc import ABC, abstractmethod
from collections.abc import AsyncIterator, Mapping, Sequence
from functools import partial
from typing import TYPE_CHECKING

import msgspec

from kvorum.core import plain_text
from kvorum.core.error_codes import ErrorCode
from kvorum.core.errors import Conflict, KvorumError

if TYPE_CHECKING:
    from kvorum.core.reconciler import Source
    from kvorum.store.revision import Revision


VALUE_BYTES = 32 * 1024
"""The largest value that can be published, in bytes."""


class File(msgspec.Struct, frozen=True):
    """One file of the cluster's configuration."""

    path: str
    data: bytes
    version: int
    """The store's version after the last change of this file. Every change in the store increases the store's
    version."""
    mtime: float
    """Unix seconds."""

    @property
    def text(self) -> str:
        """The content as text. ``Write.of`` converts the text back to the same bytes.

        A byte-order mark is kept, and invalid UTF-8 bytes become surrogates (see ``core.plain_text``).
        The exception is corosync.conf: its byte-order mark is dropped, and its invalid bytes become U+FFFD.
        """
        if self.path == "corosync.conf":
            # Daemons compare this text with Corosync's own copy. Corosync would not skip a byte-order mark.
            return self.data.decode("utf-8", "replace").removeprefix(plain_text.BYTE_ORDER_MARK)
        return plain_text.decode(self.data)

    @property
    def digest(self) -> str:
        """The SHA-1 of the content in hex. The API uses it for optimistic locking, not for security."""
        return hashlib.sha1(self.data, usedforsecurity=False).hexdigest()


class Write(msgspec.Struct, frozen=True, tag="write"):
    """Replace the whole file, or create it. Missing parent directories are created."""

    path: str
    data: bytes

    @classmethod
    def of(cls, path: str, text: str) -> Write:
        """Returns a ``Write`` that stores ``text``.

        If the text came from ``File.text``, any invalid UTF-8 bytes of the original file are preserved.
        """
        return cls(path, plain_text.encode(text))


class Delete(msgspec.Struct, frozen=True, tag="delete"):
    """Remove a file, or an empty directory."""

    path: str


class Rename(msgspec.Struct, frozen=True, tag="rename"):
    """Move a file, replacing the file at the target. An empty directory can be moved, too."""

    source: str
    target: str


class MakeDirectory(msgspec.Struct, frozen=True, tag="mkdir"):
    """Create a directory and its missing parents. Fails if it exists."""

    path: str


class Touch(msgspec.Struct, frozen=True, tag="touch"):
    """Set the modification time of a file, in Unix seconds. For a directory, only check that it exists."""

    path: str
    mtime: float


type Operation = Write | Delete | Rename | MakeDirectory | Touch


class Expect(msgspec.Struct, frozen=True, omit_defaults=True):
    """A precondition of a transaction: the file at ``path`` must have the version ``version``.

    If ``version`` is ``None``, the path must not exist.

    A precondition from ``Expect.of`` also checks the content, because a version number can be reused. For
    example, a client reads version 7 of a file before all members have acknowledged that write. The cluster
    splits, and the write is lost. A different write may then create another version 7.
    """

    path: str
    version: int | None
    digest: str = ""
    """The SHA-1 that the file's content must have, in hex. If empty, only the version is checked."""

    @classmethod
    def of(cls, file: File) -> Expect:
        """Returns the precondition that ``file`` has not changed."""
        return cls(file.path, file.version, file.digest)

    @classmethod
    def as_read(cls, path: str, file: File | None) -> Expect:
        """Returns the precondition that ``path`` has not changed since the caller read it.

        ``file`` is the result of that read, or ``None`` if the file did not exist.
        """
        return cls(path, None) if file is None else cls.of(file)


class Change(msgspec.Struct, frozen=True):
    """An applied change to one path. ``file`` is the new file, or ``None`` if the path has no file now."""

    version: int
    path: str
    file: File | None
    directory: bool = False
    """Whether ``path`` is now a directory (``file`` is ``None`` then)."""


class Member(msgspec.Struct, frozen=True):
    """A node in corosync.conf, and whether it is online."""

    name: str
    nodeid: int
    address: str
    online: bool
    votes: int = 1


class Membership(msgspec.Struct, frozen=True):
    """The cluster's nodes, which of them are online, and whether they have quorum."""

    cluster: str | None
    """The cluster's name; ``None`` on a standalone node."""
    members: tuple[Member, ...]
    quorate: bool
    version: int
    reason: str = ""
    """A message that explains why the store is read-only; empty when quorate."""
    config_version: int = 0
    adoptable: bool = False
    """Whether ``Store.adopt`` would make the store writable. This is the case when this partition has a
    majority, but is read-only because a missing node may have newer changes.
    """
    settled: bool = False
    """Whether the online members have quorum and have finished comparing their copies of the store.

    If the members need the QDevice's vote for quorum, this stays false as long as another partition might
    still count that vote as its own.
    """
    forced: bool = False
    """Whether a minority writes, as after ``pvecm expected``. A later view of its epoch outranks it."""
    current_at: float = 0.0
    """When the online members last knew all changes, in Unix seconds, if they are read-only or ``forced``.

    The true time can be later, because a power cut loses up to an hour of this record. 0 means unknown.
    """

    @property
    def nodes(self) -> tuple[str, ...]:
        """The names of all members."""
        return tuple(member.name for member in self.members)

    @property
    def online(self) -> tuple[str, ...]:
        """The names of the members that are online."""
        return tuple(member.name for member in self.members if member.online)

    def address_of(self, node: str) -> str:
        """Returns a node's address on its first Corosync link, or "" if the node is not in the cluster."""
        return next((member.address for member in self.members if member.name == node), "")

    def is_online(self, node: str) -> bool:
        """Returns whether a node is a member and online."""
        return any(member.name == node and member.online for member in self.members)


class Store(ABC):
    """Gives daemons and commands access to the configuration store."""

    @property
    @abstractmethod
    def node(self) -> str:
        """This node's name."""

    @property
    @abstractmethod
    def version(self) -> int:
        """The version of the last change that this process has received."""

    @property
    @abstractmethod
    def membership(self) -> Membership:
        """The current membership."""

    @abstractmethod
    def read(self, path: str) -> File | None:
        """Returns the file at ``path``, or ``None`` if there is no file."""

    @abstractmethod
    def names(self, path: str) -> tuple[str, ...]:
        """Returns the names in a directory, sorted; empty if it does not exist. The root is ``""``."""

    @abstractmethod
    def guests(self) -> Mapping[str, str]:
        """Returns an unordered mapping from each guest's VM id to the path of its configuration."""

    @abstractmethod
    async def transact(
        self,
        operations: Sequence[Operation],
        expect: Sequence[Expect] = (),
        *,
        who: str = "",
        timeout: float = 20.0,
    ) -> int:
        """Apply all operations as one atomic change if every precondition holds.

        Waits until every member of the quorate partition has the change on disk, and returns the store's new
        version. ``who`` is recorded in the history as the author. ``timeout`` is in seconds.

        Raises ``OutcomeUnknown`` if the change may or may not have been applied. After any of the following
        errors, nothing was changed:

        - ``NoQuorum``: the store is read-only or does not answer.
        - ``Conflict``: a precondition failed, a VM id is already in use, or a path is missing or taken.
        - A plain ``KvorumError``: the change is too large to send.
        """

    @abstractmethod
    def watch(self, prefix: str | tuple[str, ...] = "") -> AsyncIterator[Change]:
        """Yields each future change whose path starts with ``prefix``, once and in order."""

    @abstractmethod
    def watch_membership(self) -> AsyncIterator[Membership]:
        """Yields the current membership, then each new one. A slow reader only gets the latest."""

    @abstractmethod
    async def publish(self, key: str, value: bytes, ttl: float = 30.0) -> None:
        """Send a value to all nodes. They keep it in memory only, for ``ttl`` seconds.

        Readers find the value in ``published(key)``, under this node's name. Use this only where the expiry
        itself tells something, as in a sign of life. Otherwise use ``keep_published``.
        """

    @abstractmethod
    def keep_published(self, key: str, value: bytes | None, ttl: float = 30.0) -> None:
        """Publish a value that lasts while this process is connected and its node is a member.

        Afterwards it expires within ``ttl`` seconds, so it outlasts a daemon's restart. ``None`` withdraws
        the value. An unchanged value costs nothing. Raises ``KvorumError`` only if the value is too large.
        """

    @abstractmethod
    def watch_published(self, key: str) -> AsyncIterator[None]:
        """Yields at once, and whenever the result of ``published`` changes, also by an expiry."""

    def on_files(self, *prefixes: str) -> Source:
        """Returns a reconciler's source for the changes of paths that start with one of the prefixes."""
        return partial(self.watch, prefixes)

    def on_published(self, key: str) -> Source:
        """Returns a reconciler's source for the changes of a published key."""
        return partial(self.watch_published, key)

    @abstractmethod
    def published(self, key: str) -> Mapping[str, bytes]:
        """Returns a mapping from each node's name to the value that it has published under ``key``.

        Expired values are left out. Only the event loop's thread may call this.
        """

    @abstractmethod
    async def history(self, path: str, limit: int = 100) -> tuple[Revision, ...]:
        """Returns the revisions of ``path`` in this node's history, newest first, without their contents.

        Raises ``KvorumError`` if they can't be read.
        """

    @abstractmethod
    async def revision(self, path: str, number: int) -> Revision:
        """Returns one recorded change of ``path``, with the content that the file had before the change.

        Raises ``KvorumError`` if this node has no revision with this ``number``.
        """

    @abstractmethod
    async def revisions(self, patterns: Sequence[str], below: int = 0) -> tuple[Revision, ...]:
        """Returns a page of the revisions of all files that match a shell pattern, newest first.

        Each has its path and both contents. For the next page, pass the last revision's number as ``below``.
        An empty page is the end. Raises ``KvorumError`` if the history can't be read.
        """

    @abstractmethod
    async def adopt(self, *, without_quorum: bool = False) -> None:
        """Declare the missing members lost and continue with this partition's history (``pvecm adopt``).

        Does nothing unless the ``Membership`` is ``adoptable`` or ``forced``. Returns at once; watch the
        membership until it is quorate and not forced. The adoption holds once a transaction has succeeded
        after that. Raises ``NoQuorum`` if pve-cluster is not running.

        With ``without_quorum``, a partition that lacks quorum adopts as soon as the same members get it.
        """

    @abstractmethod
    async def hold(self, name: str, owner: str, seconds: float) -> float:
        """Acquire or renew the lease ``name`` for ``seconds`` (at most 60) from now.

        Returns the time at which the lease ends, in seconds of CLOCK_BOOTTIME. Check that clock before each
        step that needs the lease, and renew the lease after a third of its duration.

        ``owner`` identifies the caller. It must be unique in the cluster, and a program must choose a new one
        each time it starts. A lease has at most one owner at a time (see ``protocol.leases``).

        Raises:

        - ``Conflict`` if another owner has the lease, or may have it.
        - ``NoQuorum`` if the store is read-only or does not answer. The request had no effect.
        - ``OutcomeUnknown`` if the lease may have been granted. Act as if it was refused.
        - ``ParameterError`` if an argument is invalid.
        """

    @abstractmethod
    async def release_lease(self, name: str, owner: str) -> None:
        """Release a lease early if ``owner`` has it. Raises the same errors as ``hold``."""

    @abstractmethod
    def holder(self, name: str) -> str | None:
        """Returns the last known owner of a lease. The lease may have expired since."""

    async def write(self, path: str, data: bytes | str, *, who: str = "", digest: str | None = None) -> int:
        """Replace one file. If ``digest`` is given, the current content must have that SHA-1.

        Raises the same errors as ``transact``.
        """
        content = plain_text.encode(data) if isinstance(data, str) else data
        expect = [expect_digest(self.read(path), path, digest)] if digest else []
        return await self.transact([Write(path, content)], expect, who=who)


def expect_digest(file: File | None, path: str, digest: str) -> Expect:
    """Returns the precondition that the file still has the ``digest`` that an API caller sent.

    Raises ``Conflict`` if the file is missing or already has a different digest.
    """
    if file is None or file.digest != digest:
        raise Conflict("detected modified configuration - file changed by other user? Try again.").because(
            ErrorCode.EDITED
        )
    return Expect.of(file)


def check_value(key: str, value: bytes) -> None:
    """Raise ``KvorumError`` if a value is too large to publish."""
    if len(value) > VALUE_BYTES:
        raise KvorumError(f"'{key}' has {len(value)} bytes; at most {VALUE_BYTES} can be published")
