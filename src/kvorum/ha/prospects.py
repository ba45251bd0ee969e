"""Predicts what would happen if a node failed now.

    prospects = Prospects(store)
    for outlook in prospects.outlooks():
        ...

The predictions are cached until the store, the nodes, the replicas or the nodes' offers change.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace

from kvorum.guests.status.statistics import read_records
from kvorum.ha import changes, reports
from kvorum.ha.admission import Cause, Outlook, Shortage, outlooks
from kvorum.ha.agent import Policy
from kvorum.ha.changes import read_status
from kvorum.ha.daemons.facts import GuestFacts
from kvorum.ha.daemons.fit import Cluster, remarks
from kvorum.ha.daemons.replicas import Coverage
from kvorum.ha.model import ManagerStatus, Node, Resource, vmid_of
from kvorum.ha.node_loss import Situation
from kvorum.ha.round import Facts
from kvorum.store import Store

_OUTCOME_TEXTS = dict.fromkeys(Cause, "can't start elsewhere") | {Cause.REPLICA: "stays off"}


@dataclass(frozen=True, slots=True)
class _CacheKey:
    """The data on which the cached answers depend."""

    version: int
    nodes: dict[str, Node]
    replicas: Coverage
    cluster: Cluster


class Prospects:
    """Predicts the consequences of node failures, using the same placement code as a real failover."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._guests = GuestFacts(store)
        self._cache: tuple[_CacheKey, tuple[Outlook, ...]] | None = None

    def outlooks(self) -> tuple[Outlook, ...]:
        """Returns, for each node, where its resources would go if the node failed.

        Raises the errors of ``read_status``.
        """
        nodes = self._nodes()
        key = _CacheKey(
            self._store.version, nodes, self._guests.replicas.coverage(), self._guests.fits.cluster()
        )
        if self._cache is None or self._cache[0] != key:
            constraints = changes.read(self._store).constraints(tuple(nodes))
            facts = Facts(nodes, self._guests.resources(), constraints, self._guests.scheduler())
            self._cache = key, outlooks(read_status(self._store), facts)
        return self._cache[1]

    def failover_shortages(self) -> dict[str, Shortage]:
        """Returns the resources that could not fail over to another node, each with the reason.

        The result is empty if HA runs on no node.
        """
        if not reports.lrm_reports(self._store):
            return {}
        return {
            sid: Shortage(
                shortage.cause,
                f"If {outlook.node} fails, {sid} {_OUTCOME_TEXTS[shortage.cause]}. {shortage.message}",
            )
            for outlook in self.outlooks()
            for sid, shortage in outlook.shortages.items()
        }

    def situation(self) -> Situation:
        """Returns the cluster-wide state of HA that ``node_loss`` needs."""
        status: ManagerStatus = read_status(self._store)
        resources: dict[str, Resource] = self._guests.resources()
        daemons = reports.daemons_run(self._store)
        policy, disarmed = self._guests.shutdown_policy(), status.disarm is not None
        return Situation(resources, status.resources, policy, daemons=daemons, disarmed=disarmed)

    def remarks(self, situation: Situation, targets: Mapping[str, str]) -> dict[str, list[str]]:
        """Returns what each resource would lose on its node in ``targets``, and what is not certain there."""
        by_resource = {}
        for sid, (_, file) in self._guests.configs(targets).items():
            fit, verdict = (
                situation.resources[sid].fit,
                self._guests.fits.failover(vmid_of(sid), file, targets[sid]),
            )
            by_resource[sid] = remarks(verdict, emulation=targets[sid] in fit.emulated)
            if fit.pinned and situation.policy is Policy.MIGRATE:
                by_resource[sid].append(f"It can't migrate before a shutdown. {fit.pinned}")
        return by_resource

    def running(self) -> dict[str, list[int]]:
        """Returns a mapping from each node to the ids of its running VMs."""
        by_node = read_records(self._store)
        return {
            node: [record.vmid for record in records if record.status == "running"]
            for node, records in by_node.items()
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
                    has_watchdog=not report.watchdog.problem,
                )
            nodes[member.name] = node
        return nodes
