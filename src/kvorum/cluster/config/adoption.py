"""Decides what to write to the store if its corosync.conf differs from the one that Corosync runs.

There are two cases:

- All online nodes run a newer version of corosync.conf than the store has. This means that an admin has
  edited the file on each node and restarted Corosync. The store adopts the running version.
- Corosync has refused the store's version. The running version then replaces the refused one.

In both cases, a node that has been removed from the cluster stays removed.

Automatic changes could undo each other in an endless loop. So Kvorum counts them (``AutoVersionRecord``).
After ``MAX_IN_A_ROW`` automatic changes in a row, it makes no more until an admin changes the file.

Does no I/O.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass

from kvorum.store.corosync import Configuration, Running

MAX_IN_A_ROW = 5


def config_to_adopt(
    stored: Configuration | None, running: Configuration, removed: Collection[str]
) -> Configuration | None:
    """Returns the corosync.conf that the store should adopt, or ``None`` if the store needs no change.

    ``running`` is the configuration that Corosync runs on all online nodes. ``stored`` is the store's
    configuration, or ``None`` if its text can't be parsed. ``removed`` contains the names of removed nodes.
    """
    if stored is None:
        return running
    if stored.config_version > running.config_version:
        return None  # Corosync will load the store's newer version
    dropped = [node.name for node in running.nodes if node.name in removed and stored.node(node.name) is None]
    remaining = without(running, dropped)
    if not dropped and stored.config_version < running.config_version:
        return running
    if Running.of(remaining).nodes == Running.of(stored).nodes and not dropped:
        return None
    return remaining.with_version(running.config_version + 1)


def replacement_for_refused(running: Configuration, refused: Configuration) -> Configuration | None:
    """Returns a replacement for a configuration that Corosync would refuse to load.

    The replacement is a copy of ``running`` with a higher version, minus the nodes that ``refused`` removes.

    Returns ``None`` if ``refused`` removes nodes and leaves the other nodes unchanged. The caller then keeps
    ``refused``.
    """
    # Leave the removed nodes out, or the cluster would wait for their votes.
    dropped = [node.name for node in running.nodes if refused.node(node.name) is None]
    remaining = without(running, dropped).with_version(refused.config_version + 1)
    return None if dropped and Running.of(remaining).nodes == Running.of(refused).nodes else remaining


def without(configuration: Configuration, names: Collection[str]) -> Configuration:
    """Returns the configuration without these nodes."""
    for name in names:
        configuration = configuration.without_node(name)
    return configuration


@dataclass(frozen=True, slots=True)
class AutoVersionRecord:
    """The record that a node publishes when it writes a version of corosync.conf automatically.

    ``in_a_row`` is 1 for the first automatic version after an admin's change, 2 for the second, and so on.
    """

    version: int
    in_a_row: int

    def text(self) -> bytes:
        """Returns this record as it is published in the store: ``VERSION COUNT``."""
        return f"{self.version} {self.in_a_row}".encode()

    @classmethod
    def next(cls, stored: int, new: int, published: Mapping[str, bytes]) -> AutoVersionRecord | None:
        """Returns the record to publish when Kvorum writes version ``new`` of corosync.conf automatically.

        ``stored`` is the version that ``new`` replaces. ``published`` maps each node to the text of its last
        ``AutoVersionRecord``. Returns ``None`` if Kvorum has already written ``MAX_IN_A_ROW`` versions in a
        row.
        """
        counts = [0]  # if no node has a record for the stored version, an admin wrote it, so count anew
        for value in published.values():
            version, _, count = value.decode("ascii", "replace").partition(" ")
            if version == str(stored) and count.isdigit():
                counts.append(int(count))
        return cls(new, max(counts) + 1) if max(counts) < MAX_IN_A_ROW else None
