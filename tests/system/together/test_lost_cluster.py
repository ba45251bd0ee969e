"""Backs up the cluster's settings, and restores them on a fresh node in the same process."""

import asyncio
import contextlib
import os
import re
import shutil
import subprocess
import tarfile
import time
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest
from backup_server import backup_server
from memory_store import MemoryStore
from permits import ANYTHING
from restic_repository import PASSWORD, create_repository, needs_restic
from three_nodes import TaskFailed, ThreeNodes, until

from kvorum.api.access import read_users
from kvorum.api.tasks import TaskRunner
from kvorum.backup.restore.restore import Restores
from kvorum.core.errors import KvorumError, PermissionDenied
from kvorum.guests.lifecycle.host_boot import HostGuests
from kvorum.storage import Storages
from kvorum.store import Member, Membership, restore_marker
from kvorum.store.corosync import ConfiguredNode
from kvorum.store.corosync.configuration import new_cluster
from kvorum.workflows.config_backup import members, record, restoring, shelves
from kvorum.workflows.pve_import.before_move import System
from kvorum.workflows.upgrade.service import Upgrade

PATH, VZDUMP = "/kvorum/cluster/settings", "/nodes/n1/vzdump"


class Fresh(ThreeNodes):
    """Has only n1."""

    def set_online(self, name: str, online: bool) -> None:
        pass

    async def codes(self) -> list[str]:
        return [each.code for each in await record.problems(self.store, self["n1"].service(Storages))]


@contextlib.asynccontextmanager
async def fresh_after(old: ThreeNodes, *, survives: bool = True) -> AsyncIterator[Fresh]:
    """Ends the old nodes. ``survives`` says whether the disks of n1 do."""
    for node in old.nodes.values():
        await node.close()
    old.patch.setattr(members, "_answer_at", AsyncMock(return_value=False))
    new = Fresh(old.root / "f", old.facts)
    member = Member("n1", 1, new.store.membership.address_of("n1"), True)
    new.store, new.clock = MemoryStore("n1", Membership("test", (member,), True, 1, settled=True)), old.clock
    if survives and (old["n1"].paths.state / "vz").exists():
        shutil.copytree(old["n1"].paths.state / "vz", new["n1"].paths.state / "vz")
    try:
        await new["n1"].boot()
        yield new
    finally:
        await new["n1"].close()


async def test_guests_come_back_from_disks_and_backups_and_stay_paused(three_nodes: ThreeNodes) -> None:
    old, job = three_nodes, {"all": 1, "settings": 1, "storage": "shared", "prune-backups": "keep-last=1"}
    await old.create(100, "n1", scsi0="local:0.01", onboot=1)
    await old.create(101, "n2", scsi0="local:0.01,format=qcow2", start=1)
    await old.create(102, "n3", scsi0="local:0.01")
    await old.replicate(101, "n1")
    await old.replicate(100, "n2")
    await old.write(101, 7)
    await old.manage(100, "stopped")
    await old.call("POST", "/access/users", {"userid": "anna@pve"})
    await old.call("PUT", "/access/acl", {"path": "/vms/101", "users": "anna@pve", "roles": "PVEVMUser"})
    await old.run("POST", "/nodes/n2/vzdump", job)
    request = {"keyfile": await old.call("POST", f"{PATH}/key")}
    async with fresh_after(old) as new:
        survivors, plan = new["n1"].images(), await new.call("POST", f"{PATH}/plan", request)
        assert "surviving disks: 100" in plan and "VM 101 from its backup" in plan and "reach: 102" in plan
        assert "locked" not in plan
        assert new.store.read("storage.cfg") is None

        copying = asyncio.Event()

        async def hang(*_: object) -> None:
            copying.set()
            await asyncio.Event().wait()

        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(Restores, "_extract", hang)
            upid = await new.call("POST", f"{PATH}/restore", request | {"yes": 1})
            await until(copying.is_set)
            with pytest.raises(KvorumError, match="still running"):
                await new.call("POST", f"{PATH}/release")
            await new["n1"].service(TaskRunner).stop(upid, "root@pam")
        await new.wait(upid)
        await new.tasks("n1", "qmrestore")
        await new.run("POST", f"{PATH}/restore", request | {"yes": 1})
        assert new.read(101) == 7 and {*survivors} < {*new["n1"].images()}
        assert [grant.path for grant in read_users(new.store).grants] == ["/vms/101"]
        replica = re.findall(r"local:\S+replica\S+", plan)[0].replace("/", "%2F")
        with pytest.raises(KvorumError, match="survived the cluster's loss"):
            await new.run("DELETE", f"/nodes/n1/storage/local/content/{replica}")

        await new.wait(new["n1"].service(HostGuests).start_onboot_guests())
        await new.run("POST", VZDUMP, job)
        assert len(list(old.root.glob("shared/dump/*-101-*.vma.zst"))) == 2 and not new.runs_on(100)
        assert sorted(await new.codes()) == ["settings-paused", "settings-waiting"]
        assert len(await new.call("GET", PATH)) == 1
        await new.run("POST", f"{PATH}/release")
        assert [row["sid"] for row in await new.call("GET", "/cluster/ha/resources")] == ["vm:100"]
        assert await new.codes() == ["settings-waiting"]
        await new.run("POST", f"{PATH}/release", {"forget": 1})
        assert await new.codes() == []


async def test_a_restore_without_its_cluster_and_a_release_without_ha_fail(three_nodes: ThreeNodes) -> None:
    await three_nodes.create(100, "n1", scsi0="local:0.01")
    await three_nodes.store.write("ha/resources.cfg", "vm: 100\n\tstate ignored\n")
    corosync = new_cluster("home", ConfiguredNode("n1", 1, 1, {0: "127.0.0.1"}))
    await three_nodes.store.write("corosync.conf", corosync.text)
    await three_nodes.run("POST", VZDUMP, {"settings": 1, "storage": "shared"})
    request = {"keyfile": await three_nodes.call("POST", f"{PATH}/key"), "yes": 1}
    async with fresh_after(three_nodes) as new:
        new.store.set_membership(MemoryStore("n1").membership)
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(restoring.Restore, "_call", create := AsyncMock(side_effect=KvorumError("no link")))
            with pytest.raises(TaskFailed, match=r"'home' is not created \(no link\); mend that"):
                await new.run("POST", f"{PATH}/restore", request)
            assert new.node_of(100) == "n1"
            create.side_effect = None
            await new.run("POST", f"{PATH}/restore", request)
            assert create.await_count == 2

            patch.setattr(restoring, "nodes_without_ha", lambda store: ["n9"])
            with pytest.raises(TaskFailed, match="is released, but HA is not enabled on n9"):
                await new.run("POST", f"{PATH}/release")


async def test_the_settings_of_an_earlier_release_are_migrated_by_their_restore(
    three_nodes: ThreeNodes,
) -> None:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Upgrade, "_migrate_if_quorate", AsyncMock())  # so that only the restore migrates
        for node in three_nodes.nodes.values():
            await node.restart_daemon()
        await three_nodes.store.write("datacenter.cfg", "api-quirks: clients\nkeyboard: de\n")
        await three_nodes.run("POST", VZDUMP, {"settings": 1, "storage": "shared"})
        key = await three_nodes.call("POST", f"{PATH}/key")
        assert "api-quirks" in three_nodes.store.read("datacenter.cfg").text
        async with fresh_after(three_nodes) as new:
            await new.run("POST", f"{PATH}/restore", {"keyfile": key, "yes": 1})
            assert new.store.read("datacenter.cfg").text == "keyboard: de\n"


@pytest.mark.parametrize("kind", ["dir", pytest.param("restic", marks=needs_restic), "pbs"])
async def test_each_storage_keeps_archives_out_of_its_lists(
    three_nodes: ThreeNodes, kind: str, tmp_path: Path
) -> None:
    create_repository(tmp_path / "restic")
    with backup_server(tmp_path / "pbs") as server:
        settings: Any = {
            "dir": {"path": tmp_path / "dir", "content": "backup"},
            "restic": {"repository": tmp_path / "restic", "password": PASSWORD},
            "pbs": server.settings() | {"encryption-key": "autogen"},
        }[kind]
        await three_nodes.call("POST", "/storage", settings | {"storage": "far", "type": kind})
        for text in ("one", "two", "three"):
            await three_nodes.store.write("priv/realm/ad.pw", text)
            await three_nodes.run(
                "POST", VZDUMP, {"settings": 1, "storage": "far", "prune-backups": "keep-last=2"}
            )
        assert len(await three_nodes.call("GET", PATH)) == 2
        assert await three_nodes.call("GET", "/nodes/n1/storage/far/content") == []
        key = await three_nodes.call("POST", f"{PATH}/key")
        await three_nodes.call("PUT", "/storage/far", {"nodes": "n2"})
        await three_nodes.run("POST", "/nodes/n2/vzdump", {"settings": 1, "storage": "far"})
        async with fresh_after(three_nodes) as new:
            await new.run("POST", f"{PATH}/restore", {"keyfile": key, "yes": 1})
            assert (
                new.store.read("priv/realm/ad.pw").text == "three" and len(await new.call("GET", PATH)) == 3
            )


async def next_second(nodes: ThreeNodes) -> None:
    """Waits until a new backup is later than all archives, whose names may be ahead of the clock."""
    names = shelves.names_in(row["archive"] for row in await nodes.call("GET", PATH))
    last = max([int(time.time()), *(name.time for name in names)])
    await until(lambda: time.time() >= last + 1)


async def test_an_older_archive_chooses_the_backups_of_its_run_on_each_node(three_nodes: ThreeNodes) -> None:
    old, job = three_nodes, {"all": 1, "settings": 1, "storage": "local", "second-storage": "shared"}
    for vmid, node in ((100, "n2"), (101, "n3")):
        await old.create(vmid, node, scsi0="local:0.001", start=1)
    await old.create(102, "n2", scsi0="local:0.001")
    for byte in (1, 2):
        await old.write(100, byte)
        await old.write(101, byte)
        # As the second place of n2, n3 writes an archive before its own run.
        first = {"exclude": "102"} if byte == 1 else {}
        await old.run(
            "POST",
            "/nodes/n2/vzdump",
            job | first | {"storage": "shared", "second-storage": "local", "second-node": "n3"},
        )
        await next_second(old)
        await old.run("POST", "/nodes/n3/vzdump", job)
        await next_second(old)
    for each in old["n3"].paths.state.glob("vz/dump/settings/*"):
        shutil.copy(each, old.root / "shared/dump/settings")
    request = {"keyfile": await old.call("POST", f"{PATH}/key")}
    async with fresh_after(old) as new:
        chosen = {"archive": (await new.call("POST", f"{PATH}/search", request))[-1]["archive"]}
        request |= {"from": "n1"}
        assert "VM 102 from its backup" in await new.call("POST", f"{PATH}/plan", request)
        plan = await new.call("POST", f"{PATH}/plan", request | chosen)
        assert "stay unused: 100, 101" in plan and re.search(r"backups are newer than .*: 102", plan), plan
        with pytest.MonkeyPatch.context() as patch, pytest.raises(TaskFailed, match="not back: 100, 101"):
            patch.setattr(restoring.Restore, "_restore_guest", AsyncMock(side_effect=KvorumError("cut off")))
            await new.run("POST", f"{PATH}/restore", request | chosen | {"yes": 1})
        await new.run("POST", f"{PATH}/restore", request | {"yes": 1})
        assert (new.read(100), new.read(101)) == (1, 1) and restore_marker.waiting_guests(new.store) == {102}


@needs_restic
async def test_an_append_only_repository_keeps_its_archives_and_no_forgery_hides_one(
    three_nodes: ThreeNodes, tmp_path: Path
) -> None:
    nodes, job = three_nodes, {"settings": 1, "storage": "far", "prune-backups": "keep-last=1"}
    create_repository(folder := tmp_path / "restic")
    storage = {"storage": "far", "type": "restic", "repository": folder, "password": PASSWORD}
    await nodes.call("POST", "/storage", storage | {"append-only": 1})
    for _ in range(2):
        await nodes.run("POST", VZDUMP, job)
    _, older = (row["archive"] for row in await nodes.call("GET", PATH))
    with pytest.MonkeyPatch.context() as patch, pytest.raises(TaskFailed, match="is damaged"):
        patch.setattr(shelves._Repository, "_dump", AsyncMock(return_value=b""))
        await nodes.run("POST", VZDUMP, job)
    assert len(await nodes.call("GET", PATH)) == 3
    for year, file in (("0000", "kvorum-settings"), ("2001", "other"), ("2999", "kvorum-settings")):
        forged = (
            "--stdin-filename",
            file,
            "--tag",
            f"kvorum-settings,{older}",
            "--time",
            f"{year}-02-01 00:00:00",
        )
        subprocess.run(
            ["restic", "--no-cache", "-q", "-r", folder, "backup", "--stdin", *forged],
            input=b"\xff forged", env={**os.environ, "RESTIC_PASSWORD": PASSWORD}, check=True,
        )  # fmt: skip
    await nodes.call(
        "POST", f"{PATH}/export", {"file": (file := nodes.root / "out.tar.gz"), "archive": older}
    )
    assert tarfile.is_tarfile(file)


async def test_a_wrong_key_and_a_damaged_archive_change_nothing(three_nodes: ThreeNodes) -> None:
    for _ in range(2):
        await three_nodes.run("POST", VZDUMP, {"settings": 1, "storage": "local"})
    older, newest = sorted(three_nodes["n1"].paths.state.glob("vz/dump/settings/*"))
    newest.write_bytes(newest.read_bytes()[:-40])
    key = await three_nodes.call("POST", f"{PATH}/key")
    async with fresh_after(three_nodes) as new:
        for text, refusal in (
            (key, f"is damaged; take the one before with '--archive {older.name}'"),
            ("A" * 43 + "=", "need the key"),
            ("hello", "has no key"),
        ):
            with pytest.raises(KvorumError, match=refusal):
                await new.call("POST", f"{PATH}/restore", {"keyfile": text, "yes": 1})
        assert new.store.read("storage.cfg") is None and await new.codes() == []
        await new.run("POST", f"{PATH}/restore", {"keyfile": key, "yes": 1, "archive": older.name})


async def test_the_second_place_has_every_nodes_files_for_root_alone(three_nodes: ThreeNodes) -> None:
    cluster, job = three_nodes, {"settings": 1, "storage": "local", "prune-backups": "keep-last=1"}
    (cluster["n3"].root / "host/etc").mkdir(parents=True)
    (cluster["n3"].root / "host/etc/fstab").write_text("of n3")
    (cluster["n3"].root / "host/etc/vzdump.conf").write_text("script: /etc/hook\n")
    (cluster["n3"].root / "host/etc/hook").touch()
    await cluster.run("POST", VZDUMP, job | {"second-node": "n2"})
    await cluster["n3"].kill()
    for second in ({"second-node": "n2"}, {"second-node": "n3"}):
        await cluster.run("POST", VZDUMP, job | second)
    assert len(await cluster.call("GET", PATH, on="n2")) == 1
    await cluster.call("POST", f"{PATH}/export", {"file": (file := cluster.root / "out.tar.gz")}, on="n2")
    with tarfile.open(file) as tar:
        assert tar.extractfile("nodes/n3/etc/fstab").read() == b"of n3" and tar.getmember("nodes/n3/etc/hook")
    await cluster.run("POST", VZDUMP, job | {"second-storage": "shared"})
    assert len(list(cluster.root.glob("shared/dump/settings/*"))) == 1

    await cluster.call("POST", "/access/users", {"userid": "anna@pve"})
    await cluster.call("PUT", "/access/acl", {"path": "/", "users": "anna@pve", "roles": "Administrator"})
    for verb, path in (("GET", PATH), ("POST", f"{PATH}/key"), ("GET", "/kvorum/nodes/n1/settings")):
        with pytest.raises(PermissionDenied):
            await cluster.call(verb, path, user="anna@pve")

    shutil.rmtree(folder := cluster.root / "shared/dump/settings")
    folder.touch()
    with pytest.raises(TaskFailed, match="settings are not backed up"):
        await cluster.run("POST", VZDUMP, job | {"storage": "shared"})


async def test_a_bad_archive_displaces_no_good_one(three_nodes: ThreeNodes) -> None:
    cluster, job = three_nodes, {"settings": 1, "storage": "local", "prune-backups": "keep-last=2"}
    await cluster.run("POST", VZDUMP, job)
    (good,) = (folder := cluster["n1"].paths.state / "vz/dump/settings").iterdir()
    for fault in (
        (shelves, "_file_content", lambda path: path.read_bytes() if path == good else b""),
        (System, "save", Mock(side_effect=OSError(5, "Input/output error"))),
    ):
        with (
            pytest.MonkeyPatch.context() as patch,
            pytest.raises(TaskFailed, match="settings are not backed up"),
        ):
            patch.setattr(*fault)
            await cluster.run("POST", VZDUMP, job)
        assert list(folder.iterdir()) == [good]
    shutil.copy(good, folder / f"{good.name.rpartition('-')[0]}-29991231T235959Z")
    await cluster.run("POST", VZDUMP, job)
    assert good.exists() and len(await cluster.call("GET", PATH)) == 3


async def test_the_plan_has_doubts_and_a_waiting_guest_loses_nothing(three_nodes: ThreeNodes) -> None:
    old, job = three_nodes, {"settings": 1, "storage": "local", "prune-backups": "keep-last=1"}
    await old.create(100, "n1", scsi0="local:0.001", scsi1="local:0.001")
    survivor, lost = (disk.volume for disk in old.config(100).disks.values())
    await old.run("POST", VZDUMP, job)
    request = {"keyfile": await old.call("POST", f"{PATH}/key")}
    old.image("n1", lost).unlink()
    (archive,) = (dump := old["n1"].paths.state / "vz/dump").glob("settings/*")
    (newer := dump / "settings/settings-00000000-n1-20990101T000000Z").touch()
    (dump / "vzdump-qemu-105-2099_01_01-00_00_00.vma").touch()
    async with fresh_after(old) as new:
        plan = await new.call("POST", f"{PATH}/plan", request)
        assert newer.name in plan and "vzdump-qemu-105" in plan and "would run twice" in plan
        await new.run("POST", f"{PATH}/restore", request | {"yes": 1})
        await new.store.write("nodes/n1/qemu-server/100.conf", "name: other\n")
        await new.run("POST", f"{PATH}/restore", request | {"yes": 1})
        with pytest.raises(KvorumError, match="survived the cluster's loss"):
            await new["n1"].service(Storages).volumes.remove(survivor, ANYTHING)
        await new.run("POST", f"{PATH}/release")
        await new.run("POST", VZDUMP, job)
        assert archive.name in str(await new.call("GET", PATH))


async def test_a_further_run_finishes_a_template_and_a_waiting_id_is_not_offered(
    three_nodes: ThreeNodes,
) -> None:
    old = three_nodes
    for vmid in (100, 101):
        await old.create(vmid, "n2", scsi0="local:0.001")
    await old.run("POST", "/nodes/n2/vzdump", {"vmid": "100", "storage": "shared"})
    await old.run("POST", f"{old.vm(100)}/template")  # after its backup, so the restore gives a VM
    await old.create(102, "n2", scsi0="local:0.001")
    await old.run("POST", "/nodes/n2/vzdump", {"vmid": "102", "settings": 1, "storage": "shared"})
    request = {"keyfile": await old.call("POST", f"{PATH}/key"), "yes": 1}
    async with fresh_after(old) as new:
        with pytest.MonkeyPatch.context() as patch, pytest.raises(TaskFailed, match="not back: 100"):
            patch.setattr(restoring.Restore, "_finish_guest", AsyncMock(side_effect=KvorumError("cut off")))
            await new.run("POST", f"{PATH}/restore", request)
        await new.run("POST", f"{PATH}/release")
        assert not new.config(100).template
        await new.run("POST", f"{PATH}/restore", request)
        assert new.config(100).template and restore_marker.waiting_guests(new.store) == {101}
        assert await new.call("GET", "/cluster/nextid") == "103"
        await new.run("POST", f"{PATH}/release", {"forget": 1})
        assert await new.call("GET", "/cluster/nextid") == "101"
