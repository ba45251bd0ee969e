"""The interface of the configuration store for every other package.

Paths are relative to /etc/pve, with ``/`` between parts and none at the ends, such as
``nodes/n1/qemu-server/100.conf``.

Reads come from a mirror in this process's memory. So they are synchronous and consistent, and cost no I/O.
When ``transact`` returns, the caller's mirror already contains the change.
"""

from __future__ import annotations

import hashlib
from abc import ABC, abstractmethod
from collections.abc import AsyncIterator, Mapping, Sequence
from typing import TYPE_CHECKING, TypeAlias

import msgspec

from kvorum.core import plain_text
from kvorum.core.errors import Conflict

if TYPE_CHECKING:
    from kvorum.store.ipc.messages import Revision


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
        """The content as text. ``Write.of`` converts it back to the same bytes, even if they are not UTF-8.

        It may contain surrogates and begin with a byte-order mark (``core.plain_text``). The exception is
        corosync.conf, which daemons compare with Corosync's own copy. There, bytes that are not valid UTF-8
        are replaced, and the mark is removed, since Corosync does not skip it.
        """
        if self.path == "corosync.conf":
            return self.data.decode("utf-8", "replace").removeprefix(plain_text.BYTE_ORDER_MARK)
        return plain_text.decode(self.data)

    @property
    def digest(self) -> str:
        """The SHA-1 of the content in hex: the API's ``digest``. It is an optimistic lock, not a secret."""
        return hashlib.sha1(self.data, usedforsecurity=False).hexdigest()


class Write(msgspec.Struct, frozen=True, tag="write"):
    """Replace the whole file, or create it. Missing parent directories are created."""

    path: str
    data: bytes

    @classmethod
    def of(cls, path: str, text: str) -> Write:
        """Returns a ``Write`` for a text, and restores any invalid UTF-8 bytes that ``File.text`` read."""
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


Operation: TypeAlias = Write | Delete | Rename | MakeDirectory | Touch


class Expect(msgspec.Struct, frozen=True, omit_defaults=True):
    """A precondition: the path has this version, or does not exist (``None``).

    A precondition made by ``of`` also checks the content. The version alone is not enough: a change that was
    read but never acknowledged can be lost in a partition, and another change can then get its version.
    """

    path: str
    version: int | None
    digest: str = ""
    """The SHA-1 of the content in hex, or "" if only the version is known."""

    @classmethod
    def of(cls, file: File) -> Expect:
        """Returns the precondition that ``file`` has not changed."""
        return cls(file.path, file.version, file.digest)

    @classmethod
    def as_read(cls, path: str, file: File | None) -> Expect:
        """Returns the precondition that ``path`` is as it was when read.

        ``file`` is the result of that read: ``None`` if the file did not exist.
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
    """Whether ``Store.adopt`` would make the store writable: this partition has a majority, but a missing
    node may have newer changes."""
    settled: bool = False
    """Whether the online members have agreed on their state.

    If the members need the QDevice's vote for quorum, this also means that no other partition can still count
    that vote.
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
        """Returns the address of a node's first link, or "" if it is not a member."""
        return next((member.address for member in self.members if member.name == node), "")

    def is_online(self, node: str) -> bool:
        """Returns whether a node is a member and online."""
        return any(member.name == node and member.online for member in self.members)


class Store(ABC):
    """The configuration store, as daemons and commands use it."""

    @property
    @abstractmethod
    def node(self) -> str:
        """This node's name."""

    @property
    @abstractmethod
    def version(self) -> int:
        """The version of the last change in the mirror."""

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

        Raises ``NoQuorum`` or ``Conflict`` if nothing was changed (a precondition failed, a VM id exists
        elsewhere, a path is missing or taken), and ``OutcomeUnknown`` if the change may have been applied.
        A change that is too large to send raises a plain ``KvorumError``, and changes nothing.
        """

    @abstractmethod
    def watch(self, prefix: str = "") -> AsyncIterator[Change]:
        """Yields every later change below ``prefix`` once, in order."""

    @abstractmethod
    def watch_membership(self) -> AsyncIterator[Membership]:
        """Yields the current membership, then each new one. A slow reader only gets the latest."""

    @abstractmethod
    async def publish(self, key: str, value: bytes, ttl: float = 30.0) -> None:
        """Send a value to all nodes under this node's name.

        The value is kept in memory only, for ``ttl`` seconds.
        """

    @abstractmethod
    def published(self, key: str) -> Mapping[str, bytes]:
        """Returns the values that nodes have published under ``key``, by node name, without expired ones."""

    @abstractmethod
    async def history(self, path: str, most: int = 100) -> tuple[Revision, ...]:
        """Returns the revisions of ``path`` in this node's history, newest first, without their contents.

        Raises ``KvorumError`` if they can't be read.
        """

    @abstractmethod
    async def revision(self, path: str, number: int) -> Revision:
        """Returns revision ``number`` of ``path``, including the file's content before that change.

        Raises ``KvorumError`` if this node has no such revision.
        """

    @abstractmethod
    async def adopt(self) -> None:
        """Declare the missing members lost and continue with this partition's history (``pvecm adopt``).

        This returns before the store is writable; watch ``Membership.quorate`` for that. Raises ``NoQuorum``
        if pve-cluster is not running.
        """

    @abstractmethod
    async def hold(self, name: str, owner: str, seconds: float) -> float:
        """Acquire or renew the lease ``name`` for ``seconds`` (at most 60) from now.

        Returns the time at which the lease ends, in seconds of CLOCK_BOOTTIME. Check that clock before each
        step that needs the lease, and renew the lease after a third of its duration. ``owner`` identifies the
        holder: it must be unique in the cluster, and new for each start of the holder. A lease has at most
        one owner at a time (see ``protocol.leases``).

        Raises ``Conflict`` (another owner has the lease, or may have it), ``NoQuorum`` (nothing happened),
        ``OutcomeUnknown`` (it may have been granted; act as if it was not) or ``ParameterError``.
        """

    @abstractmethod
    async def let_go(self, name: str, owner: str) -> None:
        """Release a lease early if ``owner`` has it. Raises like ``hold``."""

    @abstractmethod
    def holder(self, name: str) -> str | None:
        """Returns the last known owner of a lease. The lease may have expired since."""

    async def write(self, path: str, data: bytes | str, *, who: str = "", digest: str | None = None) -> int:
        """Replace one file. If ``digest`` is given, the current content must have that SHA-1.

        Raises like ``transact``.
        """
        content = plain_text.encode(data) if isinstance(data, str) else data
        expect = [expect_digest(self.read(path), path, digest)] if digest else []
        return await self.transact([Write(path, content)], expect, who=who)


def expect_digest(file: File | None, path: str, digest: str) -> Expect:
    """Returns the precondition that the file still has the ``digest`` that an API caller sent.

    Raises ``Conflict`` if the file is missing or already has a different digest.
    """
    if file is None or file.digest != digest:
        raise Conflict("detected modified configuration - file changed by other user? Try again.")
    return Expect.of(file)
