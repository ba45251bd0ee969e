"""Describes one change in the history of a file."""

import msgspec


class Revision(msgspec.Struct, frozen=True, array_like=True):
    """One change to a file. This node's database keeps revisions for some days."""

    number: int
    """Identifies the revision on this node."""
    time: float
    """The time of the change in Unix seconds, by the clock of the node that made it."""
    version: int
    """The store's version after the change."""
    who: str
    node: str
    size: int | None
    """The file's size in bytes before the change, or ``None`` if the file did not exist."""
    before: bytes | None = None
    """The content before the change, if it was requested."""
    path: str = ""
    after: bytes | None = None
    """Only ``Store.revisions`` sets these two."""

    @property
    def is_fetched(self) -> bool:
        """Whether this sums up the changes that the node has missed. No node has made such a change."""
        return not self.node
