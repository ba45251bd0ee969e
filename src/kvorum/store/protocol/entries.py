"""Holds one node's copy of the store: the file tree, its version, and a table of the requests applied so far.

Nodes that apply the same changes in the same order have the same state. They verify this by comparing the
tree's checksum (``root``). This module does no I/O.
"""

from __future__ import annotations

import errno
from dataclasses import dataclass, field

import msgspec

from kvorum.core.errors import Conflict, ParameterError
from kvorum.store.api import Change as PathChange
from kvorum.store.api import File
from kvorum.store.names import check_operations
from kvorum.store.protocol import messages, requests
from kvorum.store.protocol.checksums import Checksums
from kvorum.store.protocol.messages import Origin, View
from kvorum.store.protocol.transfer import Fetched
from kvorum.store.tree import Tree, TreeConflict


@dataclass(slots=True)
class Stored:
    """What a replica reads from its disk when it starts."""

    tree: Tree = field(default_factory=Tree)
    version: int = 0
    last_view: int = 0
    view: View = field(default_factory=View)
    origins: dict[str, Origin] = field(default_factory=dict)


class Applied(msgspec.Struct, frozen=True):
    """The result of an applied change: the new and the previous content of each changed path."""

    changes: tuple[PathChange, ...]
    before: tuple[File | None, ...]


class Refused(msgspec.Struct, frozen=True):
    """A change that was refused because of a conflict. ``text`` is the message for the user."""

    text: str
    errno: int
    """The errno that the file system returns for this conflict."""


class Entries:
    """One node's copy of the store.

    It consists of the file tree, the tree's version and checksums, and the table of applied requests
    (``origins``). These parts are always updated together.
    """

    def __init__(self, stored: Stored) -> None:
        self.tree = stored.tree
        self.version = stored.version
        self.last_view = stored.last_view
        """The number of the cluster membership (view) in which the store's latest entry was made."""
        self.origins = dict(stored.origins)
        self.checksums = Checksums(self.tree)

    @property
    def root(self) -> bytes:
        """The checksum of the whole tree."""
        return self.checksums.root

    def is_duplicate(self, change: messages.Change) -> bool:
        """Returns whether this request was applied or refused before."""
        origin = self.origins.get(change.origin)
        return origin is not None and change.request_number <= origin.request_number

    def apply(self, change: messages.Change) -> Applied | Refused:
        """Apply or refuse a change. Either outcome is recorded, so that a duplicate can be ignored."""
        try:
            check_operations(change.operations)
            changes, before = self.tree.apply(change.operations, change.expect, self.version + 1, change.time)
        except (Conflict, ParameterError) as conflict:
            self.origins = requests.note_refused(self.origins, change)
            error_number = conflict.errno if isinstance(conflict, TreeConflict) else errno.EEXIST
            return Refused(str(conflict), error_number)
        self.version += 1
        self.checksums.update(changes)
        self.origins = requests.note_applied(self.origins, change, self.version)
        return Applied(changes, before)

    def sync_from_leader(self, leader: messages.State, fetched: Fetched | None) -> Applied:
        """Make this node's copy of the store equal to the leader's copy.

        ``fetched`` is the difference between the two file trees, or ``None`` if they are equal. Raises
        ``AssertionError`` if the trees still differ after ``fetched`` has been applied.
        """
        changes, before = fetched.patch(self.tree, leader.version) if fetched else ((), ())
        self.checksums.update(changes)
        if changes and self.root != leader.root:
            raise AssertionError(
                f"this node's files still differ from those of {leader.name} after fetching the changes"
            )
        self.version, self.last_view, self.origins = leader.version, leader.last_view, dict(leader.applied)
        return Applied(changes, before)
