"""Tests that a node starts its guests in order after boot, as soon as it has quorum.

Also tests that the guests always stop before their host does.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import nullcontext
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock, Mock

import msgspec
import pytest
from fake_qemu import Qemu
from guests_world import Lines, MemoryStore, Node
from patient_loop import fast_forward

from kvorum.api.declaration import Work
from kvorum.core import clock
from kvorum.core.errors import KvorumError, NoQuorum
from kvorum.core.guest_types import GuestType
from kvorum.guests.lifecycle import host_boot, ordered
from kvorum.guests.lifecycle.host_boot import FirstContact, HostGuests
from kvorum.guests.model.gate import Kind, Operation, Origin
from kvorum.guests.model.gate.gate import BUSY_WAIT_S
from kvorum.guests.model.registry import SUSPENDED
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.vm.machine.starter import QemuStarter
from kvorum.store import MakeDirectory, Rename

FACTS: Any = None
DEADLINE_S = 10.0


class Tasks:
    """Runs tasks and records their logs."""

    def __init__(self) -> None:
        self.logs: list[Lines] = []
        self.running: dict[str, asyncio.Task[None]] = {}

    def start(self, work: Work, user: str) -> str:
        log, upid = Lines(), f"UPID:{len(self.logs)}"
        self.logs.append(log)
        self.running[upid] = asyncio.ensure_future(_awaited(work.run(log)))
        return upid

    async def stop(self, upid: str, user: str) -> None:
        self.running[upid].cancel()
        await asyncio.gather(self.running[upid], return_exceptions=True)


async def _awaited(work: Any) -> None:
    await work


class World:
    """A node with fake QEMUs."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self.store = MemoryStore("n1")
        self.node = Node("n1", root, self.store, FACTS)
        self.manager = self.node.manager
        self.tasks = Tasks()
        self.mark = root / "run/guests-at-boot"
        self.host = self.daemon()
        self.started_vmids: list[int] = []
        self.ended: list[int] = []

    def daemon(self) -> HostGuests:
        contact = FirstContact(self.manager.store, self.mark.with_name("looked"))
        return HostGuests(
            self.manager, self.tasks, self.mark, self.settle, nullcontext, lambda vmid: True, contact
        )

    async def settle(self) -> None:
        await self.node.unfinished.recover_interrupted()
        await self.node.snapshots.finisher.finish(None)

    async def guest(self, vmid: int, text: str, node: str = "n1") -> None:
        await self.store.write(f"nodes/{node}/qemu-server/{vmid}.conf", f"memory: 64\n{text}")

    def quorum(self, quorate: bool) -> None:
        reason = "" if quorate else "1 vote of 3"
        membership = msgspec.structs.replace(self.store.membership, quorate=quorate, reason=reason)
        self.store.set_membership(membership)

    async def up(self, deadline_s: float = DEADLINE_S) -> Lines:
        """Starts the guests as at boot, and returns the log of the finished task."""
        upid = self.host.start_onboot_guests()
        await asyncio.wait_for(self.tasks.running[upid], deadline_s)
        return self.tasks.logs[-1]

    async def down(self) -> Lines:
        log = Lines()
        await asyncio.wait_for(_awaited(self.host.shutdown_work().run(log)), DEADLINE_S)
        return log


@pytest.fixture
async def world(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[World]:
    new_world = World(tmp_path)
    new_world.manager.starter.files.prepare()

    async def start(starter: QemuStarter, config: VmConfig, **options: Any) -> Qemu:
        new_world.started_vmids.append(config.vmid)
        qemu = Qemu(config, status="inmigrate" if options.get("incoming") else "prelaunch")
        qemu.vmid = config.vmid
        return qemu

    monkeypatch.setattr(QemuStarter, "start", start)
    yield new_world
    for task in new_world.tasks.running.values():
        task.cancel()
    await asyncio.gather(*new_world.tasks.running.values(), return_exceptions=True)


async def test_onboot_guests_start_in_order_and_the_others_stay_off(world: World) -> None:
    for vmid, text in {
        100: "onboot: 1\nstartup: order=2\n", 101: "onboot: 1\nstartup: order=1\n", 102: "",
        103: "onboot: 1\n", 104: "onboot: 1\ntemplate: 1\n", 105: "onboot: 1\nlock: backup\n",
    }.items():  # fmt: skip
        await world.guest(vmid, text)
    output = await world.up()
    assert world.started_vmids == [101, 100, 103]
    assert [text.partition(": wait")[0] for text in output.warnings] == ["VM 105: VM is locked (backup)"]
    assert not world.mark.exists()
    assert output.text.count("is running without KVM") == 3


async def test_guests_wait_for_quorum_and_those_that_moved_are_not_started(
    world: World,
) -> None:
    await world.guest(100, "onboot: 1\n")
    await world.guest(101, "onboot: 1\n")
    world.quorum(False)
    upid = world.host.start_onboot_guests()
    assert world.host.start_onboot_guests() == upid, "one is enough"
    await asyncio.sleep(0)
    await asyncio.sleep(0)
    assert world.started_vmids == [] and "waiting up to 60 minutes for quorum" in world.tasks.logs[0].text
    assert "1 vote of 3" in world.tasks.logs[0].text
    world.quorum(True)
    old_path, new_path = (f"nodes/{node}/qemu-server/101.conf" for node in ("n1", "n2"))
    await world.store.transact([MakeDirectory("nodes/n2/qemu-server"), Rename(old_path, new_path)])
    await asyncio.wait_for(world.tasks.running[upid], DEADLINE_S)
    assert world.started_vmids == [100]


@pytest.fixture
def delays(monkeypatch: pytest.MonkeyPatch) -> asyncio.Queue[tuple[float, asyncio.Event]]:
    """Returns a queue that receives each startup delay of 100 s or more, together with an event.

    The delay lasts until the test sets the event.
    """
    queue: asyncio.Queue[tuple[float, asyncio.Event]] = asyncio.Queue()
    real = asyncio.sleep

    async def sleep(seconds: float) -> None:
        if seconds < 100:
            await real(seconds)
            return
        delay_over = asyncio.Event()
        queue.put_nowait((seconds, delay_over))
        await delay_over.wait()

    monkeypatch.setattr(clock, "sleep", sleep)
    return queue


async def test_guests_start_after_the_delay_of_their_node_unless_they_moved_meanwhile(
    world: World, delays: asyncio.Queue[tuple[float, asyncio.Event]]
) -> None:
    await world.guest(100, "onboot: 1\n")
    await world.guest(101, "onboot: 1\n")
    await world.store.write("nodes/n1/config", "startall-onboot-delay: 120\n")
    upid = world.host.start_onboot_guests()
    seconds, delay_over = await asyncio.wait_for(delays.get(), DEADLINE_S)
    assert seconds == 120 and world.started_vmids == []
    assert "waiting 120 seconds (startall-onboot-delay)" in world.tasks.logs[0].text
    old_path, new_path = (f"nodes/{node}/qemu-server/101.conf" for node in ("n1", "n2"))
    await world.store.transact([MakeDirectory("nodes/n2/qemu-server"), Rename(old_path, new_path)])
    delay_over.set()
    await asyncio.wait_for(world.tasks.running[upid], DEADLINE_S)
    assert world.started_vmids == [100]


async def test_quorum_that_is_lost_during_the_delay_is_waited_for_again(
    world: World, delays: asyncio.Queue[tuple[float, asyncio.Event]]
) -> None:
    await world.guest(100, "onboot: 1\n")
    await world.store.write("nodes/n1/config", "startall-onboot-delay: 120\n")
    upid = world.host.start_onboot_guests()
    _, delay_over = await asyncio.wait_for(delays.get(), DEADLINE_S)
    world.tasks.logs[0].wanted["minutes for quorum"] = logged = asyncio.Event()
    world.quorum(False)
    delay_over.set()
    await asyncio.wait_for(logged.wait(), DEADLINE_S)
    world.quorum(True)
    await asyncio.wait_for(world.tasks.running[upid], DEADLINE_S)
    assert world.started_vmids == [100]


@pytest.mark.parametrize("text", ["soon", "-1", "301"])
async def test_an_invalid_delay_keeps_no_guest_off(world: World, text: str) -> None:
    await world.guest(100, "onboot: 1\n")
    await world.store.write("nodes/n1/config", f"startall-onboot-delay: {text}\n")
    output = await world.up()
    assert world.started_vmids == [100] and f"startall-onboot-delay '{text}' is ignored" in output.warnings[0]


async def test_operations_interrupted_by_a_power_cut_keep_no_guest_off(world: World) -> None:
    section = "[one]\nmemory: 64\nsnaptime: 1\nsnapstate: prepare\n"
    await world.guest(100, f"lock: snapshot\nonboot: 1\n{section}")
    output = await world.up()
    assert world.started_vmids == [100] and output.warnings == []


async def test_missing_quorum_is_reported_with_the_remedy(world: World) -> None:
    await world.guest(100, "onboot: 1\n")
    world.quorum(False)
    fast_forward(100_000)
    with pytest.raises(
        NoQuorum, match="not started; when the cluster has quorum, run: pvesh create /nodes/n1/startall"
    ):
        await world.up(2 * host_boot.QUORUM_DEADLINE_S)
    assert world.started_vmids == [] and not world.mark.exists()


async def test_the_next_daemon_continues_an_interrupted_startup(world: World) -> None:
    await world.guest(100, "onboot: 1\n")
    world.quorum(False)
    upid = world.host.start_onboot_guests()
    await asyncio.sleep(0)
    world.host.mark_exiting()
    await world.tasks.stop(upid, "root@pam")
    assert world.mark.exists()
    world.quorum(True)
    world.host = world.daemon()
    world.host.resume()
    await asyncio.wait_for(world.tasks.running["UPID:1"], DEADLINE_S)
    assert world.started_vmids == [100] and not world.mark.exists()
    world.daemon().resume()
    assert len(world.tasks.logs) == 2, "what has ended is not begun again"


async def test_a_startup_that_the_user_stops_is_not_continued(world: World) -> None:
    world.quorum(False)
    upid = world.host.start_onboot_guests()
    await asyncio.sleep(0)
    await world.tasks.stop(upid, "root@pam")
    world.host = world.daemon()
    world.host.resume()
    assert len(world.tasks.logs) == 1


async def test_shutdown_stops_guests_in_reverse_order_despite_locks_and_lost_quorum(
    world: World,
) -> None:
    for vmid, text in {
        100: "onboot: 1\nstartup: order=1\n", 101: "onboot: 1\nstartup: order=2\n",
        102: "startup: order=3,down=0\n",
    }.items():  # fmt: skip
        await world.guest(vmid, text)
    await world.up()
    await world.manager.start(102)
    stubborn: Any = world.manager.running(102)
    stubborn.obeys_power_button = False
    await world.guest(101, "onboot: 1\nstartup: order=2\nlock: backup\n")
    world.quorum(False)
    output = await world.down()
    assert world.manager.all_running() == []
    assert output.lines == [
        "Stopping VM 102 (timeout = 0 seconds)", "Stopping VM 101 (timeout = 180 seconds)",
        "Stopping VM 100 (timeout = 180 seconds)",
    ]  # fmt: skip
    assert output.warnings == [] and stubborn.end_reason == "stopped by request"


async def test_shutdown_stops_a_guest_that_ha_has_paused(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    await world.guest(100, "onboot: 1\n")
    await world.up()
    monkeypatch.setattr(world.manager.gate, "pause_of", lambda vmid: "paused by HA")
    with pytest.raises(KvorumError, match="VM 100 is paused by HA"):
        await world.manager.resume(100)
    output = await world.down()
    assert world.manager.all_running() == [] and output.lines == ["Stopping VM 100 (timeout = 180 seconds)"]


async def test_shutdown_cancels_a_running_startup(world: World) -> None:
    await world.guest(100, "onboot: 1\n")
    world.quorum(False)
    upid = world.host.start_onboot_guests()
    await asyncio.sleep(0)
    output = await world.down()
    assert world.tasks.running[upid].done() and not world.mark.exists()
    assert "is cancelled" in output.text
    world.quorum(True)
    assert world.started_vmids == []


async def test_shutdown_waits_for_a_running_operation_on_a_guest(world: World) -> None:
    await world.guest(100, "onboot: 1\n")
    await world.up()
    released = asyncio.Event()

    async def holds() -> None:
        async with world.manager.gate.hold(Operation(Kind.MIGRATE, 100, Origin.USER, "migration")):
            await released.wait()

    task = asyncio.create_task(holds())
    await asyncio.sleep(0)
    log = Lines()
    log.wanted["is busy (migration)"] = logged = asyncio.Event()
    down = asyncio.ensure_future(_awaited(world.host.shutdown_work().run(log)))
    fast_forward()
    await asyncio.wait_for(logged.wait(), BUSY_WAIT_S + DEADLINE_S)
    fast_forward(1)
    released.set()
    await asyncio.wait_for(down, DEADLINE_S)
    await task
    assert world.manager.all_running() == [] and log.warnings == []


async def test_a_guest_suspended_to_disk_wakes_at_boot(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    woken: list[int] = []

    async def wake(config: VmConfig, log: object) -> None:
        woken.append(config.vmid)

    monkeypatch.setattr(world.manager.runner(GuestType.VM), "_wake", wake)
    await world.guest(100, f"onboot: 1\nlock: {SUSPENDED}\n")
    await world.guest(101, f"lock: {SUSPENDED}\n")
    await world.up()
    assert woken == [100]


def test_a_host_gives_a_guest_three_minutes() -> None:
    assert ordered.SHUTDOWN_TIMEOUT_S == 180


async def test_a_tenant_holds_up_neither_the_boot_nor_the_shutdown_for_long(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    await world.store.write(
        "user.cfg",
        "".join(f"user:{name}@pve:1:0::::::\n" for name in ("a", "b", "boss"))
        + "group:team:a@pve::\npool:a::100::\npool:a/db::101,104::\nacl:1:/pool/a:@team:PVEVMAdmin:\n"
        "acl:1:/vms/103:b@pve:PVEVMAdmin:\nacl:1:/vms/102:a@pve:PVEVMUser:\n"
        "acl:1:/:boss@pve:Administrator:\nacl:1:/vms/102:boss@pve:PVEVMAdmin:\n",
    )
    for vmid, startup in enumerate(("0,up=50,down=9000", "1,up=9000", "2,up=700,down=9000", "3", "4"), 100):
        await world.guest(vmid, f"onboot: 1\nstartup: {startup}\n")
    monkeypatch.setattr(ordered, "clock", AsyncMock())
    reason, *lines = (await world.up()).lines
    assert reason.endswith("delays other guests by at most 60 s")
    steps = [line.split()[:3] for line in lines if not line.startswith("VM ")]
    assert [" ".join(step[1:]) for step in steps] == [
        "VM 100", "50 s", "VM 101", "10 s", "VM 102", "700 s", "VM 103", "8290 s", "VM 104",
    ]  # fmt: skip
    text = (await world.down()).text
    assert "VM 100 (timeout = 600 " in text and "VM 102 (timeout = 9000 " in text


@pytest.mark.parametrize(("role", "total_s"), [("PVEVMAdmin", 1500), ("PVEVMUser", 4000)])
async def test_the_shutdowns_of_a_tenants_guests_do_not_add_up(
    world: World, monkeypatch: pytest.MonkeyPatch, role: str, total_s: int
) -> None:
    vmids, times, stopped = range(100, 108), [0.0], []
    rights = "".join(f"acl:1:/vms/{vmid}:a@pve:{role}:\n" for vmid in vmids)
    await world.store.write("user.cfg", f"user:a@pve:1:0::::::\n{rights}")
    for vmid in vmids:
        await world.guest(vmid, f"startup: {vmid},down=500\n")

    async def hang(operation: Operation) -> None:
        end = times[-1] + operation.timeout
        await asyncio.sleep(0)
        times.append(end)
        stopped.append(operation.vmid)

    monkeypatch.setattr(ordered, "time", Mock(monotonic=lambda: times[-1]))
    monkeypatch.setattr(ordered, "power", Mock(submit=lambda _, each: Mock(run=lambda _: hang(each))))
    await ordered.shut_down_in_order(world.manager, vmids, Origin.HOST, "root@pam", Lines())
    assert (times[-1], sorted(stopped)) == (total_s, [*vmids])
