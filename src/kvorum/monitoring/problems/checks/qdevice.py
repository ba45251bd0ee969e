"""Checks that this node is connected to the cluster's QDevice."""

from __future__ import annotations

import asyncio
import time

from kvorum.cluster.qdevice import status, vote
from kvorum.cluster.qdevice.local import LocalDevice
from kvorum.cluster.status.current import configuration_of
from kvorum.core.problems import Object, Problem, ProblemType, Severity, Trait, View
from kvorum.store import Store
from kvorum.store.corosync.configuration import ConfiguredDevice

GRACE_S = 20.0
"""How long a first connection may take without an entry, as during a boot or the QDevice's setup."""

QDEVICE_LOST = ProblemType(
    "qdevice-lost",
    Severity.WARNING,
    values="host",
    message="The QDevice {host} is not connected, so the cluster lacks its vote if a node fails.",
    remedy="Check that {host} runs corosync-qnetd, and accepts connections on TCP port 5403. On the "
    "affected nodes, see 'systemctl status corosync-qdevice'.",
    view=View(datacenter="cluster"),
    traits=Trait.HINDERS_FAILOVER,
    manual="quorum.md",
    note="As soon as its vote is missing; after a boot or the setup, after 20 s.",
)
QDEVICE_UNUSED = ProblemType(
    "qdevice-unused",
    Severity.WARNING,
    values="node",
    message="Since 'pvecm adopt', node {node} has quorum with borrowed votes, and uses no QDevice.",
    remedy="Start the missing nodes. If only the QDevice is back, {node} uses it after its next reboot.",
    view=View(datacenter="cluster"),
    traits=Trait.HINDERS_FAILOVER,
    manual="quorum.md",
)


class DeviceCheck:
    """The problems ``qdevice-lost`` and ``qdevice-unused``."""

    def __init__(self, store: Store, device: LocalDevice) -> None:
        self._store, self._device = store, device
        self._lost_at: float | None = None
        self._has_voted: ConfiguredDevice | None = None
        """The settings with which the QDevice has voted for this node."""

    async def find(self) -> list[Problem]:
        """Returns the problem, if it exists. A missing package has an entry of its own."""
        cluster = configuration_of(self._store)
        device = cluster.device if cluster is not None else None
        if device is not None and self._store.published(vote.KEY).get(self._store.node) == b"1":
            self._has_voted = device
        elif device != self._has_voted:
            self._has_voted = None
        if (
            device is None
            or device.model != "net"
            or await status.is_connected()
            or not await asyncio.to_thread(self._device.installed)
        ):
            self._lost_at = None
            return []
        if await asyncio.to_thread(self._device.borrowed_votes.exists):
            self._lost_at = None
            return [QDEVICE_UNUSED.at(Object.node(self._store.node), node=self._store.node)]
        if self._lost_at is None:
            self._lost_at = time.monotonic()
        has_stopped = self._has_voted is not None and self._store.node in vote.lacking(self._store)
        if has_stopped or time.monotonic() - self._lost_at >= GRACE_S:
            return [QDEVICE_LOST.at(Object.cluster(), host=device.host)]
        return []
