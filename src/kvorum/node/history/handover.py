"""Sends the history of each guest that has left this node to the guest's present node.

Migrations and HA know nothing of this, so it adds no downtime. A node that was off sends when it is back.
The node keeps its own copy, because a failover may bring the guest back.
"""

from __future__ import annotations

import base64
import logging

from kvorum.core import clock
from kvorum.core.errors import KvorumError
from kvorum.core.reconciler import Reconciler
from kvorum.guests.registry import owners
from kvorum.interface import Peers
from kvorum.node.history.recorder import Recorder
from kvorum.storage import identities
from kvorum.store import Store

log = logging.getLogger(__name__)

PATH = "/kvorum/nodes/{node}/guest-history/{vmid}"
RETRY_S = 30.0


class Handover:
    """Works only while the recorder has histories of departed guests."""

    def __init__(self, store: Store, recorder: Recorder, peers: Peers) -> None:
        self._store, self._recorder, self._peers = store, recorder, peers
        self._retry_at: dict[str, float] = {}
        self.reconciler = Reconciler(
            "histories of departed guests", self.send, on=[recorder.departures.watch]
        )

    async def send(self) -> None:
        """Send what can be sent now. A node with Kvorum 0.4 refuses, and gets it after its upgrade."""
        store, recorder = self._store, self._recorder
        if not (departed := recorder.departed()) or not store.membership.quorate:
            return
        nodes = owners(store.guests())
        for vmid in departed:
            if (node := nodes.get(int(vmid))) is None:
                recorder.mark_sent(vmid)
            elif self._may_call(node):
                try:
                    await self._send(vmid, node)
                except KvorumError as error:
                    log.debug("node '%s' has not taken the history of guest %s: %s", node, vmid, error)
                    self._retry_at[node] = clock.now() + RETRY_S

    def _may_call(self, node: str) -> bool:
        is_due = node not in self._retry_at or self._retry_at[node] <= clock.now()
        return is_due and node != self._store.node and self._store.membership.is_online(node)

    async def _send(self, vmid: str, node: str) -> None:
        identity = identities.token_of(self._store, int(vmid))
        if data := await self._recorder.export(vmid):
            parameters = {"identity": identity, "database": base64.urlsafe_b64encode(data).decode()}
            await self._peers.call(node, "POST", PATH.format(node=node, vmid=vmid), parameters)
        self._recorder.mark_sent(vmid)
