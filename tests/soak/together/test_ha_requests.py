"""Tests that a request which HA carries out shows the log and the result of HA's task."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest
from three_nodes import Task, ThreeNodes, until

from kvorum.backup.vzdump.hold import Holds, Record
from kvorum.core.errors import Failure, KvorumError
from kvorum.core.intents import IntentLog
from kvorum.core.recovery import Recovery, Urgency
from kvorum.guests.lifecycle import hooks
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.lifecycle.vm import runner as vm_runner
from kvorum.guests.model.gate import Kind, Operation, Origin, gate
from kvorum.guests.model.registry import config_path
from kvorum.ha.requests import managed, moves
from kvorum.ha.status import reports
from kvorum.store.edits import edit_file

VM = "/nodes/n1/qemu/100"
HOOK = "hookscript: local:snippets/hook.sh\n"


async def post(cluster: ThreeNodes, path: str, **parameters: object) -> Task:
    return await cluster.wait(await cluster.call("POST", f"{VM}/{path}", parameters))


async def test_a_request_ends_when_ha_is_done_and_shows_its_log(three_nodes: ThreeNodes) -> None:
    await three_nodes.create(100, scsi0="shared:0.01")
    await three_nodes.manage(100, "stopped")
    start = await post(three_nodes, "status/start")
    assert ":hastart:" in start.upid and "VM 100 started" in start.log and three_nodes.runs_on(100) == "n1"
    migration = await post(three_nodes, "migrate", target="n2", online=1)
    assert migration.status == "OK" and "migration finished successfully" in migration.log
    assert (three_nodes.runs_on(100), three_nodes.ha_state(100)) == ("n2", "started")
    await three_nodes.run("POST", "/nodes/n2/qemu/100/status/stop")
    assert (three_nodes.runs_on(100), three_nodes.ha_state(100)) == ("", "stopped")


async def test_a_failed_migration_fails_the_request_and_ha_learns_why(
    three_nodes: ThreeNodes, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(moves, "_check_fit", lambda *_: None)  # as if the obstacle came after the order
    await three_nodes.create(100, scsi0="local:0.01,format=qcow2")
    await three_nodes.replicate(100, "n2")
    await three_nodes.manage(100)
    own = three_nodes.config(100).document.render()
    await three_nodes.store.write(config_path("n1", 100), f"unused0: local:101/vm-101-disk-0.raw\n{own}")
    migration = await post(three_nodes, "migrate", target="n2", online=1)
    assert "VM 100 was not migrated" in migration.status and "another VM" in migration.status
    failed = reports.lrm_reports(three_nodes["n2"].store)["n1"].failed["vm:100"]
    assert failed == reports.FailedJob(Failure.NEVER, migration.status)
    assert (three_nodes.runs_on(100), three_nodes.ha_state(100)) == ("n1", "started")


async def test_an_order_that_ha_drops_fails_the_request(
    three_nodes: ThreeNodes, monkeypatch: pytest.MonkeyPatch
) -> None:
    await three_nodes.create(100)
    await three_nodes.manage(100, "stopped")
    await three_nodes["n3"].kill()
    assert "because that node is offline" in (await post(three_nodes, "migrate", target="n3")).status
    monkeypatch.setattr(moves, "_check_target", lambda *_: None)  # as if the node failed after the order
    assert "HA did not move vm:100 to n3" in (await post(three_nodes, "migrate", target="n3")).status


async def test_a_start_that_ha_gives_up_fails_with_the_reason(three_nodes: ThreeNodes) -> None:
    await three_nodes.create(100, args="-no-such-option")
    await three_nodes.manage(100, "stopped")
    await three_nodes.call("PUT", "/cluster/ha/resources/vm:100", {"max_restart": 0, "max_relocate": 0})
    start = await post(three_nodes, "status/start")
    assert not start.succeeded and "HA could not start vm:100" in start.status
    assert "-no-such-option" in start.log and three_nodes.ha_state(100) == "error"
    assert start.status.endswith("fix the cause, and start it again")
    assert "-no-such-option" in (await post(three_nodes, "status/start")).log, "HA has tried again"
    with pytest.raises(KvorumError, match=r"after an error.*ha-manager set vm:100 --state disabled"):
        await three_nodes.call("POST", f"{VM}/migrate", {"target": "n2"})
    async with asyncio.timeout(60):
        while "The last error was" not in str(await three_nodes.call("GET", "/cluster/ha/status/current")):
            await asyncio.sleep(0.05)


@pytest.mark.parametrize(("failure", "nodes", "starts"), [(Failure.NEVER, 1, 1), (Failure.NOT_HERE, 2, 4)])
async def test_ha_does_not_repeat_a_start_that_can_never_succeed(
    three_nodes: ThreeNodes, monkeypatch: pytest.MonkeyPatch, failure: Failure, nodes: int, starts: int
) -> None:
    tried = []

    async def refuse(manager: GuestManager, vmid: int, **options: object) -> None:
        tried.append(manager.store.node)
        raise KvorumError("no luck").meaning(failure)

    await three_nodes.create(100)
    await three_nodes.manage(100, "stopped")
    monkeypatch.setattr(GuestManager, "start", refuse)
    start = await post(three_nodes, "status/start")
    assert "HA could not start vm:100" in start.status and three_nodes.ha_state(100) == "error"
    assert (len(set(tried)), len(tried)) == (nodes, starts)
    async with asyncio.timeout(60):
        while "was: no luck" not in str(await three_nodes.call("GET", "/cluster/ha/status/current")):
            await asyncio.sleep(0.05)


async def test_a_hookscript_that_waits_for_its_own_request_does_not_block_ha(
    three_nodes: ThreeNodes, monkeypatch: pytest.MonkeyPatch
) -> None:
    stops = []

    async def script(path: str, vmid: str, phase: str, **options: object) -> None:
        if phase == "post-start":
            stops.append(await three_nodes.wait(await three_nodes.call("POST", f"{VM}/status/stop")))

    await three_nodes.create(100)
    await three_nodes.manage(100, "stopped")
    await edit_file(three_nodes.store, "nodes/n1/qemu-server/100.conf", HOOK.__add__, who="root@pam")
    monkeypatch.setattr(hooks.scripts, "run", script)
    monkeypatch.setattr(managed, "HOOK_S", 0)
    await three_nodes.call("POST", f"{VM}/status/start")
    await until(lambda: stops and three_nodes.runs_on(100) == "")
    assert stops[0].status == "WARNINGS: 1"


async def test_a_request_gives_up_if_ha_makes_no_progress(
    three_nodes: ThreeNodes, monkeypatch: pytest.MonkeyPatch
) -> None:
    await three_nodes.create(100)
    await three_nodes.manage(100, "stopped")
    monkeypatch.setattr(managed, "IDLE_S", 0.0)
    async with three_nodes["n1"].service(GuestManager).gate.hold(Operation(Kind.RESIZE, 100, Origin.USER)):
        assert "may still do so" in (await post(three_nodes, "status/start")).status
    await until(lambda: three_nodes.runs_on(100))


async def test_a_request_ends_when_the_guest_leaves_ha(three_nodes: ThreeNodes) -> None:
    await three_nodes.create(100)
    await three_nodes.manage(100, "stopped")
    async with three_nodes["n1"].service(GuestManager).gate.hold(Operation(Kind.RESIZE, 100, Origin.USER)):
        start = await three_nodes.call("POST", f"{VM}/status/start")
        await until(lambda: three_nodes.ha_state(100) == "started")
        await three_nodes.call("DELETE", "/cluster/ha/resources/vm:100")
        assert "HA no longer manages vm:100" in (await three_nodes.wait(start)).status


async def test_a_stop_of_a_busy_guest_is_repeated_instead_of_ending_in_error(
    three_nodes: ThreeNodes, monkeypatch: pytest.MonkeyPatch
) -> None:
    await three_nodes.create(100)
    await three_nodes.manage(100)
    monkeypatch.setattr(gate, "BUSY_WAIT_S", 0.01)
    node = three_nodes["n1"]
    async with node.service(GuestManager).gate.hold(Operation(Kind.RESIZE, 100, Origin.USER)):
        stop = await three_nodes.call("POST", f"{VM}/status/stop")
        await until(lambda: reports.lrm_reports(node.store)["n1"].failed)
    assert "is busy (resize)" in (task := await three_nodes.wait(stop)).log and task.status == "OK"
    assert three_nodes.ha_state(100) == "stopped"


async def test_a_reboot_is_refused_while_ha_would_not_start_the_guest(three_nodes: ThreeNodes) -> None:
    await three_nodes.create(100)
    await three_nodes.manage(100)
    await three_nodes.store.write("ha/crm_commands", "disarm-ha freeze\n")
    await until(lambda: three_nodes.ha_state(100) == "freeze")
    with pytest.raises(KvorumError, match="Can't reboot VM 100 while HA is disarmed"):
        await post(three_nodes, "status/reboot")


async def test_a_reboot_does_not_undo_a_stop(
    three_nodes: ThreeNodes, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def switch_off(guest: Any, *_: object) -> bool:
        await three_nodes.call("PUT", "/cluster/ha/resources/vm:100", {"state": "stopped"})
        await until(lambda: three_nodes.ha_state(100) == "request_stop")
        await guest.stop("the guest has shut down")
        return True

    await three_nodes.create(100)
    await three_nodes.manage(100)
    monkeypatch.setattr(vm_runner, "switch_off", switch_off)
    assert "somebody has asked HA to stop it" in (await post(three_nodes, "status/reboot")).status
    await until(lambda: three_nodes.ha_state(100) == "stopped")
    assert not three_nodes.runs_on(100)


@pytest.mark.parametrize("is_managed", [True, False])
async def test_the_recovery_of_a_backup_leaves_the_start_to_ha(
    three_nodes: ThreeNodes, is_managed: bool
) -> None:
    three_nodes["n1"].service(Holds)  # activates backups, as the one that wrote the record would have
    await three_nodes.create(100)
    if is_managed:
        await three_nodes.manage(100, "stopped")
    node = three_nodes["n1"]
    gate, recovery = node.service(GuestManager).gate, node.service(Recovery)
    uses = gate.use_count(100)
    with IntentLog(node.paths.state / "backups", Record).operation("100") as intent:
        intent.write(Record(vmid=100, file="", needs_start=True))
    assert await recovery.pending()
    await recovery.catch_up(Urgency.BEFORE_GUESTS)
    async with asyncio.timeout(60):
        while await recovery.pending():
            await asyncio.sleep(0.05)
    assert (gate.use_count(100) - uses, three_nodes.runs_on(100)) == ((0, "") if is_managed else (1, "n1"))
