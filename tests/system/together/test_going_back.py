"""Tests that going back does what its plan says, and can be undone for a day."""

import asyncio
from types import SimpleNamespace

import plain_containers
import pytest
from guest_copies import LOCAL, OFF, power
from plain_containers import cluster, needs_mounts, plain_runner, root_of  # noqa: F401
from replica_bytes import MIB, start, write
from small_storage import Target
from snapshot_histories import add_kinds
from three_nodes import DEADLINE_S, TaskFailed, until
from way_back import after_hours, back_up, codes, entries, go_back, plan, snapshot, undo, volumes

from kvorum.core.errors import Conflict, KvorumError, ParameterError, PermissionDenied
from kvorum.guests.lifecycle import power as lifecycle
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model import snapshot_tree as tree
from kvorum.guests.operations.snapshots.disks import Disks
from kvorum.guests.operations.snapshots.snapshots import Snapshots
from kvorum.guests.operations.snapshots.undo import Expiry

# ruff: noqa: F811
PATH = "/kvorum/guests/100/go-back"


@pytest.fixture(autouse=True)
def impatient(monkeypatch):
    """These VMs have no system that would react to the power button."""
    monkeypatch.setattr(lifecycle, "SWITCH_OFF_S", 0.0)


async def test_the_disks_before_a_restore_follow_the_guest_and_go_after_a_day(three_nodes):
    nodes = three_nodes
    await nodes.create(100, scsi0=LOCAL, start=1)
    await nodes.write(100, 1)
    backup = await back_up(nodes)
    await nodes.replicate(100, "n2")
    await nodes.write(100, 2)
    await nodes.call("PUT", f"{nodes.vm(100)}/config", {"name": "later"})
    _, task = await go_back(nodes, backup, on="n3")
    assert (nodes.read(100), nodes.runs_on(100), nodes.config(100).unused) == (1, "n1", {})
    await nodes.run_replication(100)
    await nodes["n1"].kill()
    await go_back(nodes, (await entries(nodes, kind="restore-point"))[0]["id"], **OFF)
    await undo(nodes, task)
    assert (nodes.read(100), nodes.runs_on(100), nodes.config(100).text("name")) == (2, "n2", "later")

    await nodes["n1"].boot()
    former = nodes.config(100).disks["scsi0"].file
    await go_back(nodes, backup)
    await nodes.run("POST", f"{nodes.vm(100)}/migrate", {"target": "n3", "online": 1, "with-local-disks": 1})
    await after_hours(nodes, 23)
    assert len(await entries(nodes, kind="snapshot")) == 3 and former in await volumes(nodes)
    async with asyncio.timeout(DEADLINE_S):
        while tree.names_of(nodes.config(100)):  # a sweep leaves the guest alone while its job begins a run
            await after_hours(nodes, 25)
            await asyncio.sleep(0.1)
    config = nodes.config(100)
    assert former not in await volumes(nodes) and nodes.read(100) == 1
    assert await volumes(nodes) == {disk.file for disk in (*config.disks.values(), *config.unused.values())}


async def test_a_kept_state_stays_with_another_note_and_never_pauses_a_large_guest(three_nodes):
    nodes = three_nodes
    await nodes.create(100, scsi0=LOCAL, start=1)
    await snapshot(nodes, "one")
    for _ in range(2):
        await go_back(nodes, "one")
    kept, _ = (each["id"] for each in await entries(nodes) if "expires" in each)
    await nodes.call("PUT", f"{nodes.vm(100)}/snapshot/{kept}/config", {"description": "mine"})
    nodes.patch.setattr("kvorum.storage.snapshot_cost.QUICK_TABLE_BYTES", -1)
    await after_hours(nodes, 25)
    assert len(await entries(nodes)) == 3
    await power(nodes, "stop")
    await after_hours(nodes, 25)
    assert {each["id"] for each in await entries(nodes)} == {"one", kept}


async def test_a_replica_in_the_guests_own_disks_goes_back_like_any_other(three_nodes):
    nodes = three_nodes
    await nodes.create(100, scsi0=LOCAL, scsihw="virtio-scsi-pci", start=1)
    await nodes.replicate(100, "n2")
    await nodes.call("PUT", "/cluster/replication/100-0", {"points": 9})
    await nodes.write(100, 1)
    await nodes.run_replication(100)
    point = (await entries(nodes))[0]["id"]
    await nodes.call("PUT", f"{nodes.vm(100)}/config", {"name": "later", "scsi1": LOCAL})
    await nodes.write(100, 2)
    await nodes.write(100, 2, "scsi1")
    await nodes.run_replication(100)
    before = await plan(nodes, point)
    await nodes.run("POST", f"{nodes.vm(100)}/migrate", {"target": "n2", "online": 1, "with-local-disks": 1})
    after = await plan(nodes, f"replica-{point}")
    assert (before["way"], after["way"], after["state"]) == ("replica", "snapshot", point)
    assert codes(after["effects"])[1:] == codes(before["effects"])[1:] and not after["loses"]
    _, task = await go_back(nodes, point)
    assert (nodes.read(100), nodes.read(100, "scsi1"), nodes.config(100).text("name")) == (1, 2, "later")
    await undo(nodes, task)
    assert (nodes.read(100), nodes.runs_on(100)) == (2, "n2")


async def in_own_disks(nodes):
    """Returns a replica with the byte 1, which a migration has left in a disk with the byte 2."""
    await nodes.write(100, 1)
    await nodes.replicate(100, "n2")
    await nodes.call("PUT", "/cluster/replication/100-0", {"points": 9})
    point = (await entries(nodes))[0]["id"]
    await nodes.write(100, 2)
    await nodes.run("POST", f"{nodes.vm(100)}/migrate", {"target": "n2", "online": 1, "with-local-disks": 1})
    return point


async def test_a_replica_in_the_disks_from_before_a_restore_brings_them_back(three_nodes):
    nodes = three_nodes
    await nodes.create(100, scsi0=LOCAL, start=1, description="old")
    backup = await back_up(nodes)
    point = await in_own_disks(nodes)
    await nodes.call("PUT", f"{nodes.vm(100)}/config", {"description": "new", "cores": 2})
    text, _ = await go_back(nodes, backup)
    assert "pending changes to cores are dropped" in text
    await go_back(nodes, point)
    assert (nodes.read(100), nodes.config(100).document.description.strip()) == (1, "new")


async def test_settings_that_stay_need_no_rights_and_a_replica_waits_for_its_guest(three_nodes):
    nodes, switch_off = three_nodes, lifecycle.switch_off
    await nodes.create(100, scsi0=LOCAL, start=1)
    point = await in_own_disks(nodes)
    await power(nodes, "stop")
    await nodes.call("PUT", f"{nodes.vm(100)}/config", {"args": "-no-user-config"})
    await power(nodes, "start")
    await nodes.call("POST", "/access/users", {"userid": "anna@pve"})
    await nodes.call("PUT", "/access/acl", {"path": "/vms/100", "users": "anna@pve", "roles": "PVEVMAdmin"})

    async def slowly(*arguments):
        has_run = await switch_off(*arguments)
        await nodes.call("PUT", "/cluster/replication/100-0", {"points": 1})
        await nodes.run_replication(100)
        return has_run

    nodes.patch.setattr(lifecycle, "switch_off", slowly)
    await nodes.run("POST", PATH, {"state": point}, user="anna@pve")
    assert nodes.read(100) == 1


async def test_an_overdue_state_waits_for_its_guest_and_for_a_new_note(three_nodes):
    nodes, switch_off = three_nodes, lifecycle.switch_off
    await nodes.create(100, scsi0=LOCAL, start=1)
    await snapshot(nodes, "one")
    await nodes.write(100, 2)
    _, task = await go_back(nodes, "one")

    async def slowly(*arguments):
        has_run = await switch_off(*arguments)
        await after_hours(nodes, 25)
        return has_run

    async def describing(_, vmid, due):
        await nodes.call("PUT", f"{nodes.vm(vmid)}/snapshot/{due.name}/config", {"description": "mine"})
        return False

    nodes.patch.setattr(lifecycle, "switch_off", slowly)
    await undo(nodes, task)
    nodes.patch.setattr(Expiry, "_must_wait", describing)
    await after_hours(nodes, 25)
    assert (nodes.read(100), len(await entries(nodes))) == (2, 3)


async def test_a_disk_that_is_detached_or_left_by_a_move_outlasts_the_kept_state(three_nodes):
    nodes = three_nodes
    await nodes.create(100, scsi0=LOCAL, scsi1=LOCAL)
    await snapshot(nodes, "one")
    await go_back(nodes, "one")
    await nodes.run("DELETE", f"{nodes.vm(100)}/snapshot/one")
    before = await volumes(nodes)
    await nodes.call("PUT", f"{nodes.vm(100)}/config", {"delete": "scsi1"})
    await nodes.run("POST", f"{nodes.vm(100)}/move_disk", {"disk": "scsi0", "storage": "shared"})
    await after_hours(nodes, 25)
    assert not await entries(nodes) and await volumes(nodes) == before


async def test_a_guest_under_ha_stays_off_if_the_plan_says_so(three_nodes):
    nodes = three_nodes
    await nodes.create(100, scsi0="shared:0.01,format=qcow2", start=1)
    await snapshot(nodes, "one")
    await nodes.manage(100)
    text, _ = await go_back(nodes, "one", keep=0, start=0)
    await until(lambda: nodes.ha_state(100) == "stopped")
    assert "is off afterwards" in text and not nodes.runs_on(100)


async def test_an_interrupted_way_back_is_completed_as_planned(three_nodes):
    nodes = three_nodes
    await nodes.create(100, scsi0=LOCAL, start=1)
    point = await in_own_disks(nodes)
    await nodes.call("PUT", f"{nodes.vm(100)}/config", {"name": "later"})

    async def fail(*_):
        raise KvorumError("the storage is gone")

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Disks, "roll_back", fail)
        with pytest.raises(TaskFailed, match="only partly"):
            await go_back(nodes, point)
    await nodes["n2"].restart_daemon()
    manager = nodes["n2"].service(GuestManager)
    await until(lambda: not nodes.config(100).lock and manager.running(100) and not manager.gate.busy(100))
    assert (nodes.read(100), nodes.config(100).text("name")) == (1, "later")
    (kept,) = (each["id"] for each in await entries(nodes) if "expires" in each)
    await go_back(nodes, kept)
    assert nodes.read(100) == 2


async def test_a_guest_under_ha_resumes_from_memory_and_keeps_its_present_state(three_nodes):
    nodes = three_nodes
    await nodes.create(100, scsi0="shared:0.01,format=qcow2", start=1)
    await nodes.write(100, 1)
    await snapshot(nodes, "live", vmstate=1)
    await nodes.write(100, 2)
    await nodes.manage(100)
    text, task = await go_back(nodes, "live")
    assert "goes on running" in text and (nodes.read(100), nodes.runs_on(100)) == (1, "n1")
    await undo(nodes, task)
    await until(lambda: (nodes.runs_on(100), nodes.ha_state(100)) == ("n1", "started"))
    assert nodes.read(100) == 2


async def test_a_loss_needs_the_digest_of_the_plan_that_names_it(three_nodes):
    nodes = three_nodes
    await nodes.create(100, scsi0=LOCAL, scsi1=LOCAL)
    await snapshot(nodes, "one")
    harmless = await plan(nodes, "one")
    nodes.patch.setattr(
        "kvorum.guests.operations.snapshots.undo._may_choose_disks", lambda _: False
    )  # as with 0.6
    await nodes.call("PUT", f"{nodes.vm(100)}/config", {"scsi2": "local:0.001,format=raw", "delete": "scsi1"})
    made = await plan(nodes, "one")
    assert [(each["code"], each["names"]) for each in made["loses"]] == [
        ("no-snapshots", ["scsi2"]), ("overwritten", ["unused0"]),
    ]  # fmt: skip
    with pytest.raises(Conflict, match="has changed since the plan"):
        await nodes.call("POST", PATH, {"state": "one", "digest": harmless["digest"]})
    with pytest.raises(ParameterError, match="All later changes are lost"):
        await nodes.call("POST", PATH, {"state": "one"})
    with pytest.raises(ParameterError, match="has no snapshots"):
        await go_back(nodes, "one", keep=1)
    await go_back(nodes, "one")
    assert tree.names_of(nodes.config(100)) == ["one"]


@pytest.mark.parametrize("keep", [0, 1])
async def test_replicas_from_before_a_restore_outlast_a_migration_to_their_node(three_nodes, keep):
    nodes = three_nodes
    await nodes.create(100, scsi0=LOCAL, start=1)
    backup = await back_up(nodes)
    await nodes.write(100, 1)
    await nodes.replicate(100, "n2")
    await nodes.call("PUT", "/cluster/replication/100-0", {"points": 9})
    point = (await entries(nodes, kind="restore-point"))[0]["id"]
    await nodes.write(100, 2)
    _, first = await go_back(nodes, point)
    await go_back(nodes, backup, keep=keep)
    await nodes.run_replication(100)
    options = {"target": "n2", "online": 1, "with-local-disks": 1}
    assert "lost" not in (await nodes.run("POST", f"{nodes.vm(100)}/migrate", options)).log
    await nodes.run_replication(100)
    await go_back(nodes, point)
    assert nodes.read(100) == 1
    await undo(nodes, first)
    assert nodes.read(100) == 2


async def test_each_way_needs_the_rights_of_its_operation(three_nodes):
    nodes = three_nodes
    await nodes.create(100, scsi0=LOCAL)
    await snapshot(nodes, "one")
    await back_up(nodes)
    await nodes.replicate(100, "n2")
    await nodes.call("POST", "/access/users", {"userid": "anna@pve"})
    await nodes.call("PUT", "/access/acl", {"path": "/", "users": "anna@pve", "roles": "PVEAuditor"})
    before = await entries(nodes)
    for entry in before:
        with pytest.raises((PermissionDenied, KvorumError), match=r"Permission check|has no state"):
            await nodes.call("POST", PATH, {"state": entry["id"]}, user="anna@pve")
    assert len(before) == 3 and await entries(nodes) == before
    await nodes.call("PUT", "/access/acl", {"path": "/vms/100", "users": "anna@pve", "roles": "PVEVMUser"})
    for entry in (each for each in before if each["kind"] in ("snapshot", "backup")):
        made = await nodes.call("GET", PATH, {"state": entry["id"]}, user="anna@pve")
        with pytest.raises(PermissionDenied) as refused:
            await nodes.call("POST", PATH, {"state": entry["id"], "digest": made["digest"]}, user="anna@pve")
        assert made["refusal_cause"] == refused.value.cause, "the plan says so first"


async def test_without_space_the_plan_says_first_that_the_present_state_is_lost(three_nodes):
    nodes = three_nodes
    await nodes.create(100, scsi0=LOCAL)
    await snapshot(nodes, "one")
    backup = await back_up(nodes)
    Target(nodes, room_mib=8, node="n1")
    assert codes((await plan(nodes, "one"))["loses"]) == ["no-space"]
    assert codes((await plan(nodes, backup))["loses"]) == ["no-space"]


async def test_a_guest_whose_changes_no_longer_fit_in_its_replica_can_go_back(three_nodes):
    nodes, target = three_nodes, Target(three_nodes, room_mib=100)
    await start(nodes, size_mib=32)
    await write(nodes, 1, 0, 4)
    await nodes.replicate(100, "n2")
    (point,) = (each["id"] for each in await entries(nodes))
    target.room = target.used() + 12 * MIB
    await write(nodes, 2, 0, 32)
    with pytest.raises(TaskFailed, match=r"can't be kept.*--keep 0"):
        await go_back(nodes, point)
    with pytest.raises(TaskFailed, match="does not fit"):
        await nodes.run_replication(100)
    text, _ = await go_back(nodes, point)
    assert "no space to keep them on n2" in text and (nodes.read(100), nodes.runs_on(100)) == (1, "n1")
    await nodes.run_replication(100)


async def test_on_zfs_the_plan_deletes_only_newer_snapshots_that_would_expire(three_nodes):
    nodes = await add_kinds(three_nodes)
    await nodes.create(100, scsi0="tank:0.004")
    await snapshot(nodes, "one")
    log = SimpleNamespace(line=print)
    extra = tree.expiry("hourly", job="often")
    await nodes["n1"].service(Snapshots).take(100, "hourly", extra=extra, who="root@pam", log=log)
    await snapshot(nodes, "mine")
    with pytest.raises(KvorumError, match="delete these first: hourly, mine"):
        await plan(nodes, "one")
    await nodes.run("DELETE", f"{nodes.vm(100)}/snapshot/mine")
    text, _ = await go_back(nodes, "one")
    assert "can only go back to its newest" in text and "loses these snapshots: hourly." in text
    assert tree.names_of(nodes.config(100)) == ["one"]


async def test_a_failed_restore_leaves_no_snapshot_and_a_plain_rollback_takes_none(three_nodes):
    nodes = three_nodes
    await nodes.create(100, scsi0=LOCAL, start=1)
    await nodes.write(100, 1)
    await snapshot(nodes, "one")
    await nodes.run("POST", "/nodes/n1/vzdump", {"vmid": 100, "storage": "local", "compress": "0"})
    (backup,) = await entries(nodes, kind="backup")
    (file,) = nodes.root.glob("n1/**/dump/*.vma")
    whole = file.read_bytes()
    file.write_bytes(whole[:-40])
    with pytest.raises(TaskFailed, match="starting VM 100 again"):
        await go_back(nodes, backup["id"])
    await nodes.run("POST", f"{nodes.vm(100)}/snapshot/one/rollback")
    assert tree.names_of(nodes.config(100)) == ["one"]
    file.write_bytes(whole)
    await nodes.run(
        "POST", "/nodes/n1/qemu", {"vmid": 100, "archive": backup["places"][0]["volid"], "force": 1}
    )
    await after_hours(nodes, 25)
    assert tree.names_of(nodes.config(100)) == ["one"] and len(await volumes(nodes)) == 2


@needs_mounts
async def test_a_container_goes_back_to_a_backup_twice_and_undoes_that(cluster):
    def file():
        return root_of(cluster, "n1") / "note"

    await plain_containers.create(cluster)
    backup = await back_up(cluster, 200)
    convert = {"volume": "rootfs", "storage": "local", "format": "qcow2", "delete": 1}
    assert not (await plan(cluster, backup, 200))["loses"]
    await cluster.run("POST", "/nodes/n1/lxc/200/move_volume", convert)
    await cluster.run("POST", "/nodes/n1/lxc/200/status/start")
    backup = await back_up(cluster, 200)
    file().write_text("later")
    _, first = await go_back(cluster, backup, 200)
    await go_back(cluster, backup, 200)
    assert not file().exists() and "unused0" not in await cluster.call("GET", "/nodes/n1/lxc/200/config")
    await undo(cluster, first, 200)
    assert file().read_text() == "later" and len(await volumes(cluster, 200)) == 3
    await after_hours(cluster, 25, 200)
    assert file().read_text() == "later" and len(await volumes(cluster, 200)) == 1
