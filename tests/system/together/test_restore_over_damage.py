"""Tests that a restore over a guest destroys no disk of which it can't keep a usable snapshot."""

import plain_containers
import pytest
from guest_copies import LOCAL, mv, power, until_advised
from plain_containers import cluster, needs_mounts, plain_runner, root_of  # noqa: F401
from replica_bytes import start, write
from small_storage import Target
from three_nodes import TaskFailed
from way_back import after_hours, back_up, codes, entries, go_back, plan, snapshot, undo, volumes

from kvorum.backup.restore.restore import Restores
from kvorum.core.errors import KvorumError
from kvorum.guests.lifecycle import power as lifecycle
from kvorum.guests.lifecycle.disk_failures import DiskFailure, DiskFailures
from kvorum.guests.model import snapshot_tree as tree
from kvorum.guests.model.registry import Registry
from kvorum.guests.qemu.io_errors import IoError

# ruff: noqa: F811


@pytest.fixture(autouse=True)
def impatient(monkeypatch):
    """These VMs have no system that would react to the power button."""
    monkeypatch.setattr(lifecycle, "SWITCH_OFF_S", 0.0)


async def restore(nodes, backup):
    (entry,) = await entries(nodes, id=backup)
    request = {"vmid": 100, "archive": entry["places"][0]["volid"], "force": 1, "storage": "local"}
    return await nodes.run("POST", "/nodes/n1/qemu", request)


def image(nodes, key):
    return nodes.image("n1", nodes.config(100).disks[key].volume)


async def disable_storage(nodes):
    await nodes.call("PUT", "/storage/shared", {"disable": 1})


async def spoil_image(nodes):
    with image(nodes, "scsi0").open("r+b") as file:
        file.write(bytes(4096))


async def fail_disk(nodes):
    failure = DiskFailure(error=IoError(key="scsi1", volume="", cause="Input/output error", at=1), run="")
    old = nodes.config(100).disks
    nodes.patch.setattr(DiskFailures, "of", lambda *_: failure if nodes.config(100).disks == old else None)


async def hibernate(nodes):
    await power(nodes, "start")
    await nodes.run("POST", f"{nodes.vm(100)}/status/suspend", {"todisk": 1, "statestorage": "local"})


@pytest.mark.parametrize(
    ("harm", "is_planned"),
    [(disable_storage, False), (disable_storage, True), (spoil_image, False), (fail_disk, True),
     (hibernate, False)],
)  # fmt: skip
async def test_the_disks_stay_as_unused_ones_if_no_undo_is_possible(three_nodes, harm, is_planned):
    nodes = three_nodes
    await nodes.create(100, scsi0="shared:0.01,format=qcow2", scsi1=LOCAL, start=1)
    backup = await back_up(nodes)
    await snapshot(nodes, "mine")
    await nodes.write(100, 2, "scsi1")
    await power(nodes, "stop")
    old, images = nodes.config(100).disks, [image(nodes, key) for key in ("scsi0", "scsi1")]
    await harm(nodes)
    if is_planned:
        text, task = await go_back(nodes, backup, storage="local", start=0)
        assert "scsi0 and scsi1 stay as unused disks" in text and "lost" not in text
    else:
        task = await restore(nodes, backup)
    await after_hours(nodes, 25)
    config = nodes.config(100)
    assert {disk.file for disk in config.unused.values()} == {disk.file for disk in old.values()}
    assert all(each.exists() for each in images) and tree.names_of(config) == ["mine"]
    assert "to undo" not in task.log and len(await volumes(nodes)) == 3
    await power(nodes, "start")
    await nodes.replicate(100, "n2")
    await nodes.run("POST", f"{nodes.vm(100)}/config", {"scsi2": old["scsi1"].file})
    assert nodes.read(100, "scsi2") == 2


async def test_a_guest_without_its_disks_keeps_the_snapshots_of_its_earlier_ones(three_nodes):
    nodes = three_nodes
    await nodes.create(100, scsi0=LOCAL, start=1)
    backup = await back_up(nodes)
    await nodes.write(100, 2)
    _, first = await go_back(nodes, backup, start=0)
    await snapshot(nodes, "gone")
    image(nodes, "scsi0").unlink()
    losses = (await plan(nodes, backup))["loses"]
    assert [(each["code"], each["names"]) for each in losses] == [("damaged", []), ("snapshots", ["gone"])]
    assert "these snapshots are lost: gone" in (await restore(nodes, backup)).log
    await undo(nodes, first)
    assert nodes.read(100) == 2


async def test_a_restore_away_from_the_local_disks_keeps_them_and_the_shared_one(three_nodes):
    nodes = three_nodes
    await nodes.create(100, scsi0=LOCAL, scsi1="shared:0.01,format=qcow2", start=1)
    await nodes.run("POST", "/nodes/n1/vzdump", {"vmid": 100, "storage": "shared"})
    await nodes.replicate(100, "n3")
    old, shared = image(nodes, "scsi0"), nodes.config(100).disks["scsi1"].file
    await nodes["n1"].kill()
    await mv(nodes, "n2")
    await go_back(nodes, (await entries(nodes, kind="backup"))[0]["id"])
    assert [disk.file for disk in nodes.config(100).unused.values()] == [shared]
    await nodes["n1"].boot()
    await until_advised(nodes, "n1", "keeps replicas of VM 100")
    assert old.exists()


async def test_a_failed_restore_puts_no_half_written_disk_in_a_missing_ones_place(three_nodes):
    async def fail(*_):
        raise KvorumError("the backup's storage is gone")

    nodes = three_nodes
    await nodes.create(100, scsi0=LOCAL, scsi1=LOCAL)
    backup = await back_up(nodes)
    await snapshot(nodes, "mine")
    image(nodes, "scsi0").unlink()
    nodes.patch.setattr(Restores, "_extract", fail)
    with pytest.raises(TaskFailed):
        await restore(nodes, backup)
    assert not image(nodes, "scsi0").exists()


@needs_mounts
async def test_a_container_without_its_root_volume_keeps_its_mount_points(cluster):
    disks = {"rootfs": "local:0.03125,format=qcow2", "mp0": "local:0.03125,mp=/data,format=qcow2"}
    await plain_containers.create(cluster, start=1, **disks)
    backup, registry = await back_up(cluster, 200), Registry(cluster["n1"].store)
    (root_of(cluster, "n1", key="mp0") / "row").write_text("later")
    await cluster.run("POST", "/nodes/n1/lxc/200/status/stop")
    await cluster.run("POST", "/nodes/n1/lxc/200/snapshot", {"snapname": "mine"})
    old = registry.config(200).disks
    cluster.image("n1", old["rootfs"].volume).unlink()
    await go_back(cluster, backup, 200)
    assert [disk.file for disk in registry.config(200).unused.values()] == [old["mp0"].file]
    with pytest.raises(KvorumError, match="rootfs"):
        await plan(cluster, "mine", 200)
    await cluster.call("PUT", "/nodes/n1/lxc/200/config", {"mp1": f"{old['mp0'].file},mp=/old"})
    await cluster.run("POST", "/nodes/n1/lxc/200/status/start")
    assert (root_of(cluster, "n1", key="mp1") / "row").read_text() == "later"


async def test_a_compressed_backup_gets_no_promise_of_a_day_that_the_space_may_break(three_nodes):
    nodes = three_nodes
    await start(nodes, size_mib=32)
    await write(nodes, 1, 0, 20)
    backup = await back_up(nodes)
    small = Target(nodes, room_mib=48, node="n1")
    made = await plan(nodes, backup)
    assert codes(made["loses"]) == ["kept-briefly"] and "kept-as-snapshot" not in codes(made["effects"])
    small.room *= 2
    assert not (await plan(nodes, backup))["loses"]


@pytest.mark.parametrize("vmid", [100, pytest.param(200, marks=needs_mounts)])
async def test_a_raw_disk_that_an_undo_keeps_can_only_be_attached_for_reading(cluster, vmid):
    if vmid == 100:
        await cluster.create(100, scsi0="local:0.001,format=raw")
    else:
        await plain_containers.create(cluster)
    path = f"/nodes/n1/{'qemu' if vmid == 100 else 'lxc'}/{vmid}"
    (old,) = await volumes(cluster, vmid)
    await go_back(cluster, await back_up(cluster, vmid), vmid)
    key, value = ("scsi1", old) if vmid == 100 else ("mp0", f"{old},mp=/old")
    with pytest.raises(KvorumError, match=r"snapshot 'undo-.* --clone"):
        await cluster.call("PUT", f"{path}/config", {key: value})
    if vmid == 100:
        await cluster.call("PUT", f"{path}/config", {key: f"{value},ro=1"})
        with pytest.raises(KvorumError, match="snapshot 'undo-"):
            await cluster.call("PUT", f"{path}/config", {key: value})
