"""Decides whether to keep a new corosync.conf, or to roll it back because it cost the quorum. Pure.

Each node decides on its own, but all nodes of a partition see the same members and so decide alike. A node
rolls a version back only if the present nodes lack a majority by the new votes and had one by the old votes.
That is safe: any majority by the old votes shares a node with any majority by the new votes
(``kvorum.corosync.judgement``), so no other partition can have continued with the new version.

The restored text gets a higher version number than the rolled-back one, so that nodes which still have the
rolled-back version accept it.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from enum import Enum

from kvorum.corosync import Configuration

COME_BACK_S = 20.0
"""Seconds in which the cluster has to become quorate."""
JOIN_S = 90.0
"""Seconds in which the cluster has to become quorate after a new version has added a node.

Within this time, the new node either starts its Corosync or withdraws its join.
"""
SETTLE_S = 5.0
"""Seconds after the reload from which a version is confirmed, provided that the cluster has quorum.

Within this time, Corosync notices a node that died during the reload.
"""


@dataclass(frozen=True, slots=True)
class Trial:
    """A new, unconfirmed version of corosync.conf, and the text that it replaced (``before``)."""

    version: int
    before: str
    taken_back: bool = False
    """True if this node has rolled the version back. The store may not have the rollback yet.

    If so, ``version`` is the new version number of the restored text ``before``.
    """
    patience_s: float = COME_BACK_S
    """Seconds in which the cluster has to become quorate."""


@dataclass(frozen=True, slots=True)
class Seen:
    """What this node's Corosync reports now."""

    version: int | None
    """The config_version that Corosync runs, or ``None`` if Corosync is not running."""
    quorate: bool = False
    present: frozenset[int] = frozenset()
    """The ids of the nodes in this node's partition."""


class Verdict(Enum):
    """The decision about a version on trial: keep it, roll it back, or wait longer."""

    WAIT = "wait"
    KEEP = "keep"
    TAKE_BACK = "take back"


def decide(trial: Trial, seen: Seen, waited_s: float) -> Verdict:
    """Returns whether to keep the version on trial, roll it back, or wait.

    ``waited_s`` is the time since the reload, or since the daemon's restart if that was later.
    """
    if trial.taken_back or seen.version is None or seen.version < trial.version:
        return Verdict.WAIT
    if seen.version > trial.version:
        return Verdict.KEEP
    if seen.quorate:
        return Verdict.KEEP if waited_s >= SETTLE_S else Verdict.WAIT
    if waited_s < trial.patience_s or not had_majority(trial.before, seen.present):
        return Verdict.WAIT
    return Verdict.TAKE_BACK


def had_majority(text: str, present: frozenset[int]) -> bool:
    """Returns whether the present nodes have a majority under the configuration ``text``.

    The QDevice's vote counts towards the total, but not as present.
    """
    configuration = Configuration.read(text)
    here = sum(node.votes for node in configuration.nodes if node.nodeid in present)
    return 2 * here > configuration.total_votes


def taken_back(trial: Trial) -> tuple[str, Trial]:
    """Returns the old corosync.conf with a new version number, and the trial marked as rolled back."""
    version = trial.version + 1
    return Configuration.read(trial.before).with_version(version).text, replace(
        trial, version=version, taken_back=True
    )
