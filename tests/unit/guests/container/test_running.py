"""Tests a container's restart after the loss of its volumes, with stand-ins for systemd and the volumes."""

from __future__ import annotations

import asyncio
import contextlib
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest
from built import daemon_in
from memory_store import MemoryStore

from kvorum.core.guest_errors import GuestError
from kvorum.guests.container import running
from kvorum.guests.container.lxc import staging
from kvorum.guests.container.lxc.files import Files
from kvorum.guests.container.running import RunningContainer
from kvorum.guests.container.volumes import ContainerVolumes
from kvorum.guests.container.volumes.model import Entry, Way
from kvorum.guests.lifecycle import container_runner as runner
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.container_config import ContainerConfig
from kvorum.guests.model.gate import Kind, Operation, Origin
from kvorum.guests.model.status.row import guest_row
from kvorum.guests.operations.container.methods import console, files

TEXT = "rootfs: lvm:vm-200-disk-0,size=1G\n"
CONFIG = ContainerConfig.parse(200, TEXT, "nodes/n1/lxc/200.conf")


class Node:
    """A node on which the container 200 has just lost its volumes."""

    def __init__(self, root: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.store, self.files = MemoryStore("n1"), Files(200, root / "lxc", root / "run-lxc")
        self.volumes = AsyncMock(ContainerVolumes, until_lost=AsyncMock(return_value="lost"))
        self.volumes.in_use.return_value = None
        self.boot, manager = AsyncMock(), daemon_in(root, self.store).services.get(GuestManager)
        self.manager = manager
        self.unit = AsyncMock(monitor=lambda: Mock(ended=asyncio.Event()), payload=Mock(path=root))
        monkeypatch.setattr(runner, "Files", lambda vmid: self.files)
        monkeypatch.setattr(runner, "Unit", lambda systemd, files: self.unit)
        monkeypatch.setattr(running.RunningContainer, "_boot", self.boot)
        self.runner = runner.ContainerRunner(manager, self.volumes, Mock(), print, runner.logs_of(manager))
        self.files.write(self.files.init_pid, "7")

    def found(self) -> RunningContainer:
        (guest := self.runner._container(CONFIG, {})).attach()
        return guest


async def test_a_restart_that_a_daemon_did_not_finish_mounts_the_volumes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    node = Node(tmp_path, monkeypatch)
    await node.store.write("nodes/n1/lxc/200.conf", TEXT)
    node.volumes.attach.side_effect = [asyncio.CancelledError, {}]
    with contextlib.suppress(asyncio.CancelledError):
        await node.found().until_ended(print)
    await node.found().until_ended(print)
    assert (node.volumes.attach.await_count, node.boot.await_count) == (2, 1)


async def test_a_container_whose_init_is_killed_counts_as_crashed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    node = Node(tmp_path, monkeypatch)
    await node.store.write("nodes/n1/lxc/200.conf", TEXT)
    node.files.write(node.files.log, "Child <7> ended on signal Killed(9)\npost-stop")
    node.unit.monitor = lambda: None
    monkeypatch.setattr(RunningContainer, "release", AsyncMock(return_value=""))
    node.manager.adopt(node.found())
    await asyncio.gather(*node.manager._watchers.values())
    row = guest_row(node.manager.record(200))
    assert (row["type"], row["status"]) == ("lxc", "stopped") and row["kvorum-crashed"]
    [problem] = await node.manager.crashes.problems()
    assert problem.message.startswith("CT 200 has crashed: it was killed") and "pct start" in problem.remedy


@pytest.mark.parametrize("restart_has_begun", [False, True])
async def test_a_restart_does_not_hide_lost_volumes_from_a_shutdown(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, restart_has_begun: bool
) -> None:
    node, is_asked, is_booting = Node(tmp_path, monkeypatch), asyncio.Event(), asyncio.Event()
    await node.store.write("nodes/n1/lxc/200.conf", TEXT)
    monkeypatch.setattr(running, "run", AsyncMock(side_effect=lambda *command: is_asked.set()))
    monkeypatch.setattr(running.veth, "remove", AsyncMock())
    node.volumes.release.side_effect = ["its QEMU has ended", ""]

    async def boot(log_line: object) -> None:
        is_booting.set()
        await is_asked.wait()

    node.boot.side_effect, guest = boot, node.found()
    ending = asyncio.create_task(guest.until_ended(print))
    if restart_has_begun:
        await is_booting.wait()
    assert await guest.shut_down(60) and await ending is None
    assert await guest.release() == "its QEMU has ended"
    assert node.boot.await_count == restart_has_begun


async def test_lost_volumes_are_not_mounted_again_for_another_nodes_container(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    node = Node(tmp_path, monkeypatch)
    await node.store.write("nodes/n2/lxc/200.conf", TEXT)
    crash = await node.found().until_ended(print)
    assert crash.cause == "reboot-failed" and "CT 200 is on node 'n2'" in crash.message
    assert (node.volumes.attach.await_count, node.boot.await_count) == (0, 0)


async def test_a_container_is_frozen_while_its_write_waits_and_a_users_pause_outlasts_that(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    node, freeze = Node(tmp_path, monkeypatch), tmp_path / "cgroup.freeze"
    node.unit.payload.set_frozen = lambda frozen: bool(freeze.write_text(str(int(frozen))))
    full = Entry(key="mp0", volume="local:200/x.raw", target="/srv", way=Way.NBD, format="raw", is_file=True)
    node.volumes.in_use.return_value = attachment = Mock(waiting=full)

    def followed() -> tuple[str, str]:
        """Each step has a new daemon."""
        (guest := node.found()).follow_storage()
        return guest.status, freeze.read_text()

    assert followed() == ("paused", "1")
    with pytest.raises(GuestError, match=r"no space left at mp0 \('local:200/x.raw'\); free some space"):
        await node.found().resume()
    attachment.waiting = None
    assert followed() == ("running", "0")
    attachment.waiting = full
    assert followed() == ("paused", "1")
    await node.found().pause()
    attachment.waiting = None
    assert followed() == ("paused", "1")


@pytest.mark.parametrize(("force", "is_migration"), [(False, False), (True, True), (True, False)])
async def test_only_a_forced_stop_gives_up_the_writes_that_wait_for_room(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, force: bool, is_migration: bool
) -> None:
    node = Node(tmp_path, monkeypatch)
    node.volumes.in_use.return_value = Mock(waiting=Mock(lack_of_room="no space left at mp0"))
    monkeypatch.setattr(running, "run", signalled := AsyncMock())
    monkeypatch.setattr(node.manager, "require_running", Mock(return_value=node.found()))
    operation = Operation(
        Kind.SHUTDOWN, 200, Origin.USER, timeout=0.05, force=force, keeps_writes=is_migration
    )
    is_stopped = force and not is_migration
    with contextlib.nullcontext() if is_stopped else pytest.raises(GuestError, match="at mp0; free"):
        await node.manager.shut_down_held(operation, print)
    assert node.volumes.give_up_waiting.called == is_stopped and not signalled.called
    assert (tmp_path / "cgroup.freeze").read_text() == "1"


def test_a_volume_that_is_not_mounted_is_never_taken_for_a_folder_of_the_node() -> None:
    with pytest.raises(GuestError, match="is not mounted"), staging._source(CONFIG.mounts["rootfs"], None):
        pass


def test_an_interrupted_write_leaves_no_folder(tmp_path: Path) -> None:
    files = Files(200, tmp_path / "lxc", tmp_path / "run")
    files.write(files.settings.with_name("running.conf.new"), "")
    files.remove()
    assert not files.settings.parent.exists()


async def test_a_container_that_ha_has_paused_gets_no_file_and_no_console(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    node = Node(tmp_path, monkeypatch)
    await node.store.write("nodes/n1/lxc/200.conf", TEXT)
    monkeypatch.setattr(node.manager.gate, "pause_of", lambda vmid: "paused by HA")
    context = Mock(service={GuestManager: node.manager, runner.ContainerRunner: Mock()}.get)
    for method in (files.push, console.terminal):
        with pytest.raises(GuestError, match="CT 200 is paused by HA"):
            await method(context, Mock(vmid=200))
