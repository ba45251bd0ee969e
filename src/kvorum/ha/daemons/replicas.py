"""Finds the nodes that have a replica of a guest.

If the guest's node is lost, this module builds the transaction that assigns the guest to a node with a
replica.
"""

from __future__ import annotations

import math
import time
from collections.abc import Container, Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple

import msgspec

from kvorum.core.errors import KvorumError
from kvorum.core.guest_types import GuestType
from kvorum.core.memo import Memo, MemoEach
from kvorum.guests.model import disk_ids
from kvorum.guests.model import snapshot_tree as tree
from kvorum.guests.model.config import GuestConfig
from kvorum.guests.model.config.document import Document
from kvorum.guests.model.configs import parse_config
from kvorum.guests.model.fit import ReplicaDisk
from kvorum.guests.model.registry import Registry, lock_of
from kvorum.ha.manager.round import Lock, Takeover
from kvorum.ha.manager.sentences import loss_clause
from kvorum.ha.model import Event, sid_of, vmid_of
from kvorum.replication.records import age_limit, announcement, carried, contents, failover, primary
from kvorum.replication.records.contents import Announced, Needs
from kvorum.replication.records.freshness import GRACE_S
from kvorum.replication.records.freshness_reader import FreshnessReader
from kvorum.replication.records.record import Failover, Record
from kvorum.replication.records.replica import same_guest
from kvorum.store import Edit, File, Operation, Rename, Store, Write

STORAGES = "storage.cfg"
Coverage = frozenset[tuple[str, str, str, tuple[str, ...]]]
"""The replicas in the cluster. Each is a tuple (node, job, guest, volumes).

``node`` holds the replica, and ``job`` is the replication job's id. ``guest`` is a hash that distinguishes
the guest from earlier guests with the same id. ``volumes`` has the names and ids of the original disks.
"""
_ByNode = Mapping[str, Sequence[Announced]]


class _NeedsInputs(NamedTuple):
    """A guest's configuration, the names of the shared storages, and the file with the ids of the disks."""

    config: File
    shared: frozenset[str]
    ids: File | None
    token: str
    """The result of ``contents.token_of``."""


class ReplicaFacts:
    """Reads which replicas the nodes have published. Parsed guest configurations are cached."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._freshness = FreshnessReader(store)
        self._shared = Memo(contents.shared_storages)
        self._needs: MemoEach[int, _NeedsInputs, Needs | None] = MemoEach(_needs)
        self._ranks = MemoEach(_ranked)
        self._disks = MemoEach(_held_disks)
        self.holding = self._freshness.holding
        self._awaited: dict[int, tuple[Failover, set[str]]] = {}
        """The failovers whose outcome has not been reported yet, each with the guest's earlier ones."""

    def keep_only(self, vmids: Container[int]) -> None:
        """Drop what is cached about other guests."""
        for cache in (self._needs, self._ranks, self._disks):
            cache.keep_only(vmids)

    def copies(self, vmid: int, file: File) -> dict[str, float] | None:
        """Returns the nodes that have a complete replica of a guest, as the value for ``Resource.copies``.

        Each node is mapped to its replica's rank, and the newest has the highest. The guest's ``origin`` is
        included too, with the rank ``math.inf``.

        ``file`` is the guest's configuration. Returns ``None`` if every node can access the guest's disks.
        """
        needs = self.needs(vmid, file)
        if needs is None:
            return None
        ranks = {node: rank for rank, node, _ in self._ranked(vmid, needs)}
        if (record := failover.unfinished(self._store, vmid)) is not None:
            ranks.setdefault(record.target, max(ranks.values(), default=0.0) + 1)  # it was HA's choice
        else:
            ranks.pop(file.path.split("/")[1], None)  # the guest's own node has the disks, not a replica
        return ranks | ({origin: math.inf} if (origin := self.origin(vmid, file)) else {})

    def origin(self, vmid: int, file: File) -> str:
        """Returns the node with a guest's primary, or "" if that is the guest's own node.

        It is on another node during a failover, and after somebody has moved the configuration.
        """
        node = primary.node_of(self._store, vmid)
        if node == file.path.split("/")[1] or self.needs(vmid, file) is None:
            return ""
        return node if node in self._store.membership.nodes else ""

    def may_be_outdated(self, vmid: int, ran_until: float) -> bool:
        """Returns whether a replica may exceed its default limit. This costs far less than ``lags``."""
        announced = self._freshness.copies().get(vmid, {}).values()
        return any(ran_until - copy.at >= GRACE_S for copies in announced for copy in copies)

    def lags(self, vmid: int, file: File, ran_until: float) -> tuple[dict[str, float], dict[str, float]]:
        """Returns the values for ``Resource.lags`` and ``default_limits``, from the configuration ``file``.

        ``ran_until`` is the time up to which the guest may have run, in Unix seconds.
        """
        record, node = failover.unfinished(self._store, vmid), file.path.split("/")[1]
        with_disks = (node, self.origin(vmid, file))
        until = ran_until if record is None else record.last_heartbeat
        states = [state for state in self._freshness.of(vmid) if state.at and state.node not in with_disks]
        complete = {state.node for state in states if state.loses_nothing}
        best_last = sorted(states, key=lambda state: (state.usable, state.at))
        best = {state.node: state for state in best_last if state.node not in complete}
        return (
            {node: state.behind_s(until) for node, state in best.items()},
            {node: state.default_limit_s for node, state in best.items()},
        )

    def disks(self, vmid: int, file: File) -> dict[str, dict[str, ReplicaDisk]]:
        """Returns, for each node with a replica of the guest, which of the guest's local disks it has.

        The nodes don't publish the names of their volumes, so each disk keeps the name of its original.
        """
        if (needs := self.needs(vmid, file)) is None:
            return {}
        return self._disks.of(vmid, (needs, self._freshness.copies().get(vmid, {})))

    def snapshots(self, config: GuestConfig, file: File, node: str) -> frozenset[str]:
        """Returns the snapshots that a guest would keep in a failover to a node's replica."""
        needs = self.needs(config.vmid, file)
        copy = self._complete(config.vmid, needs).get(node) if needs is not None else None
        return carried.announced(config, copy.snapshots if copy is not None else b"")

    def needs(self, vmid: int, file: File) -> Needs | None:
        """Returns what a replica of the guest must contain, or ``None`` if all nodes can access its disks."""
        storages = self._store.read(STORAGES)
        shared = self._shared.of(storages.text if storages is not None else "")
        token = contents.token_of(self._store, GuestType.of_path(file.path), vmid)
        return self._needs.of(vmid, _NeedsInputs(file, shared, self._store.read(disk_ids.path(vmid)), token))

    def coverage(self) -> Coverage:
        """Returns which replicas exist on which nodes. The times of their restore points are left out."""
        return frozenset(
            (node, copy.job, copy.guest, (*copy.disks.values(), *copy.ids.values(), copy.session))
            for copies in self._freshness.copies().values()
            for node, node_copies in copies.items()
            for copy in node_copies
        )

    def takeover(
        self, file: File, decision: Takeover, last_heartbeat: float
    ) -> tuple[list[Operation], Failover | None]:
        """Returns the store operations that take over a guest with local disks, and a ``Failover``.

        The ``Failover`` says which replica the guest will use. It is ``None`` if the guest goes back to the
        node that has its original disks. ``last_heartbeat`` is the time of the lost node's last heartbeat, or
        ``Status.damaged_at``, in Unix seconds.
        """
        vmid = vmid_of(decision.sid)
        store, needs = self._store, self.needs(vmid, file)
        lock = "" if decision.lock is Lock.REMOVE else lock_of(file.text)
        if (begun := failover.read(store, vmid)) is not None and not begun.settled and lock == failover.LOCK:
            lock = begun.lock
        if (record := failover.unfinished(store, vmid)) is not None:
            if decision.target == record.source:
                primary.forget(edit := Edit(store), record)
                return [*failover.handed_back(record, file, record.source), *edit.operations], None
            # The failover's target was lost before it ran the guest. The disks remain on ``record.source``.
            decision = replace(decision, source=record.source, is_damaged=record.damaged)
            last_heartbeat = record.last_heartbeat
        elif origin := self.origin(vmid, file):
            if decision.target == origin:
                return _moved(file, origin, vmid, lock), None
            decision = replace(decision, source=origin)  # its disks become the last state
        copy = self._complete(vmid, needs).get(decision.target) if needs is not None else None
        assert needs is not None and copy is not None, "the decision was based on this replica"
        state = self._freshness.on_node(copy.job, decision.target)
        lag_s = state.behind_s(last_heartbeat) if state is not None else last_heartbeat - copy.at
        lost_s = age_limit.lost_s(None if state is not None and state.loses_nothing else lag_s)
        operations, record = _from_replica(file, decision, needs, copy, (last_heartbeat, lost_s), lock)
        order = msgspec.structs.replace(record, session=state.session if state is not None else "")
        self._await(order)
        return [*operations, *primary.operations(store, vmid, lambda now: now.failing_over(order))], order

    def _await(self, order: Failover) -> None:
        earlier = {
            failover.fingerprint(each) for each in failover.of(self._store, order.vmid) if each.settled
        }
        self._awaited[order.vmid] = order, earlier

    def outcomes(self) -> list[Event]:
        """Returns the events of each failover that was completed or refused since the last call."""
        records, events = {record.vmid: record for record in failover.read_all(self._store)}, []
        for vmid, (begun, earlier) in self._awaited.items():
            record, sid = records.get(vmid), sid_of(vmid, Registry(self._store).type_of(vmid))
            if record is not None and record.settled and record.source == begun.source:
                if failover.fingerprint(record) not in earlier:
                    events += [replica_used(sid, record), *lost_snapshots(sid, record)]
            elif reason := announcement.refusals(self._store, vmid).get((begun.target, begun.job)):
                is_over = record is None or record.settled or record.target != begun.target
                facts = {"service": sid, "node": begun.source, "reason": reason}
                events += [Event("failover_undone", facts)] if is_over else []
        self._awaited = {}
        for record in (each for each in records.values() if not each.settled):
            self._await(record)
        return events

    def _complete(self, vmid: int, needs: Needs) -> dict[str, Announced]:
        return {node: copy for _, node, copy in self._ranked(vmid, needs)}

    def _ranked(self, vmid: int, needs: Needs) -> Sequence[tuple[float, str, Announced]]:
        announced = self._freshness.copies().get(vmid, {})
        return self._ranks.of(vmid, (needs, announced, primary.stored(self._store, vmid)))


def _ranked(vmid: int, inputs: tuple[Needs, _ByNode, Record | None]) -> list[tuple[float, str, Announced]]:
    """Returns the complete replicas with their ranks and nodes, the newest last."""
    needs, announced, record = inputs
    found = [(node, copy) for node, own in announced.items() for copy in contents.complete(needs, vmid, own)]
    ranks = primary.ranks(record, [copy for _, copy in found])
    return sorted(((rank, *each) for rank, each in zip(ranks, found, strict=True)), key=lambda e: e[0])


def _held_disks(vmid: int, inputs: tuple[Needs, _ByNode]) -> dict[str, dict[str, ReplicaDisk]]:
    needs, announced = inputs
    by_node = {}
    for node, copies in announced.items():
        held = (
            {key: ReplicaDisk(volume) for key, volume in contents.held(needs, copy).items()}
            for copy in copies
            if same_guest(copy, needs)
        )
        by_node[node] = max(held, key=len, default={})
    return by_node


def _needs(vmid: int, inputs: _NeedsInputs) -> Needs | None:
    try:
        config = parse_config(vmid, inputs.config.text, inputs.config.path)
    except KvorumError:
        return None  # no node can start a guest with an invalid configuration
    return contents.needs(config, inputs.shared, disk_ids.parse(inputs.ids), inputs.token)


def _from_replica(
    file: File, decision: Takeover, needs: Needs, copy: Announced, loss: tuple[float, float], lock: str
) -> tuple[list[Operation], Failover]:
    """Returns the store operations that move a guest to a node with a replica, and a ``Failover``.

    The ``Failover`` says which replica the guest will use. The guest's configuration stays locked until the
    new node has switched the guest to that replica's disks. ``lock`` is the guest's previous lock, which is
    restored if the failover is undone. ``loss`` has the values for ``lost_at`` and ``lost_s``.
    """
    vmid = vmid_of(decision.sid)
    record = Failover(
        vmid=vmid, job=copy.job, source=decision.source, target=decision.target, at=copy.at,
        lost_at=loss[0], lost_s=loss[1], lock=lock,
        guest=needs.guest, volumes=needs.disks, uuid=needs.uuid, damaged=decision.is_damaged,
    )  # fmt: skip
    return _moved(file, decision.target, vmid, failover.LOCK), record


def _moved(file: File, node: str, vmid: int, lock: str) -> list[Operation]:
    """Returns the store operations that move a configuration to a node, with this lock or with none."""
    target, document = GuestType.of_path(file.path).config_path(node, vmid), Document.parse(file.text)
    document = document.edit({"lock": lock}) if lock else document.edit({}, frozenset({"lock"}))
    return [Rename(file.path, target), Write.of(target, document.render())]


def replica_used(sid: str, record: Failover) -> Event:
    """Returns the log event for a guest that has been switched to a replica."""
    facts = {
        "service": sid,
        "node": record.target,
        "point": time.strftime("%F %T", time.localtime(record.at)),
        "loss": loss_clause(record.lost_s, record.source, is_damaged=record.damaged),
        "from": record.source,
        "lost": record.lost_whole_s,
    }
    return Event("replica_used", facts)


def lost_snapshots(sid: str, record: Failover) -> list[Event]:
    """Returns log events if the switch to a replica has cost the guest snapshots or earlier replicas."""
    events = []
    for noun, is_replica in (("snapshot", False), ("earlier replica", True)):
        names = [f"'{name}'" for name in record.stale_snapshots if tree.is_point_name(name) is is_replica]
        if names:
            lost = f"the {noun}{'s' * (len(names) > 1)} {', '.join(names)}"
            loss = f"it has lost {lost}, which the replica lacked"
            events.append(Event("left_behind", {"service": sid, "loss": loss}))
    return events
