"""Gathers the facts about a node's sleep from the store, so that any node can plan it."""

from __future__ import annotations

from collections.abc import Collection

from kvorum.cluster.quorum import Shape
from kvorum.core.guest_types import named
from kvorum.guests.model.registry import containers, owners
from kvorum.guests.model.status.statistics import read_records
from kvorum.ha.settings.changes import read_file
from kvorum.ha.settings.config import RESOURCES
from kvorum.node.sleep.rules import Facts
from kvorum.replication.records.config import jobs
from kvorum.store import Store, absences


def facts_of(store: Store, node: str, voters: Shape, running: Collection[int] | None = None) -> Facts:
    """``voters`` is the result of ``present_shape``. Without ``running``, the node's last report counts."""
    records = read_records(store, node).get(node, ())
    if running is None:
        running = [each.vmid for each in records if each.status != "stopped"]
    templates, paths = {each.vmid for each in records if each.template}, store.guests()
    own = {vmid for vmid, owner in owners(paths).items() if owner == node}
    staying = set(store.membership.online) - (absences.planned(store).keys() - {node})
    present = tuple(each._replace(present=each.present and each.name in staying) for each in voters.nodes)

    def listed(vmids: Collection[int]) -> str:
        return named(sorted(vmids), containers(paths)) if vmids else ""

    return Facts(
        node,
        voters._replace(nodes=present),
        running=listed(running),
        stopped=listed(own - {*running, *templates}),
        sync_jobs=[
            job.id
            for job in jobs(store).values()
            if job.is_sync and job.target == node and not (job.disabled or job.removing)
        ],
        lost=sorted(absences.lost(store) - {node}),
        has_ha=bool(read_file(store, RESOURCES).file.sections),
    )
