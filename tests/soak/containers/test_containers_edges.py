"""Containers keep their data and their confinement where two features meet."""

from __future__ import annotations

import asyncio
import signal
import subprocess
import tarfile

import pytest
from guests_world import Lines
from plain_containers import cluster, create, mounted, needs_mounts, plain_runner, root_of  # noqa: F401
from three_nodes import ThreeNodes

from kvorum.core.errors import KvorumError, PermissionDenied
from kvorum.core.guest_errors import GuestLocked
from kvorum.guests.container.volumes import ContainerVolumes, freezing
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model import snapshot_tree as tree
from kvorum.guests.operations.point_in_time import PointsInTime

# ruff: noqa: F811
pytestmark = needs_mounts
CT, CONFIG = "/nodes/n1/lxc/200", "nodes/n1/lxc/200.conf"
JOB = {"id": "200-0", "type": "local", "target": "n2", "schedule": "2099-1-1"}


@pytest.mark.parametrize("way", ["migration", "recovery"])
async def test_restore_points_keep_their_raw_lines_as_snapshots(cluster: ThreeNodes, way: str) -> None:
    await create(cluster)
    await cluster.store.write(CONFIG, f"{cluster.store.read(CONFIG).text}lxc.cap.drop: sys_time\n")
    await cluster.call("POST", "/cluster/replication", {**JOB, "points": 5})
    for _ in range(2):
        await cluster.run_replication(200)
    if way == "migration":
        await cluster.run("POST", f"{CT}/migrate", {"target": "n2"})
    else:
        newest = (await cluster.call("GET", "/kvorum/copies/200"))[0]["copy"]
        await cluster.run("POST", "/kvorum/copies/200/recover", {"copy": newest, "start": 0})
    config = cluster["n2"].service(GuestManager).registry.container_config(200)
    assert tree.snapshots(config)
    for name in tree.snapshots(config):
        assert [line.value for line in tree.rolled_back(config, name, "").raw] == ["sys_time"]


async def test_volumes_that_an_administrator_has_mounted_are_not_read(cluster: ThreeNodes) -> None:
    await create(cluster, storage="shared")
    volumes, registry = cluster["n1"].service(ContainerVolumes), cluster["n1"].service(GuestManager).registry
    await volumes.mount(registry.container_config(200), print)
    try:
        with pytest.raises(GuestLocked, match="pct unmount 200"):
            async with cluster["n1"].service(PointsInTime).take(200, "replication", Lines()):
                pass
    finally:
        await volumes.unmount(200)


async def test_a_stop_ends_although_a_replication_waits_for_a_dead_storage(
    cluster: ThreeNodes, monkeypatch: pytest.MonkeyPatch
) -> None:
    await create(cluster, start=1)
    server = cluster["n1"].service(ContainerVolumes).attachment(200).server.process
    frozen, hangs = freezing.frozen, asyncio.Event()

    def hanging(*arguments: object):
        server.signal(signal.SIGSTOP)
        hangs.set()
        return frozen(*arguments)

    monkeypatch.setattr(freezing, "frozen", hanging)
    monkeypatch.setattr("kvorum.guests.model.gate.gate.BUSY_WAIT_S", 0.2)
    monkeypatch.setattr("kvorum.guests.container.volumes.service.PATIENCE_S", 1.0)
    point = cluster["n1"].service(PointsInTime).take(200, "replication", Lines())
    reading = asyncio.create_task(point.__aenter__())
    try:
        await hangs.wait()
        await cluster.run("POST", f"{CT}/status/stop")
        assert not mounted(cluster, "n1")
    finally:
        server.signal(signal.SIGKILL)
        with pytest.raises(KvorumError):
            await reading


async def test_a_tar_archive_lacks_only_what_was_excluded(cluster: ThreeNodes) -> None:
    await create(cluster, mp0="local:0.02,mp=/var/tmp/kept,backup=1", start=1)
    (root_of(cluster, "n1", key="mp0") / "data").touch()
    for name in ("etc/old first", "etc/.hidden", ".top"):
        (root_of(cluster, "n1") / name).touch()
    await cluster.run(
        "POST", "/nodes/n1/vzdump", {"vmid": 200, "compress": "0", "exclude-path": ["/etc/old first", ".*"]}
    )
    with tarfile.open(next(cluster.root.glob("**/vzdump-lxc-200-*.tar"))) as archive:
        names = {*archive.getnames()}
    assert {"./etc/first", "./var/tmp/kept/data"} <= names
    assert not {"./etc/old first", "./etc/.hidden", "./.top"} & names


async def test_only_root_mounts_volumes_that_merely_have_a_containers_names(cluster: ThreeNodes) -> None:
    await create(cluster)
    await cluster.replicate(200, "n2")
    stray = {"vmid": 200, "filename": "vm-200-disk-0.raw", "size": "1M"}  # as from an earlier VM
    await cluster.call("POST", "/nodes/n3/storage/local/content", stray)
    await cluster.call("POST", "/access/users", {"userid": "ann@pve"})
    await cluster.call("PUT", "/access/acl", {"path": "/", "users": "ann@pve", "roles": "Administrator"})
    copy = {"copy": "disks", "node": "n3", "start": 0}
    for action, more in (("clone", {"newid": 201}), ("recover", {})):
        with pytest.raises(PermissionDenied, match="only root"):
            await cluster.run("POST", f"/kvorum/copies/200/{action}", copy | more, user="ann@pve")


async def test_a_point_in_time_freezes_only_its_own_volumes(cluster: ThreeNodes) -> None:
    await create(cluster, mp0="local:0.02,mp=/cache,replicate=0", start=1)
    attachment, log = cluster["n1"].service(ContainerVolumes).attachment(200), Lines()
    async with freezing.frozen(attachment, log, ["rootfs"]), asyncio.timeout(20):
        await asyncio.to_thread((root_of(cluster, "n1", key="mp0") / "note").touch)


async def test_a_folder_that_a_raw_line_binds_is_not_hidden(cluster: ThreeNodes) -> None:
    await create(cluster, storage="shared")
    entries = ("/tank/photos srv none rbind,create=dir", "/dev/dri dev/dri none bind", "tmpfs a tmpfs rw")
    lines = "".join(f"lxc.mount.entry: {each}\n" for each in entries)
    await cluster.store.write(CONFIG, cluster.store.read(CONFIG).text + lines)
    for answer in (
        (await cluster.run("POST", "/nodes/n1/vzdump", {"vmid": 200})).log,
        (await cluster.call("GET", f"{CT}/migrate"))["warnings"],
        await cluster.call("POST", "/cluster/ha/resources", {"sid": "200", "state": "stopped"}),
    ):
        assert "/tank/photos" in str(answer) and "/dev/dri" not in str(answer)


async def test_a_containers_stray_volume_is_listed_and_never_cleaned_up(cluster: ThreeNodes) -> None:
    await create(cluster, mp0="local:0.03125,mp=/data")
    lines = cluster.store.read(CONFIG).text.splitlines(keepends=True)
    await cluster.store.write(CONFIG, "".join(line for line in lines if not line.startswith("mp0")))
    await cluster.run("POST", "/kvorum/nodes/n1/leftovers", {"orphans": 1})
    (row,) = await cluster.call("GET", "/kvorum/nodes/n1/leftovers")
    assert "disk-1" in row["volume"] and "CT 200" in row["why"] and "pct rescan --vmid 200" in row["why"]


async def test_a_restored_container_can_still_take_snapshots(cluster: ThreeNodes) -> None:
    await cluster.call("PUT", "/storage/local", {"format": "qcow2"})
    await create(cluster)
    await cluster.call("PUT", "/storage/local", {"delete": "format"})
    await cluster.run("POST", "/nodes/n1/vzdump", {"vmid": 200, "storage": "local"})
    [backup] = await cluster.call("GET", "/nodes/n1/storage/local/content", {"content": "backup"})
    await cluster.run("POST", "/nodes/n1/lxc", {"vmid": 201, "ostemplate": backup["volid"], "restore": 1})
    await cluster.run("POST", "/nodes/n1/lxc/201/snapshot", {"snapname": "one"})
    assert [row["name"] for row in await cluster.call("GET", "/nodes/n1/lxc/201/snapshot")] == [
        "one",
        "current",
    ]


async def test_a_snapshot_has_a_read_only_volume(cluster: ThreeNodes) -> None:
    await cluster.call("PUT", "/storage/local", {"format": "qcow2"})
    await create(cluster, mp0="local:0.02,mp=/data,ro=1", start=1)
    await cluster.run("POST", f"{CT}/snapshot", {"snapname": "one"})
    await cluster.run("POST", f"{CT}/status/stop")
    await cluster.replicate(200, "n2")
    writable = (await cluster.call("GET", f"{CT}/config"))["mp0"].replace(",ro=1", "")
    await cluster.call("PUT", f"{CT}/config", {"mp0": writable})
    await cluster.run("POST", f"{CT}/status/start")
    (root_of(cluster, "n1", key="mp0") / "later").touch()
    await cluster.run("POST", f"{CT}/clone", {"newid": 201, "snapname": "one"})
    await cluster.run("POST", f"{CT}/migrate", {"target": "n2", "restart": 1})
    await cluster.run("POST", "/nodes/n2/lxc/200/snapshot/one/rollback", {"start": 1})
    assert not (root_of(cluster, "n2", key="mp0") / "later").exists()


async def test_a_clone_shares_no_root_and_no_device_and_names_the_shared_folders(cluster: ThreeNodes) -> None:
    for text, what in (
        ("rootfs: /srv/root", "rootfs is the bind mount '/srv/root'"),
        ("mp0: /dev/disk/by-id/san,mp=/data,shared=1", "mp0 is the device mount"),
    ):
        await cluster.store.write(CONFIG, f"{text}\n")
        assert not (await cluster.call("GET", f"{CT}/feature", {"feature": "copy"}))["hasFeature"]
        with pytest.raises(KvorumError, match=f"CT 200 can't be cloned: {what}"):
            await cluster.call("POST", f"{CT}/clone", {"newid": 201})
    await cluster.store.write(CONFIG, "mp0: /srv,mp=/data\nlxc.mount.entry: /tank tank none bind\n")
    log = (await cluster.run("POST", f"{CT}/clone", {"newid": 201})).log
    assert all(f"'{path}' is not copied" in log for path in ("/srv", "/tank"))


async def test_a_mounted_container_keeps_its_volumes_although_it_was_unlocked(cluster: ThreeNodes) -> None:
    await cluster.add_lvm()
    await cluster.call("PUT", "/storage/thin", {"content": "rootdir"})
    await create(cluster, storage="thin")
    volumes, registry = cluster["n1"].service(ContainerVolumes), cluster["n1"].service(GuestManager).registry
    await volumes.mount(registry.container_config(200), print)
    try:
        for verb, path, parameters in (
            ("POST", "/snapshot", {"snapname": "one"}),
            ("POST", "/clone", {"newid": 201}),
            ("POST", "/move_volume", {"volume": "rootfs", "storage": "shared", "delete": 1}),
            ("POST", "/template", {}),
            ("DELETE", "", {}),
        ):
            with pytest.raises(KvorumError, match="run 'pct unmount 200'"):
                await cluster.call(verb, CT + path, parameters)
    finally:
        await volumes.unmount(200)
    await cluster.run("DELETE", CT)


async def test_a_new_daemon_thaws_what_a_killed_freezer_has_left(cluster: ThreeNodes) -> None:
    await create(cluster, start=1)
    subprocess.run(["fsfreeze", "--freeze", root := root_of(cluster, "n1")], check=True)
    try:
        await cluster["n1"].restart_daemon()
    finally:
        thawing = subprocess.run(["fsfreeze", "--unfreeze", root], check=False, capture_output=True)
    assert b"Invalid argument" in thawing.stderr
