"""Tests that a guest's verdict follows its backups, with real daemons."""

from __future__ import annotations

from typing import Any

import pytest
from metrics_world import eventually
from three_nodes import NAMES, ThreeNodes

from kvorum.cli.arguments import Presentation
from kvorum.cli.output.protection import listing
from kvorum.core.errors import ParameterError, PermissionDenied
from kvorum.monitoring.verdict import backup_lister
from kvorum.monitoring.verdict.backup_lists import lister_of
from kvorum.storage.kinds.directory.storage import DirectoryStorage

PATH = "/kvorum/cluster/protection"
LISTER = lister_of("shared", NAMES)
HOME, THIRD = (name for name in NAMES if name != LISTER)


@pytest.fixture(autouse=True)
def only_events(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(backup_lister, "FOLDER_EVERY_S", 3600.0)  # only events lead to a listing


async def backup_is(cluster: ThreeNodes, code: str, **values: object) -> dict[str, Any]:
    async def find() -> dict[str, Any]:
        (row,) = await cluster.call("GET", PATH)
        return row if {"code": code, **values}.items() <= row["backup"][0].items() else {}

    return await eventually(find)


async def problems(cluster: ThreeNodes) -> list[str]:
    rows = await cluster.call("POST", "/cluster/problems", on=HOME)
    return [row["code"] for row in rows if row["code"].startswith("backup-")]


async def protect(cluster: ThreeNodes, storage: str) -> None:
    await cluster.create(100, HOME, name="web", scsi0="local:0.001")
    await cluster.call(
        "POST",
        "/cluster/backup",
        {"vmid": 100, "storage": storage, "schedule": "02-29 03:00", "second-copy": 0},
    )
    await backup_is(cluster, "backup-pending")
    await cluster.run("POST", f"/nodes/{HOME}/vzdump", {"vmid": 100, "storage": storage})
    assert await problems(cluster) == [], "a backup that is not listed yet is not missing"
    await backup_is(cluster, "backup-ok", storage=storage)


async def test_the_verdict_follows_backups_on_a_storage_that_another_node_lists(
    three_nodes: ThreeNodes, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster, content = three_nodes, f"/nodes/{THIRD}/storage/shared/content"
    await protect(cluster, "shared")
    with monkeypatch.context() as patch:
        patch.setattr(DirectoryStorage, "list_blocking", lambda *_: pytest.fail("a request asks no storage"))
        text = listing(await cluster.call("GET", PATH, {"vmid": 100}), Presentation())
    assert f"VM 100 web on {HOME}: gap\n  Backup   fine     from 20" in text and " on shared\n" in text

    (backup,) = await cluster.call("GET", content, {"content": "backup"})
    await cluster.run("DELETE", f"{content}/{backup['volid']}")
    assert (await backup_is(cluster, "backup-missing"))["level"] == "broken"
    assert await problems(cluster) == ["backup-missing"]

    await cluster.run("POST", f"/nodes/{HOME}/vzdump", {"vmid": 100, "storage": "shared"})
    await backup_is(cluster, "backup-ok")
    await cluster[LISTER].kill()
    await backup_is(cluster, "backup-ok")
    assert await problems(cluster) == []

    await cluster.run("DELETE", cluster.vm(100))
    await cluster.create(100, HOME)
    await backup_is(cluster, "backup-pending")


async def test_a_backup_on_a_lost_node_is_unknown_and_one_removed_by_hand_is_missing(
    three_nodes: ThreeNodes, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster = three_nodes
    await protect(cluster, "local")
    assert (await backup_is(cluster, "backup-ok"))["backup"][1]["code"] == "backup-beside-disk"
    await cluster[HOME].kill()
    await backup_is(cluster, "backup-unknown", cause="offline", node=HOME)
    monkeypatch.setattr(backup_lister, "FOLDER_EVERY_S", 0.1)
    await cluster[HOME].boot()
    await backup_is(cluster, "backup-ok")
    (file,) = (cluster[HOME].paths.state / "vz/dump").glob("*.vma.zst")
    file.unlink()
    await backup_is(cluster, "backup-missing")


async def test_a_tenant_sees_only_the_own_guest_and_no_hidden_storage(three_nodes: ThreeNodes) -> None:
    cluster, ann = three_nodes, "ann@pve"
    await protect(cluster, "shared")
    await cluster.create(101)
    await cluster.store.write("user.cfg", f"user:{ann}:1:0::::::\nacl:1:/vms/100:{ann}:PVEVMUser:\n")
    (row,) = await cluster.call("GET", PATH, user=ann)
    assert (row["vmid"], row["backup"][0]["code"]) == (100, "backup-ok") and "shared" not in str(row)
    for vmid in (101, 102):
        with pytest.raises(PermissionDenied):
            await cluster.call("GET", PATH, {"vmid": vmid}, user=ann)
    with pytest.raises(ParameterError, match="there is no guest 102"):
        await cluster.call("GET", PATH, {"vmid": 102})


async def test_the_verdict_judges_the_disks_in_a_backup_and_its_device(
    three_nodes: ThreeNodes, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster = three_nodes

    async def gaps_are(*expected: tuple[str, object]) -> None:
        async def match() -> bool:
            (row,) = await cluster.call("GET", PATH)
            return (
                tuple((f["code"], f.get("cause") or list(f["names"])) for f in row["backup"][1:]) == expected
            )

        await eventually(match)

    (folder := cluster[HOME].paths.state / "second").mkdir()
    second = {"storage": "second", "type": "dir", "path": str(folder), "content": "backup", "nodes": HOME}
    await cluster.call("POST", "/storage", second)
    await cluster.create(100, HOME, scsi0="local:0.001", scsi1="local:0.001,backup=0")
    await cluster.run("POST", f"/nodes/{HOME}/vzdump", {"vmid": 100, "storage": "second"})
    disk = (await cluster.call("GET", f"{cluster.vm(100)}/config"))["scsi1"]
    await cluster.call("PUT", f"{cluster.vm(100)}/config", {"scsi1": disk.replace("backup=0", "backup=1")})
    beside, lacks = ("backup-beside-disk", "device"), ("backup-lacks", ["scsi1"])
    await gaps_are(beside, lacks)

    await cluster[HOME].kill()
    await cluster.store.write("backup-state.json", "{}")  # no disks are recorded
    await gaps_are()
    monkeypatch.setattr(backup_lister, "FOLDER_EVERY_S", 0.1)
    await cluster[HOME].boot()
    await gaps_are(beside, lacks)

    await cluster.call("PUT", f"{cluster.vm(100)}/config", {"scsi0": "local:0.001"})
    await gaps_are(beside, ("backup-lacks", ["scsi0", "scsi1"]))
    await cluster.run("POST", f"/nodes/{HOME}/vzdump", {"vmid": 100, "storage": "second"})
    await gaps_are(beside)


async def test_what_a_guest_does_not_need_is_no_gap_and_is_not_inherited(three_nodes: ThreeNodes) -> None:
    cluster, ann = three_nodes, "ann@pve"

    async def codes(**needs: int) -> list[str]:
        if needs:
            await cluster.call("PUT", PATH, {"vmid": 100, **needs})
        (row,) = await cluster.call("GET", PATH)
        return [row["backup"][0]["code"], row["ha"][0]["code"], row["level"]]

    await cluster.create(100)
    assert await codes(ha=0) == ["backup-none", "ha-needless", "gap"]
    assert await codes(backup=0) == ["backup-needless", "ha-needless", "fine"]
    assert await codes(ha=1) == ["backup-needless", "ha-none", "gap"]
    await cluster.store.write("user.cfg", f"user:{ann}:1:0::::::\nacl:1:/vms/100:{ann}:PVEVMUser:\n")
    with pytest.raises(PermissionDenied):
        await cluster.call("PUT", PATH, {"vmid": 100, "ha": 0}, user=ann)
    for bad in ({"vmid": 100}, {"vmid": 101, "ha": 0}):
        with pytest.raises(ParameterError):
            await cluster.call("PUT", PATH, bad)

    file = cluster.store.read("waivers/100")
    await cluster.run("DELETE", cluster.vm(100))
    assert file is not None and cluster.store.read(file.path) is None
    await cluster.store.write(file.path, file.text)  # the file has outlasted its guest
    await cluster.create(100)
    assert await codes() == ["backup-none", "ha-none", "gap"]
