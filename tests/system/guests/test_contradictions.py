"""Tests two conflicting commands on one guest at the same time.

The second command must either wait, or fail with an error that names the first. Each method that changes VM
100 is paused at its first write, and every other method is tried meanwhile. A guest that must run has a real
QEMU. Stores, nodes and calls are fakes.
"""

from __future__ import annotations

import asyncio
import contextlib
import re
import shutil
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path
from types import ModuleType
from typing import Any

import guests_world
import pytest
from guests_world import Node, World
from stand_ins import Everything

from kvorum.api.declaration import Context, Identity, Work
from kvorum.core.errors import KvorumError, ParameterError
from kvorum.core.guest_errors import GuestError, GuestLocked
from kvorum.guests.model.gate import gate as gate_module
from kvorum.guests.operations.vm.methods import clone, configuration, disks, migrate, snapshots, status

pytestmark = pytest.mark.skipif(
    not (shutil.which(guests_world.QEMU) and shutil.which("qemu-img")), reason="no QEMU here"
)
CONF = "nodes/n1/qemu-server/100.conf"
Method = Callable[..., Awaitable[Work | None]]
COMMANDS: dict[str, tuple[ModuleType, str, dict[str, object], str]] = {
    "start": (status, "start", {}, "start"),
    "config": (configuration, "update", {"name": "other"}, "config"),
    "resize": (disks, "resize", {"disk": "scsi0", "size": "+1M"}, "resize"),
    "move disk": (disks, "move", {"disk": "scsi0", "storage": "local"}, "move disk"),
    "snapshot": (snapshots, "take", {"snapname": "new"}, "snapshot 'new'"),
    "delsnapshot": (snapshots, "delete", {"snapname": "old"}, "deletion of snapshot 'old'"),
    "rollback": (snapshots, "rollback", {"snapname": "old"}, "rollback to 'old'"),
    "clone": (clone, "clone", {"newid": 101, "full": True, "storage": "local"}, "clone to 101"),
    "migrate": (migrate, "migrate", {"target": "n2"}, "migrate to n2"),
    "destroy": (configuration, "destroy", {}, "destroy"),
}
"""For each command: its module, its function, its parameters, and its name in "VM 100 is busy (…)"."""
LOCKS = {"snapshot", "snapshot-delete", "rollback", "migrate", "clone"}


class WriteGate:
    """Blocks a store's next write until the test releases it."""

    def __init__(self, node: Node, patch: pytest.MonkeyPatch) -> None:
        self.reached, self.go = asyncio.Event(), asyncio.Event()
        real = node.store.transact
        count = 0

        async def transact(operations: Any, *arguments: Any, **options: Any) -> int:
            nonlocal count
            count += 1
            if count == 1:
                self.reached.set()
                await self.go.wait()
            return await real(operations, *arguments, **options)

        patch.setattr(node.store, "transact", transact)


class Guest:
    """VM 100 on n1 with the snapshot ``old``. Calls the methods that change it, as root."""

    def __init__(self, world: World) -> None:
        self.world, self.node = world, world.nodes["n1"]
        self.context = Context(self.node.store, self.node.services, Identity("root@pam"), Everything())

    async def setup(self) -> None:
        volume = await self.node.storages.get("shared").allocate(100, 1 << 20, "qcow2")
        text = f"memory: 32\nvga: none\nscsihw: virtio-scsi-pci\nscsi0: {volume},size=1M\n"
        await self.world.shared.write(CONF, text)
        await self.node.snapshots.take(100, "old", who="root@pam", log=self.world.log)

    async def call(self, name: str) -> None:
        """Calls the method and runs its task."""
        module, function, values, _ = COMMANDS[name]
        method: Method = getattr(module, function)
        kind = method.__annotations__["p"]
        parameters = getattr(module, kind) if isinstance(kind, str) else kind
        work = await method(self.context, parameters(node="n1", vmid=100, **values))
        if work is not None:
            await work.run(self.world.log)

    @property
    def text(self) -> str:
        file = self.world.shared.read(CONF)
        return file.text if file is not None else ""


@pytest.fixture
async def guest(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Guest]:
    world = World(tmp_path, await guests_world.qemu_facts())
    await world.setup()
    guest = Guest(world)
    await guest.setup()
    yield guest
    await world.close()


@pytest.mark.parametrize("first", COMMANDS)
async def test_commands_on_a_busy_guest_are_refused_with_the_name_of_the_running_one(
    guest: Guest, monkeypatch: pytest.MonkeyPatch, first: str
) -> None:
    monkeypatch.setattr(gate_module, "BUSY_WAIT_S", 0.02)
    gate = WriteGate(guest.node, monkeypatch)
    if first == "start":  # a start writes nothing, so it is paused where it launches QEMU
        _hold_starting(guest, monkeypatch, gate)
    first_task = asyncio.create_task(guest.call(first))
    await asyncio.wait_for(gate.reached.wait(), 10)
    before = guest.text
    for second in COMMANDS:
        with pytest.raises(GuestLocked) as refused:
            await guest.call(second)
        holder = f"VM 100 is busy ({COMMANDS[first][3]})"
        if (first, second) == ("clone", "clone"):
            holder = "VM 101 is busy (clone of 100)"
        assert str(refused.value) == f"{holder}; wait until this has ended, then try again", (first, second)
    assert guest.text == before and guest.world.shared.read("nodes/n1/qemu-server/101.conf") is None
    gate.go.set()
    await asyncio.wait_for(first_task, 30)
    assert "lock:" not in guest.text


PAIRS = [
    ("clone", "destroy"), ("destroy", "clone"), ("snapshot", "migrate"), ("migrate", "snapshot"),
    ("move disk", "resize"), ("resize", "move disk"), ("start", "start"), ("destroy", "start"),
    ("start", "destroy"), ("rollback", "delsnapshot"), ("delsnapshot", "rollback"), ("clone", "clone"),
    ("migrate", "migrate"), ("snapshot", "snapshot"), ("destroy", "destroy"), ("migrate", "start"),
]  # fmt: skip
ENDS = re.compile(
    r"already (running|exists|used)|is running|does not exist|locked \(|can't migrate|is already on|"
    r"is now on|was started or stopped|without --online|is on node|another user changed"
)


@pytest.mark.parametrize(("first", "second"), PAIRS)
async def test_the_second_command_waits_and_then_runs_or_gives_a_reason(
    guest: Guest, monkeypatch: pytest.MonkeyPatch, first: str, second: str
) -> None:
    gate = WriteGate(guest.node, monkeypatch)
    if first == "start":
        _hold_starting(guest, monkeypatch, gate)
    first_task = asyncio.create_task(guest.call(first))
    await asyncio.wait_for(gate.reached.wait(), 10)
    waiting = asyncio.create_task(guest.call(second))
    with contextlib.suppress(TimeoutError):
        await asyncio.wait_for(asyncio.shield(waiting), 0.05)
    assert not waiting.done() or isinstance(waiting.exception(), KvorumError)
    gate.go.set()
    await asyncio.wait_for(first_task, 30)
    try:
        await asyncio.wait_for(waiting, 30)
    except (GuestError, KvorumError, ParameterError) as error:
        assert ENDS.search(str(error)), (first, second, str(error))
    assert "lock:" not in guest.text
    assert not list(guest.node.paths.state.glob("unfinished/*"))
    owners = [n for n in ("n1", "n2") if guest.world.shared.read(f"nodes/{n}/qemu-server/100.conf")]
    assert len(owners) == (0 if "destroy" in (first, second) and not guest.node.manager.running(100) else 1)


def _hold_starting(guest: Guest, patch: pytest.MonkeyPatch, gate: WriteGate) -> None:
    real = guest.node.manager.starter.start

    async def start(*arguments: Any, **options: Any) -> Any:
        gate.reached.set()
        await gate.go.wait()
        return await real(*arguments, **options)

    patch.setattr(guest.node.manager.starter, "start", start)
