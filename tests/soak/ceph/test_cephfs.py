"""Tests ``cephfs`` storages and the status methods against a real Ceph."""

from __future__ import annotations

import asyncio
import os
import re
import subprocess
import tarfile
from pathlib import Path

import psutil
import pytest
from ceph_cluster import ceph_root, running_ceph
from lab_fixtures import kernel_image
from lab_tools.vm import Vm
from storage_api import World

from kvorum.core.errors import KvorumError
from kvorum.core.reconciler import until
from kvorum.storage.ceph_health import find_problems
from kvorum.storage.mounts import Mounts
from kvorum.storage.problems import fragility

pytestmark = pytest.mark.timeout(1800)
LIBRARIES = "usr/lib/x86_64-linux-gnu"


@pytest.fixture(scope="module")
def ceph():
    with running_ceph() as running:
        yield running


@pytest.fixture(scope="module")
def key(ceph):
    return ceph.new_file_system("files")


@pytest.fixture
def new(ceph, key, tmp_path):
    place = {"monhost": ceph.address, "username": "files", "fs-name": "files", "path": f"{tmp_path}/mnt"}
    return {"type": "cephfs", "storage": "files", "content": "iso,backup", "keyring": key, **place}


@pytest.fixture
def world(tmp_path, monkeypatch):
    """A node that really mounts, with Debian 13's ceph-fuse."""
    program, libraries = tmp_path / "ceph-fuse", ceph_root() / LIBRARIES
    loader = f"{libraries}/ld-linux-x86-64.so.2 --library-path {libraries}:{libraries}/ceph"
    program.write_text(f'#!/bin/sh\nexec {loader} {ceph_root()}/usr/bin/ceph-fuse "$@"\n')
    program.chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    yield World(tmp_path, Mounts(tmp_path / "notes", lambda storage: ""))
    kill_client(tmp_path)
    subprocess.run(["umount", "-cil", tmp_path / "mnt"], capture_output=True)


def kill_client(folder: Path) -> None:
    for process in psutil.process_iter(["cmdline"]):
        if {f"{folder}/mnt", "--id"} <= set(process.info["cmdline"] or ()):
            process.kill()


async def test_files_outlast_silent_monitors_and_a_dead_client(world, ceph, new, tmp_path):
    async def error() -> str:
        return (await world.storages.state(world.storages.get("files").entry, 30)).error

    async def volumes() -> list[str]:
        if await error():
            return []
        return [row.volid for row in await world.call("GET", "/nodes/n1/storage/files/content")]

    await world.call("POST", "/storage", new | {"fuse": "1"})
    assert (tmp_path / "mnt").is_mount()
    with (tmp_path / "mnt/template/iso/a.iso").open("wb", buffering=0) as file:
        file.write(b"data")
        os.fsync(file)
    assert await volumes() == ["files:iso/a.iso"]
    async with asyncio.timeout(300):
        with ceph.frozen("ceph-mon"):
            assert "does not answer" in await until(error, every_s=1)
            with pytest.raises(KvorumError, match="no Ceph monitor answers"):
                await world.call("GET", "/nodes/n1/ceph/status", {"kvorum-storage": "files"})
        assert await until(volumes, every_s=1) == ["files:iso/a.iso"]
        assert (tmp_path / "mnt/template/iso/a.iso").read_bytes() == b"data"
        ceph.command("fs set", fs_name="files", var="session_timeout", val="30")
        kill_client(tmp_path)
        assert await until(volumes, every_s=1) == ["files:iso/a.iso"]
    await world.call("DELETE", "/storage/files")
    await world.storages.release_mounts()
    assert not (tmp_path / "mnt").is_mount() and world.text("priv/ceph/files.secret") is None


@pytest.mark.parametrize(
    ("wrong", "advice"),
    [({"username": "admin"}, "'keyring'"), ({"fs-name": "no"}, "'fs-name'"), ({"subdir": "/no"}, "'subdir'")],
)
async def test_a_wrong_setting_is_named(world, new, wrong, advice):
    with pytest.raises(KvorumError, match=advice) as refusal:
        await world.call("POST", "/storage", new | {"fuse": "1"} | wrong)
    print(refusal.value)
    assert world.text("storage.cfg") is None and new["keyring"] not in str(refusal.value)


async def test_the_least_rights_show_the_health(world, ceph, key):
    [user] = ceph.command("auth get-or-create", entity="client.vms", caps=["mon", "profile rbd"])
    await world.store.write("priv/ceph/vms.keyring", user["key"])
    await world.store.write("priv/ceph/files.secret", key)
    entry = "{0}: {1}\n\tmonhost {2}\n\tusername {1}\n\n".format
    text = entry("rbd", "vms", ceph.address) + entry("cephfs", "files", ceph.address)
    await world.store.write("storage.cfg", text)
    ceph.command("osd set", key="noout")
    for storage in ("vms", "files"):
        status = await world.call("GET", "/nodes/n1/ceph/status", {"kvorum-storage": storage})
        assert "OSDMAP_FLAGS" in status["health"]["checks"] and status["osdmap"]["num_osds"] == 1
    [problem] = await find_problems(world.storages, "n1")
    assert "OSDMAP_FLAGS" in problem.message and await fragility(world.storages, "n1") == ""


async def test_the_kernel_mounts_with_both_protocols(world, ceph, new, tmp_path):
    root = ceph_root()
    loader = ("chroot", root, f"/{LIBRARIES}/ld-linux-x86-64.so.2", "--list", "/usr/sbin/mount.ceph")
    with tarfile.open(tmp_path / "client.tar", "w", dereference=True) as archive:
        for name in (loader[-1], *re.findall(r"=> (/\S+)", subprocess.check_output(loader, text=True))):
            archive.add(f"{root}{name}", Path(name).name)
    card = ("-netdev", "user,id=net", "-device", "virtio-net-pci,netdev=net,addr=0x10,romfile=")
    options = (*card, "-drive", f"file={archive.name},format=raw,if=virtio")
    await world.call("POST", "/storage", new | {"disable": "1", "path": "/mnt"})
    with await asyncio.to_thread(Vm, kernel_image(zfs=False), tmp_path, options=options, boot_s=900) as vm:
        # Ceph has a loopback address of the host.
        setup = f"""
            tar -C /opt -xf /dev/vdc; modprobe -a virtio_net ceph gcm cbc
            echo 1 > /proc/sys/net/ipv4/conf/all/route_localnet; ip address flush dev lo
            ip link set eth0 up; ip address add 10.0.2.15/24 dev eth0
            ip route add {ceph.address} via 10.0.2.2"""
        await asyncio.to_thread(vm.shell, setup, timeout_s=600)
        for monhost in (ceph.address, f"{ceph.address}:6789"):
            await world.call("PUT", "/storage/files", {"monhost": monhost, "disable": "0"})
            mount = world.storages.get("files").mount.invocation()
            command = ("env", "LD_LIBRARY_PATH=/opt", "PATH=/opt:/usr/sbin:/usr/bin", *mount.command)
            await asyncio.to_thread(vm.run, *command, input=mount.stdin)
            use = "echo a >> /mnt/kernel; cat /mnt/kernel; grep ' /mnt ceph ' /proc/mounts; umount /mnt"
            print(output := await asyncio.to_thread(vm.shell, use))
        assert output.startswith("a\na\n") and "nosuid,nodev" in output
