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
from functools import partial

from kvorum.cluster.quorum import Shape, explain
from kvorum.cluster.status.current import configuration_of, present_shape, stored_shape
from kvorum.cluster.status.qdevice_guests import guest_at
from kvorum.core import clock
from kvorum.core.connection_errors import describe_unexpected
from kvorum.core.memo import Memo
from kvorum.guests.model.registry import owners
from kvorum.guests.model.status.statistics import GuestRecord
from kvorum.guests.model.status.statistics import read_records as read_guests
from kvorum.monitoring.metrics import catalog, host, tables
from kvorum.monitoring.metrics.catalog import Reading, Table
from kvorum.monitoring.metrics.rationed import Rationed
from kvorum.monitoring.metrics.states import State
from kvorum.monitoring.problems import findings, report
from kvorum.monitoring.problems.listing import Rights, may_see
from kvorum.monitoring.verdict.verdict import Verdict
from kvorum.monitoring.verdict.verdict_reader import Verdicts
from kvorum.node import record
from kvorum.storage.statistics import read_records as read_storages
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
        verdicts: Verdicts,
        clock: Callable[[], float] = time.monotonic,
        *,
        asks_corosync: bool = True,
    ) -> None:
        self._asks_corosync = asks_corosync
        self._logged: set[type[Exception]] = set()
        self._store, self._verdicts, self._clock = store, verdicts, clock
        self._recent = Rationed[Mapping[int, Verdict]](clock)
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
            partial(self._problems, is_allowed),
        ):
            await clock.pass_turn()  # lets the daemon's other work run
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
            shape = shape._replace(device=shape.device._replace(guest_node=self._device_guest[1]))
        elif (configuration := configuration_of(store)) is not None and configuration.device is not None:
            return None, None
        return shape, self._tolerated.of(shape) if quorate and store.membership.quorate else 0

    def _protection(self, guests: Sequence[GuestRecord], shape: Shape | None, now: float) -> Iterator[Table]:
        """Yields recent verdicts. A change of the voters or the start of a guest always brings new ones."""
        vmids = {guest.vmid: guest.status for guest in guests}
        key = self._store.membership, shape, vmids
        verdicts = self._recent.get(key, lambda: self._verdicts.of(vmids, shape))
        judged = [(guest, verdicts[guest.vmid]) for guest in guests if guest.vmid in verdicts]
        yield tables.of_protection(self._store.node, judged, now)
        replicas = ((guest, each) for guest, verdict in judged for each in verdict.facts.replicas)
        yield tables.of_replicas(self._store.node, replicas, now)

    def _problems(self, is_allowed: Rights) -> Iterator[Table]:
        store = self._store
        problems = [each.problem for each in findings.listed(store, store.published(report.KEY), _everything)]
        return tables.of_problems(store.node, problems, lambda object: may_see(is_allowed, object))
