"""Containers come from Proxmox VE by a backup or with their subvolumes, on real ext4 volumes."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path

import pytest
from container_files import everything, make_tree, needs_root
from old_server import SYSTEM, run_script
from old_server import make_tree as make_server
from three_nodes import ThreeNodes
from way_back import after_hours

from kvorum.core.errors import KvorumError, PermissionDenied
from kvorum.guests.container.volumes import ContainerVolumes
from kvorum.guests.model.container_config import ContainerConfig
from kvorum.guests.model.registry import Registry

pytestmark = [
    needs_root,
    pytest.mark.skipif(not Path("/dev/loop-control").exists(), reason="needs loop devices"),
]
LXC, NAME = "/nodes/n1/lxc", "vzdump-lxc-7-2026_01_02-03_04_05.tar.zst"
SAVED = (
    "hostname: dns\nmp0: gone:subvol-7-disk-1,mp=/data,backup=1,size=64M\n"
    "mp1: gone:vm-7-disk-2,mp=/cache,size=64M\n"
    "net0: name=eth0,bridge=vmbr0,hwaddr=BC:24:11:00:00:01,ip=dhcp\nrootfs: gone:vm-7-disk-0,size=64M\n"
    "unprivileged: 1\n"
)
RESTORE = {"vmid": 100, "ostemplate": f"shared:backup/{NAME}", "restore": 1}


@pytest.fixture
async def cluster(three_nodes: ThreeNodes) -> ThreeNodes:
    text = three_nodes.store.read("storage.cfg").text
    await three_nodes.store.write("storage.cfg", text.replace("content images", "content rootdir,images"))
    return three_nodes


def back_up(cluster: ThreeNodes, config: str, files: dict[str, str]) -> Path:
    """Pack a backup as vzdump does: the saved texts first, then the root."""
    folder = cluster.root / f"source{len(list(cluster.root.glob('source*')))}"
    saved = make_tree(folder / "saved", {"etc/vzdump/pct.conf": config, "etc/vzdump/pct.fw": "[RULES]\n"})
    archive = make_tree(cluster.root / "shared/dump", {}) / NAME
    first = ["-C", saved, "./etc/vzdump/pct.conf", "./etc/vzdump/pct.fw"]
    subprocess.run(
        ["tar", "--zstd", "-cf", archive, *first, "-C", make_tree(folder / "root", files), "./"], check=True
    )
    return archive


def config(cluster: ThreeNodes, vmid: int = 100) -> ContainerConfig:
    return Registry(cluster["n1"].store).container_config(vmid)


async def files_of(cluster: ThreeNodes, vmid: int = 100) -> dict[str, dict[str, tuple[object, ...]]]:
    async with cluster["n1"].service(ContainerVolumes).tree(config(cluster, vmid), print) as tree:
        found = {key: everything(each.path) for key, each in tree.volumes.items()}
    return {key: {k: v for k, v in files.items() if k != "lost+found"} for key, files in found.items()}


async def test_a_backup_restores_and_overwrites_only_when_it_is_complete(cluster: ThreeNodes) -> None:
    bound = make_tree(cluster.root / "bound", {"mine": "mine"})
    text, before = f"{SAVED}mp2: {bound},mp=/media\nlxc.cap.drop: sys_time\n", everything(bound)
    back_up(cluster, text, {"etc/a": "1", "data/b": "2", "media/mine": "theirs"})
    listed = await cluster.call("GET", "/nodes/n1/storage/shared/content", {"content": "backup"})
    assert [(each["volid"], each["vmid"]) for each in listed] == [(RESTORE["ostemplate"], 7)]
    assert (
        await cluster.call("GET", "/nodes/n1/vzdump/extractconfig", {"volume": RESTORE["ostemplate"]}) == text
    )
    await cluster.run("POST", LXC, RESTORE | {"unique": 1, "bwlimit": 1000})
    first, files = config(cluster), await files_of(cluster)
    assert (
        files["rootfs"]["etc/a"][-1] == b"1" and files["mp0"]["b"][-1] == b"2" and list(files["mp1"]) == ["."]
    )
    assert not {"etc/vzdump", "media/mine"} & files["rootfs"].keys() and everything(bound) == before
    assert first.cards["net0"].mac not in ("", "BC:24:11:00:00:01") and first.raw[0].value == "sys_time"
    assert cluster.store.read("firewall/100.fw").text == "[RULES]\n"

    images, archive = cluster["n1"].images(), back_up(cluster, SAVED, {"etc/a": os.urandom(1 << 20).hex()})
    whole = archive.read_bytes()
    archive.write_bytes(whole[:-1000])
    for more, error in (
        ({}, "already exists"),
        ({"force": 1}, "can't be unpacked"),
        ({"vmid": 101}, "unpacked"),
    ):
        with pytest.raises(KvorumError, match=error):
            await cluster.run("POST", LXC, RESTORE | more)
    assert (
        config(cluster) == first
        and cluster["n1"].images() == images
        and list(cluster.store.guests()) == ["100"]
    )

    archive.write_bytes(whole)
    await cluster.run("POST", LXC, RESTORE | {"force": 1})
    await after_hours(cluster, 25, 100)
    assert config(cluster).mounts["mp1"] == first.mounts["mp1"] and len(cluster["n1"].images()) == 3
    assert len((await files_of(cluster))["rootfs"]["etc/a"][-1]) == 2 << 20


async def test_only_root_restores_what_reaches_the_node(cluster: ThreeNodes) -> None:
    await cluster.call("POST", "/access/users", {"userid": "anna@pve"})
    await cluster.call("PUT", "/access/acl", {"path": "/", "users": "anna@pve", "roles": "PVEAdmin"})
    for line in (
        "mp2: /srv,mp=/srv",
        "dev0: /dev/null",
        "lxc.cap.drop:",
        "lxc.apparmor.profile = unconfined",
    ):
        back_up(cluster, f"{SAVED}{line}\n", {})
        with pytest.raises(PermissionDenied):
            await cluster.run("POST", LXC, RESTORE, user="anna@pve")
    back_up(cluster, SAVED, {})
    await cluster.run("POST", LXC, RESTORE, user="anna@pve")
    await cluster.run("POST", LXC, RESTORE | {"force": 1, "rootfs": "local:0.0625"}, user="anna@pve")
    assert list(config(cluster).mounts) == ["rootfs"] and len(config(cluster).unused) == 1


async def test_subvolumes_are_copied_after_the_confirmation(cluster: ThreeNodes) -> None:
    nas = cluster.root / "nas"
    folders = {key: nas / f"images/200/subvol-200-disk-{n}.subvol" for n, key in enumerate(("rootfs", "mp0"))}
    make_tree(folders["rootfs"], {"etc/a": "1", "data/.keep": ""})
    os.setxattr(make_tree(folders["mp0"], {"b": "2"}) / "b", "user.note", b"kept")
    for path in (nas / "images/200").rglob("*"):
        os.chown(path, 100_033 if path.name == "b" else 100_000, 100_000)
    before = [*map(everything, folders.values())]
    store = {
        "storage.cfg": f"dir: nas\n\tpath {nas}\n\tcontent rootdir\n",
        "nodes/pve1/lxc/200.conf": "rootfs: nas:200/subvol-200-disk-0.subvol,size=0T\nunprivileged: 1\n"
        "mp0: nas:200/subvol-200-disk-1.subvol,mp=/data,backup=1,size=2G\n",
    }
    archive = run_script(make_server(cluster.root / "old", store, SYSTEM))[0]
    await cluster.run("POST", "/kvorum/move-in", {"archive": str(archive), "yes": 1})
    convert = "/kvorum/nodes/n1/lxc/200/convert"
    with pytest.raises(KvorumError, match="CT 200 is on hold"):
        await cluster.run("POST", convert)
    await cluster.run("POST", "/kvorum/move-in/confirm", {"yes": 1})
    assert f"rm -r {folders['mp0']}" in (await cluster.run("POST", convert)).log
    settings = config(cluster, 200).settings
    assert settings["rootfs"].endswith(",size=1G") and "backup=1,size=2G" in settings["mp0"]
    files = await files_of(cluster, 200)
    assert files["mp0"] == everything(folders["mp0"], 100_000)
    assert files["rootfs"]["etc/a"] == everything(folders["rootfs"], 100_000)["etc/a"]
    await cluster.run("DELETE", f"{LXC}/200")
    assert [*map(everything, folders.values())] == before
