"""Sends the wake-on-LAN packet to sleeping nodes: at their time, after a failure, and for an update."""

from __future__ import annotations

import contextlib
import logging
import time

from msgspec.structs import replace

from kvorum.api.declaration import TaskLog
from kvorum.core.errors import KvorumError
from kvorum.core.features import NODE_RECORD_KEY
from kvorum.core.reconciler import TICK_S, Reconciler, until
from kvorum.ha.closing import Closing
from kvorum.node import node_config, wake
from kvorum.node.sleep.rules import Calls
from kvorum.store import Store, absences
from kvorum.store.absences import LATE_S

log = logging.getLogger(__name__)

HOLD_S = 3600
"""How long a node that was woken for the cluster's work stays on, so that this work can begin."""
LOOK_S = 6 * TICK_S
"""The longest wait for a sleeper's time, because the wall clock may be set meanwhile."""


class Waker:
    """Runs on every node. It needs no quorum, because a lost quorum is a reason to wake."""

    def __init__(self, store: Store, closing: Closing) -> None:
        self._store, self._closing, self._calls = store, closing, Calls()
        on = [store.watch_membership, store.on_files(absences.FOLDER)]
        self.reconciler = Reconciler("waking of sleeping nodes", self._step, on=on)

    async def _step(self) -> float | None:
        store = self._store
        called, due_s = self._calls.step(store.membership, absences.read_all(store), time.time())
        for node in called if not self._closing.is_under_way else ():
            try:
                if text := node_config.option(store, node, "wakeonlan"):
                    await wake.send(node_config.wake_request(text), store.membership.address_of(store.node))
            except (KvorumError, ValueError) as error:  # the node's clock may still wake it
                log.warning("can't wake node '%s': %s", node, error)
        if called:
            return TICK_S
        return None if due_s is None else min(due_s, LOOK_S)

    async def wake_all(self, who: str, task_log: TaskLog) -> None:
        """Wake the nodes that sleep on a schedule, and keep them on for ``HOLD_S``. A failure only warns."""
        store, end = self._store, int(time.time()) + HOLD_S
        nodes = [node for node, each in absences.read_all(store).items() if each.resumes]

        def missing() -> list[str]:
            ready = store.published(NODE_RECORD_KEY).keys() - absences.planned(store).keys()
            return [node for node in nodes if node not in ready or not store.membership.is_online(node)]

        for node in nodes:
            await absences.change(store, node, lambda absence: replace(absence, on_until=end), who)
        if missing():
            task_log.line(f"waking {', '.join(missing())}")
        with contextlib.suppress(TimeoutError):
            on = [*self.reconciler.on, store.on_published(NODE_RECORD_KEY)]
            await until(lambda: not missing(), on=on, within_s=LATE_S)
        for node in missing():
            task_log.warn(f"{node} has not woken by wake-on-LAN; switch it on by hand")
