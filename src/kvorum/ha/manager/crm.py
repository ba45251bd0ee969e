"""Prepares the input for the HA manager (CRM), and turns its decisions into a transaction for the store.

    nodes = {name: observe_node(name, stored, judge, view, clock(), ...) for name in all_nodes}
    decisions = decide(stored.status, Facts(nodes, ...))
    transaction = write(decisions, nodes, stored, judge)

The manager marks a node as lost by writing a *fencing record* to the store.

A transaction fails if its decisions rest on outdated data: the manager's status, an affected fencing record
or an affected guest configuration. For example, a lost node comes back, and its fencing record is deleted. A
transaction that would take over the node's guests then fails.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from kvorum.ha.fencing.fencer import Judge
from kvorum.ha.manager.round import Decisions
from kvorum.ha.model import ManagerStatus, Mode, Node, Result

NEVER = 1 << 62
"""The boot number to write into a fencing record if no heartbeat has ever arrived from the node."""


class Record(NamedTuple):
    """A fencing record, which marks a node as lost.

    While the record exists, the other nodes don't echo (confirm) the lost node's new heartbeats.
    """

    version: int
    boot: int
    """The lost node's boot number, as last known to the CRM. The record's format requires it."""


class Owner(NamedTuple):
    """The node that has a guest's configuration, and the configuration's version."""

    node: str
    version: int


@dataclass(frozen=True, slots=True)
class StoredState:
    """HA's state as this node's store shows it. The latest changes may not be acknowledged yet."""

    version: int = 1
    """The version of the latest change in this state."""
    status: ManagerStatus = field(default_factory=ManagerStatus)
    status_version: int = 1
    records: Mapping[str, Record] = field(default_factory=dict)
    """The fencing records, by node."""
    owners: Mapping[str, Owner] = field(default_factory=dict)
    """The owner of each guest's configuration, by resource id."""
    late_resets: Mapping[str, float] = field(default_factory=dict)
    """The reset time in seconds of each node whose watchdog is slower than usual."""
    needs_agent: frozenset[str] = frozenset()
    """The nodes whose watchdog is not trusted. Their guests wait until the node is known to be off."""
    waivers: Mapping[str, int] = field(default_factory=dict)
    """The version of each node's waiver (see ``departure``)."""
    marks: Mapping[tuple[str, str], int] = field(default_factory=dict)
    """The version of each takeover's mark, by node and resource id. The manager does not read them."""


@dataclass(frozen=True, slots=True)
class Transaction:
    """The changes to write to the store atomically.

    The changes are only written if the files in the store still have the expected versions.
    """

    status: ManagerStatus | None = None
    fence: Mapping[str, int] = field(default_factory=dict)
    """The nodes that get a fencing record, each with the boot number to write into the record."""
    release: frozenset[str] = frozenset()
    """The nodes whose fencing record is deleted."""
    move: Mapping[str, str] = field(default_factory=dict)
    """The resources that are taken over from lost nodes. Maps each resource id to its new node."""
    status_version: int | None = None
    record_versions: Mapping[str, int | None] = field(default_factory=dict)
    """The expected version of each node's fencing record. ``None`` means that the record must not exist."""
    owner_versions: Mapping[str, int] = field(default_factory=dict)
    """The expected version of each guest's configuration, by resource id."""
    late_resets: Mapping[str, float] = field(default_factory=dict)
    """New values for ``StoredState.late_resets``. Only a node itself writes its value, never the manager."""
    waivers: Mapping[str, int | None] = field(default_factory=dict)
    """``None`` writes a node's waiver, and a version deletes that version. Only the node itself does so."""
    marks: frozenset[tuple[str, str]] = frozenset()
    """The marks to write, each as a node and a resource id. The node may only have paused that guest."""
    unmark: Mapping[tuple[str, str], int] = field(default_factory=dict)
    """The marks to delete, with their versions. Only the node itself does so."""


EMPTY = Transaction()


def observe_node(
    name: str,
    stored: StoredState,
    judge: Judge,
    members: Collection[str],
    now: float,
    *,
    vote_since: float | None = None,
    mode: Mode = Mode.ACTIVE,
    results: Mapping[str, Result] | None = None,
    powered_off: int = 0,
    has_grace: bool = False,
) -> Node:
    """Returns what the CRM knows about the node ``name``.

    - ``members`` are the nodes in the quorate partition.
    - ``vote_since`` is the time when this partition became the only holder of the quorum device's vote. It is
      ``None`` if the partition doesn't depend on that vote.
    - ``mode`` and ``results`` come from the last report of the node's LRM.
    - ``powered_off`` is 0 unless a fence agent has switched the node off. An agent acts on a fencing
      record, which marks the node as lost. ``powered_off`` is then that record's version in the store.
    - ``has_grace`` comes from ``pause.Grace``. A node that was lost before the outage gets none.
    """
    record = stored.records.get(name)
    off = record is not None and (
        record.version == powered_off or judge.restarted(name, record.version, members)
    )
    has_waiver = name in stored.waivers
    if name in members:
        return Node(name, off=off, mode=mode, results=results or {}, has_waiver=has_waiver)
    silent, needs_agent = judge.silent(name, members, now), name in stored.needs_agent
    fenced = (
        silent
        and record is not None
        and not needs_agent
        and judge.fenced(
            name, record.version, members, now, vote_since=vote_since, reset_s=stored.late_resets.get(name, 0)
        )
    )
    return Node(
        name,
        member=False,
        silent=silent,
        fenced=fenced,
        off=off,
        mode=mode,
        results=results or {},
        needs_agent=needs_agent,
        has_waiver=has_waiver,
        has_grace=has_grace and record is None,
    )


def write(decisions: Decisions, nodes: Mapping[str, Node], stored: StoredState, judge: Judge) -> Transaction:
    """Returns the transaction that writes a round's decisions, or ``EMPTY`` if there is nothing to write."""
    records, before = stored.records, stored.status.resources
    incarnations = {name: judge.incarnation(name) for name in decisions.fence if name not in records}
    returned = {name for name in records if name not in nodes or nodes[name].member or not nodes[name].silent}
    release = frozenset(returned - decisions.fence)
    changed = decisions.status != stored.status
    if not (changed or incarnations or release):
        return EMPTY
    after = decisions.status.resources
    moved = [sid for sid, status in after.items() if sid in before and status.node != before[sid].node]
    sources = {takeover.source for takeover in decisions.takeovers}
    return Transaction(
        decisions.status if changed else None,
        {name: incarnation.boot if incarnation else NEVER for name, incarnation in incarnations.items()},
        release,
        {takeover.sid: takeover.target for takeover in decisions.takeovers},
        stored.status_version,
        {name: records[name].version for name in (*release, *sources) if name in records},
        {sid: stored.owners[sid].version for sid in moved if sid in stored.owners},
        marks=frozenset(
            (each.source, each.sid)
            for each in decisions.takeovers
            if each.source in nodes and each.target != each.source and not each.is_damaged
        ),
    )
