"""Takes a reading of this node's figures.

The figures come from the store's memory, Corosync and /proc, through the same code as on the page. A reading
asks no storage, no guest and no other node. A figure whose source fails is left out.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import replace
from functools import partial

from kvorum.backup.jobs.watch import last_backups
from kvorum.cluster.current import configuration_of, present_shape, stored_shape
from kvorum.cluster.qdevice.guests import guest_at
from kvorum.cluster.quorum import Shape, explain
from kvorum.core.connection_errors import describe_unexpected
from kvorum.core.errors import KvorumError
from kvorum.core.memo import Memo
from kvorum.guests import GuestRecord, owners
from kvorum.guests import read_records as read_guests
from kvorum.ha.model import Request, vmid_of
from kvorum.ha.node_loss import node_loss, survivors
from kvorum.ha.prospects import Prospects
from kvorum.metrics import catalog, host, tables
from kvorum.metrics.catalog import Reading, Table
from kvorum.metrics.rationed import Rationed
from kvorum.metrics.states import State
from kvorum.node import record
from kvorum.problems import findings, report
from kvorum.problems.listing import Rights, may_see
from kvorum.replication.jobs.freshness import Freshness
from kvorum.storage import read_records as read_storages
from kvorum.store import Store

log = logging.getLogger(__name__)

_DEVICE_SEARCH_S = 300.0
"""How often the QDevice is searched among the guests. The search reads all configurations."""


def _everything(path: str, privilege: str) -> bool:
    return True


class Collector:
    """Reads the figures of this node, of its guests and storages, and its view of the cluster.

    Corosync admits only root, so pveproxy passes ``asks_corosync=False``.
    """

    def __init__(
        self,
        store: Store,
        prospects: Prospects,
        clock: Callable[[], float] = time.monotonic,
        *,
        asks_corosync: bool = True,
    ) -> None:
        self._asks_corosync = asks_corosync
        self._logged: set[type[Exception]] = set()
        self._store, self._prospects, self._clock = store, prospects, clock
        self._forecast = Rationed[tables.Ha | None](clock)
        self._freshness = Rationed[Mapping[int, Sequence[Freshness]]](clock)
        self._tolerated: Memo[Shape, int] = Memo(lambda shape: explain(shape).may_fail)
        self._device_guest: tuple[float, str] = (-_DEVICE_SEARCH_S, "")
        """The time of the last search, and the node of the guest in which the QDevice runs."""

    async def read(self, deliveries: Mapping[str, State], is_allowed: Rights = _everything) -> Reading:
        """Returns all figures. ``is_allowed`` limits the guests' protection and the problems' entries."""
        store, node = self._store, self._store.node
        shape, tolerated = None, None
        with self._left_out_on_error():
            shape, tolerated = await self._quorum()
        kernel = await asyncio.to_thread(host.measure)
        now, owner_of = time.time(), owners(store.guests())
        guests = [each for each in read_guests(store, node).get(node, ()) if owner_of.get(each.vmid) == node]
        found = [
            *tables.of_quorum(node, store.membership, tolerated),
            *tables.of_guests(node, guests, kernel),
            *tables.of_storages(node, read_storages(store, node).get(node, ())),
            Table(catalog.DELIVERIES, [((node, id), (s.sent, s.dropped)) for id, s in deliveries.items()]),
        ]
        if (own := record.decode(store.published(record.KEY).get(node, b""))) is not None:
            found += tables.of_node(node, own, kernel)
        visible = [
            each for each in guests if not each.template and is_allowed(f"/vms/{each.vmid}", "VM.Audit")
        ]
        for source in (
            partial(self._protection, visible, shape, now),
            partial(self._replicas, visible, now),
            partial(self._problems, is_allowed),
        ):
            await asyncio.sleep(0)  # lets the daemon's other work run
            with self._left_out_on_error():
                found += list(source())
        return Reading(node, store.membership.cluster or "", int(now), found)

    def sample(self) -> Reading:
        """Returns a few true figures, with which a server is tested."""
        store = self._store
        found = list(tables.of_quorum(store.node, store.membership, None))
        return Reading(store.node, store.membership.cluster or "", int(time.time()), found)

    @contextmanager
    def _left_out_on_error(self) -> Iterator[None]:
        """Keeps a failing source from ending the reading. Each class of error is logged once."""
        try:
            yield
        except Exception as error:
            if type(error) not in self._logged:
                self._logged.add(type(error))
                log.warning("some figures are left out: %s", describe_unexpected(error))

    async def _quorum(self) -> tuple[Shape | None, int | None]:
        """Returns the voters, and how many of them may fail. Both are unknown if the QDevice's state is."""
        store = self._store
        shape, quorate = await present_shape(store) if self._asks_corosync else stored_shape(store)
        if shape.device is not None:
            if self._clock() >= self._device_guest[0] + _DEVICE_SEARCH_S:
                guest = await guest_at(store, shape.device.host)
                self._device_guest = self._clock(), guest.node if guest else ""
            shape = replace(shape, device=replace(shape.device, guest_node=self._device_guest[1]))
        elif (configuration := configuration_of(store)) is not None and configuration.device is not None:
            return None, None
        return shape, self._tolerated.of(shape) if quorate and store.membership.quorate else 0

    def _protection(self, guests: Sequence[GuestRecord], shape: Shape | None, now: float) -> Iterator[Table]:
        backups = {vmid: state.last_success for vmid, state in last_backups(self._store).items()}
        yield tables.of_protection(
            self._store.node, guests, backups, self._ha(shape) if guests else None, now
        )

    def _ha(self, shape: Shape | None) -> tables.Ha | None:
        """Returns a recent forecast. A change of the voters always brings a new one."""
        return self._forecast.get((self._store.membership, shape), lambda: self._predict(shape))

    def _predict(self, shape: Shape | None) -> tables.Ha | None:
        node, prospects = self._store.node, self._prospects
        try:
            situation = prospects.situation()
            outlook = next((each for each in prospects.outlooks() if each.node == node), None)
        except KvorumError:
            return None  # the list of problems has the cause
        resources = ((sid, each) for sid, each in situation.resources.items() if each.node)
        managed = frozenset(vmid_of(sid) for sid, each in resources if each.request is not Request.IGNORED)
        if shape is None:
            return tables.Ha(managed, {})
        voters = shape if shape.device is not None else prospects.shape()
        loss = node_loss(node, outlook, (), situation, survivors(node, voters, situation))
        # Without quorum, this node's view of HA may be outdated.
        is_current = self._store.membership.quorate
        return tables.Ha(
            managed, {g.vmid: bool(is_current and g.target and not g.cause) for g in loss.guests}
        )

    def _replicas(self, guests: Sequence[GuestRecord], now: float) -> Iterator[Table]:
        """Yields the replicas. A kept restore point goes on ageing, and the start of a guest renews them."""
        vmids = {guest.vmid: guest.status for guest in guests}
        by_guest = self._freshness.get(
            (self._store.membership, vmids), lambda: {vmid: self._prospects.replicas(vmid) for vmid in vmids}
        )
        replicas = ((guest, each) for guest in guests for each in by_guest[guest.vmid])
        yield tables.of_replicas(self._store.node, replicas, now)

    def _problems(self, is_allowed: Rights) -> Iterator[Table]:
        store = self._store
        problems = [each.problem for each in findings.listed(store, store.published(report.KEY), _everything)]
        return tables.of_problems(store.node, problems, lambda object: may_see(is_allowed, object))
