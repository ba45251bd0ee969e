"""Tests starting, suspending, shutting down and migrating the guests of two nodes with one call."""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from driven_clock import hurry
from guests_daemons import ROOT, ROUTER, SMALL, USER, Daemons, two_daemons
from skips import needs_qemu

from kvorum.core.errors import KvorumError, ParameterError, PermissionDenied
from kvorum.guests.model.gate import Operation

pytestmark = needs_qemu


@pytest.fixture
async def daemons(tmp_path: Path) -> AsyncIterator[Daemons]:
    async with two_daemons(tmp_path) as pair:
        yield pair


async def test_each_guest_gets_a_task_on_its_node_as_the_calling_user(daemons: Daemons) -> None:
    status, tasks = await daemons.bulk("start", {"vms": "100,101"})
    assert status == "OK"
    assert tasks == ["n1 bulkstart  root@pam", "n1 qmstart 100 root@pam", "n2 qmstart 101 root@pam"]
    assert daemons.states() == {100: "running", 101: "running", 102: "stopped"}
    assert (await daemons.bulk("suspend"))[0] == "OK"
    assert daemons.states() == {100: "paused", 101: "paused", 102: "stopped"}
    assert (await daemons.bulk("start", {"vms": "100,101"}))[0] == "OK"
    assert daemons.states()[101] == "running", "a start lets go on what stands still"
    assert (await daemons.bulk("shutdown", {"timeout": "0"}))[0] == "OK"
    assert set(daemons.states().values()) == {"stopped"}


@pytest.mark.parametrize(
    ("action", "params", "request_to_ha"),
    [
        ("start", {}, "start"),
        ("startall", {}, "start"),
        ("shutdown", {}, "shutdown"),
        ("stopall", {}, "shutdown"),
        ("migrate", {"target": "n2", "online": "1"}, "migrate"),
        ("migrateall", {"target": "n2"}, "migrate"),
    ],
)
async def test_every_bulk_action_leaves_a_guest_under_ha_to_ha(
    daemons: Daemons, action: str, params: dict[str, str], request_to_ha: str
) -> None:
    if request_to_ha != "start":
        await daemons.bulk("start", {"vms": "100"})
    daemons.ha.managed.add(100)
    before = daemons.states()
    assert (await daemons.bulk(action, {"vms": "100", **params}))[0] == "OK"
    assert daemons.ha.asked == [(request_to_ha, 100, params.get("target", ""))]
    assert daemons.states() == before


async def test_a_guest_that_ha_refuses_does_not_keep_the_others_running(
    daemons: Daemons, monkeypatch: pytest.MonkeyPatch
) -> None:
    def refuse_100(request: Operation) -> None:
        if request.vmid == 100:
            raise KvorumError("HA is disarmed")

    await daemons.world.shared.write("nodes/n1/qemu-server/103.conf", SMALL)
    await daemons.bulk("start", {"vms": "100,103"})
    monkeypatch.setattr(daemons.ha, "take_over", refuse_100)
    assert (await daemons.bulk("stopall", {"timeout": "0"}))[0].startswith("failed for 1 of 2 guests: VM 100")
    assert [guest.vmid for guest in daemons.world.nodes["n1"].manager.all_running()] == [100]


async def test_a_guest_under_ha_is_suspended_and_resumed_without_ha(daemons: Daemons) -> None:
    await daemons.bulk("start", {"vms": "100"})
    daemons.ha.managed.add(100)
    for action, state in (("suspend", "paused"), ("start", "running")):
        await daemons.bulk(action, {"vms": "100"})
        assert daemons.states()[100] == state
    assert "without --online" in (await daemons.bulk("migrate", {"vms": "100", "target": "n2"}))[0]
    assert daemons.ha.asked == []


async def test_a_failing_guest_or_an_offline_node_fails_the_task_after_the_others(daemons: Daemons) -> None:
    hurry(100)
    daemons.away.add("n2")
    status, _ = await daemons.bulk("start", {"vms": "100,101"})
    assert status.startswith("failed for 1 of 2 guests: VM 101") and daemons.states()[100] == "running"
    await daemons.world.shared.write("nodes/n1/qemu-server/103.conf", SMALL + "lock: backup\n")
    assert "locked (backup)" in (await daemons.bulk("start", {"vms": "103"}))[0]
    assert (await daemons.bulk("start", {"vms": "100"}))[0] == "OK", "a state that holds is a success"


async def test_a_user_with_rights_on_one_guest_must_name_it(daemons: Daemons) -> None:
    with pytest.raises(PermissionDenied, match=r"/, VM\.PowerMgmt"):
        await daemons.bulk("start", {}, USER)
    with pytest.raises(PermissionDenied, match=r"/vms/100, VM\.PowerMgmt"):
        await daemons.bulk("shutdown", {"vms": "100,101"}, USER)
    to_disk = {"vms": "101", "to-disk": "1", "statestorage": "local"}
    with pytest.raises(PermissionDenied, match=r"/vms/101, VM\.Config\.Disk"):
        await daemons.bulk("suspend", to_disk, USER)
    with pytest.raises(PermissionDenied, match=r"/vms/101, VM\.Migrate"):
        await daemons.bulk("migrate", {"vms": "101", "target": "n1"}, USER)
    status, tasks = await daemons.bulk("start", {"vms": "101"}, USER)
    assert status == "OK" and tasks == ["n1 bulkstart  user@pve", "n2 qmstart 101 user@pve"]


@pytest.mark.parametrize(
    ("action", "params", "parameter"),
    [
        ("start", {"vms": "999"}, "vms"),
        ("migrate", {"target": "n9"}, "target"),
        ("suspend", {"statestorage": "local"}, "statestorage"),
        ("shutdown", {"timeout": "-1"}, "timeout"),
    ],
)
async def test_wrong_parameters_are_named(
    daemons: Daemons, action: str, params: dict[str, str], parameter: str
) -> None:
    with pytest.raises(ParameterError) as caught:
        await daemons.bulk(action, params)
    assert list(caught.value.errors) == [parameter]


async def test_only_a_node_may_ask_for_a_part(daemons: Daemons) -> None:
    match = ROUTER.match("POST", "/kvorum/nodes/n2/bulk/101")
    with pytest.raises(PermissionDenied):
        daemons.callers["n2"].authorise(match, ROOT, [("action", "start"), ("user", "root@pam")])
