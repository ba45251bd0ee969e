"""The API methods and task runners of two nodes with real guests, in one process."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import guests_world
from built import add_participant, substitute
from driven_clock import settle

from kvorum.api.declaration import Caller, Identity, NoAudit, Peers, Router, Work
from kvorum.api.tasks import TaskRunner
from kvorum.core.errors import Unreachable
from kvorum.guests.model.gate import Operation, Participant

SMALL = "memory: 32\nvga: none\n"
ROUTER = Router.generated()
ROOT, USER = Identity("root@pam"), Identity("user@pve")


class Rights:
    """Root may do everything. Other users may only power VM 101 on and off."""

    def allowed(self, identity: Identity, path: str, privilege: str) -> bool:
        return identity == ROOT or (path, privilege) == ("/vms/101", "VM.PowerMgmt")

    def rights(self, identity: Identity) -> Callable[[str, str], bool]:
        return lambda path, privilege: self.allowed(identity, path, privilege)

    def groups(self, user: str) -> frozenset[str] | None:
        return frozenset()


class Ha(Participant):
    """Records the requests for the guests in ``managed``, and carries none of them out."""

    def __init__(self) -> None:
        self.managed, self.asked = set[int](), list[tuple[str, int, str]]()

    def take_over(self, operation: Operation) -> Work | None:
        action, vmid = operation.kind.name.lower(), operation.vmid

        async def run(log: object) -> None:
            self.asked.append((action, vmid, operation.target))

        takes = vmid in self.managed and action in ("start", "stop", "shutdown", "migrate")
        return Work(f"ha{action}", str(vmid), run) if takes else None


class Daemons(Peers):
    """The daemons of two nodes, which call each other. The nodes in ``away`` don't answer."""

    def __init__(self, world: Any) -> None:
        self.world, self.away = world, set[str]()
        self.ha = Ha()
        self.runners: dict[str, TaskRunner] = {}
        self.callers: dict[str, Caller] = {}
        for name, node in world.nodes.items():
            services = node.services
            self.runners[name] = services.get(TaskRunner)
            self.runners[name].recover()
            substitute(services, Peers, self)
            add_participant(services, self.ha)
            self.callers[name] = Caller(node.store, services, Rights(), self.runners[name], NoAudit())

    async def call(
        self,
        node: str,
        verb: str,
        path: str,
        parameters: Mapping[str, object] | None = None,
        *,
        timeout: float = 10.0,
    ) -> object:
        if node in self.away:
            raise Unreachable(f"can't reach node '{node}'")
        pairs = [
            (name, str(int(value) if isinstance(value, bool) else value))
            for name, value in (parameters or {}).items()
        ]
        match, identity = ROUTER.match(verb, path), Identity("n1@node", node="n1")
        self.callers[node].authorise(match, identity, pairs)
        return await self.callers[node].call(match, identity, pairs)

    async def post(
        self, node: str, path: str, parameters: Mapping[str, str] | None = None, identity: Identity = ROOT
    ) -> str:
        """Start a task on a node as a user. Returns the task's id."""
        match, pairs = ROUTER.match("POST", path), list((parameters or {}).items())
        self.callers[node].authorise(match, identity, pairs)
        return str(await self.callers[node].call(match, identity, pairs))

    async def bulk(
        self, action: str, parameters: Mapping[str, str] | None = None, identity: Identity = ROOT
    ) -> tuple[str, list[str]]:
        """Runs a bulk action on n1. Returns its status, and the types and users of all finished tasks."""
        path = f"/nodes/n1/{action}" if action.endswith("all") else f"/cluster/bulk-action/guest/{action}"
        upid = await self.post("n1", path, parameters, identity)
        ended = await self.runners["n1"].wait(upid, 60)
        tasks = [record.upid for runner in self.runners.values() for record in runner.latest()]
        return ended.status, sorted(f"{task.node} {task.type} {task.id} {task.user}" for task in tasks)

    def states(self) -> dict[int, str]:
        return {
            record.vmid: record.qmpstatus
            for node in self.world.nodes.values()
            for record in node.manager.records()
        }


@asynccontextmanager
async def two_daemons(tmp_path: Path) -> AsyncIterator[Daemons]:
    """Yields the daemons. n1 has VM 100, and n2 has VM 101 and the template 102."""
    world = guests_world.World(tmp_path, await guests_world.qemu_facts())
    await world.setup()
    for node, vmid, extra in (("n1", 100, ""), ("n2", 101, ""), ("n2", 102, "template: 1\n")):
        await world.shared.write(f"nodes/{node}/qemu-server/{vmid}.conf", SMALL + extra)
    for node in world.nodes.values():
        node.publisher = asyncio.create_task(node.manager.publisher.run())
    await settle()
    yield Daemons(world)
    for node in world.nodes.values():
        node.publisher.cancel()
        await asyncio.gather(node.publisher, return_exceptions=True)
        for guest in node.manager.all_running():
            await guest.stop("the test is over")
    await world.close()
