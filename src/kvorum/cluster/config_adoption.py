"""Decides what to write to the store if its corosync.conf differs from the one that Corosync runs. Pure.

There are three rules:
- If all present nodes run a version that is newer than the store's, an admin has edited the files on all
  nodes and restarted Corosync. The store takes this version.
- If Corosync refuses a version, the version that it runs replaces the refused one.
- Neither rule lists a node again that was removed in the meantime.

The versions that Kvorum writes automatically are counted (``Written``). After ``MOST_IN_A_ROW`` of them in a
row, Kvorum writes no more until an admin changes the file. So two rules can't undo each other forever.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass

from kvorum.corosync import Configuration, Running

MOST_IN_A_ROW = 5


def taken_in(
    stored: Configuration | None, runs: Configuration, removed: Collection[str]
) -> Configuration | None:
    """Returns the corosync.conf that the store should adopt, or ``None`` if the store needs no change.

    ``runs`` is the configuration that Corosync runs on all present nodes. ``stored`` is the store's
    configuration, or ``None`` if its text can't be parsed. ``removed`` contains the names of removed nodes.
    """
    if stored is None:
        return runs
    if stored.config_version > runs.config_version:
        return None  # Corosync will take up the store's newer version
    gone = [node.name for node in runs.nodes if node.name in removed and stored.node(node.name) is None]
    kept = without(runs, gone)
    if not gone and stored.config_version < runs.config_version:
        return runs
    if Running.of(kept).nodes == Running.of(stored).nodes and not gone:
        return None
    return kept.with_version(runs.config_version + 1)


def given_back(runs: Configuration, refused: Configuration) -> Configuration | None:
    """Returns the configuration that replaces a version that Corosync refused.

    The replacement is the running configuration with a higher version number, and without the nodes that the
    refused version removed: the other nodes would otherwise wait for their votes. Returns ``None`` if the
    refused version only removed nodes.
    """
    gone = [node.name for node in runs.nodes if refused.node(node.name) is None]
    kept = without(runs, gone).with_version(refused.config_version + 1)
    return None if gone and Running.of(kept).nodes == Running.of(refused).nodes else kept


def without(configuration: Configuration, names: Collection[str]) -> Configuration:
    """Returns the configuration without these nodes."""
    for name in names:
        configuration = configuration.without_node(name)
    return configuration


@dataclass(frozen=True, slots=True)
class Written:
    """The last version that a node wrote automatically, and how many such versions there were in a row."""

    version: int
    in_a_row: int

    def text(self) -> bytes:
        """Returns the entry as it is published in the store: ``VERSION COUNT``."""
        return f"{self.version} {self.in_a_row}".encode()

    @classmethod
    def next(cls, stored: int, new: int, published: Mapping[str, bytes]) -> Written | None:
        """Returns the entry to publish when version ``new`` automatically replaces version ``stored``.

        Returns ``None`` if ``MOST_IN_A_ROW`` automatic versions have already been written in a row.
        ``published`` maps each node to its last entry. If no entry names the stored version, an admin wrote
        that version, and the count starts again.
        """
        counts = [0]
        for value in published.values():
            version, _, count = value.decode("ascii", "replace").partition(" ")
            if version == str(stored) and count.isdigit():
                counts.append(int(count))
        return cls(new, max(counts) + 1) if max(counts) < MOST_IN_A_ROW else None
