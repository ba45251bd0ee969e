"""Tests the pause with one node's real daemons. Folders stand in for cgroups, and a fake peer echoes."""

from __future__ import annotations

import asyncio
import errno
import os
import re
import shutil
from collections.abc import AsyncIterator
from dataclasses import replace
from itertools import chain, count, repeat
from typing import Any
from unittest.mock import AsyncMock, Mock

import msgspec
import pytest
from ha_node import FAST, World, cancelled_at_the_end, until
from ha_node import world as world

from kvorum.core.errors import KvorumError, NoQuorum
from kvorum.core.features import Advertised, NodeVersion, NodeVersions, own_advertised
from kvorum.guests.model.gate import Kind, Operation, Origin
from kvorum.ha import closing
from kvorum.ha.agent import Leaving
from kvorum.ha.daemons import guest_pause, taken, wire
from kvorum.ha.daemons import leaving as exits
from kvorum.ha.daemons import lrm as lrm_module
from kvorum.ha.daemons.cluster import Cluster
from kvorum.ha.daemons.freezer import Freezer, Pausable
from kvorum.ha.daemons.muting import Muting
from kvorum.ha.fencing import pause
from kvorum.ha.fencing.ballots import Ballot
from kvorum.ha.fencing.heartbeat import Beat, Incarnation
from kvorum.ha.manager import status_file
from kvorum.ha.model import ManagerStatus, State, Status
from kvorum.ha.status.reports import lrm_reports
from kvorum.store import Rename, Write, edit_files
from kvorum.store.cluster_files import ClusterFiles, RemovedGuest

Patch = pytest.MonkeyPatch
CONFIG = "nodes/{}/qemu-server/100.conf"
MARK = taken.path("n1", 100)


class Node:
    """n1 with the running VM 100. No manager runs, so the test writes the record."""

    def __init__(self, world: World, patch: Patch) -> None:
        self.world, self.store, self.cgroup = world, world.store, world.cgroups.folder / "vm:100"
        self.hears_peer = self.has_quorum = True
        self.muted: list[int] = []
        self.version = own_advertised("0.7.0")
        published, transact, numbers = self.store.published, self.store.transact, count(1)
        self.transact = transact

        def with_peer(key: str) -> Any:
            own = wire.decode(published(key).get("n1", b"")) if key == lrm_module.BEAT else None
            if own is None or not self.hears_peer:
                return published(key)
            beat = Beat("n2", Incarnation(1, 1), next(numbers), {"n1": (own.incarnation, own.number)}, {})
            return {**published(key), "n2": wire.encode(beat)}

        async def with_quorum(*args: Any, **more: Any) -> int:
            if not self.has_quorum:
                await asyncio.sleep(0.01)
                raise NoQuorum("no quorum")
            return await transact(*args, **more)

        def mute(muting: Muting, cards: list[str], ports: list[int]) -> None:
            self.muted = ports

        patch.setattr(lrm_module, "read_cluster", lambda store: Cluster(Ballot(1, {"n1": 1, "n2": 1})))
        patch.setattr(self.store, "published", with_peer)
        patch.setattr(self.store, "transact", with_quorum)
        patch.setattr(Muting, "set", mute)
        patch.setattr(Muting, "is_on", property(lambda muting: bool(self.muted)))
        patch.setattr(Muting, "obstacle", lambda muting: "")
        patch.setattr(pause, "is_muted_in_time", lambda *facts: True)  # however slow this machine is
        patch.setattr(
            guest_pause, "node_versions", lambda store: NodeVersions([NodeVersion("n2", True, self.version)])
        )
        world.cgroups.obstacle = ""
        self.cgroup.mkdir(parents=True)
        (self.cgroup / "cgroup.events").write_text("populated 1\nfrozen 1\n")

    async def record(self, state: State | None, node: str = "n1") -> None:
        status = ManagerStatus({} if state is None else {"vm:100": Status(state, node, "1", seen=True)})
        await self.transact([Write.of(status_file.FILE, status_file.render_status(status, "n2", 0))])

    def reads(self, name: str) -> str:
        file = self.cgroup / name
        return file.read_text() if file.exists() else ""

    def connect(self, is_connected: bool) -> None:
        self.hears_peer = self.has_quorum = is_connected

    async def until_listed(self) -> None:
        """Waits until the LRM has pvedaemon's latest list."""
        await self.record(State.STARTED)
        file = self.world.paths.run / "ha-pausables.json"
        version = self.store.read(status_file.FILE).version
        await until(lambda: f'"version":{version},' in file.read_text())

    async def pauses(self) -> None:
        await self.until_listed()
        self.connect(False)
        await until(lambda: self.reads("cgroup.freeze") == "1")

    async def is_fed(self) -> None:
        before = len(self.world.device.received)
        await until(lambda: self.world.device.received[before:].count("feed 1") >= 5)
        assert "feed 0" not in self.world.device.received

    async def is_reset(self) -> None:
        await until(lambda: "feed 0" in self.world.device.received)

    def ends(self) -> None:
        (self.cgroup / "cgroup.events").write_text("populated 0\nfrozen 0\n")
        self.world.guests.change(100, False)


@pytest.fixture
async def unstarted(world: World, monkeypatch: Patch) -> Node:
    node = Node(world, monkeypatch)
    await world.configure("vm: 100\n")
    await node.record(State.STARTED)
    return node


@pytest.fixture
async def node(unstarted: Node) -> AsyncIterator[Node]:
    world = unstarted.world
    async with world.lrm_running() as unstarted.lrm, cancelled_at_the_end(world.agent().reconciler.run()):
        await until(lambda: world.guests.started == {100})
        yield unstarted


async def test_a_paused_guest_goes_on_only_with_a_lease_and_the_stores_acknowledgement(node: Node) -> None:
    await node.pauses()
    assert node.world.pause.pause_of(100).endswith(", because n1 has no majority")
    with pytest.raises(KvorumError, match="takes no guest now"):
        node.world.pause.check_arrival(101)
    for node.hears_peer, node.has_quorum in ((False, False), (True, False), (False, False)):
        await node.is_fed()
        await until(lambda: node.lrm._liveness.lease.holds(node.lrm._clock()) == node.hears_peer)
        assert node.reads("cgroup.freeze") == "1"
    assert wire.decode(node.store.published(lrm_module.BEAT)["n1"]).idle
    node.has_quorum = True
    await node.is_fed()
    assert node.reads("cgroup.freeze") == "1"
    node.connect(True)
    await until(lambda: node.reads("cgroup.freeze") == "0" and not node.world.pause.pause_of(100))
    await until(lambda: lrm_reports(node.store)["n1"].pause.outage is not None)
    assert lrm_reports(node.store)["n1"].pause.outage.resumed == ("vm:100",)
    assert (node.reads("cgroup.kill"), node.world.guests.starts) == ("", 1)
    (line,) = node.world.log
    assert re.fullmatch(r"HA: vm:100 was paused, because n1 had no majority for \d+ s\. It goes on", line)


async def test_a_resumed_guest_whose_shared_disk_has_failed_is_restarted(node: Node) -> None:
    node.world.cgroups.ports, node.world.cgroups.broken = (2049,), {100}
    await node.pauses()
    assert (node.muted, node.world.guests.starts) == ([2049], 1)
    node.connect(True)
    await until(lambda: node.world.guests.starts == 2)
    assert node.world.log[-1] == "HA: vm:100 is restarted" and not node.muted


async def test_a_guest_that_somebody_thaws_is_frozen_again(node: Node) -> None:
    await node.pauses()
    (node.cgroup / "cgroup.freeze").write_text("0")
    await until(lambda: node.reads("cgroup.freeze") == "1")


@pytest.mark.parametrize("state", [State.FENCE, State.RECOVERY])
async def test_a_guest_that_may_still_be_taken_over_stays_frozen(node: Node, state: State) -> None:
    await node.pauses()
    await node.record(state)
    node.connect(True)
    await until(lambda: not node.lrm._pausing.is_whole)
    await node.is_fed()
    assert node.reads("cgroup.freeze") == "1"
    await node.record(State.STARTED)
    await until(lambda: node.reads("cgroup.freeze") == "0")


@pytest.mark.parametrize("sign", ["mark", "configuration"])
async def test_a_guest_that_was_taken_over_is_killed_without_a_thaw(node: Node, sign: str) -> None:
    await node.pauses()
    if sign == "mark":
        await node.transact([taken.mark("n1", 100, "n2")])
    else:
        await node.transact([Write("nodes/n2/qemu-server/101.conf", b"")])
        await node.transact([Rename(CONFIG.format("n1"), CONFIG.format("n2"))])
    node.connect(True)
    await until(lambda: node.reads("cgroup.kill") == "1")
    await node.is_fed()
    assert node.reads("cgroup.freeze") == "1" and (node.store.read(MARK) is not None) == (sign == "mark")
    node.ends()
    await until(lambda: not node.world.pause.holds(100))
    await until(lambda: node.world.guests.starts == (2 if sign == "mark" else 1))


async def test_a_mark_outlives_the_destruction_of_its_guest(world: World) -> None:
    await world.store.transact([taken.mark("n1", 100, "n2")])
    files = ClusterFiles({"ha": ()})
    await edit_files(
        world.store, lambda edit: files.remove_guest(edit, RemovedGuest(100, True)), who="root@pam"
    )
    assert world.store.read(MARK) is not None


async def test_a_full_run_folder_keeps_no_guest_from_its_fate(node: Node, monkeypatch: Patch) -> None:
    await node.pauses()
    freezer, other = node.lrm._pausing._freezer, node.cgroup.with_name("vm:101")
    shutil.copytree(node.cgroup, other)
    freezer.pause([Pausable("vm:101", str(other))], freezer.paused[100].onset, lambda: True)
    monkeypatch.setattr(Freezer, "_save", Mock(side_effect=OSError(errno.ENOSPC, "full")))
    await node.transact([taken.mark("n1", 100, "n2")])
    node.connect(True)
    await until(lambda: node.reads("cgroup.kill") == "1" and (other / "cgroup.freeze").read_text() == "0")


async def test_a_mark_from_before_a_reboot_is_deleted(node: Node) -> None:
    await node.transact([taken.mark("n1", 100, "n2")])
    await until(lambda: node.store.read(MARK) is None)


@pytest.mark.parametrize("event", ["takeover", "rescue", "nothing"])
async def test_waiting_writes_to_a_shared_storage_reset_a_node_that_may_have_lost_the_guest(
    node: Node, event: str
) -> None:
    node.world.cgroups.ports = (2049,)
    await node.pauses()
    await node.is_fed()
    assert node.muted == [2049]
    if event == "takeover":
        await node.transact([taken.mark("n1", 100, "n2")])
    elif event == "rescue":
        node.store.set_membership(msgspec.structs.replace(node.store.membership, forced=True))
    node.connect(True)
    if event == "nothing":
        await until(lambda: not node.muted and node.reads("cgroup.freeze") == "0")
    else:
        await node.is_reset()
        assert node.muted == [2049] and node.reads("cgroup.freeze") == "1"


async def test_a_guest_that_a_rescue_has_taken_from_ha_goes_on_without_a_lease(node: Node) -> None:
    await node.pauses()
    node.has_quorum = True
    await node.record(None)
    await until(lambda: node.reads("cgroup.freeze") == "0" and node.world.device.received[-1] == "close")


async def test_a_node_that_needs_no_lease_any_more_stays_muted_until_the_store_answers(node: Node) -> None:
    node.world.cgroups.ports = (2049,)
    await node.pauses()
    node.ends()
    await node.store.publish(closing.CLUSTER_KEY, b"1")
    await until(lambda: node.lrm._released)
    await node.is_fed()
    assert node.muted == [2049]


@pytest.mark.parametrize("doubt", ["obstacle", "old node", "running thread", "late mute", "no nftables"])
async def test_a_node_that_cannot_prove_the_pause_is_reset(
    node: Node, doubt: str, monkeypatch: Patch
) -> None:
    def refuse(muting: Muting, cards: list[str], ports: list[int]) -> None:
        raise OSError(1, "no")

    match doubt:
        case "obstacle":
            node.world.cgroups.obstacle = "It has a device."
        case "old node":
            node.version = Advertised("0.6.0")
        case "running thread":
            (node.cgroup / "cgroup.events").write_text("populated 1\nfrozen 0\n")
            (node.cgroup / "cgroup.threads").write_text(f"{os.getpid()}\n")
        case "late mute":
            node.world.cgroups.ports = (2049,)
            monkeypatch.setattr(pause, "is_muted_in_time", lambda *facts: False)
        case "no nftables":
            monkeypatch.setattr(Muting, "set", refuse)
    await node.until_listed()
    node.connect(False)
    await node.is_reset()
    if doubt in ("obstacle", "old node"):
        assert lrm_reports(node.store)["n1"].pause.obstacle and not node.reads("cgroup.freeze")


@pytest.mark.parametrize("changes", [False, True])
async def test_a_node_pauses_without_pvedaemon_unless_a_guest_has_changed(
    unstarted: Node, changes: bool
) -> None:
    node, world = unstarted, unstarted.world
    async with world.lrm_running():
        async with cancelled_at_the_end(world.agent().reconciler.run()):
            await until(lambda: world.guests.started == {100})
            await node.until_listed()
        if changes:
            await node.transact([Write(CONFIG.format("n1"), b"hostpci0: 01:00\n")])
        node.connect(False)
        await (node.is_reset() if changes else until(lambda: node.reads("cgroup.freeze") == "1"))


async def test_a_restarted_lrm_goes_on_with_the_pause(unstarted: Node) -> None:
    node, world = unstarted, unstarted.world
    async with world.lrm_running(), cancelled_at_the_end(world.agent().reconciler.run()):
        await until(lambda: world.guests.started == {100})
        await node.pauses()
    async with world.lrm_running() as lrm:
        await until(lambda: lrm._liveness is not None and lrm._liveness.lease.number > 3)
        assert node.reads("cgroup.freeze") == "1"
        node.connect(True)
        await until(lambda: node.reads("cgroup.freeze") == "0")


async def test_one_failed_proof_leaves_the_reset_to_the_watchdog(node: Node, monkeypatch: Patch) -> None:
    await node.pauses()
    await until(lambda: node.lrm._clock() > node.lrm._liveness.lease.until + 2 * FAST.fenced)
    monkeypatch.setattr(Freezer, "proves", Mock(side_effect=chain([False], repeat(True))))
    await node.is_fed()


async def test_a_shutdown_kills_a_guest_that_still_waits_for_its_fate(node: Node, monkeypatch: Patch) -> None:
    monkeypatch.setattr(lrm_module, "detect_exit_reason", AsyncMock(return_value=Leaving.POWER_OFF))
    await node.pauses()
    await node.record(State.RECOVERY)
    node.connect(True)
    await until(lambda: not node.lrm._pausing.is_whole)
    async with cancelled_at_the_end(node.lrm.leave()):
        await until(lambda: node.reads("cgroup.kill") == "1")


def queue_jobs(monkeypatch: Patch, *jobs: str) -> AsyncMock:
    listed = AsyncMock(return_value="\n".join(f"7 {job}" for job in jobs).encode())
    monkeypatch.setattr(exits, "_list_jobs", listed)
    return listed


async def test_a_paused_lrm_that_is_restarted_waits_for_nothing(node: Node, monkeypatch: Patch) -> None:
    queue_jobs(monkeypatch, "pve-ha-lrm.service restart running")
    await node.pauses()
    await until(lambda: node.lrm._pausing.is_whole)
    monkeypatch.setattr(node.lrm, "_wait_until", waits := AsyncMock())
    await node.lrm.leave()
    assert not waits.called and "close" not in node.world.device.received and not node.reads("cgroup.kill")


@pytest.mark.parametrize(
    "jobs",
    [
        ["pve-ha-lrm.service stop running"],
        ["pve-ha-lrm.service restart running", "pvedaemon.service start running"],
    ],
)
async def test_a_paused_lrm_that_would_stay_away_outlasts_the_pause(
    node: Node, monkeypatch: Patch, jobs: list[str]
) -> None:
    listed = queue_jobs(monkeypatch, *jobs)
    await node.pauses()
    await until(lambda: node.lrm._pausing.is_whole)
    async with cancelled_at_the_end(node.lrm.leave()):
        await until(lambda: listed.call_count > 6)
        await node.is_fed()
        assert node.lrm._leaving is None
        node.connect(True)
        await until(lambda: node.reads("cgroup.freeze") == "0" and node.lrm._leaving is Leaving.RESTART)


async def test_a_stop_kills_a_paused_guest_at_once(node: Node) -> None:
    stop = Operation(Kind.STOP, 100, Origin.USER)
    await node.world.pause.prepare(stop)
    await node.pauses()
    await node.world.pause.prepare(replace(stop, kind=Kind.SHUTDOWN))
    assert not node.reads("cgroup.kill")
    await until(lambda: lrm_reports(node.store)["n1"].paused)
    await node.world.pause.prepare(stop)
    assert node.reads("cgroup.kill") == "1"
    node.ends()
    await until(lambda: not lrm_reports(node.store)["n1"].paused)


async def test_a_paused_node_that_shuts_down_kills_its_guests_and_disarms(
    node: Node, monkeypatch: Patch
) -> None:
    monkeypatch.setattr(lrm_module, "detect_exit_reason", AsyncMock(return_value=Leaving.POWER_OFF))
    await node.pauses()
    leaving = asyncio.create_task(node.lrm.leave())
    await until(lambda: node.reads("cgroup.kill") == "1")
    await node.is_fed()
    node.ends()
    await until(leaving.done)
    await until(lambda: node.world.device.received[-1] == "close")
    assert node.reads("cgroup.freeze") == "1"


@pytest.mark.parametrize("leaving", [Leaving.POWER_OFF, Leaving.REBOOT])
async def test_a_node_that_holds_writes_to_a_nas_is_reset_instead_of_shutting_down(
    node: Node, monkeypatch: Patch, leaving: Leaving
) -> None:
    monkeypatch.setattr(lrm_module, "detect_exit_reason", AsyncMock(return_value=leaving))
    node.world.cgroups.ports = (2049,)
    await node.pauses()
    async with cancelled_at_the_end(node.lrm.leave()):
        await node.is_reset()
    assert node.muted == [2049]
