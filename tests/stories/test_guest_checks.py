"""Tests a VM's check: its rights, its problem, and its part in restore tests and failovers."""

from __future__ import annotations

import asyncio
import base64
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock

import pytest
from fake_agent import fake_agent
from metrics_world import eventually
from stream_server import tcp_server
from three_nodes import TaskFailed, ThreeNodes, until

from kvorum.backup.restore_test import boot, runner
from kvorum.core import clock
from kvorum.core.errors import KvorumError, ParameterError, PermissionDenied
from kvorum.guests.checks import methods, probes, trial
from kvorum.guests.checks.file_systems import FileSystems
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model import checks
from kvorum.guests.model.status import checks as statuses
from kvorum.monitoring.verdict import wording

COMMAND, SECRET = "ready --password 'top secret'", "top secret"


class Inside:
    """What the agents of all VMs see."""

    def __init__(self) -> None:
        self.status, self.started, self.file_systems = 0, list[list[str]](), list[dict[str, object]]()

    def answer(self, name: str, arguments: dict[str, Any]) -> object:
        if name == "guest-exec":
            self.started.append([arguments["path"], *arguments["arg"]])
            return {"pid": 7}
        if name == "guest-exec-status":
            output = base64.b64encode(f"\x1b[2J{SECRET}\n".encode()).decode()
            return {"exited": True, "exitcode": self.status, "out-data": output}
        return self.file_systems if name == "guest-get-fsinfo" else {}


@pytest.fixture
async def inside(three_nodes: ThreeNodes, tmp_path: Path) -> AsyncIterator[Inside]:
    """Starts VM 100 on n1."""
    async with fake_agent(tmp_path / "qga", (inside := Inside()).answer) as channel:
        three_nodes.patch.setattr(GuestManager, "agent", lambda self, vmid: channel)
        await three_nodes.create(100, scsi0="shared:0.001", agent=1, start=1)
        yield inside


def path(cluster: ThreeNodes, vmid: int = 100) -> str:
    return f"/kvorum{cluster.vm(vmid)}/check"


async def becomes(cluster: ThreeNodes, state: str, *, step_s: float = 0.0) -> None:
    """Waits until another node lists VM 100 with this state. The clock jumps by ``step_s`` at each look."""

    async def has_it() -> bool:
        clock.current().advance(step_s)
        rows = await cluster.call("GET", "/cluster/resources", {"type": "vm"}, on="n3")
        return rows[0].get("kvorum-check-state") == state

    await eventually(has_it)


async def listed(cluster: ThreeNodes, code: str) -> list[dict[str, Any]]:
    await cluster.call("POST", "/cluster/problems", on=cluster.node_of(100))
    return [row for row in await cluster.call("GET", "/cluster/problems") if row["code"] == code]


async def user(cluster: ThreeNodes, name: str, privileges: str) -> str:
    await cluster.call("POST", "/access/roles", {"roleid": name, "privs": privileges})
    await cluster.call("POST", "/access/users", {"userid": f"{name}@pve"})
    await cluster.call("PUT", "/access/acl", {"path": "/vms", "users": f"{name}@pve", "roles": name})
    return f"{name}@pve"


async def test_a_lasting_failure_is_one_problem_but_a_guest_that_is_off_paused_or_moving_has_none(
    three_nodes: ThreeNodes, inside: Inside
) -> None:
    cluster, inside.status = three_nodes, 2
    configuration = cluster.config(100).document.render()
    with pytest.raises(ParameterError, match=r"not set, because the command ended with status 2 \(<U\+001B>"):
        await cluster.call("PUT", path(cluster), {"command": COMMAND})
    assert await cluster.call("GET", path(cluster)) == {"type": "none"}
    inside.status = 0
    for line in ("true && false", "echo hi|grep no", "true; false", "cat <file", "(false)"):
        with pytest.raises(ParameterError, match="runs without a shell"):
            await cluster.call("PUT", path(cluster), {"command": line})
    await cluster.call("PUT", path(cluster), {"command": "sh -c 'true && true' \\; \"|\" http://a/#b"})
    assert inside.started.pop() == ["sh", "-c", "true && true", ";", "|", "http://a/#b"]
    await cluster.call("PUT", path(cluster), {"command": COMMAND})
    assert inside.started[0] == ["ready", "--password", SECRET]
    assert cluster.config(100).document.render() == configuration, "the previous release reads this file"
    await becomes(cluster, "passing")

    inside.status = 2
    await becomes(cluster, "failed", step_s=40)
    (row,) = await listed(cluster, "service-failed")
    assert "status 2" in row["message"] and SECRET not in str(row) and cluster.runs_on(100) == "n1"
    await cluster["n1"].restart_daemon()
    assert [each["message"] for each in await listed(cluster, "service-failed")] == [row["message"]]
    for end, begin in (("suspend", "resume"), ("stop", "start")):
        await cluster.run("POST", f"{cluster.vm(100)}/status/{end}")
        await becomes(cluster, "idle")
        assert await listed(cluster, "service-failed") == []
        await cluster.run("POST", f"{cluster.vm(100)}/status/{begin}")
        await becomes(cluster, "starting")
    inside.status = 0
    await becomes(cluster, "passing", step_s=5)
    inside.status = 2
    await cluster.run("POST", f"{cluster.vm(100)}/status/reset")
    await becomes(cluster, "starting")
    await cluster.run("POST", f"{cluster.vm(100)}/migrate", {"target": "n2", "online": 1})
    await becomes(cluster, "starting")
    await until(lambda: statuses.read(cluster.store, "n1", 100) is None)


async def test_only_a_user_who_may_run_commands_sets_one_or_sees_it(
    three_nodes: ThreeNodes, inside: Inside
) -> None:
    cluster = three_nodes
    editor = await user(cluster, "editor", "VM.Audit,VM.Config.Options,VM.Console")
    runner = await user(cluster, "runner", "VM.Audit,VM.Config.Options,VM.GuestAgent.Unrestricted")
    with pytest.raises(PermissionDenied, match="Unrestricted"):
        await cluster.call("PUT", path(cluster), {"command": COMMAND}, user=editor)
    with pytest.raises(PermissionDenied, match="AccessNetwork"):
        await cluster.call("PUT", path(cluster), {"port": 22}, user=runner)
    await cluster.store.write("nodes/n1/lxc/200.conf", "unprivileged: 1\n")
    with pytest.raises(PermissionDenied, match="Console"):
        await cluster.call("PUT", "/kvorum/nodes/n1/lxc/200/check", {"command": COMMAND}, user=runner)
    assert inside.started == []
    await cluster.call("PUT", path(cluster), {"command": COMMAND}, user=runner)
    row = await cluster.call("GET", path(cluster), user=runner)
    assert (row["command"], row["output"]) == (COMMAND, f"<U+001B>[2J{SECRET}")
    assert (await cluster.call("GET", path(cluster), user=editor)).keys().isdisjoint({"command", "output"})
    await cluster.call("DELETE", path(cluster), user=editor)
    assert await cluster.call("GET", path(cluster)) == {"type": "none"}


async def backed_up(cluster: ThreeNodes) -> str:
    await cluster.run("POST", "/nodes/n1/vzdump", {"vmid": 100, "storage": "local"})
    rows = await cluster.call("GET", "/nodes/n1/storage/local/content", {"content": "backup"})
    return max(row["volid"] for row in rows)


async def test_no_copy_of_a_guest_brings_a_command_into_a_guest(
    three_nodes: ThreeNodes, inside: Inside
) -> None:
    cluster, vm = three_nodes, "/nodes/n1/qemu"
    await cluster.create(101, scsi0="shared:0.001,format=qcow2", agent=1, start=1)
    for vmid in (100, 101):
        await cluster.call("PUT", path(cluster, vmid), {"command": COMMAND})
    await cluster.run("POST", f"{vm}/101/snapshot", {"snapname": "checked"})
    await cluster.run("POST", f"{vm}/101/clone", {"newid": 102})
    await cluster.call("DELETE", path(cluster, 101))
    await cluster.run("POST", f"{vm}/101/snapshot/checked/rollback")
    await cluster.run("POST", vm, {"vmid": 103, "archive": (archive := await backed_up(cluster))})
    await cluster.run("POST", f"{vm}/100/status/stop")
    await cluster.run("POST", vm, {"vmid": 100, "archive": archive, "force": 1})
    assert [vmid for vmid in (100, 101, 102, 103) if checks.read(cluster.store, vmid)] == [100]

    # A node with the previous release leaves the file behind.
    left = cluster.store.read("priv/checks/100")
    await cluster.run("DELETE", f"{vm}/100")
    assert left and cluster.store.read(left.path) is None
    await cluster.store.write(left.path, left.text)
    await cluster.create(100)
    assert await cluster.call("GET", path(cluster)) == {"type": "none"}


async def test_a_check_fails_a_restore_test_only_after_it_has_passed_in_one(
    three_nodes: ThreeNodes, inside: Inside, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster = three_nodes
    monkeypatch.setattr(boot, "wait_for_boot", AsyncMock(return_value="it booted"))
    monkeypatch.setattr(runner, "memory_shortage", lambda config, free: "")
    await cluster.call("PUT", path(cluster), {"command": COMMAND})
    volume = await backed_up(cluster)

    async def tested(status: int) -> str:
        inside.status = status
        test = asyncio.create_task(cluster.run("POST", "/kvorum/nodes/n1/restore-test", {"volume": volume}))
        while not (await asyncio.wait([test], timeout=0.1))[0]:
            clock.current().advance(trial.FIRST_S)
        return test.result().log

    async def verdict_says(words: str) -> bool:
        (row,) = await cluster.call("GET", "/kvorum/cluster/protection")
        return words in wording.paragraph(row)

    assert "passed: booted; service not checked, because its check has never passed" in await tested(2)
    await eventually(lambda: verdict_says("service unchecked"))
    assert "passed: the service passed its check, and it booted" in await tested(0)
    await eventually(lambda: verdict_says("service checked"))
    with pytest.raises(TaskFailed, match=r"its service failed its check .* status 2") as failure:
        await tested(2)
    assert SECRET not in str(failure.value)
    (row,) = await cluster.call("GET", "/nodes/n1/storage/local/content", {"content": "backup"})
    assert row["verification"]["state"] == "failed"


async def test_a_port_counts_only_on_a_node_that_has_reached_it(
    three_nodes: ThreeNodes, inside: Inside, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster = three_nodes
    async with tcp_server(AsyncMock()) as port:
        for bad in ({}, {"address": "127.0.0.1"}, {"command": "true"}):
            with pytest.raises(ParameterError):
                await cluster.call("PUT", path(cluster), {"port": port, **bad})
        monkeypatch.setattr(methods, "is_guest_address", lambda text: True)
        await cluster.call("PUT", path(cluster), {"port": port, "address": "127.0.0.1"})
        await becomes(cluster, "passing")
    monkeypatch.setattr(probes, "CONNECT_S", 0.0)
    await becomes(cluster, "failed", step_s=40)
    await cluster.run("POST", f"{cluster.vm(100)}/migrate", {"target": "n2", "online": 1})
    await becomes(cluster, "unreachable", step_s=200)
    assert await listed(cluster, "service-failed") == []
    monkeypatch.undo()
    await becomes(cluster, "failed", step_s=200)  # a refusal shows that the node reaches the VM
    await cluster.run("POST", f"{cluster.vm(100)}/status/stop")
    with pytest.raises(KvorumError, match="start or resume VM 100 first"):
        await cluster.call("PUT", path(cluster), {"port": port})


async def test_a_nearly_full_file_system_in_a_vm_is_a_warning(
    three_nodes: ThreeNodes, inside: Inside
) -> None:
    cluster = three_nodes
    rows = [
        ("sda1", "/", "ext4", 94),
        ("sdb", "/srv\n", "xfs", 96),
        ("sdb", "/bound", "xfs", 96),
        ("loop0", "/snap/core", "squashfs", 100),
        ("volume1", "D:\\", "CDFS", 100),
        ("volume2", "System Reserved", "NTFS", 99),
    ]
    names = ("name", "mountpoint", "type", "used-bytes")
    inside.file_systems = [dict(zip(names, row, strict=True)) | {"total-bytes": 100} for row in rows]
    await cluster["n1"].service(FileSystems).look()
    (row,) = await listed(cluster, "guest-file-system-full")
    assert row["message"] == "The file system /srv<U+000A> in VM 100 is 96 % full."
    del inside.file_systems[1:3]
    await cluster["n1"].service(FileSystems).look()
    assert await listed(cluster, "guest-file-system-full") == []
