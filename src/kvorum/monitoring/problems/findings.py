"""Gathers the list of problems from what the store holds in memory."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from functools import cache

from kvorum.cluster import planned
from kvorum.cluster.watch import report as watch
from kvorum.core.errors import KvorumError
from kvorum.core.guest_types import GuestType
from kvorum.core.memo import Memo
from kvorum.core.problems import Severity
from kvorum.guests.model.registry import owners
from kvorum.ha import closing
from kvorum.ha.manager import status_file
from kvorum.ha.model import Request
from kvorum.ha.settings.config import RESOURCES
from kvorum.ha.status.guest_states import parsed_resources, parsed_status
from kvorum.ha.status.reports import CRM, LRM
from kvorum.monitoring.problems import acknowledgements, cluster, report
from kvorum.monitoring.problems.causes import Cause, Surroundings, by_cause, calmed, with_returns
from kvorum.monitoring.problems.cluster import Entry
from kvorum.monitoring.problems.listing import Placement, Rights, listing
from kvorum.notifications import outages
from kvorum.replication.records.config import jobs
from kvorum.storage import StorageEntry
from kvorum.storage.config import FILE, StorageConfig
from kvorum.storage.kinds.registry import entry_of
from kvorum.storage.statistics import read_records
from kvorum.store import Edit, Store, absences
from kvorum.store.node_versions import node_versions

_RESOURCES = Memo(parsed_resources)


def listed(
    store: Store, reports: Mapping[str, bytes], is_allowed: Rights, only_node: str | None = None
) -> list[Entry]:
    """Returns the list for one user. ``reports`` has what each node has published under ``report.KEY``."""
    guests = cache(store.guests)
    placement = Placement(
        lambda: owners(guests()), lambda: _storages(store), lambda vmid: GuestType.of_id(guests(), vmid)
    )
    around = surroundings(store)
    findings = calmed(with_returns(_findings(store, reports), around), around)
    return listing(findings, is_allowed, placement, only_node)


def all_causes(store: Store) -> tuple[list[Cause], acknowledgements.Acknowledgements]:
    """Returns the causes of all the cluster's problems, and what people have acknowledged."""
    findings = listed(store, store.published(report.KEY), lambda path, privilege: True)
    known = acknowledgements.parse(Edit(store).text(acknowledgements.FILE))
    return list(by_cause(findings, surroundings(store))), known


def open_errors(store: Store) -> list[str]:
    """Returns the codes of the cluster's errors whose causes nobody has acknowledged.

    A node without a report counts too, because it runs no checks, and its errors are unknown.
    """
    causes, known = all_causes(store)
    return sorted(
        {
            each.problem.code
            for cause in causes
            if not (cause.id in known and known[cause.id].covers(cause))
            for each in (*cause.entries, *cause.consequences)
            if each.problem.severity is Severity.ERROR or each.problem.code == cluster.NODE_SILENT.code
        }
    )


def surroundings(store: Store) -> Surroundings:
    """Returns what ``causes.by_cause`` must know about the cluster."""
    targets: dict[int, list[str]] = {}
    for job in jobs(store).values():
        if not (job.disabled or job.removing):
            targets.setdefault(job.vmid, []).extend((job.target, job.source))
    away = (absences.planned(store).keys() | planned.joining(store)) - {store.node}
    awake = {node for node, each in absences.read_all(store).items() if each.back}
    starting = planned.starting(store) - away
    indispensable = planned.indispensable(store, starting) if starting else set()
    return Surroundings(absences.lost(store) - away, targets, starting, away, awake, indispensable)


def has_ha(store: Store) -> bool:
    """Returns whether HA is to manage any guest."""
    return any(each.request is not Request.IGNORED for each in _RESOURCES.of(store.read(RESOURCES)).values())


def _of_ha(store: Store, online: set[str]) -> Iterator[Entry]:
    if not (store.membership.quorate and has_ha(store)):
        return
    if (record := store.read(status_file.FILE)) is not None and parsed_status(record.text).disarm:
        yield cluster.ha_disarmed()
    has_manager, starting = bool(store.published(CRM)), planned.starting(store)
    without = online - store.published(LRM).keys() if has_manager else online
    without -= absences.planned(store).keys() | planned.joining(store)
    without = {node for node in without if not store.published(closing.NODE_KEY).get(node)}
    for nodes in (without - starting, without & starting):
        yield from cluster.ha_off(nodes, has_manager=has_manager)


def _findings(store: Store, reports: Mapping[str, bytes]) -> Iterator[Entry]:
    membership, versions = store.membership, node_versions(store)
    online = {store.node, *membership.online}
    measured = watch.decode({n: data for n, data in store.published(watch.KEY).items() if n in online})
    measured |= {node: watch.Report() for node in sorted(online - measured.keys())}
    yield from cluster.reported(
        store.node,
        membership,
        reports,
        absences.planned(store),
        planned.joining(store),
        planned.awaited(store),
    )
    yield from map(cluster.unstable, outages.unstable(store))
    yield from _of_ha(store, online)
    yield from cluster.versions_differ(versions)
    yield from cluster.faulty_links(measured)
    yield from cluster.wrong_clocks(measured)
    storages = {node: rows for node, rows in read_records(store).items() if node in online}
    yield from cluster.full_storages(storages)
    yield from cluster.unshared_storages(storages)


def _storages(store: Store) -> tuple[StorageEntry, ...]:
    """Returns the configured storages. Without a storage.cfg, every node has the storage ``local``."""
    file = store.read(FILE)
    try:
        return StorageConfig.parse(file.text).entries if file else (entry_of("dir", "local", {}),)
    except KvorumError:
        return ()
