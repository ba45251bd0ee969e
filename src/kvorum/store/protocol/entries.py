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
    """The replicated state, whose parts are always updated together.

    The parts are the tree, its version, its checksums and the table of applied requests (``origins``).
    """

    def __init__(self, stored: Stored) -> None:
        self.tree = stored.tree
        self.version = stored.version
        self.last_view = stored.last_view
        """The number of the view in which the history's last entry was made."""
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
        """Apply or refuse a request. Either outcome is recorded, so that a duplicate can be ignored."""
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
        """Replace this member's history by the leader's. ``leader`` is the leader's ``State``.

        ``fetched`` is the difference between this member's tree and the leader's, or ``None`` if the trees
        are equal. Raises ``AssertionError`` if the trees still differ afterwards.
        """
        changes, before = fetched.patch(self.tree, leader.version) if fetched else ((), ())
        self.checksums.update(changes)
        if changes and self.root != leader.root:
            raise AssertionError(
                f"this node's files still differ from those of {leader.name} after fetching the changes"
            )
        self.version, self.last_view, self.origins = leader.version, leader.last_view, dict(leader.applied)
        return Applied(changes, before)
