"""Gives each guest its record of copies, with its failovers.

Kvorum 0.2 to 0.4 keep a guest's failovers in a *journal*, ``ha/failover/VMID``. 0.5 and 0.6 do so too while
they don't know that all nodes are upgraded, as in the moment after a join.

Releases before 0.4 have no record. But 0.3 leaves *traces* in the disks' ids: the nodes of the last move.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from functools import partial

import msgspec
from msgspec.structs import replace

from kvorum.core import lenient
from kvorum.guests.model import disk_ids
from kvorum.guests.model.registry import Registry
from kvorum.replication.records import by_time, derived, failover, primary
from kvorum.replication.records.config import FILE as JOBS
from kvorum.replication.records.config import jobs_of
from kvorum.replication.records.record import Copy, Failover, Record, Role
from kvorum.store import Edit, File, Store

JOURNALS = "ha/failover"


class _Journal(msgspec.Struct):
    """What a journal has beside the fields of its latest failover."""

    earlier: tuple[Failover, ...] = ()


class _Trace(msgspec.Struct, frozen=True):
    node: str = ""
    """The target of the disk's last move."""
    left: str = ""
    """The source of that move."""


def journals(store: Store) -> list[File]:
    """Returns the journals of all guests."""
    files = (store.read(f"{JOURNALS}/{vmid}") for vmid in _vmids(store, JOURNALS))
    return [file for file in files if file is not None]


def changes(store: Store) -> Iterator[Callable[[Edit], None]]:
    """Yields a change for each guest that has a journal or traces. A damaged journal stays."""
    vmids = {int(file.path.rpartition("/")[2]) for file in journals(store) if _failovers(file)}
    vmids |= {vmid for vmid in _vmids(store, disk_ids.FOLDER) if _traces(store.read(disk_ids.path(vmid)))}
    for vmid in sorted(vmids):
        yield partial(_migrate, vmid=vmid)


def _vmids(store: Store, folder: str) -> list[int]:
    return [int(name) for name in store.names(folder) if name.isdecimal()]


def _failovers(journal: File | None) -> tuple[Failover, ...]:
    """Returns the failovers in a journal, the latest first. A damaged one has none."""
    if journal is None:
        return ()
    latest = lenient.from_json(journal.data, Failover)
    rest = lenient.from_json(journal.data, _Journal)
    return () if latest is None or rest is None else (latest, *rest.earlier)


def _traces(ids: File | None) -> set[_Trace]:
    if ids is None or b'"node"' not in ids.data:
        return set()
    traces = lenient.from_json(ids.data, dict[str, _Trace]) or {}
    return {trace for trace in traces.values() if trace.node}


def _migrate(edit: Edit, vmid: int) -> None:
    journal = f"{JOURNALS}/{vmid}"
    failovers = _failovers(edit.original(journal))
    ids = edit.original(disk_ids.path(vmid))
    traces = _traces(ids)
    if not (failovers or traces):
        return  # another node was faster

    edit.original(primary.path(vmid))
    record = primary.stored(edit.store, vmid) or _first_record(edit, vmid, failovers, traces)
    if record is not None:
        primary.write(edit, vmid, replace(record, failovers=(*failovers, *record.failovers)))

    if failovers:
        edit.delete(journal)
    if traces:
        disk_ids.write(edit, vmid, disk_ids.parse(ids) or {})


def _first_record(edit: Edit, vmid: int, failovers: Sequence[Failover], traces: set[_Trace]) -> Record | None:
    """Returns the record of a guest that has none, or ``None`` if it needs none."""
    store = edit.store
    edit.original(JOBS)
    if (config := Registry(store).find_file(vmid)) is not None:
        edit.original(config.path)
    # Without a job, 0.3 starts a guest from disks that were copied by hand, and no run corrects the traces.
    if not (failovers or (config and jobs_of(store, vmid))):
        return None

    if config is None:  # the guest was removed by hand, and the failovers still protect its old disks
        node = failovers[0].target if failovers[0].settled else failovers[0].source
    elif failovers and failover.is_unfinished(store, failovers[0]):
        node = failovers[0].source
    else:
        node = _traced_primary(store, vmid, traces) or derived.primary_node(store, vmid)

    record = derived.with_primary(store, vmid, node)
    for each in reversed(failovers):
        if each.settled:
            record = by_time.branched(record, each.at)
            if each.volumes:
                record = record.listing(Copy(each.source, each.last_state, Role.KEPT))
    return record


def _traced_primary(store: Store, vmid: int, traces: set[_Trace]) -> str:
    """Returns the primary's node according to the traces, or "".

    A migration of 0.3 writes the traces in its commit, but turns the jobs later.
    """
    sources = {job.source for job in jobs_of(store, vmid)} - {""}
    nodes = {trace.node for trace in traces if not sources or sources & {trace.node, trace.left}}
    nodes &= {*store.membership.nodes}
    return nodes.pop() if len(nodes) == 1 else ""
