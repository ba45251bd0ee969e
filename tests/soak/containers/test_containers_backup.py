"""Tests containers' backups: tar archives, restic and a backup server, single files, and restore tests."""

from __future__ import annotations

import asyncio
import os
import signal
import subprocess
import sys
import tarfile
from pathlib import Path

import psutil
import pytest
from backup_server import PASSWORD, USER, backup_server
from chat_services import chat_services
from metrics_world import eventually
from plain_containers import cluster, create, needs_mounts, plain_runner, root_of, started_by_0_6  # noqa: F401
from restic_repository import PASSWORD as RESTIC_PASSWORD
from restic_repository import create_repository, needs_restic
from three_nodes import TaskFailed, ThreeNodes, until

from kvorum.backup.methods.vzdump import start_job
from kvorum.backup.restore_test import boot
from kvorum.backup.restore_test.containers import isolated
from kvorum.core.errors import KvorumError
from kvorum.core.ids import VolumeId
from kvorum.core.sections import Section
from kvorum.guests.container.volumes import devices
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.container_config import ContainerConfig
from kvorum.monitoring.verdict import held_disks
from kvorum.storage import Storages

pytestmark = needs_mounts
CT, CONFIG, DUMP = "/nodes/n1/lxc/200", "nodes/n1/lxc/200.conf", "/nodes/n1/vzdump"
EXTRACT = "/kvorum/nodes/n1/extract-files"


def leftovers(root: Path) -> list[object]:
    """Returns the processes, devices and files of the views below ``root``."""
    views = (f"{root}/", "/views/")
    commands = (" ".join(each.info["cmdline"] or ()) for each in psutil.process_iter(["cmdline"]))
    loops = (devices.attribute(path.name, "loop/backing_file") for path in devices.SYS_BLOCK.glob("loop*"))
    files = [path for path in root.glob("**/views/*") if not path.is_dir()]
    return [*(text for text in (*commands, *loops) if all(each in text for each in views)), *files]


async def backups(nodes: ThreeNodes, storage: str) -> list[dict]:
    return await nodes.call("GET", f"/nodes/n1/storage/{storage}/content", {"content": "backup"})


async def add_lines(nodes: ThreeNodes, lines: str) -> None:
    await nodes.store.write(CONFIG, nodes.store.read(CONFIG).text + lines)


async def restored(nodes: ThreeNodes, volume: str) -> Path:
    wanted = {"vmid": 201, "ostemplate": volume, "restore": 1, "start": 1, "bwlimit": 100_000}
    await nodes.run("POST", "/nodes/n1/lxc", wanted)
    return root_of(nodes, "n1", 201)


async def test_a_running_container_gets_a_tar_archive_that_restores(cluster: ThreeNodes) -> None:  # noqa: F811
    await create(cluster, mp0="local:0.02,mp=/srv/a", mp1="local:0.02,mp=/srv/b,backup=0")
    await add_lines(cluster, "mp2: /usr/share,mp=/host\nlxc.cap.drop: sys_time\n")
    await cluster.store.write("firewall/200.fw", "[OPTIONS]\nenable: 0\n")
    await cluster.run("POST", f"{CT}/status/start")
    root = root_of(cluster, "n1")
    for name in ("etc/vzdump/pct.conf", "tmp/junk", "etc/a.log", "etc/owned"):
        (root / name).parent.mkdir(exist_ok=True)
        (root / name).write_text("x")
    os.chown(root / "etc/owned", 33, 34)
    for key in ("mp0", "mp1"):
        (root_of(cluster, "n1", key=key) / "data").write_text(key)
    task = await cluster.run("POST", DUMP, {"vmid": 200, "compress": "gzip", "exclude-path": "*.log"})
    assert "Starting Backup of VM 200 (lxc)" in task.log
    assert "excluding volume mp1" in task.log and "excluding bind mount mp2" in task.log
    assert leftovers(cluster.root) == []
    (backup,) = await backups(cluster, "local")
    with tarfile.open(next(cluster.root.glob("**/vzdump-lxc-200-*.tar.gz"))) as archive:
        names, owned = archive.getnames(), archive.getmember("./etc/owned")
    assert names[:3] == ["./etc/vzdump/pct.conf", "./etc/vzdump/pct.fw", "."] and len({*names}) == len(names)
    assert not {"./tmp/junk", "./etc/a.log", "./srv/b/data"} & {*names} and (owned.uid, owned.gid) == (33, 34)
    text = await cluster.call("GET", f"{DUMP}/extractconfig", {"volume": backup["volid"]})
    assert "lxc.cap.drop: sys_time" in text and "lock" not in text + cluster.store.read(CONFIG).text
    assert (await restored(cluster, backup["volid"]) / "etc/owned").stat().st_uid == 33
    assert (root_of(cluster, "n1", 201, "mp0") / "data").read_text() == "mp0"

    wanted = {"archive": backup["volid"], "path": "/srv/a", "folder": str(folder := cluster.root / "out")}
    with pytest.raises(TaskFailed, match="Not found in archive"):
        await cluster.run("POST", EXTRACT, {**wanted, "path": "/none"})
    await cluster.run("POST", EXTRACT, wanted)
    assert folder.stat().st_mode & 0o777 == 0o700 and not (folder / "files/etc").exists()
    assert (folder / "files/srv/a/data").read_text() == "mp0"
    with pytest.raises(TaskFailed, match="File exists"):
        await cluster.run("POST", EXTRACT, wanted)


async def test_extracting_names_the_mount_points_that_the_backup_lacks(cluster: ThreeNodes) -> None:  # noqa: F811
    await create(cluster, mp0="local:0.02,mp=/srv/a,backup=0", mp1="local:0.02,mp=/srv/a/b")
    await cluster.run("POST", DUMP, {"vmid": 200})
    (backup,) = await backups(cluster, "local")
    for number, (path, warns) in enumerate({"/srv": 1, "/srv/a": 1, "/srv/a/b": 0, "/etc": 0}.items()):
        wanted = {"archive": backup["volid"], "path": path, "folder": f"{cluster.root}/out{number}"}
        task = await cluster.wait(await cluster.call("POST", EXTRACT, wanted))
        assert task.log.count("WARN: the backup lacks the files of the volume mp0 ('/srv/a')") == warns
        assert "extracted" in task.log


async def test_a_volume_joins_the_backups_without_a_restart(cluster: ThreeNodes) -> None:  # noqa: F811
    await create(cluster, mp0="local:0.02,mp=/srv,backup=0")
    await cluster.run("POST", f"{CT}/status/start")
    (root_of(cluster, "n1", key="mp0") / "data").write_text("x")
    config = await cluster.call("GET", f"{CT}/config")
    await cluster.call("PUT", f"{CT}/config", {"mp0": config["mp0"].replace(",backup=0", "")})
    await cluster.run("POST", DUMP, {"vmid": 200, "compress": "0"})
    with tarfile.open(next(cluster.root.glob("**/vzdump-lxc-200-*.tar"))) as archive:
        assert "./srv/data" in archive.getnames()


async def test_a_stopped_container_is_backed_up_pruned_and_tested(
    cluster: ThreeNodes,  # noqa: F811
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(boot, "SETTLE_S", 0.1)
    monkeypatch.setattr("kvorum.backup.restore_test.isolation.RESERVE_BYTES", 0)
    await create(cluster, memory=16)
    await cluster.run("POST", f"{CT}/status/start")
    for path in (root := root_of(cluster, "n1"), *root.rglob("*")):  # as on Proxmox VE's volumes
        if path.name != "lost+found":
            os.chown(path, 100_000, 100_000, follow_symlinks=False)
    await cluster.run("POST", f"{CT}/status/stop")
    await cluster.call("PUT", f"{CT}/config", {"mp0": "local:0.02,mp=/new/folder,backup=1"})
    for more in ({"compress": "zstd"}, {"compress": "0", "restore-test": 1}):
        await cluster.run("POST", DUMP, {"vmid": 200, "prune-backups": "keep-last=1", **more})
    (test,) = await cluster.tasks("n1", "restoretest")
    assert "restore test passed: booted; service not checked: the container was still running" in test.log
    (backup,) = await backups(cluster, "local")
    assert backup["verification"]["state"] == "ok" and list(cluster.store.guests()) == ["200"]

    async def verdict_names_the_test() -> bool:
        (row,) = await cluster.call("GET", "/kvorum/cluster/protection")
        return bool(row.get("test", {}).get("code") == "test-passed")

    async with asyncio.timeout(30):  # sooner than a periodic listing
        await eventually(verdict_names_the_test)
    assert "backup-lacks" not in str(await cluster.call("GET", "/kvorum/cluster/protection"))
    kind = cluster["n1"].service(Storages).get("local")
    assert set(await held_disks.read(kind, VolumeId.parse(backup["volid"]), 200)) == {"rootfs", "mp0"}
    with tarfile.open(file := next(cluster.root.glob("**/vzdump-lxc-200-*.tar"))) as archive:
        first = archive.getmember("./etc/first")
    assert first.uid == 0
    os.truncate(file, first.offset_data)
    with pytest.raises(TaskFailed, match=r"restore test of .* failed"):
        await cluster.run("POST", "/kvorum/nodes/n1/restore-test", {"volume": backup["volid"]})


async def test_the_mode_stop_restarts_the_container(cluster: ThreeNodes) -> None:  # noqa: F811
    await create(cluster)
    await cluster.run("POST", f"{CT}/status/start")
    task = await cluster.run("POST", DUMP, {"vmid": 200, "mode": "stop", "compress": "lzo"})
    assert "stopping virtual guest" in task.log and "resuming" not in task.log  # it is off until the end
    assert cluster["n1"].service(GuestManager).running(200).status == "running"


async def test_a_direct_mount_is_backed_up_from_a_snapshot_and_runs_the_hook(cluster: ThreeNodes) -> None:  # noqa: F811
    await cluster.add_lvm()
    await cluster.call("PUT", "/storage/thin", {"content": "rootdir"})
    with started_by_0_6():
        await create(cluster, storage="thin", hostname="dns", start=1)
    root, hook = root_of(cluster, "n1"), cluster.root / "hook"
    (root / "before").touch()
    hook.write_text(f'#!/bin/sh\n[ $1 != post-restart ] || echo "$3 $VMTYPE $HOSTNAME" >{root}/after\n')
    hook.chmod(0o755)
    await cluster.run("POST", DUMP, {"vmid": 200, "script": str(hook), "compress": "0"})
    assert (root / "after").read_text() == "200 lxc dns\n"
    with tarfile.open(next(cluster.root.glob("**/vzdump-lxc-200-*.tar"))) as archive:
        assert {"./before", "./after"} & {*archive.getnames()} == {"./before"}
    assert not list(cluster.root.glob("lvm/**/*point-*"))


async def test_a_stopped_backup_leaves_nothing(cluster: ThreeNodes) -> None:  # noqa: F811
    await create(cluster)
    upid = await cluster.call("POST", DUMP, {"vmid": 200, "bwlimit": 1})
    await until(lambda: list(cluster.root.glob("**/*.tar.part")))
    assert leftovers(cluster.root)
    await cluster.call("DELETE", f"/nodes/n1/tasks/{upid}")
    assert not (await cluster.wait(upid)).succeeded
    await until(lambda: not leftovers(cluster.root) and "lock" not in cluster.store.read(CONFIG).text)
    await until(lambda: not list(cluster.root.glob("**/vzdump-lxc-*.tar*")))


async def test_a_backup_says_that_its_guest_is_elsewhere_or_has_stopped(cluster: ThreeNodes) -> None:  # noqa: F811
    await create(cluster, start=1)
    with pytest.raises(TaskFailed, match="node 'n1'"):
        await cluster.run("POST", "/nodes/n2/vzdump", {"vmid": 200})

    for number in range(16):
        (root_of(cluster, "n1") / f"file{number}").write_bytes(os.urandom(1 << 20))
    upid = await cluster.call("POST", DUMP, {"vmid": 200, "bwlimit": 2048})
    await until(lambda: list(cluster.root.glob("**/*.tar.part")))
    cluster["n1"].service(GuestManager).running(200).ended.set()
    assert "CT 200 stopped while its files were being read" in (await cluster.wait(upid)).log


async def test_a_job_backs_up_containers_and_reports_the_one_that_fails(cluster: ThreeNodes) -> None:  # noqa: F811
    await create(cluster, start=1)
    await create(cluster, 201, hostname="broken")
    next(cluster["n1"].paths.state.glob("vz/images/201/*.raw")).unlink()
    async with chat_services() as services:
        hook = {"name": "hook", "method": "post", "url": f"{services.url}/hook"}
        await cluster.call("POST", "/cluster/notifications/endpoints/webhook", hook)
        await cluster.call("POST", "/kvorum/cluster/notifications/targets/hook/problems")
        job = Section("vzdump", "nightly", {"all": "1", "schedule": "21:00"})
        await start_job(cluster["n1"].daemon.services, cluster["n1"].store, job)
        await until(lambda: any(each["fields"]["type"] == "vzdump" for each in services.hooked))
    (report,) = (each for each in services.hooked if each["fields"]["type"] == "vzdump")
    assert report["fields"]["job-id"] == "nightly" and "broken" in report["message"]
    assert [path.name[:15] for path in cluster.root.glob("**/vzdump-lxc-*.tar.zst")] == ["vzdump-lxc-200-"]


_DAEMON = """
import asyncio, sys
from pathlib import Path
from kvorum.storage.blocks import storage_daemon
from kvorum.guests.container import inside
from kvorum.guests.model.container_config import ContainerConfig
from kvorum.guests.container.volumes.views import Export, Views

async def main(root):
    config = ContainerConfig.parse(200, "rootfs: local:200/vm-200-disk-0.raw\\n")
    node = {"driver": "file", "filename": str(root / "dirty"), "read-only": True}
    with storage_daemon.listening(root / "nbd") as server:
        async with storage_daemon.serving(server, {"disk": node}):
            views = Views(root / "views", root / "views")
            async with views.mounted(config, {"rootfs": Export(root / "nbd", "disk")}) as view:
                print(await inside.used_bytes(view.tree), flush=True)
                await asyncio.sleep(600)

asyncio.run(main(Path(sys.argv[1])))
"""


async def test_a_view_replays_the_journal_and_ends_with_a_killed_daemon(tmp_path: Path) -> None:
    subprocess.run(["mke2fs", "-qt", "ext4", image := tmp_path / "dirty", "16M"], check=True)
    subprocess.run(["debugfs", "-wR", "feature needs_recovery", image], check=True, capture_output=True)
    before = image.read_bytes()
    daemon = await asyncio.create_subprocess_exec(
        sys.executable, "-c", _DAEMON, tmp_path, stdout=subprocess.PIPE
    )
    try:
        assert int(await daemon.stdout.readline()) and leftovers(tmp_path)
    finally:
        daemon.send_signal(signal.SIGKILL)
        await daemon.wait()
    await until(lambda: not leftovers(tmp_path))
    assert image.read_bytes() == before


async def blocks_restore(nodes: ThreeNodes, storage: str, name: str) -> None:
    await create(nodes, mp0="local:0.02,mp=/srv,backup=1")
    await nodes.run("POST", f"{CT}/status/start")
    for text in ("one", "two"):
        (root_of(nodes, "n1", key="mp0") / "data").write_text(text)
        task = await nodes.run(
            "POST", DUMP, {"vmid": 200, "storage": storage, "prune-backups": "keep-last=1"}
        )
    assert "backup is incremental" in task.log
    (volume,) = (each["volid"] for each in await backups(nodes, storage))
    assert name in volume and "mp=/srv" in await nodes.call(
        "GET", f"{DUMP}/extractconfig", {"volume": volume}
    )
    assert (await restored(nodes, volume) / "etc/first").read_text() == "1"
    assert (root_of(nodes, "n1", 201, "mp0") / "data").read_text() == "two"
    await nodes.run("POST", EXTRACT, {"archive": volume, "path": "/srv/data", "folder": f"{nodes.root}/out"})
    assert (nodes.root / "out/files/srv/data").read_text() == "two"
    await until(lambda: not leftovers(nodes.root))
    with pytest.raises(KvorumError, match="pct restore"):
        await nodes.call("POST", "/nodes/n1/qemu", {"vmid": 300, "archive": volume})
    of_vm = volume.replace("/ct/", "/vm/").replace("-lxc-", "-qemu-")
    with pytest.raises(KvorumError, match="qmrestore"):
        await nodes.call("POST", "/nodes/n1/lxc", {"vmid": 300, "ostemplate": of_vm, "restore": 1})


async def test_a_backup_server_gets_blocks(cluster: ThreeNodes, tmp_path: Path) -> None:  # noqa: F811
    with backup_server(tmp_path / "server") as server:
        await cluster.call("POST", "/storage", server.settings(username=USER, password=PASSWORD))
        await blocks_restore(cluster, "pbs", "backup/ct/200/")
        rows = await cluster.call("GET", "/kvorum/file-restore/list", {"archive": 200, "path": "/srv"})
        assert ("data", 3) in [(row["text"], row.get("size")) for row in rows]


@needs_restic
async def test_restic_gets_blocks(cluster: ThreeNodes, tmp_path: Path) -> None:  # noqa: F811
    create_repository(path := tmp_path / "repository")
    settings = {"storage": "vault", "type": "restic", "repository": str(path), "password": RESTIC_PASSWORD}
    await cluster.call("POST", "/storage", settings)
    await blocks_restore(cluster, "vault", "backup/vzdump-lxc-200-")


def test_a_test_container_has_nothing_that_reaches_the_node() -> None:
    text = (
        "rootfs: local:1\nmp0: /srv,mp=/a\nmp1: local:1,mp=/b,backup=1\nnet0: name=eth0,bridge=vmbr0\n"
        "dev0: /dev/kvm\nhookscript: local:snippets/a\nonboot: 1\nfeatures: mknod=1\nlxc.cap.drop:\n"
    )
    config = isolated(ContainerConfig.parse(200, text), "test")
    assert {*config.settings} == {"rootfs", "mp1", "hostname", "unprivileged", "features"}
    assert config.unprivileged and not config.raw and config.settings["features"] == "nesting=1"
