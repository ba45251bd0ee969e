"""Lets three nodes in one process update themselves, with real apt and dpkg. A reboot is simulated."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field

from dummy_packages import PrivateSystem, Repository
from three_nodes import NAMES, ThreeNodes, until

from kvorum.guests.lifecycle.host_boot import HostGuests
from kvorum.node.services import ServiceControl
from kvorum.workflows.rolling_update import driver, stored
from kvorum.workflows.rolling_update.local import Host, LocalNode
from kvorum.workflows.rolling_update.record import State

PATH = "/kvorum/cluster/update"
NEEDS_REBOOT = 'touch "$DPKG_ROOT/run/reboot-required"'


@dataclass
class Machines:
    """Stands in for the nodes' kernels and for systemd."""

    cluster: ThreeNodes
    systems: dict[str, PrivateSystem]
    boots: dict[str, int] = field(default_factory=lambda: dict.fromkeys(NAMES, 0))
    reboots: list[asyncio.Task[None]] = field(default_factory=list)
    shut_down: Callable[[str], Awaitable[None]] | None = None
    """What a node does before it goes off."""

    def name(self, host: Host) -> str:
        nodes = self.cluster.nodes.items()
        return next(name for name, node in nodes if node.service(ServiceControl) is host._control)

    async def reboot(self, name: str) -> None:
        node = self.cluster[name]
        assert all(other.is_up for other in self.cluster.nodes.values())
        assert not node.service(LocalNode).running()
        if self.shut_down is not None:
            await self.shut_down(name)
        await node.stop_ha()
        await node.kill()
        self.systems[name].reboot()
        self.boots[name] += 1
        await node.boot()
        node.service(HostGuests).start_onboot_guests()


def machines_of(three_nodes: ThreeNodes) -> Machines:
    repository = Repository(three_nodes.root / "repository")
    machines = Machines(
        three_nodes, {n: PrivateSystem(three_nodes[n].root / "host", repository) for n in NAMES}
    )

    async def services(host: Host) -> tuple[str, ...]:
        return ("pvedaemon",)

    async def reboot(host: Host) -> None:
        machines.reboots.append(asyncio.create_task(machines.reboot(machines.name(host))))

    three_nodes.patch.setattr(Host, "boot_id", lambda host: str(machines.boots[machines.name(host)]))
    three_nodes.patch.setattr(Host, "services", services)
    three_nodes.patch.setattr(Host, "reboot", reboot)
    three_nodes.patch.setattr(driver, "POLL_S", 0.3)
    return machines


async def ended(cluster: ThreeNodes) -> str:
    await until(lambda: (record := stored.read(cluster.store)) and record.state is not State.RUNNING)
    return str((await cluster.call("GET", PATH))["message"])
