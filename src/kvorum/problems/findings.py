"""Gathers the list of problems from what the store holds in memory."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from functools import cache

from kvorum.cluster.watch import report as watch
from kvorum.core.errors import KvorumError
from kvorum.core.guest_types import GuestType
from kvorum.guests.registry import owners
from kvorum.problems import cluster
from kvorum.problems.causes import Surroundings
from kvorum.problems.cluster import Entry
from kvorum.problems.listing import Placement, Rights, listing
from kvorum.replication.jobs.config import jobs
from kvorum.storage import StorageEntry
from kvorum.storage.config import FILE, StorageConfig
from kvorum.storage.kinds.registry import entry_of
from kvorum.storage.statistics import read_records
from kvorum.store import Store
from kvorum.store.node_versions import node_versions


def listed(
    store: Store, reports: Mapping[str, bytes], is_allowed: Rights, only_node: str | None = None
) -> list[Entry]:
    """Returns the list for one user. ``reports`` has what each node has published under ``report.KEY``."""
    guests = cache(store.guests)
    placement = Placement(
        lambda: owners(guests()), lambda: _storages(store), lambda vmid: GuestType.of_id(guests(), vmid)
    )
    return listing(_findings(store, reports), is_allowed, placement, only_node)


def surroundings(store: Store) -> Surroundings:
    """Returns what ``causes.by_cause`` must know about the cluster."""
    absent = set(store.membership.nodes) - {store.node, *store.membership.online}
    targets: dict[int, list[str]] = {}
    for job in jobs(store).values() if absent else ():
        if not (job.disabled or job.removing):
            targets.setdefault(job.vmid, []).append(job.target)
    return Surroundings(absent, targets)


def _findings(store: Store, reports: Mapping[str, bytes]) -> Iterator[Entry]:
    membership, versions = store.membership, node_versions(store)
    online = {store.node, *membership.online}
    measured = watch.decode({n: data for n, data in store.published(watch.KEY).items() if n in online})
    measured |= {node: watch.Report() for node in sorted(online - measured.keys())}
    yield from cluster.reported(store.node, membership, versions, reports)
    yield from cluster.versions_differ(versions)
    yield from cluster.faulty_links(measured)
    yield from cluster.wrong_clocks(measured)
    yield from cluster.full_storages({n: rows for n, rows in read_records(store).items() if n in online})


def _storages(store: Store) -> tuple[StorageEntry, ...]:
    """Returns the configured storages. Without a storage.cfg, every node has the storage ``local``."""
    file = store.read(FILE)
    try:
        return StorageConfig.parse(file.text).entries if file else (entry_of("dir", "local", {}),)
    except KvorumError:
        return ()
