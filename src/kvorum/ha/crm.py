"""Builds the input of a CRM round from the store's state, and the transaction that writes its decisions.

    nodes = {name: see(name, shown, judge, view, clock(), ...) for name in all_nodes}
    decisions = decide(shown.status, Facts(nodes, ...))
    transaction = write(decisions, nodes, shown, judge)

The transaction expects the version of everything that the decisions were based on. So a takeover fails if the
lost node was heard again: its fencing record is then deleted or has another version.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from kvorum.ha.fencing import Judge
from kvorum.ha.model import ManagerStatus, Mode, Node, Result
from kvorum.ha.round import Decisions

NEVER = 1 << 62
"""The boot number that is recorded for a node whose heartbeats never arrived."""


class Record(NamedTuple):
    """A fencing record. While it exists, no node confirms the heartbeats of the node that it names."""

    version: int
    boot: int
    """The lost node's latest boot number that the CRM knew. Only earlier versions of Kvorum use it."""


class Owner(NamedTuple):
    """The node that has a guest's configuration, and the configuration's version."""

    node: str
    version: int


@dataclass(frozen=True, slots=True)
class Shown:
    """HA's state as this node's store shows it. The latest changes may not be acknowledged yet."""

    version: int = 1
    """The version of the latest change in this state."""
    status: ManagerStatus = field(default_factory=ManagerStatus)
    status_version: int = 1
    records: Mapping[str, Record] = field(default_factory=dict)
    homes: Mapping[str, Owner] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class Transaction:
    """The changes to write atomically, and the versions that they expect in the store."""

    status: ManagerStatus | None = None
    fence: Mapping[str, int] = field(default_factory=dict)
    """The nodes that get a fencing record, each with the boot number to write into the record."""
    release: frozenset[str] = frozenset()
    """The nodes whose fencing record is deleted."""
    move: Mapping[str, str] = field(default_factory=dict)
    """Maps the id of each resource whose configuration moves to its new node."""
    status_version: int | None = None
    record_versions: Mapping[str, int | None] = field(default_factory=dict)
    """The expected version of each node's fencing record. ``None`` means that the record must not exist."""
    home_versions: Mapping[str, int] = field(default_factory=dict)


EMPTY = Transaction()


def see(
    name: str,
    shown: Shown,
    judge: Judge,
    members: Collection[str],
    now: float,
    *,
    vote_since: float | None = None,
    mode: Mode = Mode.ACTIVE,
    results: Mapping[str, Result] | None = None,
    powered_off: int = 0,
) -> Node:
    """Returns what the CRM knows about a node.

    If ``members`` need the quorum device's vote for a majority, ``vote_since`` is the time since which no
    other node can rely on that vote. ``mode`` and ``results`` come from the last report of the node's LRM. If
    a fence agent has switched the node off, ``powered_off`` is the version that the node's fencing record had
    at that time.
    """
    record = shown.records.get(name)
    off = record is not None and (
        record.version == powered_off or judge.restarted(name, record.version, members)
    )
    if name in members:
        return Node(name, off=off, mode=mode, results=results or {})
    silent = judge.silent(name, members, now)
    fenced = (
        silent
        and record is not None
        and judge.fenced(name, record.version, members, now, vote_since=vote_since)
    )
    return Node(name, False, silent, fenced, off, mode, results or {})


def write(decisions: Decisions, nodes: Mapping[str, Node], shown: Shown, judge: Judge) -> Transaction:
    """Returns the transaction that writes a round's decisions, or ``EMPTY`` if there is nothing to write."""
    records, before = shown.records, shown.status.resources
    lives = {name: judge.life(name) for name in decisions.fence if name not in records}
    heard = {name for name in records if name not in nodes or nodes[name].member or not nodes[name].silent}
    release = frozenset(heard - decisions.fence)
    changed = decisions.status != shown.status
    if not (changed or lives or release):
        return EMPTY
    after = decisions.status.resources
    moved = [sid for sid, each in after.items() if sid in before and each.node != before[sid].node]
    sources = {each.source for each in decisions.takeovers}
    return Transaction(
        decisions.status if changed else None,
        {name: life.boot if life else NEVER for name, life in lives.items()},
        release,
        {each.sid: each.target for each in decisions.takeovers},
        shown.status_version,
        {name: records[name].version for name in (*release, *sources) if name in records},
        {sid: shown.homes[sid].version for sid in moved if sid in shown.homes},
    )
