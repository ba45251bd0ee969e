"""Tests a guest's timeline, and the requests that its command plans, on three nodes."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest
from guest_copies import LOCAL, power
from three_nodes import TaskFailed, ThreeNodes, until
from way_back import go_back, undo

from kvorum.api.declaration import Identity
from kvorum.cli.arguments import Presentation
from kvorum.cli.failures import CommandFailure
from kvorum.cli.output.timeline import listing
from kvorum.cli.timeline import plan
from kvorum.core.errors import KvorumError, PermissionDenied
from kvorum.guests.lifecycle import power as lifecycle
from kvorum.replication.copies.recovery import Recoveries
from kvorum.storage import Storages
from kvorum.storage.kinds.directory import attributes
from kvorum.storage.model import StorageStatus
from kvorum.workflows.timeline import reader

PATH = "/kvorum/guests/100/timeline"


@pytest.fixture(autouse=True)
def impatient(monkeypatch: pytest.MonkeyPatch) -> None:
    """These VMs have no system that would react to the power button."""
    monkeypatch.setattr(lifecycle, "SWITCH_OFF_S", 0.0)


async def act(nodes: ThreeNodes, action: str, kind: str, **options: str) -> str:
    """Carry out an action on the oldest entry of a kind, and return the plan's text."""
    timeline = await nodes.call("GET", PATH)
    *_, entry = (each for each in timeline["entries"] if each["kind"] == kind)
    if action == "go-back":
        return (await go_back(nodes, entry["id"], **options))[0]
    text, calls = plan(timeline, action, options | {"vmid": "100", action: entry["id"]})
    for call in calls:
        await nodes.run(*call)
    return text


async def test_a_running_guest_with_ha_and_a_replica_goes_back_to_each_kind(three_nodes: ThreeNodes) -> None:
    nodes = three_nodes
    await nodes.create(100, scsi0=LOCAL)
    await power(nodes, "start")
    await nodes.write(100, 1)
    await nodes.run("POST", "/nodes/n1/vzdump", {"vmid": 100, "storage": "local"})
    await nodes.write(100, 2)
    await nodes.run("POST", f"{nodes.vm(100)}/snapshot", {"snapname": "two"})
    await nodes.write(100, 3)
    await nodes.replicate(100, "n2")
    await nodes.call("PUT", "/cluster/replication/100-0", {"points": 9})
    await nodes.run_replication(100)
    await nodes.manage(100)
    await nodes.write(100, 4)
    assert all(entry["size"] for entry in (await nodes.call("GET", PATH))["entries"])
    for kind, byte in (("restore-point", 3), ("snapshot", 2), ("backup", 1)):
        text = await act(nodes, "go-back", kind)
        await until(lambda: (nodes.runs_on(100), nodes.ha_state(100)) == ("n1", "started"))
        assert nodes.read(100) == byte and "so you can undo this" in text
    assert "loses these snapshots: two, undo-" in await act(nodes, "go-back", "backup", keep="0")


async def test_going_back_keeps_the_disk_that_its_question_names(three_nodes: ThreeNodes) -> None:
    nodes = three_nodes
    await nodes.create(100, scsi0="local:0.001", scsi1="local:0.001")
    await nodes.run("POST", "/nodes/n1/vzdump", {"vmid": 100, "storage": "local"})
    volume = nodes.config(100).disks["scsi1"].file
    await nodes.call("PUT", f"{nodes.vm(100)}/config", {"scsi1": f"{volume},backup=0"})
    assert "scsi1: that data stays" in await act(nodes, "go-back", "backup")
    assert nodes.config(100).settings["unused0"] == volume
    assert volume in [row["volid"] for row in await nodes.call("GET", "/nodes/n1/storage/local/content")]


async def test_going_back_displaces_no_restore_point_and_names_the_way_back(three_nodes: ThreeNodes) -> None:
    nodes = three_nodes
    await nodes.create(100, scsi0=LOCAL, start=1)
    await nodes.replicate(100, "n2")
    await nodes.call("PUT", "/cluster/replication/100-0", {"points": 3})
    for byte in (1, 2):
        await nodes.write(100, byte)
        await nodes.run_replication(100)
    await nodes.write(100, 3)
    before = [entry["id"] for entry in (await nodes.call("GET", PATH))["entries"]]
    back = {"point": before[1], "shutdown": 1, "start": 1}
    task = await nodes.run("POST", "/kvorum/nodes/n1/replication/100-0/rollback", back)
    timeline = await nodes.call("GET", PATH)
    assert {*before} <= {entry["id"] for entry in timeline["entries"]} and nodes.read(100) == 1
    (saved,) = (entry["id"] for entry in timeline["entries"] if entry["copy"].get("remark") == "undo")
    assert f"go back to {saved}" in task.log
    await undo(nodes, task)
    assert nodes.read(100) == 3


async def test_a_running_guest_goes_back_to_a_last_state_on_another_node(three_nodes: ThreeNodes) -> None:
    nodes = three_nodes
    await nodes.create(100, scsi0=LOCAL)
    await power(nodes, "start")
    await nodes.write(100, 7)
    await nodes.replicate(100, "n2")
    await nodes.call("PUT", "/cluster/replication/100-0", {"points": 9})
    await nodes.run_replication(100)
    await nodes.write(100, 8)
    await nodes["n1"].kill()
    await act(nodes, "go-back", "restore-point", **{"source-is-off": "1"})
    assert (nodes.runs_on(100), nodes.read(100)) == ("n2", 7)
    await nodes["n1"].boot()
    await nodes.run_replication(100)
    await nodes.manage(100)
    (state,) = (each for each in (await nodes.call("GET", PATH))["entries"] if each["kind"] == "last-state")
    assert state["copy"]["size"]

    async def refuse(*_: Any, **__: Any) -> None:
        raise KvorumError("no space")

    with pytest.MonkeyPatch.context() as patch, pytest.raises(KvorumError, match="no space") as raised:
        patch.setattr(Recoveries, "_volumes_of", refuse)
        await act(nodes, "go-back", "last-state")
    assert (nodes.runs_on(100), nodes.read(100)) == ("n2", 7), str(raised.value)
    await act(nodes, "go-back", "last-state")
    assert (nodes.runs_on(100), nodes.read(100)) == ("n1", 8)


async def test_restore_points_that_a_failover_keeps_are_no_lacking_snapshots(three_nodes: ThreeNodes) -> None:
    nodes = three_nodes
    await nodes.create(100, scsi0=LOCAL)
    await power(nodes, "start")
    await nodes.replicate(100, "n2")
    await nodes.call("PUT", "/cluster/replication/100-0", {"points": 9})
    for byte in (7, 8):
        await nodes.write(100, byte)
        await nodes.run_replication(100)
    await nodes["n1"].kill()
    await nodes.run("POST", "/kvorum/copies/100/recover", {"copy": "100-0", "source-is-off": 1})
    await nodes.replicate(100, "n3", 1)
    entries = (await nodes.call("GET", PATH))["entries"]
    assert {each["kind"] for each in entries if "snapshot" in each} == {"restore-point"}
    assert {each["copy"]["lacks"] for each in entries if "copy" in each} == {""}


async def test_a_guest_runs_on_if_its_restore_is_refused_or_fails(three_nodes: ThreeNodes) -> None:
    nodes = three_nodes
    await nodes.create(100, scsi0=LOCAL)
    await power(nodes, "start")
    await nodes.write(100, 1)
    await nodes.run("POST", "/nodes/n1/vzdump", {"vmid": 100, "storage": "local", "compress": "0"})
    await nodes.write(100, 2)
    await act(nodes, "clone", "backup", newid="200")
    assert nodes.read(200) == 1
    (entry,) = (await nodes.call("GET", PATH))["entries"]
    request = {"vmid": 100, "archive": entry["places"][0]["volid"], "force": 1, "shutdown": 1}
    with pytest.raises(KvorumError, match="nowhere"):
        await nodes.call("POST", "/nodes/n1/qemu", {**request, "storage": "nowhere"})
    await nodes.call("POST", "/access/roles", {"roleid": "Restorer", "privs": "VM.Backup"})
    await grant(nodes, "/vms/100", "Restorer", is_new=True)
    with pytest.raises(PermissionDenied, match=r"VM\.PowerMgmt"):
        await nodes.call("POST", "/nodes/n1/qemu", request, user="anna@pve")

    async def full(storage: str) -> StorageStatus:
        return StorageStatus(total=1 << 30, used=1 << 30, avail=0)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(nodes["n1"].service(Storages).space, "_status", full)
        task = await nodes.wait(await nodes.call("POST", "/nodes/n1/qemu", request))
    assert "MiB free" in task.status and "shutting" not in task.log
    assert nodes.runs_on(100) == "n1"
    (file,) = nodes.root.glob("n1/**/dump/*.vma")
    file.write_bytes(file.read_bytes()[:-40])
    task = await nodes.wait(await nodes.call("POST", "/nodes/n1/qemu", request))
    assert "starting VM 100 again" in task.log and (nodes.runs_on(100), nodes.read(100)) == ("n1", 2)


async def grant(nodes: ThreeNodes, path: str, role: str, *, is_new: bool = False) -> None:
    if is_new:
        await nodes.call("POST", "/access/users", {"userid": "anna@pve"})
    await nodes.call("PUT", "/access/acl", {"path": path, "users": "anna@pve", "roles": role})


async def test_twins_are_one_entry_for_those_who_may_see_them_and_gaps_are_named(
    three_nodes: ThreeNodes, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def places(**options: str) -> list[list[str]]:
        entries = (await nodes.call("GET", PATH, **options))["entries"]
        return [[place["node"] for place in entry["places"]] for entry in entries]

    nodes = three_nodes
    await nodes.create(100, scsi0=LOCAL)
    await nodes.run("POST", "/nodes/n1/vzdump", {"vmid": 100, "storage": "local"})
    for file in list(nodes.root.glob("n1/**/dump/vzdump-*")):
        twin = nodes.root / "n2" / file.relative_to(nodes.root / "n1")
        twin.parent.mkdir(parents=True, exist_ok=True)
        twin.write_bytes(file.read_bytes())
    await grant(nodes, "/vms/100", "PVEVMUser", is_new=True)
    assert await places(user="anna@pve") == []
    assert "no right" in listing(await nodes.call("GET", PATH, user="anna@pve"), Presentation())
    assert "hidden" not in await nodes.call("GET", PATH)
    await grant(nodes, "/storage/local", "PVEDatastoreUser")
    assert await places(user="anna@pve") == [["n1", "n2"]]
    await act(nodes, "delete", "backup", place="n2")
    assert await places() == [["n1"]]

    async def hang(*_: Any) -> None:
        await asyncio.Event().wait()

    await nodes["n3"].kill()
    assert (await nodes.call("GET", PATH))["unseen"] == [{"node": "n3", "reason": "offline"}]
    monkeypatch.setattr(nodes["n1"].service(Storages), "content", hang)
    monkeypatch.setattr(reader, "ANSWER_S", 0.2)
    assert {"storage": "shared", "reason": "silent"} in (await nodes.call("GET", PATH))["unseen"]


async def test_a_snapshot_that_stays_on_a_removed_storage_is_offered_only_for_deletion(
    three_nodes: ThreeNodes,
) -> None:
    async def entry() -> Any:
        return (await nodes.call("GET", PATH))["entries"][0]

    nodes = three_nodes
    small = {"type": "dir", "storage": "small", "path": f"{nodes.root}/small", "content": "images"}
    await nodes.call("POST", "/storage", small)
    await nodes.create(100, scsi0="small:0.001,format=qcow2")
    await nodes.run("POST", f"{nodes.vm(100)}/snapshot", {"snapname": "old"})
    task = await nodes.run("POST", f"{nodes.vm(100)}/move_disk", {"disk": "scsi0", "storage": "local"})
    assert "these snapshots stay on storage 'small': old" in task.log
    await nodes.call("DELETE", "/storage/small")
    assert ((await entry())["actions"], (await entry())["removed_storages"]) == (["delete"], ["small"])
    assert "needs the removed storage 'small'" in listing(await nodes.call("GET", PATH), Presentation())
    for action in ("go-back", "clone", "delete"):
        with pytest.raises((KvorumError, CommandFailure), match="needs the removed storage 'small'"):
            await act(nodes, action, "snapshot")
    await nodes.call("POST", "/storage", small)
    assert "go-back" in (await entry())["actions"]
    await nodes.call("DELETE", "/storage/small")
    with pytest.raises(TaskFailed, match="--force 1"):
        await nodes.run("DELETE", f"{nodes.vm(100)}/snapshot/old")
    await act(nodes, "delete", "snapshot", force="1")
    assert not (await nodes.call("GET", PATH))["entries"]


async def test_the_replicas_on_a_storage_are_named_before_and_after_its_removal(
    three_nodes: ThreeNodes,
) -> None:
    nodes, after = three_nodes, list[str]()
    await nodes.create(100, scsi0=LOCAL)
    await nodes.replicate(100, "n2")
    before = await nodes.call("POST", "/kvorum/cluster/ha/preview-storage", {"storage": "local", "remove": 1})
    await nodes.answer(Identity("root@pam"), "DELETE", "/storage/local", {}, warnings=after)
    assert all("their jobs run: 100-0 (n2)" in " ".join(said) for said in (before["warnings"], after))


async def test_a_restore_marks_a_damaged_backup_and_the_next_takes_its_twin(three_nodes: ThreeNodes) -> None:
    nodes = three_nodes
    await nodes.create(100, scsi0=LOCAL)
    await power(nodes, "start")
    await nodes.write(100, 1)
    await nodes.run("POST", "/nodes/n1/vzdump", {"vmid": 100, "storage": "local", "second-node": "n2"})
    await nodes.write(100, 2)
    await power(nodes, "stop")
    (file,) = nodes.root.glob("n1/**/dump/*.vma.zst")
    file.write_bytes(file.read_bytes()[:-40])
    assert "restored from n2/local" in await act(nodes, "go-back", "backup"), "its size shows the damage"
    await power(nodes, "stop")
    attributes.size_path(file).unlink()  # as with a backup that has no such file
    with pytest.raises(TaskFailed, match="is incomplete"):
        await act(nodes, "go-back", "backup")
    assert "restored from n2/local" in await act(nodes, "go-back", "backup")
    assert nodes.read(100) == 1


async def test_the_server_names_only_the_disks_that_keep_a_snapshot_from_working(
    three_nodes: ThreeNodes,
) -> None:
    cluster, path = three_nodes, "/nodes/n1/qemu/100/feature"
    await cluster.create(100, scsi0="local:0.01,format=qcow2", scsi1="local:cloudinit,format=raw")
    answer = await cluster.call("GET", path, {"feature": "snapshot"})
    assert answer["hasFeature"] and "kvorum-convert" not in answer
    await cluster.call("PUT", "/nodes/n1/qemu/100/config", {"scsi2": "local:0.01,format=raw"})
    answer = await cluster.call("GET", path, {"feature": "snapshot"})
    assert answer["kvorum-convert"] == [{"disk": "scsi2", "storage": "local", "format": "qcow2"}]


@pytest.mark.parametrize("is_id_reused", [False, True])
async def test_a_notice_names_a_destroyed_guests_replicas_until_they_are_deleted(
    three_nodes: ThreeNodes, is_id_reused: bool
) -> None:
    nodes = three_nodes

    async def named() -> set[tuple[str, str]]:
        rows = [
            row
            for row in await nodes.call("POST", "/cluster/problems")
            if row["code"] == "replicas-without-guest"
        ]
        return {
            (row["values"]["node"], each.split()[1])
            for row in rows
            for each in row["values"]["copies"].split(", ")
        }

    await nodes.create(100, scsi0=LOCAL, start=1)
    await nodes.replicate(100, "n2")
    await nodes.write(100, 1)
    await nodes["n1"].kill()
    await nodes.take_over("n2")
    await nodes["n1"].boot()
    await nodes.run_replication(100)
    await nodes.call("DELETE", "/cluster/replication/100-0", {"keep": 1, "force": 1})
    assert not await named()
    await nodes.run("DELETE", nodes.vm(100), {"purge": 1})
    if is_id_reused:
        await nodes.create(100, "n3")
    found = await named()
    assert len(found) == 2, "the replica that no job updates, and the disks from before the failover"
    for node, copy in sorted(found):
        await nodes.run("DELETE", "/kvorum/copies/100", {"copy": copy, "node": node, "force": 1})
    assert not await named() and not nodes["n1"].images()
