"""Gives the nodes in one process a power switch, alarms and a driven wall clock.

Nothing here reaches the machine: the alarms, the packets and systemd's orders are only recorded.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from datetime import datetime
from typing import Any
from unittest.mock import AsyncMock

import msgspec
from three_nodes import ThreeNodes, until

from kvorum.api.declaration import Work
from kvorum.core import clock
from kvorum.node import wake
from kvorum.node.node_config import WakeRequest
from kvorum.node.services import ServiceControl
from kvorum.node.sleep.alarms import Alarms, Armed
from kvorum.node.updates.service import Updates
from kvorum.notifications import Event
from kvorum.notifications.conditions import Conditions
from kvorum.notifications.notifier import Notifier
from kvorum.store import Edit, absences
from kvorum.store.corosync import Configuration

MAC = "02:00:5e:00:53:02"
STEP_S = 10.0
DAY_S = 86400


class Home:
    """A cluster whose time passes on demand."""

    def __init__(self, cluster: ThreeNodes) -> None:
        self.cluster, self.store = cluster, cluster.store
        self.events: list[Event] = []
        self.packets: list[str] = []
        self.alarms: list[int | None] = []
        self.longest_s = 0
        """How far ahead the last sleeper's clock had to be able to ring."""
        self.orders: dict[str, str] = {}
        """The target that each node has asked systemd for."""
        self.armed = Armed(True, MAC)
        self._ahead_s, real = 0.0, time.time
        cluster.patch.setattr(time, "time", lambda: real() + self._ahead_s)
        cluster.patch.setattr(Conditions.__init__, "__defaults__", (time.time,))
        for node in cluster.nodes.values():
            node.service(Conditions)._clock = time.time
        render = Notifier._render  # the running daemons have bound ``notify`` already
        cluster.patch.setattr(Notifier, "_render", lambda own, event: render(own, self._noted(event)))
        cluster.patch.setattr(ServiceControl, "power", lambda control, target: self._power(control, target))
        cluster.patch.setattr(Alarms, "arm", lambda _, seconds, *rest: self._arm(seconds, rest[-1]))
        cluster.patch.setattr(Alarms, "can_wake", lambda *_: any(self.armed))
        cluster.patch.setattr(Updates, "refresh_work", lambda *_, **__: Work("aptupdate", "", AsyncMock()))
        cluster.patch.setattr(wake, "send", self._send)

    def _noted(self, event: Event) -> Event:
        self.events.append(event)
        return event

    async def _power(self, control: ServiceControl, target: str) -> None:
        nodes = self.cluster.nodes.values()
        self.orders[next(n.name for n in nodes if n.is_up and n.service(ServiceControl) is control)] = target

    def _arm(self, seconds: int | None, longest_s: int) -> Armed:
        self.longest_s = longest_s
        self.alarms.append(seconds)
        return self.armed

    async def _send(self, request: WakeRequest, own_address: str) -> None:
        self.packets.append(request.mac)

    async def keep_two_nodes(self, votes_of_n1: int) -> None:
        """Remove n3 from the cluster."""
        cluster, replace = self.cluster, msgspec.structs.replace
        await self.switch_off("n3")
        file = self.store.read("corosync.conf")
        assert file is not None
        configuration = Configuration.read(file.text).without_node("n3").with_votes("n1", votes_of_n1)
        await self.store.write("corosync.conf", configuration.text)
        n1, n2, _ = self.store.membership.members

        def set_online(name: str, online: bool) -> None:
            before = self.store.membership
            members = tuple(replace(m, online=online) if m.name == name else m for m in before.members)
            quorate = 2 * sum(m.votes for m in members if m.online) > sum(m.votes for m in members)
            self.store.set_membership(
                replace(before, members=members, quorate=quorate, settled=quorate, version=before.version + 1)
            )

        self.store.set_membership(
            replace(self.store.membership, members=(replace(n1, votes=votes_of_n1), n2))
        )
        cluster.patch.setattr(cluster, "set_online", set_online)

    async def apply_votes(self, *_: object) -> list[str]:
        """Stands in for Corosync, which would take n1's votes from corosync.conf."""
        (n1, n2), replace = self.store.membership.members, msgspec.structs.replace
        votes = Configuration.read(Edit(self.store).text("corosync.conf")).nodes[0].votes
        self.store.set_membership(replace(self.store.membership, members=(replace(n1, votes=votes), n2)))
        return []

    async def switch_off(self, name: str) -> None:
        """End a node in order, as systemd does."""
        node = self.cluster[name]
        await node.stop_ha()
        await node._stop_daemon()
        await node.kill()
        self.orders.pop(name, None)

    async def obey(self, name: str) -> str:
        """Wait for a node's order to systemd, switch the node off, and return the order."""
        await until(lambda: name in self.orders)
        order = self.orders[name]
        await self.switch_off(name)
        return order

    async def jump(self, seconds: float) -> None:
        """Let time pass at once."""
        self._ahead_s += seconds
        clock.current().advance(seconds)
        await asyncio.sleep(0.1)

    async def jump_to_noon(self) -> None:
        """Go to a time of day that is hours away from a waking at night, whenever the test runs."""
        now = datetime.fromtimestamp(time.time()).astimezone()
        await self.jump((now.replace(hour=12, minute=0, second=0) - now).total_seconds() % DAY_S)

    async def live(self, seconds: float) -> None:
        """Let time pass tick by tick, so that whatever has to last before it is reported does last."""
        for _ in range(int(seconds / STEP_S)):
            await self.jump(STEP_S)

    async def live_until(self, condition: Callable[[], object]) -> None:
        """Let time pass a second at a time, so that threads and QEMU keep up."""
        async with asyncio.timeout(180):
            while not condition():
                await self.jump(1.0)

    async def until_due(self, name: str) -> None:
        """Go to a sleeper's time, and wait for its packet."""
        absence = absences.read(self.store, name)
        assert absence is not None and self.packets == []
        await self.jump(absence.packet_at - time.time())
        await self.live_until(lambda: self.packets)

    async def wake(self, name: str) -> None:
        """Boot a node."""
        await self.cluster[name].boot()
        self.packets.clear()

    async def problems(self) -> list[dict[str, Any]]:
        """Returns the entries that are about nodes' absences, replicas, HA and backups."""
        rows = await self.cluster.call("GET", "/cluster/problems")
        kinds = ("node-", "replica", "ha-", "backup-", "read-only")
        return [row for row in rows if row["code"].startswith(kinds)]

    def news(self) -> list[str]:
        """Returns the types of the events that are not part of another event's failure."""
        return [event.type for event in self.events if not event.follows]
