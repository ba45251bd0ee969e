"""Tests that going back and restoring keep the present state whole, and for a day that has really passed."""

import subprocess
import time
from types import SimpleNamespace
from unittest.mock import Mock

import plain_containers
import pytest
from guest_copies import LOCAL, OFF, power
from plain_containers import cluster, needs_mounts, plain_runner, root_of  # noqa: F401
from replica_bytes import MIB, start, write
from small_storage import Target
from three_nodes import TaskFailed
from way_back import after_hours, back_up, codes, entries, go_back, plan, snapshot, undo, volumes

from kvorum.core.errors import KvorumError
from kvorum.guests.lifecycle import power as lifecycle
from kvorum.guests.model import snapshot_tree as tree
from kvorum.guests.operations.snapshots.disks import Disks
from kvorum.replication.copies import listing
from kvorum.replication.copies.clone import copy_volume
from kvorum.replication.transfer.rollback import Rollback
from kvorum.replication.transfer.source import Sender
from kvorum.storage import Storages, identities

# ruff: noqa: F811
RAW = "local:0.001,format=raw"
DAY_S = 24 * 3600


@pytest.fixture(autouse=True)
def impatient(monkeypatch):
    """These VMs have no system that would react to the power button."""
    monkeypatch.setattr(lifecycle, "SWITCH_OFF_S", 0.0)


async def configure(nodes, **settings):
    await nodes.run("POST", f"{nodes.vm(100)}/config", settings)


async def restore(nodes, backup):
    (entry,) = await entries(nodes, id=backup)
    request = {"vmid": 100, "archive": entry["places"][0]["volid"], "force": 1, "shutdown": 1, "start": 1}
    return await nodes.run("POST", f"/nodes/{nodes.node_of(100)}/qemu", request)


def files(nodes):
    return {key: disk.file for key, disk in nodes.config(100).disks.items()}


async def kept_states(nodes):
    return [each["id"] for each in await entries(nodes) if "expires" in each]


@pytest.mark.xfail(strict=True, raises=AssertionError, reason="a snapshot leaves a read-only disk out")
async def test_a_snapshot_has_a_read_only_disk_that_is_written_later(three_nodes):
    nodes = three_nodes
    await nodes.create(100, scsi0=LOCAL, scsi1=LOCAL, start=1)
    await nodes.write(100, 1, "scsi1")
    await power(nodes, "stop")
    volume = files(nodes)["scsi1"]
    await configure(nodes, scsi1=f"{volume},ro=1")
    await snapshot(nodes, "one")
    await configure(nodes, scsi1=volume)
    await power(nodes, "start")
    await nodes.write(100, 2, "scsi1")
    await go_back(nodes, "one", **OFF)
    await power(nodes, "stop")
    await configure(nodes, scsi1=volume)
    assert nodes.read(100, "scsi1") == 1


async def test_the_plan_says_that_a_disk_that_was_read_only_keeps_its_data(three_nodes):
    nodes = three_nodes
    await nodes.create(100, scsi0=LOCAL, scsi1=f"{LOCAL},ro=1")
    await snapshot(nodes, "one")
    await configure(nodes, scsi1=files(nodes)["scsi1"])
    effects = (await plan(nodes, "one"))["effects"]
    assert "detached" not in codes(effects)
    assert "The data of scsi1 stays as it is now." in [each["text"] for each in effects]


@pytest.mark.parametrize("change", ["read-only", "detached"])
async def test_going_back_keeps_every_volume_that_it_writes(three_nodes, change):
    nodes = three_nodes
    await nodes.create(100, scsi0=LOCAL, scsi1=LOCAL, start=1)
    await nodes.write(100, 1, "scsi1")
    await snapshot(nodes, "one")
    await nodes.write(100, 2, "scsi1")
    await power(nodes, "stop")
    volume = files(nodes)["scsi1"]
    await configure(nodes, **({"delete": "scsi1"} if change == "detached" else {"scsi1": f"{volume},ro=1"}))
    before = nodes.config(100).disks
    assert not (await plan(nodes, "one"))["loses"]
    _, task = await go_back(nodes, "one", start=1)
    assert nodes.read(100, "scsi1") == 1
    await nodes.replicate(100, "n2")
    await nodes["n1"].kill()
    await go_back(nodes, (await entries(nodes, kind="restore-point"))[0]["id"], **OFF)
    await power(nodes, "stop")
    volume = files(nodes)["scsi1"]
    await undo(nodes, task)
    assert {key: disk.flag("ro") for key, disk in nodes.config(100).disks.items()} == {
        key: disk.flag("ro") for key, disk in before.items()
    }
    await configure(nodes, scsi1=volume)
    assert nodes.read(100, "scsi1") == 2


@pytest.mark.parametrize("disk", [LOCAL, RAW])
async def test_a_forced_restore_can_be_undone_and_leaves_no_stray_disk(three_nodes, disk):
    nodes = three_nodes
    await nodes.create(100, scsi0=disk, start=1)
    await nodes.write(100, 1)
    backup = await back_up(nodes)
    await nodes.write(100, 2)
    task = await restore(nodes, backup)
    assert (nodes.read(100), nodes.config(100).unused) == (1, {})
    (kept,) = await kept_states(nodes)
    await nodes.run("POST", f"{nodes.vm(100)}/clone", {"newid": 101, "snapname": kept, "full": 1})
    assert nodes.read(101) == 2 and "snapdisks" not in nodes.config(101).document.render()
    await nodes.replicate(100, "n3")
    await nodes.run("POST", f"{nodes.vm(100)}/migrate", {"target": "n2", "online": 1, "with-local-disks": 1})
    await nodes.write(100, 3)
    _, second = await undo(nodes, task)
    assert (nodes.read(100), nodes.config(100).unused) == (2, {})
    assert (kept in await kept_states(nodes)) == (disk == LOCAL), "a raw disk no longer has that state"
    await undo(nodes, second)
    assert nodes.read(100) == 3
    await nodes.call("PUT", "/cluster/replication/100-0", {"disable": 1})
    await after_hours(nodes, 25)
    assert await volumes(nodes) == {*files(nodes).values()} and not await kept_states(nodes)


async def test_a_forced_restore_keeps_the_snapshots_and_a_newer_disk_under_an_old_key(three_nodes):
    nodes = three_nodes
    await nodes.create(100, scsi0=LOCAL, scsi1=LOCAL)
    backup = await back_up(nodes)
    await nodes.call("PUT", f"{nodes.vm(100)}/unlink", {"idlist": "scsi1", "force": 1})
    await snapshot(nodes, "mine")
    await configure(nodes, scsi1=LOCAL)
    newer = files(nodes)["scsi1"]
    assert "detached" in codes((await plan(nodes, backup))["effects"])
    task = await restore(nodes, backup)
    assert [disk.file for disk in nodes.config(100).unused.values()] == [newer]
    await undo(nodes, task)
    await restore(nodes, backup)
    await after_hours(nodes, 25)
    assert newer in await volumes(nodes) and tree.names_of(nodes.config(100)) == ["mine"]


async def test_a_forced_restore_needs_no_snapshot_of_a_broken_disk(three_nodes):
    async def fail(self, disks, name):
        if disks:
            raise KvorumError("the image is corrupt")

    nodes = three_nodes
    await nodes.create(100, scsi0=LOCAL, start=1)
    backup = await back_up(nodes)
    await nodes.write(100, 2)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Disks, "take", fail)
        task = await restore(nodes, backup)
    await undo(nodes, task)
    assert nodes.read(100) == 2


@needs_mounts
async def test_a_forced_restore_of_a_container_with_a_raw_volume_can_be_undone(cluster):
    await plain_containers.create(cluster, start=1)
    (entry,) = await entries(cluster, 200, id=await back_up(cluster, 200))
    (root_of(cluster, "n1") / "note").write_text("later")
    request = {"vmid": 200, "ostemplate": entry["places"][0]["volid"], "restore": 1, "force": 1}
    task = await cluster.run("POST", "/nodes/n1/lxc", {**request, "shutdown": 1, "start": 1})
    assert not (root_of(cluster, "n1") / "note").exists()
    await undo(cluster, task, 200)
    assert (root_of(cluster, "n1") / "note").read_text() == "later"
    await after_hours(cluster, 25, 200)
    assert len(await volumes(cluster, 200)) == 1


async def test_no_undo_is_promised_to_a_user_who_cannot_use_it(three_nodes):
    nodes = three_nodes
    await nodes.create(100, scsi0=LOCAL)
    backup = await back_up(nodes)
    privileges = "VM.Audit,VM.Backup,Datastore.AllocateSpace"
    await nodes.call("POST", "/access/roles", {"roleid": "Restorer", "privs": privileges})
    await nodes.call("POST", "/access/users", {"userid": "anna@pve"})
    await nodes.call("PUT", "/access/acl", {"path": "/", "users": "anna@pve", "roles": "Restorer"})
    path = "/kvorum/guests/100/go-back"
    made = await nodes.call("GET", path, {"state": backup}, user="anna@pve")
    task = await nodes.run("POST", path, {"state": backup}, user="anna@pve")
    assert codes(made["effects"])[0] == "kept-for-others" and "an administrator can undo" in task.log
    assert await kept_states(nodes)


async def test_the_state_before_a_snapshot_with_memory_is_kept_whole(three_nodes):
    nodes = three_nodes
    await nodes.create(100, scsi0="shared:0.01,format=qcow2", start=1)
    await snapshot(nodes, "live", vmstate=1)
    text, task = await go_back(nodes, "live")
    assert "shut down first" in text and "shutting VM 100 down" in task.log and nodes.runs_on(100)
    await nodes.manage(100)
    await go_back(nodes, "live")
    assert (await entries(nodes))[0]["memory"], "HA would not start a guest that it has shut down"


async def test_a_wrong_clock_expires_no_kept_snapshot_and_one_gives_way_for_space(three_nodes):
    nodes, real = three_nodes, time.time
    await nodes.create(100, scsi0=LOCAL)
    backup = await back_up(nodes)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("kvorum.guests.operations.snapshots.undo.UNDO_S", -DAY_S)  # as if the clock were behind
        await go_back(nodes, backup)
    (entry,) = await entries(nodes, kind="snapshot")
    await after_hours(nodes, 23)
    assert entry["expires"] < real() and await kept_states(nodes)
    Target(nodes, room_mib=8, node="n1")
    await after_hours(nodes, 1)
    assert not await kept_states(nodes) and len(await volumes(nodes)) == 1


async def test_the_disks_of_an_earlier_restore_give_way_for_the_next(three_nodes):
    nodes = three_nodes
    await start(nodes, size_mib=32)
    await write(nodes, 1, 0, 20)
    await nodes.run("POST", "/nodes/n1/vzdump", {"vmid": 100, "storage": "local", "compress": "0"})
    (backup,) = (each["id"] for each in await entries(nodes))
    Target(nodes, room_mib=58, node="n1")
    await restore(nodes, backup)
    (first,) = await kept_states(nodes)
    task = await restore(nodes, backup)
    assert f"'{first}' gives way" in task.log and len(await volumes(nodes)) == 2


async def replicated(nodes, points=9):
    await nodes.replicate(100, "n2")
    await nodes.call("PUT", "/cluster/replication/100-0", {"points": points})
    return (await entries(nodes))[0]["id"]


@pytest.mark.parametrize("deleted", [0, 1])
async def test_a_replica_overwrites_no_other_disk_under_its_key(three_nodes, deleted):
    nodes = three_nodes
    await nodes.create(100, scsi0=LOCAL, scsi1=LOCAL, start=1)
    await nodes.write(100, 1)
    await nodes.write(100, 1, "scsi1")
    point = await replicated(nodes)
    await power(nodes, "stop")
    await nodes.call("PUT", f"{nodes.vm(100)}/unlink", {"idlist": "scsi1", "force": deleted})
    await configure(nodes, scsi1=LOCAL)
    await power(nodes, "start")
    await nodes.write(100, 2)
    await nodes.write(100, 2, "scsi1")
    for _ in range(2):  # the first rollback ends the id of scsi0
        text, _ = await go_back(nodes, point)
        assert "replica's scsi1 does not come back" in text and "data of scsi1 stays" in text
        assert (nodes.read(100), nodes.read(100, "scsi1")) == (1, 2)
        await nodes.write(100, 3)
    await nodes.run_replication(100)
    await nodes["n1"].kill()
    await go_back(nodes, (await entries(nodes))[0]["id"], **OFF)
    assert (nodes.read(100), nodes.read(100, "scsi1")) == (3, 2)


async def test_a_replica_follows_disks_that_have_swapped_their_keys(three_nodes):
    nodes = three_nodes
    await nodes.create(100, scsi0=LOCAL, scsi1=LOCAL, start=1)
    await nodes.write(100, 1)
    await nodes.write(100, 2, "scsi1")
    point = await replicated(nodes)
    await nodes.write(100, 3)
    await power(nodes, "stop")
    before = files(nodes)
    ahead = SimpleNamespace(time=lambda: time.time() + DAY_S)
    nodes.patch.setattr("kvorum.guests.model.replaced_disks.time", ahead)
    await configure(nodes, delete="scsi0,scsi1")
    await configure(nodes, scsi0=before["scsi1"], scsi1=before["scsi0"])
    text, task = await go_back(nodes, point, start=1)
    assert (nodes.read(100), nodes.read(100, "scsi1")) == (2, 1) and "another key" in text
    await undo(nodes, task)
    assert (nodes.read(100), nodes.read(100, "scsi1")) == (2, 3)


async def test_a_replica_that_does_not_fit_changes_nothing(three_nodes):
    nodes = three_nodes
    await start(nodes, size_mib=32)
    await write(nodes, 1, 0, 31)
    point = await replicated(nodes)
    assert "little-space" not in codes((await plan(nodes, point))["effects"])
    monitor = nodes["n1"].service(lifecycle.GuestManager).require_running(100).monitor
    await monitor.execute("human-monitor-command", {"command-line": 'qemu-io -d scsi0 "discard 0 32M"'})
    await write(nodes, 2, 0)
    small = Target(nodes, room_mib=18, node="n1")
    assert "little-space" in codes((await plan(nodes, point))["effects"])
    with pytest.raises(TaskFailed, match="not enough space"):
        await go_back(nodes, point)
    assert (nodes.read(100), nodes.runs_on(100), small.used() < 4 * MIB) == (2, "n1", True)
    await write(nodes, 3, 0, 31)
    small.room = small.used() + 4 * MIB
    await go_back(nodes, point)
    assert nodes.read(100) == 1, "overwriting in place needs no space"


async def test_the_replica_of_an_interrupted_way_back_stays(three_nodes):
    async def cut(*_, **__):
        raise KvorumError("the power is cut")

    nodes = three_nodes
    await nodes.create(100, scsi0=LOCAL, start=1)
    await nodes.write(100, 1)
    point = await replicated(nodes, 1)
    await nodes.write(100, 2)
    with pytest.MonkeyPatch.context() as patch, pytest.raises(TaskFailed):
        patch.setattr(Rollback, "run", cut)
        patch.setattr(Sender, "run", cut)
        await go_back(nodes, point)
    await nodes["n1"].restart_daemon()
    await nodes.run_replication(100)
    await go_back(nodes, point)
    assert nodes.read(100) == 1


async def test_a_wrong_clock_expires_no_kept_replica(three_nodes):
    nodes = three_nodes
    await nodes.create(100, scsi0=LOCAL, start=1)
    point = await replicated(nodes, 1)
    await nodes.write(100, 2)
    nodes.patch.setattr("kvorum.replication.records.replica.UNDO_S", -DAY_S)  # its day seems to be over
    _, task = await go_back(nodes, point)
    await nodes.write(100, 3)
    await nodes.run_replication(100)
    await undo(nodes, task)
    assert nodes.read(100) == 2
    await after_hours(nodes, 25)
    await nodes.write(100, 4)
    await nodes.run_replication(100)
    assert len(await entries(nodes)) == 1


async def test_a_failover_leaves_no_former_disk_behind(three_nodes):
    nodes = three_nodes
    await nodes.create(100, scsi0=LOCAL)
    await restore(nodes, await back_up(nodes))
    await nodes.replicate(100, "n2")
    await nodes["n1"].kill()
    await nodes.take_over("n2")
    await nodes["n1"].boot()
    await nodes.run_replication(100)
    assert {row["kind"] for row in await nodes.call("GET", "/kvorum/nodes/n1/leftovers")} <= {"last-state"}


@pytest.mark.parametrize("is_older", [False, True])
async def test_an_earlier_guests_volume_is_not_offered(three_nodes, is_older):
    nodes = three_nodes
    stray = {"vmid": 100, "filename": "vm-100-disk-0.qcow2", "size": "10M"}
    await nodes.create(100, scsi0=LOCAL)
    await nodes.call("POST", "/nodes/n2/storage/local/content", stray)
    if is_older:
        later = identities.VmIdentity(str(int(time.time()) + 60))
        nodes.patch.setattr(listing, "identities", SimpleNamespace(read=lambda *_: later))
    (entry,) = await entries(nodes, kind="disks")
    assert ("go-back" in entry["actions"], "earlier" in entry) == (not is_older, is_older)


def images_with(nodes, snapshot_name):
    """Returns the images on all nodes and storages that have a snapshot."""
    return [
        image
        for image in nodes.root.rglob("vm-100-*.qcow2")
        if snapshot_name in subprocess.check_output(["qemu-img", "snapshot", "-lU", image], text=True)
    ]


@pytest.mark.parametrize(
    ("method", "parameters"),
    [
        ("move_disk", {"disk": "scsi0", "storage": "shared", "delete": 1}),
        ("migrate", {"target": "n2", "with-local-disks": 1}),
    ],
)
async def test_a_snapshot_of_another_program_outlasts_the_disks_move(three_nodes, method, parameters):
    nodes = three_nodes
    await nodes.create(100, scsi0=LOCAL)
    image = nodes.image("n1", nodes.config(100).disks["scsi0"].volume)
    subprocess.run(["qemu-img", "snapshot", "-c", "by-hand", image], check=True)
    await nodes.run("POST", f"{nodes.vm(100)}/{method}", parameters)
    assert images_with(nodes, "by-hand")


async def test_a_restore_over_a_guest_with_a_missing_disk_keeps_the_other_disk(three_nodes):
    nodes = three_nodes
    await nodes.create(100, scsi0=LOCAL, scsi1=LOCAL)
    backup = await back_up(nodes)
    await power(nodes, "start")
    await nodes.write(100, 1)
    await snapshot(nodes, "newer")
    await nodes.write(100, 2)
    await power(nodes, "stop")
    nodes.image("n1", nodes.config(100).disks["scsi1"].volume).unlink()
    made = await plan(nodes, backup)
    assert "missing" in codes(made["effects"]) and not made["loses"]
    await undo(nodes, await restore(nodes, backup))
    assert (nodes.read(100), [*files(nodes)]) == (2, ["scsi0"])
    await go_back(nodes, "newer")
    assert nodes.read(100) == 1


async def test_the_plans_name_a_disk_whose_later_writes_no_undo_takes_back(three_nodes):
    nodes = three_nodes
    await nodes.create(100, scsi0=LOCAL)
    await snapshot(nodes, "one")
    await configure(nodes, scsi1=RAW)
    raw = files(nodes)["scsi1"]
    text, task = await go_back(nodes, "one")
    assert "can't take back later writes to scsi1" in text
    await configure(nodes, scsi2=raw)
    text, _ = await undo(nodes, task)
    assert "data of scsi2 stays" in text and files(nodes)["scsi1"] == raw


@pytest.mark.parametrize("way", ["command", "plan"])
async def test_a_restore_over_a_template_keeps_its_disks_as_unused_ones(three_nodes, way):
    """The command's backup is the template's, and the plan's is from before that."""
    nodes = three_nodes
    await nodes.create(100, scsi0=LOCAL, start=1)
    earlier = await back_up(nodes)
    await nodes.write(100, 2)
    await power(nodes, "stop")
    await nodes.run("POST", f"{nodes.vm(100)}/template")
    former = files(nodes)["scsi0"]
    if way == "plan":
        await go_back(nodes, earlier)
    else:
        (entry,) = await entries(nodes, id=await back_up(nodes))
        await nodes.run(
            "POST", "/nodes/n1/qemu", {"vmid": 100, "archive": entry["places"][0]["volid"], "force": 1}
        )
    assert [disk.file for disk in nodes.config(100).unused.values()] == [former]
    assert nodes.config(100).template == ("/base-100-" in files(nodes)["scsi0"]) == (way == "command")
    await nodes.run("POST", f"{nodes.vm(100)}/migrate", {"target": "n2", "with-local-disks": 1})
    await configure(nodes, scsi0=nodes.config(100).unused["unused0"].file)
    await nodes.run("POST", f"{nodes.vm(100)}/template")
    await nodes.run("POST", f"{nodes.vm(100)}/clone", {"newid": 101, "full": 1})
    assert nodes.read(101) == 2
    await configure(nodes, delete=",".join(nodes.config(100).unused))
    assert await volumes(nodes) == {files(nodes)["scsi0"]}


@needs_mounts
async def test_a_restore_over_a_containers_template_keeps_its_volume(cluster):
    await plain_containers.create(cluster)
    await cluster.call("POST", "/nodes/n1/lxc/200/template")
    (entry,) = await entries(cluster, 200, id=await back_up(cluster, 200))
    (former,) = await volumes(cluster, 200)
    request = {"vmid": 200, "ostemplate": entry["places"][0]["volid"], "restore": 1, "force": 1}
    await cluster.run("POST", "/nodes/n1/lxc", request)
    config = await cluster.call("GET", "/nodes/n1/lxc/200/config")
    assert (config["template"], config["unused0"]) == (1, former) and former in await volumes(cluster, 200)


async def test_another_guest_may_only_read_the_raw_disk_of_a_kept_state_and_then_keeps_it(three_nodes):
    nodes = three_nodes
    await nodes.create(100, scsi0=RAW)
    former = files(nodes)["scsi0"]
    await restore(nodes, await back_up(nodes))
    await nodes.create(101)
    for path, request in (("/nodes/n1/qemu", {"vmid": 102}), (f"{nodes.vm(101)}/config", {})):
        with pytest.raises(KvorumError, match="only copy of snapshot 'undo-"):
            await nodes.run("POST", path, {**request, "scsi1": former})
    await nodes.run("POST", f"{nodes.vm(101)}/config", {"scsi1": f"{former},ro=1"})
    await after_hours(nodes, 25)
    assert not await kept_states(nodes) and former in await volumes(nodes)


async def test_a_kept_states_expiry_leaves_a_disk_that_another_guest_has(three_nodes):
    nodes = three_nodes
    await nodes.create(100, scsi0=RAW)
    await nodes.create(101, scsi0=(former := files(nodes)["scsi0"]))
    await restore(nodes, await back_up(nodes))
    await nodes.run("POST", f"{nodes.vm(101)}/config", {"scsi0": f"{former},discard=on"})
    await after_hours(nodes, 25)
    assert not await kept_states(nodes) and former in await volumes(nodes)


@needs_mounts
async def test_no_other_container_mounts_the_raw_volume_of_a_kept_state(cluster):
    await plain_containers.create(cluster)
    (entry,) = await entries(cluster, 200, id=await back_up(cluster, 200))
    (former,) = await volumes(cluster, 200)
    request = {"vmid": 200, "ostemplate": entry["places"][0]["volid"], "restore": 1}
    await cluster.run("POST", "/nodes/n1/lxc", {**request, "force": 1})
    other, mount = {**request, "vmid": 201}, {"mp0": f"{former},mp=/old"}
    with pytest.raises(KvorumError, match="only copy of snapshot 'undo-"):
        await cluster.run("POST", "/nodes/n1/lxc", other | mount)
    await cluster.run("POST", "/nodes/n1/lxc", other)
    with pytest.raises(KvorumError, match="only copy of snapshot 'undo-"):
        await cluster.call("PUT", "/nodes/n1/lxc/201/config", mount)


async def test_a_state_is_copied_whole_from_a_volume_that_has_gone_back_to_a_smaller_size(three_nodes):
    nodes = three_nodes
    await nodes.create(100, scsi0=LOCAL)
    await snapshot(nodes, "small")
    await nodes.run("PUT", f"{nodes.vm(100)}/resize", {"disk": "scsi0", "size": "+4M"})
    await snapshot(nodes, "large")
    disk = nodes.config(100).disks["scsi0"]
    await nodes.run("POST", f"{nodes.vm(100)}/snapshot/small/rollback")
    storages = nodes["n1"].service(Storages)
    copy = await copy_volume(storages, "scsi0", disk.volume, "large", 101, Mock(), Mock())
    assert await storages.of(copy).size(copy) == disk.size_bytes
