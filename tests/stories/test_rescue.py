"""Tests that one command starts the lost nodes' guests on the last node, and that they stay there."""

from __future__ import annotations

import asyncio
import time
from unittest.mock import AsyncMock

import pytest
from guest_copies import LOCAL, cloned, copies, replicated
from msgspec.structs import replace
from three_nodes import TaskFailed, ThreeNodes, until

from kvorum.cluster.borrowed_votes import BorrowedVotes
from kvorum.cluster.methods import adoption
from kvorum.cluster.status.current import stored_shape
from kvorum.cluster.votes import set_aside_files
from kvorum.core.errors import KvorumError
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.registry import config_path
from kvorum.ha.daemons.guest_pause import GuestPause
from kvorum.ha.problems import rescue_problems
from kvorum.ha.settings.changes import read_status
from kvorum.ha.status import failures
from kvorum.store import Change, Delete, File, set_aside

ADOPT = "/kvorum/cluster/adopt"


@pytest.fixture
def cluster(three_nodes: ThreeNodes, monkeypatch: pytest.MonkeyPatch) -> ThreeNodes:
    """These nodes have no Corosync, so borrowed votes just make their store writable."""

    async def borrow(*_: object) -> None:
        three_nodes.store.set_membership(replace(three_nodes.store.membership, quorate=True, settled=True))

    monkeypatch.setattr(BorrowedVotes, "begin", borrow)
    return three_nodes


async def test_the_last_node_starts_the_guests_that_ha_cannot(cluster: ThreeNodes) -> None:
    await replicated(cluster)
    await cluster.manage(100)
    await cluster.create(101, scsi0=LOCAL)
    await cluster.replicate(101, "n2")
    await cluster.create(102, scsi0=LOCAL, onboot=1)
    await cluster["n3"].kill()
    await cluster["n1"].kill()

    plan = await cluster.call("GET", "/kvorum/cluster/adoption-plan")
    assert plan["missing"] == ["n1", "n3"] and plan["others_have_quorum"] and not plan["ha_works"]
    assert [guest["replica_node"] for guest in plan["guests"]] == ["n2", "n2", ""]
    assert 0 <= time.time() - plan["guests"][0]["replica_time"] < 600
    question = await cluster.call("GET", ADOPT)
    assert "VM 100: the newest known state" in question and "have no replica: 102" in question

    with pytest.raises(TaskFailed, match=r"is rescued, but not all .* VM 102 stays off") as failure:
        await cluster.run("POST", ADOPT, {"yes": 1, "start-guests": 1})
    assert cluster.runs_on(100) == "n2" and cluster.read(100) == 7
    assert (cluster.node_of(101), cluster.runs_on(101), cluster.node_of(102)) == ("n2", "", "n1")
    assert "ha-manager set 100 --state started" in str(failure.value)

    def history() -> str:
        file = cluster.store.read(failures.FILE)
        return file.text if file else ""

    await until(lambda: "continue without n1, n3" in history() and "vm:101" in history())

    process = cluster["n2"].service(GuestManager).running(100)
    for node in ("n1", "n3"):
        await cluster[node].boot()
    await cluster.call("PUT", "/cluster/ha/resources/100", {"state": "started"})
    await until(
        lambda: (status := read_status(cluster.store).resources.get("vm:100")) and status.node == "n2"
    )
    await until(lambda: cluster.ha_state(100) == "started")
    assert cluster["n2"].service(GuestManager).running(100) is process
    assert history().count(failures.RESCUE) == 1


async def test_one_command_starts_the_same_guests_after_the_rescuers_power_cut(cluster: ThreeNodes) -> None:
    async def listed() -> list[tuple[str, str]]:
        return [(each.object.id, each.severity.value) for each in await rescue_problems(cluster.store)]

    await replicated(cluster)
    await cluster.manage(100)
    await cluster.create(101, scsi0=LOCAL, onboot=1)
    await cluster.replicate(101, "n2")
    await cluster.manage(101, "stopped")
    await cluster["n3"].kill()
    await cluster["n1"].kill()
    for power_cuts in (0, 1):
        if power_cuts:
            await cluster["n2"].kill()
            await cluster["n2"].boot()
        await cluster.run("POST", ADOPT, {"yes": 1, "start-guests": 1})
        assert (cluster.runs_on(100), cluster.node_of(101), cluster.runs_on(101)) == ("n2", "n2", "")
        assert await cluster["n2"].service(GuestManager).gate.started_by_others([101]), "or a boot starts it"
        assert await listed() == [("100", "notice")]

    await cluster["n1"].boot()
    assert await listed() == [("100", "warning")]
    for state in ("started", "ignored"):
        await cluster.call("PUT", "/cluster/ha/resources/100", {"state": state})
        assert await listed() == []
    await cluster.run("POST", f"{cluster.vm(101)}/status/start")
    assert cluster.runs_on(101) == "n2"


@pytest.mark.parametrize("start_guests", [0, 1])
async def test_a_paused_guest_that_ha_was_stopping_keeps_no_other_paused(
    cluster: ThreeNodes, monkeypatch: pytest.MonkeyPatch, start_guests: int
) -> None:
    for vmid in (100, 101):
        await cluster.create(vmid, scsi0=LOCAL, onboot=1)
        await cluster.replicate(vmid, "n2")
    await cluster.manage(100)
    await cluster.manage(101, "stopped")
    monkeypatch.setattr(GuestPause, "holds", lambda *_: True)
    monkeypatch.setattr(GuestPause, "pause_of", lambda *_: "paused by HA")
    await cluster.call("PUT", "/cluster/ha/resources/100", {"state": "stopped"})
    await until(lambda: cluster.ha_state(100) == "request_stop")
    await cluster["n3"].kill()
    await cluster["n2"].kill()
    await cluster.run("POST", ADOPT, {"yes": 1, "start-guests": start_guests}, on="n1")
    rows = await cluster.call("GET", "/cluster/ha/resources", on="n1")
    assert {row["sid"]: row["state"] for row in rows} == {"vm:100": "ignored", "vm:101": "stopped"}


async def test_a_rescue_that_has_started_no_guest_says_so_and_can_be_repeated(
    cluster: ThreeNodes, monkeypatch: pytest.MonkeyPatch
) -> None:
    await replicated(cluster)
    await cluster.manage(100)
    await cluster.create(101, scsi0=LOCAL)  # it has no replica, but need not run
    await cluster["n3"].kill()
    await cluster["n1"].kill()
    assert "HA has no majority" in await cluster.call("GET", ADOPT)
    assert "run: pvecm adopt --start-guests 1" in (await cluster.run("POST", ADOPT, {"yes": 1})).log
    shape = stored_shape(cluster.store)[0]._replace(borrowed=1)
    monkeypatch.setattr(adoption, "present_shape", AsyncMock(return_value=(shape, True)))
    await cluster.run("POST", ADOPT, {"yes": 1, "start-guests": 1})
    assert cluster.runs_on(100) == "n2"


async def test_a_node_that_ran_on_stops_the_rescued_guest_and_keeps_all_disks(cluster: ThreeNodes) -> None:
    store, n1 = cluster.store, cluster["n1"]
    await replicated(cluster)
    await cluster.call("PUT", f"{cluster.vm(100)}/config", {"onboot": 1})
    await cluster.create(101, scsi0=LOCAL)
    disk = cluster.config(101).disks["scsi0"].file
    own: list[File] = [
        store.read(p) for p in (config_path("n1", 100), config_path("n1", 101), "identities/101")
    ]

    await cluster["n3"].kill()
    await n1._stop_daemon()  # its VM runs on, as if it had booted without a network
    await store.transact([Delete(file.path) for file in own[1:]])  # n2 has never heard of VM 101
    cluster.set_online("n1", False)
    await cluster.run("POST", ADOPT, {"yes": 1, "start-guests": 1}, on="n2")

    folder = n1.paths.database.with_name(set_aside.folder_name(0, 1))
    folder.parent.mkdir(parents=True, exist_ok=True)
    await asyncio.to_thread(set_aside.save, folder, [Change(2, file.path, None) for file in own], own)
    cluster.set_online("n1", True)
    await n1._start_daemon()
    manager = n1.service(GuestManager)
    assert manager.running(100) is not None
    await until(lambda: manager.running(100) is None)
    assert cluster.runs_on(100) == "n2"

    (problem,) = await set_aside_files.find_problems(manager.store, n1.paths.database)
    assert (problem.values["moved"], problem.values["disks"]) == ("100", disk)
    assert problem.values["removed"].startswith(config_path("n1", 101)), "the guest that is gone comes first"
    assert (problem.values["cause"], problem.values["guests"]) == ("guests", "VM 101")
    assert str(problem.values["command"]).endswith(f"identities/101 {config_path('n1', 101)} /etc/pve")
    await cluster.create(400, scsi0=f"local:0,import-from={disk}")  # the manual's way, if its id is taken
    with pytest.raises(KvorumError, match="before its configuration was set aside"):
        await cluster.run("DELETE", f"/nodes/n1/storage/local/content/{disk}")
    await cluster.run_replication(100)
    (last_state,) = await copies(cluster, ("last-state", "n1"), kind="last-state")
    assert await cloned(cluster, last_state, 200) == 8 and cluster.read(100) == 7
