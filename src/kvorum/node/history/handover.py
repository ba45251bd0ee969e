"""Sends the history of each guest that has left this node to the guest's present node.

Migrations and HA know nothing of this, so it adds no downtime. A node that was off sends when it is back.
The node keeps its own copy, because a failover may bring the guest back.
"""

from __future__ import annotations

import base64
import logging

from kvorum.api.declaration import Peers
from kvorum.core.errors import KvorumError
from kvorum.core.reconciler import Reconciler, until
from kvorum.guests.model.registry import owners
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
        self.reconciler = Reconciler(
            "histories of departed guests", self._step, on=[recorder.departures.watch]
        )

    async def _step(self) -> float | None:
        store, recorder = self._store, self._recorder
        if not recorder.departed():
            return None
        # A guest's move changes a file of its new node.
        events = [recorder.departures.watch, store.watch_membership, store.on_files("nodes/")]
        await until(lambda: not recorder.departed() or bool(self._due()), on=events)
        return 0.0 if await self.send() else RETRY_S

    def _due(self) -> dict[str, str | None]:
        """Returns the departed guests whose node can take a history now. A removed one has no node."""
        store = self._store
        if not store.membership.quorate:
            return {}
        ready = {None, *store.membership.online} - {store.node}
        nodes = owners(store.guests())
        return {vmid: node for vmid in self._recorder.departed() if (node := nodes.get(int(vmid))) in ready}

    async def send(self) -> bool:
        """Send what can be sent now. Returns whether no call has failed."""
        failed = set[str]()
        for vmid, node in self._due().items():
            if node is None:
                self._recorder.mark_sent(vmid)
            elif node not in failed:
                try:
                    await self._send(vmid, node)
                except KvorumError as error:
                    log.debug("node '%s' has not taken the history of guest %s: %s", node, vmid, error)
                    failed.add(node)
        return not failed

    async def _send(self, vmid: str, node: str) -> None:
        identity = identities.token_of(self._store, int(vmid))
        if data := await self._recorder.export(vmid):
            parameters = {"identity": identity, "database": base64.urlsafe_b64encode(data).decode()}
            await self._peers.call(node, "POST", PATH.format(node=node, vmid=vmid), parameters)
        self._recorder.mark_sent(vmid)
