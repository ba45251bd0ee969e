"""Tests a cluster whose files all lie on a disk with sectors of 4 KiB."""

import subprocess

import pytest
from sync_world import running_world


@pytest.fixture
def folder(tmp_path_factory):
    image, mounted = tmp_path_factory.mktemp("d") / "disk", tmp_path_factory.mktemp("c")
    subprocess.run(["mkfs.ext4", "-q", "-b", "4096", image, "40G"], check=True)
    attach = ["losetup", "--find", "--show", "--sector-size", "4096", image]
    device = subprocess.check_output(attach, text=True).strip()
    try:
        subprocess.run(["mount", device, mounted], check=True)
    finally:
        subprocess.run(["losetup", "--detach", device], check=True)  # takes effect at the unmount
    (mounted / "c").mkdir()
    yield mounted / "c"
    subprocess.run(["umount", "--lazy", mounted], check=True)


@pytest.mark.timeout(900)
async def test_disks_of_odd_sizes_grow_and_are_replicated_backed_up_and_migrated(folder, monkeypatch):
    async with running_world(folder, monkeypatch) as world:
        cluster, odd = world.cluster, "local:0.001,format="
        await world.start(scsi2="local:0.0078125,format=raw", scsi3=f"{odd}raw", scsi4=f"{odd}qcow2")
        await cluster.replicate(100, "n3", 1)
        for key in ("scsi2", "scsi3"):
            await world.operate("PUT", "resize", disk=key, size="+0.001G")
        await world.operate("POST", "move_disk", disk="scsi4", storage="local", format="raw", delete=1)
        await cluster.run("POST", "/nodes/n1/vzdump", {"vmid": 100, "storage": "shared"})
        await cluster.run_replication(100, 1)
        session = await world.in_sync()
        await world.assert_equal_disks()
        await world.operate("POST", "migrate", target="n3", online=1, **{"with-local-disks": 1})
        await world.in_sync(after=session)
        await world.assert_equal_disks()
        (backup,) = await cluster.call("GET", "/nodes/n1/storage/shared/content", {"content": "backup"})
        await cluster.run("POST", "/nodes/n1/qemu", {"vmid": 101, "archive": backup["volid"]})
        await cluster.run("POST", "/nodes/n1/qemu/101/status/start")
