"""Runs the self-test on real daemons and QEMU. The network and the drills need the lab (soak/selftest)."""

from __future__ import annotations

import asyncio
import re
from typing import Any
from unittest.mock import AsyncMock, Mock

import msgspec
import pytest
from three_nodes import DEADLINE_S, ThreeNodes, until
from unit.ha.test_ha_checks import cluster

from kvorum.api.tasks import TaskRunner
from kvorum.core.errors import KvorumError, PermissionDenied
from kvorum.core.problems import Object, Problem, Severity
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.vm.machine import tpm_setup
from kvorum.ha.outlook.prospects import Prospects
from kvorum.monitoring.problems.runner import Runner
from kvorum.notifications import Event, wording
from kvorum.notifications.conditions import Conditions
from kvorum.notifications.notifier import Notifier
from kvorum.workflows.selftest import guest, network, obstacles, runs, steps, task, wire
from kvorum.workflows.selftest.agent import Agent
from kvorum.workflows.selftest.sweeper import Sweeper

PATH = "/kvorum/cluster/selftest"


@pytest.fixture
async def nodes(three_nodes: ThreeNodes, monkeypatch: pytest.MonkeyPatch) -> ThreeNodes:
    """Only the storage ``local`` is used. These nodes have no network of their own."""
    monkeypatch.setattr(network, "plan", lambda nodes: [])
    monkeypatch.setattr(wire, "bridges", lambda links: {})
    await three_nodes.call("PUT", "/storage/shared", {"disable": 1})
    await three_nodes.call("PUT", "/storage/local", {"content": "images,backup"})
    return three_nodes


async def traces(nodes: ThreeNodes) -> list[str]:
    """Returns the guests, replication jobs, disks and backups."""
    store = nodes["n1"].store
    await until(lambda: not runs.read_all(store))
    found = [*store.guests(), *(job["id"] for job in await nodes.call("GET", "/cluster/replication"))]
    for node in ("n1", "n2"):
        found += [row["volid"] for row in await nodes.call("GET", f"/nodes/{node}/storage/local/content")]
    return found


async def test_two_nodes_are_tested_beside_one_that_is_off_and_users_notice_nothing(
    nodes: ThreeNodes, monkeypatch: pytest.MonkeyPatch
) -> None:
    await nodes["n3"].kill()
    monkeypatch.setattr(tpm_setup, "PROGRAM", "absent")  # it is optional, and slow
    monkeypatch.setattr(wording, "notification", rendered := Mock(wraps=wording.notification))
    monkeypatch.setattr(task, "secrets", Mock(choice=lambda free: free[0]))
    disk = {"vmid": 999990000, "filename": "vm-999990000-disk-0.raw", "size": "1M"}
    orphan = await nodes.call("POST", "/nodes/n2/storage/local/content", disk)
    upid = await nodes.call("POST", PATH)
    await nodes["n1"].service(TaskRunner).wait(upid, 280)  # it consists of about 40 tasks
    log = (await nodes.wait(upid)).log
    rows: list[dict[str, Any]] = (await nodes.call("GET", PATH))["rows"]
    passed = [row["check"] for row in rows if (row["subject"], row["result"]) == ("local", "passed")]
    assert sorted(passed) == sorted(2 * ["run", "snapshot", "backup", "replication", "migration"]), log
    assert [row["node"] for row in rows if row["code"] == "windows"] == ["n1", "n2"], log
    await until(lambda: not [*nodes.root.rglob("*99999000[1-9].*")])  # nodes drop their notes by themselves
    assert [(row["result"], row["code"]) for row in rows if row["node"] == "n3"] == [
        ("not-tested", "offline")
    ]
    assert await traces(nodes) == [orphan]
    assert not [call for call in rendered.call_args_list if re.search(r"\b99999\d{3}[1-9]\b", str(call))]


async def test_the_test_vm_of_an_old_qemu_has_no_iothread_which_would_fail_its_backup(
    nodes: ThreeNodes, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("kvorum.workflows.selftest.agent.is_older_than", lambda version, major: True)
    node, vmid = nodes["n1"], 999990000
    async with node.service(Sweeper).sparing(vmids := range(vmid, vmid + 1)):
        run = runs.Run("n1", (runs.Searched("n1", ("local",)),))
        await node.store.write(runs.path_of(vmids), msgspec.json.encode(run))
        await nodes.wait((await node.service(Agent).take(steps.OnGuest("create", vmid, "local"))).upid)
        assert not nodes.config(vmid).disks["scsi0"].flag("iothread")


async def test_the_test_vm_has_an_iothread_and_writes_and_trims_all_over_its_disk(nodes: ThreeNodes) -> None:
    node, vmid = nodes["n1"], 999990000
    async with node.service(Sweeper).sparing(vmids := range(vmid, vmid + 1)):
        run = runs.Run("n1", (runs.Searched("n1", ("local",)),))
        await node.store.write(runs.path_of(vmids), msgspec.json.encode(run))
        take = node.service(Agent).take
        for action in ("create", "start"):
            await nodes.wait((await take(steps.OnGuest(action, vmid, "local"))).upid)
        async with asyncio.timeout(DEADLINE_S):
            while not (count := await take(steps.OnGuest("count", vmid))) or count.flushed < 32:
                await asyncio.sleep(0.1)
        monitor = node.service(GuestManager).require_qemu(vmid).monitor
        assert await monitor.execute("query-iothreads")
        stats = (await monitor.execute("query-blockstats"))[0]["stats"]
        assert stats["unmap_operations"] and stats["wr_highest_offset"] > 0.9 * guest.DISK_BYTES
        assert stats["flush_operations"] >= count.flushed
        assert nodes.image("n1", nodes.config(vmid).disks["scsi0"].volume).stat().st_blocks * 512 < 6 << 20
        await nodes.run("POST", f"{nodes.vm(vmid)}/status/shutdown")
    assert not await traces(nodes)


async def test_a_drill_is_refused_while_it_would_harm(nodes: ThreeNodes) -> None:
    async def refusal(**parameters: object) -> str:
        with pytest.raises(KvorumError) as raised:
            await nodes.call("POST", PATH, parameters, on="n1")
        return str(raised.value) + str(getattr(raised.value, "errors", ""))

    await until(lambda: obstacles.has_ha(nodes["n1"].store))
    assert "on another node" in await refusal(drill="n1")
    assert "--confirm n2" in await refusal(drill="n2", confirm="n3")
    await nodes.create(100, "n2", scsi0="local:0.01,format=qcow2")
    assert "only disks of VM 100" in await refusal(drill="n2")
    await nodes.replicate(100, "n3")
    assert "only disks" not in await refusal(drill="n2")
    await nodes.run("POST", f"{nodes.vm(100)}/status/start")
    assert "n2 runs VM 100" in await refusal(drill="n2")
    store = nodes["n1"].store
    await store.write("replication.cfg", "local: 100-0\n\ttarget n3\n\tsource n2\n\tmode sync\n")
    assert (await nodes.call("GET", f"{PATH}/plan", {"pull-plug": "n3"}))["leaving_sync"] == [100]
    with pytest.raises(PermissionDenied):
        await nodes.call("POST", PATH, user="admin@pve")
    await nodes["n3"].kill()
    assert "Start n3 first" in await refusal(drill="n2")


async def test_a_drill_considers_what_else_could_fail(
    nodes: ThreeNodes, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def plan() -> str:
        return str(await nodes.call("GET", f"{PATH}/plan", {"drill": "n2"}))

    await until(lambda: obstacles.has_ha(nodes["n1"].store))
    await nodes.store.write("ha/fence.cfg", "device: bmc\n\tnode n2\n\tagent fence_absent\n")
    assert "fence devices (bmc)" in await plan()
    with monkeypatch.context() as patch:
        san = Mock(
            id="san", type="iscsi", options={"portal": "127.0.1.1:3260"}, holds_disks=False, disabled=False
        )
        service = Mock(config=lambda: Mock(entries=[san]), all_running=list, running=list)
        patch.setattr(obstacles, "fragility", AsyncMock(return_value=""))
        patch.setattr(obstacles, "_only_copies", AsyncMock(return_value=set()))
        found = await obstacles.on_this_node(Mock(store=nodes.store, service=lambda kind: service))
        assert "server of storage 'san'" in "".join(found)
    monkeypatch.setattr(obstacles, "configuration_of", lambda store: cluster(2, "", 10000))
    assert "the other node pauses" not in await plan()
    await nodes.create(100, "n1")
    await nodes.manage(100)
    await until(lambda: "n1" in nodes["n1"].service(Prospects).situation().armed)
    assert "the other node pauses" in await plan()


async def test_only_the_test_vms_are_touched_and_kept_quiet(
    nodes: ThreeNodes, monkeypatch: pytest.MonkeyPatch
) -> None:
    node, vmids, own, foreign = nodes["n1"], range(999990000, 999990002), 999990001, 999990002
    await nodes.create(vmids[0], name="mine")
    monkeypatch.setattr(wording, "notification", rendered := Mock(wraps=wording.notification))
    async with node.service(Sweeper).sparing(vmids):
        run = runs.Run("n1", (runs.Searched("n1", ("local",)),))
        await node.store.write(runs.path_of(vmids), msgspec.json.encode(run))
        with pytest.raises(KvorumError, match="is running on node 'n1'"):
            await nodes.call("POST", PATH)
        with pytest.raises(KvorumError, match="does not belong"):
            await node.service(Agent).take(steps.OnGuest("start", vmids[0]))
        conditions = Conditions(node.store, notify := AsyncMock())
        find = AsyncMock(return_value=[f"n2 vm:{own}", f"{own}-0", f"{foreign}-0"])
        conditions.add("any", find, lambda keys: Event(" ".join(keys), "error"))
        await conditions.check("any")
        notify.assert_awaited_once_with(Event(f"{foreign}-0", "error"))
        await node.service(Notifier).notify(Event("guest-crashed", "error", {}, {"vmid": own}))
        assert str(own) not in str(rendered.call_args_list)
        found = [
            Problem(code="any", severity=Severity.ERROR, object=Object.guest(vmid), message="A.", remedy="B.")
            for vmid in (own, foreign)
        ]
        node.service(Runner)._checks.add("any", AsyncMock(return_value=found))
        await until(lambda: found[1] in node.service(Runner)._problems())
        assert found[0] not in node.service(Runner)._problems()
    assert await traces(nodes) == [str(vmids[0])]
