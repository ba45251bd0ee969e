"""Turns the records of a node, its guests and its storages into the tables of ``catalog``. Does no I/O."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import NamedTuple

from kvorum.core.problems import Object, Problem, Severity
from kvorum.guests.model.status.statistics import GuestRecord
from kvorum.monitoring.metrics import catalog
from kvorum.monitoring.metrics.catalog import Row, Table
from kvorum.monitoring.verdict.codes import Code, Level
from kvorum.monitoring.verdict.verdict import Verdict
from kvorum.node.record import NodeRecord
from kvorum.replication.records.freshness import Freshness
from kvorum.storage.statistics import StorageRecord
from kvorum.store import Membership

CLOCK_SKEW_S = 60.0
"""A backup that lies further in the future than this has no known age."""
_LEVELS = {Level.FINE: 0, Level.UNKNOWN: 1, Level.GAP: 2, Level.BROKEN: 3}
_TAP = re.compile(r"(?:tap|veth)([0-9]+)i[0-9]+")


class Host(NamedTuple):
    """What the kernel reports beyond a node's record. By default, nothing is known."""

    load: tuple[float | None, ...] = (None,) * 3
    """The load averages over 1, 5 and 15 minutes."""
    ticks: tuple[float | None, ...] = (None,) * 5
    """The CPU time since the boot in hundredths of a second: user, nice, system, idle and iowait."""
    swap: tuple[float | None, ...] = (None,) * 3
    """The total, used and free bytes."""
    arc: int | None = None
    """The size of ZFS's cache in bytes."""
    nics: tuple[tuple[str, int, int], ...] = ()
    """Each network interface's name, received bytes and sent bytes."""


def of_quorum(node: str, membership: Membership, tolerated_failures: int | None) -> Iterator[Table]:
    """Yields a node's view of the quorum."""
    yield Table(catalog.QUORUM, [((node,), (int(membership.quorate), tolerated_failures))])
    rows = [((node, each.name), (int(each.online), each.votes)) for each in membership.members]
    yield Table(catalog.MEMBERS, rows)


def of_node(node: str, record: NodeRecord, host: Host) -> Iterator[Table]:
    """Yields the load of a node."""
    free = record.maxmem - record.mem
    for group, values in (
        (catalog.NODE, (record.uptime,)),
        (catalog.CPU, (record.cpu, record.wait, record.maxcpu, *host.load, *host.ticks)),
        (catalog.MEMORY, (record.maxmem, record.mem, free, free, *host.swap, host.arc)),
        (catalog.ROOT, (record.maxdisk, record.disk, record.maxdisk - record.disk)),
    ):
        yield Table(group, [((node,), values)])
    yield Table(catalog.VERSION, [((node, record.version), (1,))])
    rows = [((node, name), (got, sent)) for name, got, sent in host.nics if not _TAP.fullmatch(name)]
    yield Table(catalog.NODE_NICS, rows)


def of_guests(node: str, guests: Sequence[GuestRecord], host: Host) -> Iterator[Table]:
    """Yields the load of a node's guests."""
    rows: list[Row] = [
        (
            (node, str(g.vmid), g.name, g.type),
            (
                int(g.status == "running"), g.cpu, g.cpus, g.shown_mem, g.mem,
                g.freemem if g.guestmem else None, g.maxmem, g.disk, g.maxdisk, g.uptime,
                g.diskread, g.diskwrite, g.netin, g.netout, g.status, g.pid or None, g.vmid, int(g.template),
            ),
        )
        for g in guests
    ]  # fmt: skip
    yield Table(catalog.GUESTS, rows)
    names = {str(guest.vmid): guest.name for guest in guests}
    # A guest receives what the host sends into its tap or veth.
    rows = [
        ((node, tap[1], names[tap[1]], name), (sent, got))
        for name, got, sent in host.nics
        if (tap := _TAP.fullmatch(name)) and tap[1] in names
    ]
    yield Table(catalog.GUEST_NICS, rows)


def of_storages(node: str, storages: Sequence[StorageRecord]) -> Iterator[Table]:
    """Yields the state of a node's storages.

    A storage that does not answer has sizes only in /metrics, where queries rely on these series.
    """
    rows: list[Row] = []
    for each in storages:
        has_sizes = each.available and each.maxdisk
        sizes = (each.maxdisk, each.disk, each.free) if has_sizes else (None,) * 3
        flags = (int(each.available), 1, int(each.shared))  # a disabled storage has no record
        rows.append(((node, each.storage, each.plugintype), (*flags, *sizes)))
    yield Table(catalog.STORAGES, rows)
    yield Table(catalog.SCRAPED_SIZES, [((node, s.storage), (s.maxdisk, s.disk)) for s in storages])


def of_protection(node: str, guests: Iterable[tuple[GuestRecord, Verdict]], now: float) -> Table:
    """Returns the figures of each guest's verdict."""

    def age(time: int | None) -> int | None:
        return max(0, round(now - time)) if time and time < now + CLOCK_SKEW_S else None

    rows: list[Row] = []
    for guest, verdict in guests:
        ha, test = verdict.facts.ha, verdict.test
        managed = None if ha is None else int(ha.is_managed)
        restartable = None if ha is None or ha.is_restartable is None else int(ha.is_restartable)
        tested = (age(test.time), int(test.code is Code.TEST_PASSED)) if test and test.time else (None, None)
        levels = _LEVELS[verdict.level], _LEVELS[verdict.backup_level]
        values = (age(verdict.newest_backup), managed, restartable, *levels, *tested)
        rows.append(((node, str(guest.vmid), guest.name), values))
    return Table(catalog.PROTECTION, rows)


def of_replicas(node: str, replicas: Iterable[tuple[GuestRecord, Freshness]], now: float) -> Table:
    """Returns the state of each replica. An unusable replica has no age."""
    rows: list[Row] = [
        (
            (node, str(guest.vmid), guest.name, replica.node, replica.job),
            (
                *((1, round(replica.behind_s(now))) if replica.usable else (0, None)),
                None if replica.sync is None else int(replica.loses_nothing),
            ),
        )
        for guest, replica in replicas
    ]
    return Table(catalog.REPLICAS, rows)


def of_problems(node: str, problems: Sequence[Problem], may_see: Callable[[Object], bool]) -> Iterator[Table]:
    """Yields the cluster's problems. The totals also count hidden entries, so that 0 always means none."""
    totals = Counter(problem.severity for problem in problems)
    yield Table(catalog.PROBLEM_COUNTS, [((node, each.value), (totals[each],)) for each in Severity])
    entries = Counter(
        (node, each.severity.value, each.code, each.object.type.value, each.object.id)
        for each in problems
        if may_see(each.object)
    )
    yield Table(catalog.PROBLEMS, [(labels, (count,)) for labels, count in entries.items()])
