"""Containers get snapshots and clones, and move to other storages and nodes, on real ext4 volumes."""

from __future__ import annotations

import asyncio
import os
import subprocess
import sys
from pathlib import Path
from unittest.mock import AsyncMock

import pytest
from guests_world import Lines
from plain_containers import cluster, create, held_elsewhere, mounted, needs_mounts, plain_runner, root_of  # noqa: F401
from three_nodes import ThreeNodes, until

from kvorum.core.errors import KvorumError, PermissionDenied
from kvorum.guests.container.volumes import ContainerVolumes, attachment, freezer
from kvorum.guests.container.volumes.attachment import Attachment
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.container_config import ContainerConfig
from kvorum.guests.model.gate import Origin
from kvorum.guests.model.registry import Registry
from kvorum.guests.operations.point_in_time import PointDisk, PointsInTime
from kvorum.guests.operations.restarts import Restarts
from kvorum.replication.copies.migration import ReplicaCopies

# ruff: noqa: F811

pytestmark = needs_mounts
CT = "/nodes/n1/lxc/200"


async def with_qcow2(cluster: ThreeNodes) -> None:
    await cluster.call("PUT", "/storage/local", {"format": "qcow2"})


def config(cluster: ThreeNodes, vmid: int = 200) -> ContainerConfig:
    file = Registry(cluster.store).find_file(vmid)
    return ContainerConfig.parse(vmid, file.text, file.path)


async def write(cluster: ThreeNodes, text: str, node: str = "n1", key: str = "rootfs") -> None:
    """Write a file, and leave it in the page cache."""
    await asyncio.to_thread((root_of(cluster, node, key=key) / "note").write_text, text)


async def note(cluster: ThreeNodes, node: str = "n1", vmid: int = 200, key: str = "rootfs") -> str:
    if mounted(cluster, node, vmid):
        return await asyncio.to_thread((root_of(cluster, node, vmid, key) / "note").read_text)
    async with cluster[node].service(ContainerVolumes).tree(config(cluster, vmid), print) as tree:
        return await asyncio.to_thread((tree.volumes[key].path / "note").read_text)


async def add_line(cluster: ThreeNodes, line: str) -> None:
    document = config(cluster).document
    await cluster.store.write(document.file, f"{line}\n{document.render()}")


def note_in(disk: PointDisk, image: Path) -> str:
    """Returns the file in a point in time, whose file system must need no repair."""
    with disk.open(recorded=False) as source:
        image.write_bytes(b"".join(source.read(at, 1 << 20) for at in range(0, source.size, 1 << 20)))
    subprocess.run(["e2fsck", "-fn", image], check=True, capture_output=True)
    return subprocess.run(
        ["debugfs", "-R", "cat /note", image], check=True, capture_output=True, text=True
    ).stdout


async def test_two_points_in_time_keep_their_content_whichever_ends_first(cluster: ThreeNodes) -> None:
    await create(cluster, start=1)
    points, image, base = cluster["n1"].service(PointsInTime), cluster.root / "point", ""
    for first_ends_first in (True, False):
        await write(cluster, "one")
        lower = points.take(200, "replication", Lines(), tracker="t", base=base)
        first = await lower.__aenter__()
        assert first.disks["rootfs"].incremental == bool(base)
        await write(cluster, "two")
        upper = points.take(200, "backup", Lines(), origin=Origin.BACKUP)
        second, base = await upper.__aenter__(), first.id
        await write(cluster, "three")
        await asyncio.to_thread(subprocess.run, ["sync", "-f", root_of(cluster, "n1")], check=True)
        both = [(lower, first, "one"), (upper, second, "two")]
        for context, point, text in both if first_ends_first else reversed(both):
            assert await asyncio.to_thread(note_in, point.disks["rootfs"], image) == text
            await context.__aexit__(None, None, None)
    host = await cluster["n1"].service(ContainerVolumes).attachment(200).host()
    assert await host.used_nodes() == ["drive-rootfs"] and await note(cluster) == "three"


async def test_the_file_systems_are_thawed_when_the_daemon_dies_or_hangs(cluster: ThreeNodes) -> None:
    await create(cluster, start=1)
    for seconds, status in (("60", 0), ("0.3", freezer.LATE)):
        process = await asyncio.create_subprocess_exec(
            sys.executable, freezer.__file__, seconds, root_of(cluster, "n1"),
            stdin=subprocess.PIPE, stdout=subprocess.PIPE,
        )  # fmt: skip
        assert await process.stdout.readline() == b"\n"
        writing = asyncio.create_task(write(cluster, seconds))
        if not status:
            assert not (await asyncio.wait([writing], timeout=0.2))[0]
            process.stdin.close()  # as at the daemon's death
        assert await process.wait() == status
        await writing
        process.stdin.close()


async def test_a_rollback_restores_volumes_and_raw_lines_but_no_bind_mount(cluster: ThreeNodes) -> None:
    await with_qcow2(cluster)
    await create(cluster, mp0="local:0.03125,mp=/data", mp1="/srv,mp=/media", start=1)
    await add_line(cluster, "lxc.cap.drop: sys_time")
    await write(cluster, "before")
    await write(cluster, "data", key="mp0")
    assert (
        "mp1 is not part of the snapshot"
        in (await cluster.run("POST", f"{CT}/snapshot", {"snapname": "one"})).log
    )
    await write(cluster, "after")
    await cluster.run("POST", f"{CT}/snapshot", {"snapname": "two"})
    await cluster.run("DELETE", f"{CT}/snapshot/two")
    await add_line(cluster, "lxc.cap.drop: mknod")
    assert [row["name"] for row in await cluster.call("GET", f"{CT}/snapshot")] == ["one", "current"]
    assert (await cluster.call("GET", f"{CT}/snapshot/one/config"))["lxc"] == [["lxc.cap.drop", "sys_time"]]

    await cluster.call("POST", "/access/users", {"userid": "anna@pve"})
    await cluster.call("PUT", "/access/acl", {"path": "/", "users": "anna@pve", "roles": "PVEAdmin"})
    for path, more in (("snapshot/one/rollback", {}), ("clone", {"newid": 201})):
        with pytest.raises(PermissionDenied, match="only root"):
            await cluster.run("POST", f"{CT}/{path}", more, user="anna@pve")
    await cluster.run("POST", f"{CT}/snapshot/one/rollback", {"start": 1})
    assert (await note(cluster), await note(cluster, key="mp0")) == ("before", "data")
    assert [line.value for line in config(cluster).raw] == ["sys_time"] and not config(cluster).faults


async def test_clones_of_a_running_container_a_snapshot_and_a_template(cluster: ThreeNodes) -> None:
    await cluster.call("PUT", "/storage/local", {"format": "qcow2", "content": "rootdir"})
    await create(cluster, net0="name=eth0,bridge=vmbr0", start=1)
    await asyncio.to_thread((root_of(cluster, "n1") / "etc/machine-id").write_text, f"{'1' * 32}\n")
    await write(cluster, "old")
    await cluster.run("POST", f"{CT}/snapshot", {"snapname": "one"})
    await write(cluster, "new")
    await cluster.run("POST", f"{CT}/clone", {"newid": 201, "hostname": "copy", "storage": "shared"})
    await cluster.run("POST", f"{CT}/clone", {"newid": 202, "snapname": "one"})
    await cluster.call("POST", "/nodes/n1/lxc/202/template")
    await cluster.run("POST", "/nodes/n1/lxc/202/clone", {"newid": 203})
    assert [await note(cluster, vmid=vmid) for vmid in (201, 203)] == ["new", "old"]
    assert "base-202" in config(cluster, 203).settings["rootfs"] and config(cluster, 201).hostname == "copy"
    assert len({config(cluster, vmid).cards["net0"].mac for vmid in range(200, 204)}) == 4
    async with cluster["n1"].service(ContainerVolumes).tree(config(cluster, 201), print) as tree:
        assert "1111" not in await asyncio.to_thread((tree.root / "etc/machine-id").read_text)


async def test_a_volume_moves_to_another_storage_or_container_but_never_to_a_vm(cluster: ThreeNodes) -> None:
    await create(cluster, mp0="local:0.03125,mp=/data", start=1)
    await create(cluster, 201)
    await cluster.run("POST", "/nodes/n1/qemu", {"vmid": 100, "scsi0": "local:0.01"})
    await write(cluster, "data", key="mp0")
    move = {"volume": "mp0", "storage": "shared", "delete": 1}
    with pytest.raises(KvorumError, match="CT 200 is running; shut it down"):
        await cluster.run("POST", f"{CT}/move_volume", move)
    await cluster.run("POST", f"{CT}/status/stop")
    await cluster.run("POST", f"{CT}/move_volume", move)
    with pytest.raises(KvorumError, match="is a VM"):
        await cluster.run("POST", f"{CT}/move_volume", {"volume": "mp0", "target-vmid": 100})
    with pytest.raises(KvorumError, match="is a container"):
        to_container = {"disk": "scsi0", "target-vmid": 200, "target-disk": "unused0"}
        await cluster.run("POST", "/nodes/n1/qemu/100/move_disk", to_container)
    await cluster.run("POST", f"{CT}/move_volume", {"volume": "mp0", "target-vmid": 201})
    assert config(cluster, 201).settings["mp0"].startswith("shared:201/") and not config(cluster).unused
    assert await note(cluster, vmid=201, key="mp0") == "data"


@pytest.mark.parametrize("kind", ["replica", "copy", "snapshots", "shared"])
async def test_a_running_container_migrates_by_a_restart(cluster: ThreeNodes, kind: str) -> None:
    await create(cluster, storage="shared" if kind == "shared" else "local")
    if kind == "replica":
        await cluster.call("PUT", "/storage/local", {"content": "rootdir"})
        await cluster.call("POST", "/cluster/replication", {"id": "200-0", "type": "local", "target": "n2"})
    if kind == "snapshots":
        with pytest.raises(KvorumError, match="pct move-volume 200 rootfs local --format qcow2 --delete 1"):
            await cluster.run("POST", f"{CT}/snapshot", {"snapname": "one"})
        conversion = {"volume": "rootfs", "storage": "local", "format": "qcow2", "delete": 1}
        await cluster.run("POST", f"{CT}/move_volume", conversion)
    await cluster.run("POST", f"{CT}/status/start")
    if kind == "snapshots":
        await write(cluster, "old")
        await cluster.run("POST", f"{CT}/snapshot", {"snapname": "one"})
    with pytest.raises(KvorumError, match="running CT 200 without --restart"):
        await cluster.run("POST", f"{CT}/migrate", {"target": "n2"})
    for source, target in (("n1", "n2"), ("n2", "n1")):
        await write(cluster, text := os.urandom(8).hex(), source)
        task = await cluster.run("POST", f"/nodes/{source}/lxc/200/migrate", {"target": target, "restart": 1})
        assert cluster[target].service(GuestManager).running(200) and not mounted(cluster, source)
        assert await note(cluster, target) == text and "WARN" not in task.log, task.log
        assert (await cluster.call("GET", f"/nodes/{source}/tasks/{task.upid}/status"))["downtime_ms"] > 0
        if kind == "replica":
            last_run = task.log.partition("shutting CT 200 down")[2]
            assert "(changes)" in last_run and "copying rootfs" not in last_run, task.log
    if kind == "snapshots":
        await cluster.run("POST", f"{CT}/snapshot/one/rollback")
        assert await note(cluster) == "old"


async def test_a_container_that_cannot_migrate_keeps_running_or_starts_again(
    cluster: ThreeNodes, monkeypatch: pytest.MonkeyPatch
) -> None:
    await create(cluster, mp0="/srv,mp=/media", start=1)
    manager, request = cluster["n1"].service(GuestManager), {"target": "n2", "restart": 1}
    before = manager.running(200)
    assert (await cluster.call("GET", f"{CT}/migrate"))["allowed_nodes"] == []
    with pytest.raises(KvorumError, match=r"mp0: the bind mount .* is on node 'n1' only; .* shared=1"):
        await cluster.run("POST", f"{CT}/migrate", request)
    assert manager.running(200) is before

    async def failing(*arguments: object) -> None:
        raise KvorumError("the disk is broken")

    await cluster.run("POST", f"{CT}/status/stop")
    await cluster.call("PUT", f"{CT}/config", {"mp0": "/srv,mp=/media,shared=1"})
    await cluster.run("POST", f"{CT}/status/start")
    monkeypatch.setattr("kvorum.guests.operations.migration.source.copy_disks", failing)
    with pytest.raises(KvorumError, match="CT 200 was not migrated: the disk is broken"):
        await cluster.run("POST", f"{CT}/migrate", request)
    assert manager.running(200) and not config(cluster).lock
    await until(lambda: not cluster["n2"].images())


async def test_a_container_that_is_stopped_while_its_data_is_sent_stays_off(
    cluster: ThreeNodes, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def stopping(*arguments: object) -> None:
        await cluster["n1"].service(GuestManager).stop(200)

    await create(cluster, start=1)
    monkeypatch.setattr(ReplicaCopies, "renew", stopping)
    await cluster.run("POST", f"{CT}/migrate", {"target": "n2", "restart": 1})
    assert config(cluster).document.file == "nodes/n2/lxc/200.conf" and not mounted(cluster, "n2")


async def test_a_container_starts_again_if_the_daemon_ends_during_its_migration(
    cluster: ThreeNodes, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def endless(*arguments: object) -> None:
        copying.set()
        await asyncio.Future()

    copying = asyncio.Event()
    await create(cluster, start=1)
    await write(cluster, "kept")
    monkeypatch.setattr("kvorum.guests.operations.migration.source.copy_disks", endless)
    await cluster.call("POST", f"{CT}/migrate", {"target": "n2", "restart": 1})
    await until(copying.is_set)
    assert not cluster.runs_on(200)
    with monkeypatch.context() as killed:  # such a daemon starts nothing on its way out
        killed.setattr(Restarts, "_start", AsyncMock(side_effect=asyncio.CancelledError))
        await cluster["n1"]._stop_daemon()
    await cluster["n1"]._start_daemon()
    await until(lambda: cluster.runs_on(200) == "n1" and not config(cluster).lock)
    assert await note(cluster) == "kept"


async def test_a_container_starts_again_after_an_outage_during_its_migration(
    cluster: ThreeNodes, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def lose_quorum(*arguments: object) -> None:
        for name in ("n2", "n3"):
            cluster.set_online(name, False)

    await create(cluster, start=1)
    monkeypatch.setattr("kvorum.guests.operations.migration.source.copy_disks", lose_quorum)
    task = await cluster.wait(await cluster.call("POST", f"{CT}/migrate", {"target": "n2", "restart": 1}))
    assert not task.succeeded and not cluster.runs_on(200)
    for name in ("n2", "n3"):
        cluster.set_online(name, True)
    async with asyncio.timeout(30):  # a finisher's next regular attempt comes after a minute
        await until(lambda: cluster.runs_on(200) == "n1" and not cluster["n2"].images())
    assert not config(cluster).lock


async def test_a_task_locks_a_stopped_container_while_it_has_a_shared_volume(
    cluster: ThreeNodes, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The lock keeps HA from giving the volume to a second node while the first one is cut off."""
    await create(cluster, storage="shared")
    locks, close = [], Attachment.close

    async def noting(self: Attachment, patience_s: float) -> None:
        locks.append(config(cluster).settings.get("lock"))
        await close(self, patience_s)

    monkeypatch.setattr(Attachment, "close", noting)
    await cluster.run("PUT", f"{CT}/resize", {"disk": "rootfs", "size": "+8M"})
    await cluster.run("POST", f"/kvorum{CT}/fsck")
    await cluster.run("POST", f"/kvorum{CT}/fstrim")
    await cluster.call("POST", f"/kvorum{CT}/df")
    assert locks == ["mounted"] * 4 and "lock" not in config(cluster).settings


async def test_a_container_keeps_running_if_the_target_lacks_its_folder(cluster: ThreeNodes) -> None:
    (folder := cluster.root / "media").mkdir()
    await create(cluster, mp0=f"{folder},mp=/media,shared=1", start=1)
    folder.rmdir()
    before = cluster["n1"].service(GuestManager).running(200)
    with pytest.raises(KvorumError, match=r"would not start on node 'n2': mp0: .* does not exist"):
        await cluster.run("POST", f"{CT}/migrate", {"target": "n2", "restart": 1})
    assert cluster["n1"].service(GuestManager).running(200) is before


ENDINGS = {"status/shutdown": {}, "status/reboot": {}, "migrate": {"target": "n2", "restart": 1}}


@pytest.mark.parametrize("ending", ENDINGS)
async def test_an_orderly_end_keeps_the_last_write_whoever_holds_the_volume(
    cluster: ThreeNodes, monkeypatch: pytest.MonkeyPatch, ending: str
) -> None:
    monkeypatch.setattr(attachment, "LET_GO_S", 0.3)
    await create(cluster, start=1)
    await cluster.replicate(200, "n2")
    with held_elsewhere(root_of(cluster, "n1")):
        await write(cluster, "last")
        await cluster.run("POST", f"{CT}/{ending}", ENDINGS[ending])
        assert await note(cluster, cluster.node_of(200)) == "last"


@pytest.mark.parametrize("ending", [*ENDINGS, "status/stop"])
async def test_an_end_that_may_have_lost_writes_says_so(cluster: ThreeNodes, ending: str) -> None:
    await create(cluster, start=1)
    await write(cluster, "last")
    await cluster["n1"].service(ContainerVolumes).attachment(200).cut("its storage did not answer")
    task = await cluster.wait(await cluster.call("POST", f"{CT}/{ending}", ENDINGS.get(ending)))
    assert "CT 200 may have lost its last writes: its storage did not answer" in task.log
    assert task.succeeded == (ending == "status/stop") and task.status != "OK"
    assert cluster.runs_on(200) == ("n1" if ending in ("status/reboot", "migrate") else "")
