"""Runs guests on real LVM with the cluster in one process. Runs inside a virtual machine with its own kernel.

Each node has a thin pool in a volume group of its own. The nodes share one kernel, so the thick group is not
marked as shared. The arguments name the checks, which share one cluster. ``failover`` must be the last.
"""

from __future__ import annotations

import asyncio
import subprocess
import sys
import tempfile
import time
from dataclasses import replace
from functools import partial
from pathlib import Path
from urllib.parse import quote

import three_nodes
from three_nodes import ThreeNodes, running_cluster, until

from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.operations.migration import arrival, preparation, transfer
from kvorum.guests.operations.volumes import unfinished
from kvorum.storage import Storages, space, stray_ids
from kvorum.storage import service as storage_service
from kvorum.storage import storages as storages_module
from kvorum.storage.kinds.lvm import group as lvm_group
from kvorum.storage.kinds.lvm.thin import LvmThinStorage

NAME = sys.argv[1]
SIZE = 1 / 1024
"""1 MiB, in GiB. LVM rounds that up."""


def say(*words):
    """Also writes to the file ``console`` in the test's folder, where it can be read while the test runs."""
    with Path("/dev/console").open("w") as console:
        for file in (console, sys.stdout):
            print(f"{time.monotonic():.0f} s:", *words, file=file, flush=True)


async def telling(run, verb, path, *arguments):
    say(verb, path)
    try:
        task = await run(verb, path, *arguments)
    except Exception as error:
        say(repr(error))
        raise
    say(task.log)
    return task


def sh(script):
    subprocess.run(["sh", "-euc", script], check=True)


def open_own_pool(cls, entry, resources):
    return cls(
        replace(entry, options={**entry.options, "vgname": f"{NAME}-{resources.leases.node}"}), resources
    )


async def read(cluster, vmid):
    storages = cluster[cluster.node_of(vmid)].service(Storages)
    async with storages.volumes.open(cluster.config(vmid).disks["scsi0"].volume, "a test") as disk:
        with disk.path.open("rb") as file:
            return file.read(1 << 20)[64 << 10]


async def content(cluster, storage, **filters):
    return [
        row["volid"] for row in await cluster.call("GET", f"/nodes/n1/storage/{storage}/content", filters)
    ]


async def clear(cluster):
    for guest in await cluster.call("GET", "/cluster/resources", {"type": "vm"}):
        if cluster[cluster.node_of(guest["vmid"])].service(GuestManager).running(guest["vmid"]):  # or paused
            await cluster.run("POST", f"{cluster.vm(guest['vmid'])}/status/stop")
        await cluster.run("DELETE", cluster.vm(guest["vmid"]))
    for backup in await content(cluster, "local", content="backup"):
        await cluster.run("DELETE", f"/nodes/n1/storage/local/content/{quote(backup, safe='')}")


async def operations(cluster: ThreeNodes):
    await cluster.create(100, scsi0=f"thin:{SIZE}", ide2="thin:cloudinit", start=1)
    vm = cluster.vm(100)
    await cluster.write(100, 7)
    await cluster.run("PUT", f"{vm}/resize", {"disk": "scsi0", "size": "5M"})
    await cluster.run("POST", "/nodes/n1/vzdump", {"vmid": 100, "storage": "local"})
    [backup] = await cluster.call("GET", "/nodes/n1/storage/local/content", {"content": "backup"})
    await cluster.run("POST", "/nodes/n1/qemu", {"vmid": 101, "archive": backup["volid"]})
    assert await read(cluster, 101) == 7
    await cluster.run("POST", f"{cluster.vm(101)}/template")
    await cluster.run("POST", f"{cluster.vm(101)}/clone", {"newid": 102})
    assert await read(cluster, 102) == 7


async def memory(cluster: ThreeNodes):
    await cluster.create(100, scsi0=f"thin:{SIZE}", start=1)
    vm = cluster.vm(100)
    await cluster.write(100, 7)
    await cluster.run("POST", f"{vm}/snapshot", {"snapname": "one", "vmstate": 1})
    await cluster.write(100, 8)
    await cluster.run("POST", f"{vm}/snapshot/one/rollback")
    assert (await cluster.call("GET", f"{vm}/status/current"))["qmpstatus"] == "running"
    assert await read(cluster, 100) == 7
    await cluster.run("DELETE", f"{vm}/snapshot/one")
    for storage in ("thin", "thick"):
        await cluster.run("POST", f"{vm}/status/suspend", {"todisk": 1, "statestorage": storage})
        await cluster.run("POST", f"{vm}/status/start")
        assert (await cluster.call("GET", f"{vm}/status/current"))["qmpstatus"] == "running"
        assert not [row for row in await content(cluster, storage) if "state" in row]


async def firmware(cluster: ThreeNodes):
    """LVM rounds up the disks of UEFI and of the TPM, which have fixed sizes."""
    disks = {"efidisk0": "thin:1,efitype=4m", "tpmstate0": "thin:1,version=v2.0"}
    await cluster.create(100, bios="ovmf", memory=64, freeze=1, start=1, **disks)
    vm = cluster.vm(100)
    await cluster.run("POST", "/nodes/n1/vzdump", {"vmid": 100, "storage": "local"})
    await cluster.run("POST", f"{vm}/move_disk", {"disk": "efidisk0", "storage": "thick", "delete": 1})
    await cluster.run("POST", f"{vm}/status/stop")
    [backup] = await content(cluster, "local", content="backup")
    await cluster.run("POST", "/nodes/n1/qemu", {"vmid": 101, "archive": backup, "storage": "thick"})
    for vmid in (100, 101):
        await cluster.run("POST", f"{cluster.vm(vmid)}/status/start")


async def adoption(cluster: ThreeNodes):
    """The volumes and the configuration are those of a linked clone with a snapshot, after a reboot."""
    sh(f"""g={NAME}-n1
        fill() {{ qemu-io -f raw -c "write -P $2 64k 64k" /dev/$g/$1; }}
        lvcreate -V 4M -n base-900-disk-0 --thinpool $g/data; fill base-900-disk-0 5
        lvchange -an -pr -ky $g/base-900-disk-0
        lvcreate -s -prw -kn -n vm-100-disk-0 $g/base-900-disk-0
        lvcreate -s -pr -n snap_vm-100-disk-0_clean $g/vm-100-disk-0; fill vm-100-disk-0 6
        vgchange -an $g""")
    settings = "memory: 32\nscsi0: thin:vm-100-disk-0,size=4M\nscsihw: virtio-scsi-pci\nvga: none\n"
    text = f"{settings}parent: clean\n\n[clean]\n{settings}snaptime: 1700000000\n"
    await cluster.store.write("nodes/n1/qemu-server/100.conf", text)
    await cluster.run("POST", f"{cluster.vm(100)}/status/start")
    assert await read(cluster, 100) == 6
    await cluster.run("POST", f"{cluster.vm(100)}/snapshot/clean/rollback")
    assert await read(cluster, 100) == 5
    await cluster.run("DELETE", cluster.vm(100))
    assert await content(cluster, "thin") == ["thin:base-900-disk-0"]
    sh(f"lvremove -f {NAME}-n1/base-900-disk-0")


async def moves(cluster: ThreeNodes):
    await cluster.create(100, scsi0=f"thick:{SIZE}", start=1)
    await cluster.write(100, 7)
    await cluster.run("PUT", f"{cluster.vm(100)}/resize", {"disk": "scsi0", "size": "5M"})
    await cluster.run(
        "POST", f"{cluster.vm(100)}/move_disk", {"disk": "scsi0", "storage": "thin", "delete": 1}
    )
    migration = {"target": "n2", "online": 1, "with-local-disks": 1}
    await cluster.run("POST", f"{cluster.vm(100)}/migrate", migration)
    assert await read(cluster, 100) == 7
    for storage in ("thin", "thick"):
        assert not await cluster.call("GET", f"/nodes/n1/storage/{storage}/content")


async def thinness(cluster: ThreeNodes):
    """A disk of 128 MiB with little data is copied while its VM runs, to pools of 100 MiB."""

    async def used(node):
        return (await asyncio.to_thread(cluster[node].service(Storages).get("thin").status_blocking)).used

    await cluster.create(100, scsi0=f"local:{128 * SIZE}", freeze=1, start=1)
    await cluster.write(100, 7)
    vm = cluster.vm(100)
    await cluster.run("POST", f"{vm}/move_disk", {"disk": "scsi0", "storage": "thin", "delete": 1})
    await cluster.run("POST", f"{vm}/clone", {"newid": 101})
    await cluster.write(100, 8)
    say("n1 uses", on_source := await used("n1"))
    await cluster.run("POST", f"{vm}/migrate", {"target": "n2", "online": 1, "with-local-disks": 1})
    await cluster.run("POST", f"{cluster.vm(101)}/migrate", {"target": "n2"})
    say("n2 uses", on_target := await used("n2"))
    assert 0 < on_source < 1 << 20 and 0 < on_target < 1 << 20
    assert (await read(cluster, 100), await read(cluster, 101)) == (8, 7)

    volume = cluster.config(101).disks["scsi0"].volume
    async with cluster["n2"].service(Storages).volumes.open(volume, "a test") as disk:
        sh(f"qemu-io -f raw -t none -c 'write -P 9 1M 56M' {disk.path}")
    try:
        await cluster.run("POST", f"{cluster.vm(101)}/clone", {"newid": 102})
    except three_nodes.TaskFailed as error:
        assert "MiB are needed" in str(error), error
    else:
        raise AssertionError("the clone has filled the pool")


async def failover(cluster: ThreeNodes):
    await cluster.create(100, scsi0=f"thin:{64 * SIZE},discard=on")
    await cluster.replicate(100, "n2")
    await cluster.manage(100)
    await cluster.run_replication(100)
    monitor = cluster["n1"].service(GuestManager).require_running(100).monitor
    await monitor.execute("human-monitor-command", {"command-line": 'qemu-io -d scsi0 "discard 0 64M"'})
    await cluster.write(100, 7)
    await cluster.run_replication(100)
    used = (await asyncio.to_thread(cluster["n2"].service(Storages).get("thin").status_blocking)).used
    assert 0 < used < 4 << 20, f"the replica takes {used} bytes"
    await cluster["n1"].kill()
    await until(lambda: cluster.runs_on(100) == "n2")
    assert await read(cluster, 100) == 7


def allow_for_emulation():
    """Three nodes share one emulated processor. At their usual pace, their periodic work takes all of it."""
    three_nodes.DEADLINE_S = lvm_group.DEADLINE_S = 600.0
    storages_module.CONTENT_DEADLINE_S = preparation.CONTENT_DEADLINE_S = 120.0
    arrival.ARRIVE_S = transfer.STALL_S = unfinished.FREE_DEADLINE_S = 120.0
    if "failover" not in sys.argv:  # HA needs the nodes' reports on their storages
        storage_service.TICK_S = stray_ids.INTERVAL_S = 600.0
    space.MIN_WATCH_S = 30.0


async def main():
    allow_for_emulation()
    is_small = NAME == "thinness"
    LvmThinStorage.open = classmethod(open_own_pool)
    nodes = three_nodes.NAMES[: 2 if is_small else 3]
    for node in nodes:
        group = f"{NAME}-{node}"
        sh(f"truncate -s 1G /tmp/{group}; vgcreate {group} $(losetup --find --show /tmp/{group})")
        sh(f"lvcreate -y --type thin-pool -L {100 if is_small else 600}M -n data {group}")
    async with running_cluster(Path(tempfile.mkdtemp(dir="/var/tmp"))) as cluster:
        cluster.run = partial(telling, cluster.run)
        if "failover" not in sys.argv:
            await asyncio.gather(*(node.stop_ha() for node in cluster.nodes.values()))
        thin = {"type": "lvmthin", "storage": "thin", "vgname": "own", "thinpool": "data"}
        await cluster.call("POST", "/storage", {**thin, "nodes": ",".join(nodes)})
        if not is_small:
            thick = {"type": "lvm", "storage": "thick", "vgname": f"{NAME}-n1", "nodes": "n1"}
            await cluster.call("POST", "/storage", thick)
        assert await cluster.call("GET", "/nodes/n1/scan/lvmthin", {"vg": f"{NAME}-n1"}) == [{"lv": "data"}]
        assert f"{NAME}-n1" in {row["vg"] for row in await cluster.call("GET", "/nodes/n1/scan/lvm")}
        for check in sys.argv[1:]:
            await clear(cluster)
            await globals()[check](cluster)
            say(check)
    print("done")


asyncio.run(main())
