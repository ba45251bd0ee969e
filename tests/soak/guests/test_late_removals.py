"""Tests removing a device that the guest releases late, with real QEMUs.

The guests have no operating system, so the tests reset a guest to make it release the device.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path

import guests_world
import pytest
from driven_clock import hurry
from guests_world import MemoryStore, Node
from skips import needs_qemu

from kvorum.core.errors import ParameterError
from kvorum.guests.lifecycle.vm.attach import attach_all
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.operations.vm.change import Changes, ConfigChange
from kvorum.guests.operations.vm.late_removals import LateRemovals
from kvorum.guests.qemu import block_nodes
from kvorum.store import MakeDirectory, Rename

pytestmark = needs_qemu
REQUESTED = "may still do so until it reboots"
NEW = {
    "net0": "virtio=BC:24:11:00:00:09",
    "virtio0": "local:0.01,format=qcow2,iothread=1",
    "scsi1": "local:0.01,format=qcow2",
}
BASE = "memory: 32\nvga: none\nscsihw: virtio-scsi-pci\nnet0: virtio=BC:24:11:00:00:01\n"


class Guest:
    """A running guest, and a daemon that watches it."""

    def __init__(self, node: Node) -> None:
        self.node = node
        self.late_removals = node.services.get(LateRemovals)
        self.late_removals.start()

    @property
    def changes(self) -> Changes:
        return Changes(self.node.manager, self.node.storages, self.node.unfinished)

    @property
    def config(self) -> VmConfig:
        current: VmConfig = self.node.manager.registry.config(100)
        return current

    async def change(self, changes: dict[str, str], *delete: str, revert: tuple[str, ...] = ()) -> None:
        change = ConfigChange(changes, frozenset(delete), frozenset(revert))
        await self.changes.make(100, change, who="root@pam")

    async def devices(self) -> set[str]:
        monitor = self.node.manager.require_running(100).monitor
        children = await monitor.execute("qom-list", {"path": "/machine/peripheral"})
        return {entry["name"] for entry in children if entry["type"].startswith("child<")}

    async def restart_daemon(self) -> None:
        await self.end_daemon()
        await self.begin_daemon()

    async def end_daemon(self) -> None:
        await self.late_removals.close()
        await self.node.manager.detach()

    async def begin_daemon(self) -> None:
        node = self.node
        node.rebuild()
        self.late_removals = node.services.get(LateRemovals)
        self.late_removals.start()
        await attach_all(node.manager)

    async def settled(self) -> None:
        """Waits until no change is pending."""
        async with asyncio.timeout(15):
            while self.config.pending or self.node.manager.require_running(100).record.pending_unplugs:
                await asyncio.sleep(0.02)


@pytest.fixture
async def guest(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Guest]:
    monkeypatch.setattr("kvorum.guests.vm.machine.plug.UNPLUG_DEADLINE_S", 0.3)
    node = Node("n1", tmp_path, MemoryStore("n1"), await guests_world.qemu_facts())
    guest = Guest(node)
    kind, text = node.storages.get("local"), BASE
    for key, options in (("virtio0", ",iothread=1"), ("scsi1", "")):
        text += f"{key}: {await kind.allocate(100, 8 << 20, 'qcow2')},size=8M{options}\n"
    await node.store.write("nodes/n1/qemu-server/100.conf", text)
    await node.manager.start(100)
    yield guest
    await guest.late_removals.close()
    await node.close()


@pytest.mark.parametrize("when", ["the daemon listens", "no daemon listens"])
@pytest.mark.parametrize(
    ("key", "wanted"),
    [
        ("net0", "gone"),
        ("net0", "another"),
        ("virtio0", "gone"),
        ("virtio0", "another"),
        ("scsi1", "gone"),  # its controller is removed too, and the guest must release the controller
    ],
)
async def test_a_pending_change_applies_when_the_guest_releases_the_device_late(
    guest: Guest, key: str, wanted: str, when: str
) -> None:
    former = guest.config.settings[key]
    with pytest.raises(ParameterError, match=REQUESTED):
        await (guest.change({}, key) if wanted == "gone" else guest.change({key: NEW[key]}))
    assert guest.config.settings[key] == former and guest.config.pending
    if when == "the daemon listens":
        await guest.node.manager.reset(100)
    else:
        monitor = guest.node.manager.require_running(100).monitor
        async with monitor.listen("DEVICE_DELETED") as events:
            await guest.late_removals.close()
            await monitor.execute("system_reset")
            await events.next(10)
        await guest.end_daemon()
        await guest.begin_daemon()
    await guest.settled()
    assert (key in guest.config.settings) == (key in await guest.devices()) == (wanted == "another")
    assert guest.config.settings.get(key) != former
    monitor = guest.node.manager.require_running(100).monitor
    if key != "net0":
        assert bool(set(block_nodes.names(key)) & (await block_nodes.query_nodes(monitor)).keys()) == (
            wanted == "another"
        )
    threads = {thread["id"] for thread in await monitor.execute("query-iothreads")}
    assert threads == ({"iothread-virtio0"} if (key, wanted) != ("virtio0", "gone") else set())
    if wanted == "gone":
        await guest.change({key: NEW[key]})
    assert (key in await guest.devices()) and not guest.config.pending


@pytest.mark.parametrize("restarted", [False, True])
@pytest.mark.parametrize("key", list(NEW))
async def test_a_requested_removal_cannot_be_reverted_but_the_device_is_plugged_again(
    guest: Guest, key: str, restarted: bool
) -> None:
    former = guest.config.settings[key]
    with pytest.raises(ParameterError, match=REQUESTED):
        await guest.change({}, key)
    if restarted:
        await guest.restart_daemon()
    with pytest.raises(ParameterError, match=REQUESTED):
        await guest.change({}, revert=(key,))
    assert guest.config.pending.delete.keys() == {key}
    await guest.change({key: former})
    assert not guest.config.pending
    await guest.node.manager.reset(100)
    await guest.settled()
    assert guest.config.settings[key] == former and key in await guest.devices()


async def test_a_device_that_has_gone_is_removed_at_once(guest: Guest) -> None:
    await guest.late_removals.close()
    with pytest.raises(ParameterError):
        await guest.change({}, "net0")
    monitor = guest.node.manager.require_running(100).monitor
    async with monitor.listen("DEVICE_DELETED") as events:
        await monitor.execute("system_reset")
        await events.next(10)
    await guest.change({}, "net0")
    assert "net0" not in guest.config.settings and not guest.config.pending


async def test_a_guest_that_is_still_another_nodes_is_followed_without_a_warning(
    guest: Guest, caplog: pytest.LogCaptureFixture
) -> None:
    hurry(3000)
    await guest.late_removals.close()
    with pytest.raises(ParameterError):
        await guest.change({}, "net0")
    store, (old_path, new_path) = guest.node.store, (f"nodes/{n}/qemu-server/100.conf" for n in ("n1", "n2"))
    await store.transact(
        [MakeDirectory("nodes/n2"), MakeDirectory("nodes/n2/qemu-server"), Rename(old_path, new_path)]
    )
    running = guest.node.manager.require_running(100)
    monitor = running.monitor
    async with monitor.listen("DEVICE_DELETED") as events:
        await monitor.execute("system_reset")
        await events.next(10)
    guest.late_removals = LateRemovals(guest.node.manager, guest.changes)
    guest.late_removals.start()
    await asyncio.sleep(0.1)
    assert "removal" not in caplog.text
    await store.transact([Rename(new_path, old_path)])
    await guest.settled()
    assert "net0" not in guest.config.settings
