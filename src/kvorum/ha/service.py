"""Runs the two parts of high availability (HA) that belong to pvedaemon.

- ``ManagedGuests`` passes commands such as ``qm start`` to HA, if HA manages the guest.
- ``GuestAgent`` starts, stops and moves this node's guests on behalf of HA.
"""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial

from kvorum.core.background import cancelled_on_exit, keep_running
from kvorum.core.paths import Paths
from kvorum.guests.high_availability import HighAvailability
from kvorum.guests.lifecycle.host_boot import HostGuests
from kvorum.ha import notices, problems
from kvorum.ha.daemons.agent import GuestAgent
from kvorum.ha.daemons.link import SOCKET
from kvorum.ha.daemons.measurements import Measurements
from kvorum.ha.daemons.node_guests import NodeGuests
from kvorum.ha.managed import ManagedGuests
from kvorum.interface import Services
from kvorum.notifications.conditions import Conditions
from kvorum.store import ClusterLog, Severity, Store
from kvorum.tasks import TaskRunner


@asynccontextmanager
async def running(services: Services, store: Store, paths: Paths) -> AsyncIterator[None]:
    """Register the service ``HighAvailability``, and run HA's agent during the ``with`` block.

    The agent starts, stops and moves this node's guests. It is idle unless pve-ha-lrm is running.
    """
    services.add(HighAvailability, ManagedGuests(store))
    services.get(HostGuests).resume()  # must come after the line above: it asks which guests HA starts
    if (conditions := services.find(Conditions)) is not None:
        notices.register(conditions, store)
    services.add(Measurements, Measurements(paths.state))
    services.checks.add("watchdog", partial(problems.watchdog_problems, store))
    services.checks.add("fence-agents", partial(problems.fence_problems, store), every_s=30)
    cluster_log = services.get(ClusterLog)

    def write_cluster_log(text: str, severity: Severity) -> None:
        cluster_log.note("root@pam", text, severity)

    tasks, socket = services.get(TaskRunner), paths.run / SOCKET
    agent = GuestAgent(store, NodeGuests(services), tasks, socket, cluster_log=write_cluster_log)
    async with cancelled_on_exit(keep_running("HA", agent.run)):
        yield
