"""Decides whether to keep a new corosync.conf, or to roll it back because the cluster lost quorum.

A new version is "on trial" until this decision is made. Each node decides on its own, but all nodes of a
partition see the same members and so decide alike.

A node rolls back only if its partition had a majority under the old version, but has none under the new
version. This is safe because of a rule in ``store.corosync.judgement``: a new version is only accepted if
every new majority overlaps every old majority. This partition is an old majority, and no other partition
overlaps it. So no other partition can have quorum under the new version.

The old text is restored with a higher version number than the failed version has. Without the higher number,
nodes that still run the failed version would not accept the old text.

Does no I/O.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from enum import Enum

from kvorum.store.corosync import Configuration

ROLLBACK_AFTER_S = 20.0
"""A node rolls a new corosync.conf back after it has waited this many seconds for quorum."""
JOIN_S = 90.0
"""If the new corosync.conf adds a node, the cluster waits this many seconds for quorum before a rollback.

Within this time, the new node either starts its Corosync or withdraws its join.
"""
SETTLE_S = 5.0
"""After Corosync has loaded a new corosync.conf, a node waits this many seconds before confirming it.

This gives Corosync time to notice if a node dies while the file is reloaded.
"""


@dataclass(frozen=True, slots=True)
class Trial:
    """A new, unconfirmed version of corosync.conf, and the text that it replaced (``before``)."""

    version: int
    before: str
    taken_back: bool = False
    """True if this node has rolled back to the text in ``before``. The store may not have that text yet.

    The restored text gets a new version number, which ``version`` then holds.
    """
    patience_s: float = ROLLBACK_AFTER_S
    """How long to wait for quorum before this version is rolled back, in seconds."""


@dataclass(frozen=True, slots=True)
class CorosyncState:
    """What this node's Corosync reports now."""

    version: int | None
    """The config_version that Corosync runs, or ``None`` if Corosync is not running."""
    quorate: bool = False
    node_ids: frozenset[int] = frozenset()
    """The ids of the nodes in this node's partition."""


class Verdict(Enum):
    """The decision about a new, unconfirmed corosync.conf: keep it, roll it back, or wait longer."""

    WAIT = "wait"
    KEEP = "keep"
    ROLL_BACK = "take back"


def decide(trial: Trial, state: CorosyncState, waited_s: float) -> Verdict:
    """Returns whether to confirm a new version of corosync.conf, roll it back, or wait longer.

    ``waited_s`` is the time since the new file was reloaded. Restarting pvedaemon resets this time.
    """
    if trial.taken_back or state.version is None or state.version < trial.version:
        return Verdict.WAIT
    if state.version > trial.version:
        return Verdict.KEEP
    if state.quorate:
        return Verdict.KEEP if waited_s >= SETTLE_S else Verdict.WAIT
    if waited_s < trial.patience_s or not had_majority(trial.before, state.node_ids):
        return Verdict.WAIT
    return Verdict.ROLL_BACK


def had_majority(text: str, node_ids: frozenset[int]) -> bool:
    """Returns whether a set of nodes has a majority according to the corosync.conf in ``text``.

    ``node_ids`` contains the ids of these nodes. The QDevice's vote counts towards the total, but the nodes
    must reach the majority without it.
    """
    configuration = Configuration.read(text)
    votes = sum(node.votes for node in configuration.nodes if node.nodeid in node_ids)
    return 2 * votes > configuration.total_votes


def prepare_rollback(trial: Trial) -> tuple[str, Trial]:
    """Returns the corosync.conf to restore, and a copy of ``trial`` that is marked as rolled back.

    The restored file is ``trial.before`` with a new version number, one higher than ``trial.version``.
    """
    version = trial.version + 1
    return Configuration.read(trial.before).with_version(version).text, replace(
        trial, version=version, taken_back=True
    )
