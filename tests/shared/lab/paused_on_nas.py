"""Pauses writers and guests on real NFS and SMB servers. Runs on the client n1 of ``nas_machine.sh``.

    python paused_on_nas.py late-writes
    python paused_on_nas.py outage SECONDS

The node mounts the storages and names their ports itself, and HA's own ``Freezer`` pauses. The script prints
each step that has passed.
"""

from __future__ import annotations

import asyncio
import os
import subprocess
import sys
import time
from collections.abc import Callable, Collection
from pathlib import Path

import counting_guest
import guests_world
from memory_store import MemoryStore

from kvorum.core.cgroup import CGROUPS, Cgroup
from kvorum.core.systemd.descriptors import DescriptorStore
from kvorum.guests.container.volumes import ContainerVolumes, devices
from kvorum.guests.model.container_config import ContainerConfig
from kvorum.guests.model.registry import config_path
from kvorum.guests.vm.machine import starter
from kvorum.ha.daemons.freezer import Freezer, Onset, Pausable
from kvorum.ha.daemons.muting import Muting
from kvorum.ha.status.reports import Outage
from kvorum.server.ha_pausable import PausableGuests, ports
from kvorum.storage import mounts, opened
from kvorum.storage.kind import ignore_reservation
from kvorum.storage.kinds.network import directory
from kvorum.storage.passwords import paths_of

STORAGES = {
    "nfs3": ("nfs", "export /srv/nas/nfs3", "options vers=3"),
    "nfs40": ("nfs", "export /nfs40", "options vers=4.0"),
    "nfs41": ("nfs", "export /nfs41", "options vers=4.1,nconnect=2"),
    "nfs42": ("nfs", "export /nfs42"),
    "smb": ("cifs", "share vms", "username root"),
}
FORGETFUL = "nfs41"
"""The storage whose server drops the node's locks, as a server may when a lease has ended."""
UNFROZEN = 104
"""A VM on SMB that is only muted, so that its request is sure to fail. A frozen one's fails only at times."""
ON_SERVER = Path("/srv/nas")
GROUP = Cgroup(CGROUPS / "paused")
OLD, LATE, NEW = 1, 2, 3

SLOW_S = 300.0  # an emulated processor is slow
directory.CHECK_DEADLINE_S = directory.UNRESPONSIVE_TIMEOUT_S = starter.READY_DEADLINE_S = SLOW_S
starter.ATTACH_DEADLINE_S = opened.DEADLINE_S = SLOW_S
mounts.ANSWER_DEADLINE_S = mounts.MOUNT_DEADLINE_S = SLOW_S


def passed(step: str) -> None:
    print(step, flush=True)


async def until(condition: Callable[[], object]) -> None:
    async with asyncio.timeout(SLOW_S):
        while not condition():
            await asyncio.sleep(0.5)


def set_cable(state: str) -> None:
    subprocess.run(["nsenter", "--net", "--target", "1", "ip", "link", "set", "n1", state], check=True)


class Node(guests_world.Node):
    """n1 with all storages."""

    async def mount_all(self) -> None:
        text = ""
        for name, (type, *lines) in STORAGES.items():
            (ON_SERVER / name).mkdir(exist_ok=True)
            settings = (*lines, "server 198.18.90.1", "content images,rootdir")
            text += f"{type}: {name}\n" + "".join(f"\t{line}\n" for line in settings) + "\n"
        await self.store.write("storage.cfg", text)
        await self.store.write(paths_of("smb", "password")[0], "secret\n")
        for name in STORAGES:
            await self.storages.get(name).activate()
        self.freezer = Freezer(self.paths, Muting(DescriptorStore("", {})))

    async def pause(self, pids: Collection[int], muted: Collection[int]) -> None:
        GROUP.create()
        for pid in pids:
            (GROUP.path / "cgroup.procs").write_text(str(pid))
        guest = Pausable("vm:999", str(GROUP.path), ports=tuple(muted))
        self.freezer.pause([guest], Onset(0, 0, 0), lambda: True)
        await until(self.freezer.proves)


class Writers:
    """A qemu-io for each storage, with and without the page cache."""

    def __init__(self, name: str) -> None:
        self.processes: dict[Path, subprocess.Popen[str]] = {}
        for storage in STORAGES:
            for cache in ("none", "writeback"):
                file = Path(storage, f"{name}-{cache}")
                (ON_SERVER / file).write_bytes(bytes(4096))
                command = ["qemu-io", "-f", "raw", "-t", cache, f"{directory.MOUNTS}/{file}"]
                self.processes[ON_SERVER / file] = subprocess.Popen(
                    command, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, text=True, bufsize=1
                )

    def write(self, value: int) -> None:
        for process in self.processes.values():
            print(f"write -P {value} 0 4k", file=process.stdin)

    def on_server(self) -> set[int]:
        return {file.read_bytes()[0] for file in self.processes}

    async def pause_with_a_write_in_flight(self, node: Node, muted: Collection[int]) -> None:
        """Pull the cable under a write, pause, let another node's guest write, and plug the cable in."""
        self.write(OLD)
        await until(lambda: self.on_server() == {OLD})
        set_cable("down")
        self.write(LATE)
        await asyncio.sleep(5.0)  # nothing shows that a write waits
        await node.pause([process.pid for process in self.processes.values()], muted)
        for file in self.processes:
            with file.open("r+b") as image:
                image.write(bytes([NEW]) * 4096)
        set_cable("up")


async def late_writes(node: Node) -> None:
    Path("/proc/sys/fs/leases-enable").write_text("0")  # a delegation would hold up the other node's write
    writers = Writers("frozen")
    await writers.pause_with_a_write_in_flight(node, ())
    since = time.monotonic()
    await until(lambda: writers.on_server() == {LATE})
    needed_s = time.monotonic() - since
    node.freezer.resume([999])
    passed(f"without the mute, all {len(writers.processes)} frozen writes land, within {needed_s:.0f} s")

    writers = Writers("muted")
    muted = {port for name in STORAGES for port in node.storages.get(name).write_ports()}
    await writers.pause_with_a_write_in_flight(node, muted)
    await asyncio.sleep(held_s := 30 + 2 * needed_s)
    assert writers.on_server() == {NEW}
    passed(f"with the mute, none lands in {held_s:.0f} s")

    node.freezer.muting.set([], [])
    await until(lambda: writers.on_server() == {LATE})
    passed("all were only held back, and land when the mute ends")


def newest(storage: str, vmid: int) -> int:
    """Returns the highest number that a counting guest has written to the server."""
    with (ON_SERVER / storage / f"images/{vmid}/vm-{vmid}-disk-0.raw").open("rb", buffering=0) as disk:
        starts = (counting_guest.SLOT_BYTES * (slot + 1) for slot in range(counting_guest.SLOTS))
        return max(int.from_bytes(os.pread(disk.fileno(), 4, start), "little") for start in starts)


async def writes_on(storage: str, vmid: int) -> None:
    before = newest(storage, vmid)
    await until(lambda: newest(storage, vmid) > before + 2)


async def start_counting(node: Node, storage: str, vmid: int) -> None:
    image = ON_SERVER / storage / f"images/{vmid}/vm-{vmid}-disk-0.raw"
    image.parent.mkdir(parents=True)
    image.write_bytes(Path("/tmp/counting.raw").read_bytes())
    disk = f"virtio0: {storage}:{vmid}/{image.name},cache=directsync"
    await node.store.write(config_path("n1", vmid), f"memory: 32\nvga: none\nboot: order=virtio0\n{disk}\n")
    await node.manager.start(vmid)
    await writes_on(storage, vmid)
    await node.manager.suspend(vmid)  # so that the next one gets the processor


def write_into(volumes: ContainerVolumes, vmid: int) -> subprocess.Popen[bytes]:
    file = volumes.attachments()[vmid].folder / "rootfs/file"
    return subprocess.Popen(["dd", "status=none", "if=/dev/urandom", f"of={file}", "count=8", "conv=fsync"])


def drop_locks() -> None:
    for client in Path("/proc/fs/nfsd/clients").iterdir():
        if "minor version: 1" in (client / "info").read_text():
            (client / "ctl").write_text("expire\n")


async def outage(node: Node, volumes: ContainerVolumes, length_s: float) -> None:
    vms = [("nfs3", 100), (FORGETFUL, 101), ("nfs42", 102), ("smb", 103), ("smb", UNFROZEN)]
    containers = {"nfs3": 200, FORGETFUL: 201, "nfs42": 202}
    manager, muted = node.manager, set[int]()
    guests = PausableGuests(manager, volumes, node.paths)
    for storage, vmid in containers.items():
        volume = await volumes.create(vmid, storage, 16 << 20, ignore_reservation, "raw")
        config = ContainerConfig.parse(vmid, f"rootfs: {volume}\nunprivileged: 1\n")
        await volumes.attach(config, print)
        muted |= ports(config, node.storages)
    for storage, vmid in vms:
        await start_counting(node, storage, vmid)
        muted |= ports(manager.registry.config(vmid), node.storages)
    for _, vmid in vms:
        await manager.resume(vmid)
    pids = {vmid: manager.require_qemu(vmid).process.pid for _, vmid in vms}
    passed("the guests write")

    lost_at = int(time.time())
    set_cable("down")
    syncs = {storage: write_into(volumes, vmid) for storage, vmid in containers.items()}
    await asyncio.sleep(8.0)
    await node.pause([pid for vmid, pid in pids.items() if vmid != UNFROZEN], muted)
    await asyncio.sleep(length_s)
    drop_locks()
    set_cable("up")
    node.freezer.resume([999])
    ended, since = Outage(lost_at, int(time.time())), time.monotonic()

    async def recover(storage: str, vmid: int) -> None:
        """Do what HA's agent does, until the guest writes again."""
        writing, repairs = asyncio.create_task(writes_on(storage, vmid)), []
        while not (await asyncio.wait([writing], timeout=5.0))[0]:
            if done := await guests.repair(vmid, ended):
                repairs.append(done)
            if manager.running(vmid) is None:
                await manager.start(vmid)
        await writing
        vm = manager.require_qemu(vmid)
        assert (vm.process.pid != pids[vmid]) == (storage == FORGETFUL), (storage, repairs)
        assert repairs or vmid != UNFROZEN
        assert vm.passed_error is None and not await guests.repair(vmid, ended)
        dump = {"command-line": counting_guest.dump_command(1)}
        report = counting_guest.parse_dump(await vm.monitor.execute("human-monitor-command", dump))
        assert report is not None and not (report.damaged or report.errors), report
        passed(f"{storage}: the VM writes again after {time.monotonic() - since:.0f} s {repairs}")
        await manager.suspend(vmid)

    await asyncio.gather(*(recover(*each) for each in vms))
    await until(lambda: all(process.poll() is not None for process in syncs.values()))
    for storage, vmid in containers.items():
        again = write_into(volumes, vmid)
        failed = syncs[storage].returncode or await asyncio.to_thread(again.wait)
        errors = devices.error_count(volumes.attachments()[vmid].entries["rootfs"].device)
        assert bool(failed) == bool(errors) == (storage == FORGETFUL), (storage, failed, errors)
        passed(f"{storage}: the container's volume {'shows its errors' if errors else 'writes again'}")


async def main() -> None:
    facts = await guests_world.qemu_facts()
    node = Node("n1", Path("/run/n1"), MemoryStore("n1"), facts, guests_world.OwnUids)
    await node.mount_all()
    if sys.argv[1] == "late-writes":
        await late_writes(node)
    else:
        async with (volumes := node.services.get(ContainerVolumes)).running():
            await outage(node, volumes, float(sys.argv[2]))
            os._exit(0)  # the machine ends next


if __name__ == "__main__":
    asyncio.run(main())
