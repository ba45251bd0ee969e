"""Sets up this node's storages, and publishes their state to the cluster."""

from __future__ import annotations

import contextlib
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial

from kvorum.api.wiring import Base, Phase
from kvorum.core import loading, reconciler
from kvorum.core.errors import KvorumError
from kvorum.core.problems import Problem
from kvorum.core.reconciler import TICK_S, Reconciler
from kvorum.core.recovery import Stage
from kvorum.storage import problems, statistics, stray_ids
from kvorum.storage.claims import Claimants, Holder
from kvorum.storage.config import FILE
from kvorum.storage.half_made import IncompleteVolumes
from kvorum.storage.kinds.lvm import archive
from kvorum.storage.kinds.registry import KINDS
from kvorum.storage.renames import RenameClaims, Renames
from kvorum.storage.storages import Storages
from kvorum.store import Store, viewers


def set_up(base: Base) -> None:
    """Create the storages and their checks. Other features add their ``Claimants`` afterwards."""
    state = base.paths.state
    claimants = base.add(Claimants, Claimants())
    claimants.add(Holder.OPERATION, RenameClaims(state / "renames"))
    storages = base.add(Storages, Storages(base.store, base.paths, claimants))
    renames = base.add(Renames, Renames(storages, state / "renames"))
    incomplete = base.add(IncompleteVolumes, IncompleteVolumes(storages, state / "half-made"))
    base.recovery.add(renames.finisher, stage=Stage.RENAMES)
    base.recovery.add(incomplete.finisher)
    if any(base.paths.guests_run.glob("ceph/*")):
        KINDS.get("rbd")  # only a loaded kind removes the files of a storage that is gone
    _add_checks(base, storages)
    base.run("storage", running(storages, base.store), Phase.FOUNDATION)


def _add_checks(base: Base, storages: Storages) -> None:
    node, on = base.store.node, [base.store.on_files(FILE)]
    for name, every_s in problems.CHECKS.items():
        find = partial(problems.find_problems, name, storages, node)
        base.checks.add(name, find, on=on, every_s=every_s, while_=partial(problems.applies, name, storages))

    async def find_in_ceph() -> list[Problem]:
        if not problems.has_ceph(storages):
            return []
        await loading.load("kvorum.storage.ceph_health")  # with Ceph's kinds, which few nodes need
        from kvorum.storage import ceph_health

        return await ceph_health.find_problems(storages, node)

    has_ceph = partial(problems.has_ceph, storages)
    base.checks.add("ceph-health", find_in_ceph, on=on, every_s=problems.CEPH_EVERY_S, while_=has_ceph)


@asynccontextmanager
async def running(storages: Storages, store: Store) -> AsyncIterator[None]:
    """Keep publishing the storages' state, and trimming LVM's archive, while the context is open."""

    def uses_lvm() -> bool:
        return any("vgname" in entry.options for entry in storages.config().entries)

    async def publish() -> float | None:
        records = None
        with contextlib.suppress(KvorumError):  # the list of problems shows an invalid storage.cfg
            records = await statistics.collect(storages, store.node)
        store.keep_published(statistics.KEY, None if records is None else statistics.encode(records))
        await storages.release_mounts()
        storages.publish_mounts()
        is_awaited = viewers.exist(store) or not all(record.available for record in records or ())
        return TICK_S / 2 if is_awaited else None

    settings = store.on_files(FILE)
    async with reconciler.running(
        Reconciler("state of storages", publish, on=[settings], every_s=TICK_S),
        stray_ids.publisher(storages, store),
        archive.trimmer(uses_lvm, settings),
    ):
        yield
