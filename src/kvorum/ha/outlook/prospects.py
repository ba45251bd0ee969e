"""Predicts what would happen if a node failed now.

    prospects = Prospects(store)
    for outlook in prospects.outlooks():
        ...

The predictions are cached until the store, the nodes, the replicas or the nodes' offers change.
"""

from __future__ import annotations

import time
from collections.abc import Mapping
from dataclasses import dataclass, replace

import msgspec

from kvorum.cluster.qdevice.vote import known_shape
from kvorum.cluster.quorum import Shape
from kvorum.core.findings import Finding
from kvorum.core.memo import MemoEach
from kvorum.guests.model.configs import parse_config
from kvorum.guests.model.fit import Code, Offer
from kvorum.guests.model.registry import containers, owners
from kvorum.guests.model.status.statistics import read_records
from kvorum.ha.agent import Policy
from kvorum.ha.daemons import waivers
from kvorum.ha.daemons.facts import GuestFacts
from kvorum.ha.daemons.fit import Cluster, remarks
from kvorum.ha.daemons.replicas import Coverage
from kvorum.ha.manager.round import Facts
from kvorum.ha.model import ManagerStatus, Mode, Node, vmid_of
from kvorum.ha.outlook.admission import Cause, Outlook, outlooks
from kvorum.ha.outlook.node_loss import Loss, Situation, node_loss, survivors
from kvorum.ha.settings import changes
from kvorum.ha.settings.changes import read_status
from kvorum.ha.status import reports
from kvorum.replication.records import announcement
from kvorum.replication.records.freshness import Freshness
from kvorum.replication.records.freshness_reader import FreshnessReader
from kvorum.store import File, Store

_OUTCOME_TEXTS = dict.fromkeys(Cause, "can't start elsewhere") | dict.fromkeys(
    (Cause.REPLICA, Cause.TOO_OLD), "stays off"
)


@dataclass(frozen=True, slots=True)
class _CacheKey:
    """The data on which the cached answers depend."""

    version: int
    nodes: dict[str, Node]
    replicas: Coverage
    cluster: Cluster
    points: announcement.Published
    """The announced restore points. A guest fails over to the node with the newest one."""
    second: int
    """The present time if a resource limits its replica's age, because a replica ages without any event."""


class Prospects:
    """Predicts the consequences of node failures, using the same placement code as a real failover."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._guests = GuestFacts(store)
        self._freshness = FreshnessReader(store)
        self._facts = Facts({}, {})
        self._rehearsed = MemoEach(_rehearse)
        self._cache: tuple[_CacheKey, tuple[Outlook, ...]] | None = None

    def outlooks(self) -> tuple[Outlook, ...]:
        """Returns, for each node, where its resources would go if the node failed.

        Raises the errors of ``read_status``.
        """
        nodes = self._nodes()
        key = _CacheKey(
            self._store.version,
            nodes,
            self._guests.replicas.coverage(),
            self._guests.fits.cluster(),
            announcement.published(self._store),
            self._ageing(),
        )
        if self._cache is None or self._cache[0] != key:
            constraints = changes.read(self._store).constraints(tuple(nodes))
            record = read_status(self._store)
            with self._guests.replicas.holding():
                resources = self._guests.resources(record=record)
            self._facts = Facts(nodes, resources, constraints, self._guests.scheduler())
            self._cache = key, self._predict(record, key.cluster)
        return self._cache[1]

    def _ageing(self) -> int:
        """Returns a number that changes whenever time alone may have made a replica too old."""
        resources = self._facts.resources.values()
        if any(each.lags and each.max_replica_age for each in resources):
            return int(time.time())
        return int(time.time()) // 60 if any(each.copies for each in resources) else 0

    def _predict(self, record: ManagerStatus, cluster: Cluster) -> tuple[Outlook, ...]:
        configs, asked = self._guests.configs(self._facts.resources), set[tuple[str, str]]()

        def refusal(sid: str, node: str) -> str:
            asked.add((sid, node))
            offer = msgspec.structs.replace(cluster.offer(node), files={}, mappings=None)  # both change often
            return self._rehearsed.of((sid, node), (configs[sid][1], offer)) if sid in configs else ""

        predicted = outlooks(record, self._facts, refusal)
        self._rehearsed.keep_only(asked)
        return predicted

    def facts(self) -> Facts:
        """Returns the nodes, resources and rules by which HA chooses. Raises like ``outlooks``."""
        self.outlooks()
        return self._facts

    def failover_shortages(self) -> dict[str, Finding]:
        """Returns the resources that could not fail over to another node, each with the reason.

        The result is empty if HA runs on no node.
        """
        if not reports.lrm_reports(self._store):
            return {}
        return {
            sid: Finding(
                shortage.code,
                f"If {outlook.node} fails, {sid} {_OUTCOME_TEXTS[Cause(shortage.code)]}. {shortage.message}",
            )
            for outlook in self.outlooks()
            for sid, shortage in outlook.shortages.items()
        }

    def situation(self) -> Situation:
        """Returns the cluster-wide state of HA that ``node_loss`` needs."""
        status: ManagerStatus = read_status(self._store)
        lrms = reports.lrm_reports(self._store)
        armed = (node for node, lrm in lrms.items() if lrm.state == "active" and lrm.mode is not Mode.DISARM)
        waived = waivers.read(self._store, self._store.membership.nodes)
        return Situation(
            self.facts().resources,
            {
                sid: replace(entry, seen=False) if entry.node in waived else entry
                for sid, entry in status.resources.items()
            },
            self._guests.shutdown_policy(),
            daemons=reports.daemons_run(self._store),
            disarmed=status.disarm is not None,
            lrms=frozenset(lrms),
            crms=frozenset(reports.crm_reports(self._store)),
            armed=frozenset(armed).difference(waived),
            running=self._running(),
            containers=containers(self._store.guests()),
            pause_obstacles={node: lrm.pause_obstacle for node, lrm in lrms.items() if lrm.pause_obstacle},
        )

    def shape(self) -> Shape:
        """Returns the voters as the store knows them."""
        return known_shape(self._store)

    def losses(self, situation: Situation, shape: Shape, *, with_stopped: bool = True) -> list[Loss]:
        """Returns the consequences of the loss of each node."""
        by_node = {prediction.node: prediction for prediction in self.outlooks()}
        vmids: dict[str, list[int]] = {}
        for vmid, node in owners(self._store.guests()).items() if with_stopped else ():
            vmids.setdefault(node, []).append(vmid)
        return [
            node_loss(
                name, by_node.get(name), vmids.get(name, ()), situation, survivors(name, shape, situation)
            )
            for name in self._store.membership.nodes
        ]

    def is_leaving(self, node: str) -> bool:
        """Returns whether an online node is shutting down, or has a waiver because other nodes leave."""
        return self._store.membership.is_online(node) and self._guests.has_left_in_order(node)

    def replicas(self, vmid: int) -> tuple[Freshness, ...]:
        """Returns the state of each of a guest's replicas."""
        return self._freshness.of(vmid)

    def replica_on(self, vmid: int, node: str) -> Freshness | None:
        """Returns the replica from which a guest would start on ``node``, if it needs one."""
        usable = (replica for replica in self.replicas(vmid) if replica.node == node and replica.usable)
        return max(usable, key=lambda replica: replica.at, default=None)

    def accepts_no_loss(self, sid: str) -> bool:
        """Returns whether a resource of the last ``outlooks`` fails over only without a loss."""
        return sid in self._facts.resources and self._facts.resources[sid].max_replica_age == 0

    def left_behind(self, sid: str, target: str) -> list[str]:
        """Returns a sentence for each thing that a resource would lose in a failover to ``target``.

        A snapshot that a working replication job is about to send does not count.
        """
        vmid, fits, sentences = vmid_of(sid), self._guests.fits, []
        replica = self.replica_on(vmid, target)
        for _, file in self._guests.configs([sid]).values():
            now = later = fits.failover(vmid, file, target).lost
            if replica is not None and replica.neglect is None:
                later = fits.failover(vmid, file, target, replicated=True).lost
            states = (Code.SNAPSHOT, Code.EARLIER_REPLICA)
            sentences += [found.sentence for found in now if found.code not in states or found in later]
        return sentences

    def quoted(self, sid: str, text: str) -> Finding:
        """Returns the finding about a resource that a prediction's ``text`` quotes, or an empty one."""
        files = (file for _, file in self._guests.configs([sid]).values())
        return next((self._guests.fits.quoted(vmid_of(sid), file, text) for file in files), Finding())

    def remarks(self, situation: Situation, targets: Mapping[str, str]) -> dict[str, list[str]]:
        """Returns what each resource would lose on its node in ``targets``, and what is not certain there."""
        by_resource, in_maintenance = {}, read_status(self._store).maintenance
        for sid, (_, file) in self._guests.configs(targets).items():
            fit, verdict = (
                situation.resources[sid].fit,
                self._guests.fits.failover(vmid_of(sid), file, targets[sid]),
            )
            by_resource[sid] = remarks(verdict, emulation=targets[sid] in fit.emulated)
            if targets[sid] in in_maintenance:
                by_resource[sid].append(f"{targets[sid]} is in maintenance, but no other node could run it.")
            if fit.pinned and situation.policy is Policy.MIGRATE:
                by_resource[sid].append(f"It can't migrate before a shutdown. {fit.pinned}")
        return by_resource

    def _running(self) -> dict[str, list[int]]:
        """Returns a mapping from each online node to the ids of its running guests."""
        by_node = read_records(self._store)
        return {
            node: [record.vmid for record in records if record.status == "running"]
            for node, records in by_node.items()
            if self._store.membership.is_online(node)
        }

    def _nodes(self) -> dict[str, Node]:
        """Returns the nodes as the CRM would see them. A node without an LRM report counts as offline."""
        lrm_reports, nodes = reports.lrm_reports(self._store), {}
        for member in self._store.membership.members:
            node, report = Node(member.name, member=False), lrm_reports.get(member.name)
            if report is not None:
                node = replace(
                    node,
                    member=member.online,
                    mode=report.mode,
                    capacity=report.capacity,
                    unmanaged_usage=report.unmanaged_usage,
                    has_watchdog=self._guests.can_arm(member.name, report),
                    is_leaving=self._guests.has_left_in_order(member.name),
                )
            nodes[member.name] = node
        return nodes


def _rehearse(start: tuple[str, str], inputs: tuple[File, Offer]) -> str:
    from kvorum.guests.placement import rehearsal  # pveproxy needs it only if HA has guests

    (sid, node), (file, offer) = start, inputs
    return rehearsal.refusal(parse_config(vmid_of(sid), file.text, file.path), node, offer)
