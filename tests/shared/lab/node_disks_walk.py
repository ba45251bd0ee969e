"""Runs inside the machine of test_node_disks.py, and calls the methods for disks there."""

from __future__ import annotations

import asyncio
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest import mock

from memory_store import MemoryStore
from permits import ANYTHING

from kvorum.api.declaration import Context, Identity, Services, Work
from kvorum.core.errors import KvorumError
from kvorum.core.paths import Paths
from kvorum.core.recovery import DaemonLog
from kvorum.node.disks.changes import Changes
from kvorum.node.disks.health import Health
from kvorum.node.disks.tools import DiskError, Tools
from kvorum.node.methods import disk_changes as make
from kvorum.node.methods import disk_removals as remove
from kvorum.node.methods import disks as read
from kvorum.storage import Storages

SYSTEMCTL = """#!/bin/sh
eval "$(grep -s '^Wh' "/etc/systemd/system/$2")"
case "$1 $Where" in
"start /mnt/pve/broken") exit 1 ;;
start*) mkdir -p $Where; mount $What $Where ;;
stop*) ! mountpoint -q $Where || umount $Where ;;
esac
"""
"""Stands in for systemd, which the machine does not run."""
store, services, tools = MemoryStore("n1"), Services(), Tools()
services.add(Storages, Storages(store, Paths.under(Path("/tmp/node")), []))
services.add(Changes, Changes(tools, Path("/tmp/node/changes")))
services.add(Health, Health(tools, Path("/tmp/node/sectors")))
context = Context(store, services, Identity("root@pam"), SimpleNamespace(allowed=lambda *_: True))


def sh(script: str) -> str:
    return subprocess.run(["sh", "-ec", script], check=True, text=True, stdout=subprocess.PIPE).stdout


async def call(method: Any, **values: object) -> Any:
    parameters = getattr(sys.modules[method.__module__], method.__annotations__["p"])
    result = await method(context, parameters(node="n1", **values))
    return await result.run(DaemonLog()) if isinstance(result, Work) else result


async def refused(text: str, method: Any, **values: object) -> None:
    try:
        await call(method, **values)
    except KvorumError as error:
        assert text in str(error), error
    else:
        raise AssertionError(f"{values} was not refused")


async def unused() -> dict[str, Any]:
    return {row.get("serial"): row for row in await call(read.disk_list, type="unused")}


async def directory(disk: str) -> None:
    Path("/usr/bin/systemctl").write_text(SYSTEMCTL)
    assert (await unused())["NVME1"]["health"] == "PASSED"
    await refused("is not the disk", make.wipe_disk, disk=disk, serial="other")
    await refused("systemctl failed", make.make_directory, name="broken", device=disk, filesystem="xfs")
    await call(
        make.make_directory, name="my-files", device=disk, serial="NVME1", filesystem="xfs", add_storage=True
    )
    assert [row["path"] for row in await call(read.directory_list)] == ["/mnt/pve/my-files"]
    assert services.get(Storages).config().get("my-files").options["is_mountpoint"] == "1"
    await refused("is in use", make.wipe_disk, disk=disk)
    await refused("storage 'my-files' uses", remove.remove_directory, name="my-files")
    await store.write("storage.cfg", "dir: local\n\tpath /tmp/vz\n")
    await call(remove.remove_directory, name="my-files")
    await refused("holds data (xfs)", make.make_group, name="vg", device=disk)
    await call(make.wipe_disk, disk=disk)


async def partitions(disk: str) -> None:
    await call(make.init_gpt, disk=disk)
    sh(f"echo , | sfdisk -q -X gpt {disk}; udevadm settle; mkswap -q {disk}p1; swapon {disk}p1")
    await refused("is in use", make.wipe_disk, disk=disk)
    sh(f"swapoff {disk}p1; udevadm settle")
    await refused("holds data", make.init_gpt, disk=disk)
    await store.write("nodes/n1/qemu-server/100.conf", f"scsi1: {disk}p1,backup=0\n")
    await refused("VM 100", make.wipe_disk, disk=disk)
    await store.write("nodes/n1/qemu-server/100.conf", "memory: 32\n")
    await call(make.wipe_disk, disk=disk)
    await call(make.init_gpt, disk=disk)


async def use_storage(name: str) -> None:
    kind = services.get(Storages).get(name)
    assert kind.entry.nodes == {"n1"} and await kind.free(await kind.allocate(100, 1 << 20), ANYTHING)
    await store.write("storage.cfg", "dir: local\n\tpath /tmp/vz\n")


async def lvm(disk: str) -> None:
    await call(make.make_thin_pool, name="thin", device=disk, add_storage=True)
    await use_storage("thin")
    (pool,), (group,) = await call(read.thin_pool_list), (await call(read.group_list))["children"]
    assert group["free"] >= pool["metadata_size"] == 64 << 20
    sh("lvcreate -q -V 8M -n data thin/thin")
    await refused("is in use", make.wipe_disk, disk=disk)
    await refused("still has volumes", remove.remove_thin_pool, name="thin", volume_group="thin")
    sh("lvremove -qy thin/data")
    await call(remove.remove_thin_pool, name="thin", volume_group="thin")
    await call(remove.remove_group, name="thin", cleanup_disks=True)


async def thick(disk: str) -> None:
    await call(make.make_group, name="thick", device=disk, add_storage=True)
    await use_storage("thick")
    await call(remove.remove_group, name="thick", cleanup_disks=True)


async def zfs(disk: str) -> None:
    sh("modprobe fuse; zfs-fuse </dev/null >/dev/null 2>&1; until zpool list; do sleep 1; done")
    other = (await unused())["VIRT1"]["devpath"]
    await call(make.make_pool, name="tank", raidlevel="mirror", devices=f"{disk},{other}", add_storage=True)
    (mirror,) = (await call(read.pool_details, name="tank"))["children"][0]["children"]
    await refused(disk, make.wipe_disk, disk=disk)
    assert await services.get(Health).pool_problems("n1") == []
    sh(f"zpool offline tank /dev/{mirror['children'][0]['name']}")
    assert [p.values["state"] for p in await services.get(Health).pool_problems("n1")] == ["DEGRADED"]
    await refused("storage 'tank' uses", remove.remove_pool, name="tank")
    await store.write("storage.cfg", "dir: local\n\tpath /tmp/vz\n")
    for make_data, text in (
        ("zfs snapshot tank@one", "still has 'tank@one'"),
        ("zfs destroy tank@one; touch /tank/.file", "still has files"),
        ("zfs unmount tank", "is not mounted"),
    ):
        sh(make_data)
        await refused(text, remove.remove_pool, name="tank")
    sh("zfs mount tank; rm /tank/.file")
    await call(remove.remove_pool, name="tank")
    await refused("does not exist", remove.remove_pool, name="tank")
    await call(make.wipe_disk, disk=disk)


async def cut(commands: int, method: Any, **values: object) -> None:
    """Call a method whose daemon dies after this many commands, and so undoes nothing."""
    changes = services.get(Changes)
    run = changes.run

    async def counted(*arguments: Any, **options: Any) -> None:
        nonlocal commands
        if (commands := commands - 1) >= 0:
            await run(*arguments, **options)
        if commands <= 0:
            raise DiskError("the daemon is dead")

    with mock.patch.object(changes, "run", counted):
        await refused("the daemon is dead", method, **values)


async def crashes(disk: str) -> None:
    """After each crash, the manual's remedy works: remove what is listed, wipe the disk, and try again."""
    directory = make.make_directory, {"device": disk, "filesystem": "xfs"}
    thin = make.make_thin_pool, {"device": disk}  # begins like ``make_group``
    pool = make.make_pool, {"devices": disk, "raidlevel": "single"}
    for (method, values), steps in ((directory, (2, 3, 4)), (thin, (2, 3)), (pool, (2,))):
        for commands in steps:
            await cut(commands, method, name="cut", **values)
            if await call(read.directory_list):
                await cut(2, remove.remove_directory, name="cut")
                await call(remove.remove_directory, name="cut")
            if "cut" in [row["lv"] for row in await call(read.thin_pool_list)]:
                await call(remove.remove_thin_pool, name="cut", volume_group="cut")
            if "cut" in [row["name"] for row in (await call(read.group_list))["children"]]:
                await call(remove.remove_group, name="cut")
            if await call(read.pool_list):
                await call(remove.remove_pool, name="cut")
            await cut(1, make.wipe_disk, disk=disk)
            await call(make.wipe_disk, disk=disk)
            assert "NVME1" in await unused()


async def main() -> None:
    for step in sys.argv[1:]:
        disk = (await unused())["NVME1"]["devpath"]
        await globals()[step](disk)
        print(step, flush=True)


asyncio.run(main())
