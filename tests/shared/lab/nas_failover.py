"""Fails guests over between three real clients of a NAS. Runs inside a test machine (``nas_machine.sh``).

    python nas_failover.py nfs3|nfs4|smb

The nodes share one store in this process, and run real QEMUs with a uid for each guest. Each node mounts the
storage as its own client, under its own path. A node dies when its cable is pulled, so the server keeps its
locks. The script prints each step that has passed.
"""

from __future__ import annotations

import asyncio
import os
import signal
import subprocess
import sys
from collections.abc import Awaitable, Mapping, Sequence
from pathlib import Path
from typing import Any

import guests_world
import msgspec
from memory_store import MemoryStore
from permits import ANYTHING

import kvorum
from kvorum.core import features
from kvorum.core.errors import KvorumError
from kvorum.core.ids import VolumeId
from kvorum.guests.lifecycle.recalls import Recalls
from kvorum.guests.model.config.changes import ConfigChange
from kvorum.guests.model.fit import Verdict
from kvorum.guests.model.registry import config_path
from kvorum.guests.model.status import statistics
from kvorum.guests.operations.clone.plan import CloneOptions
from kvorum.guests.operations.disk_move.move import Mover
from kvorum.guests.operations.disk_move.options import DiskMoveOptions
from kvorum.guests.operations.migration.copies import Copies
from kvorum.guests.operations.migration.departure import until_gone
from kvorum.guests.operations.migration.options import MigrationOptions
from kvorum.guests.operations.migration.source import Migration, Services
from kvorum.guests.operations.vm.change import Changes
from kvorum.guests.vm.machine import starter
from kvorum.ha.daemons import takeover
from kvorum.ha.manager.round import Lock, Takeover
from kvorum.storage import Storages, mounts, opened
from kvorum.storage.host import programs
from kvorum.storage.images import image_locks
from kvorum.storage.images.inspection import inspect
from kvorum.storage.kinds.network import directory
from kvorum.storage.roles.disks import GuestDisks
from kvorum.storage.roles.snapshots import Snapshots
from kvorum.store import File, Member, Membership, Rename

PROTOCOL = sys.argv[1]
IS_SMB = PROTOCOL == "smb"
STORAGE = {
    "nfs3": "nfs: nas\n\texport /srv/nas/nfs3\n\toptions vers=3\n",
    "nfs4": "nfs: nas\n\texport /nfs4\n\toptions vers=4.2\n",
    "smb": "cifs: nas\n\tshare vms\n\tusername root\n",
}[PROTOCOL] + "\tserver 198.18.90.1\n\tcontent images\n"
ON_SERVER = Path("/srv/nas", PROTOCOL, "images")
NAMES = ("n1", "n2", "n3")
ROOT = "root@pam"
MIB = 1 << 20
LOG = guests_world.Lines()

SLOW_S = 300.0  # an emulated processor is slow
directory.CHECK_DEADLINE_S = directory.UNRESPONSIVE_TIMEOUT_S = starter.READY_DEADLINE_S = SLOW_S
starter.ATTACH_DEADLINE_S = opened.DEADLINE_S = SLOW_S
mounts.ANSWER_DEADLINE_S = mounts.MOUNT_DEADLINE_S = SLOW_S


class Client(guests_world.Node):
    """A node that mounts the storage through its own network."""

    def __init__(self, name: str, shared: MemoryStore, facts: Any) -> None:
        super().__init__(name, Path("/run/nodes", name), shared, facts, guests_world.OwnUids)
        self.name, self.root = name, Path("/mnt", name, "nas")
        self._read = self.store.read
        self.store.read = self._with_own_path  # type: ignore[method-assign]
        own_mounts = mounts.Mounts(self.paths.run / "mounts", lambda storage: "secret", run=self._run)
        claimants = self.storages.volumes._claimants
        Storages.__init__(self.storages, self.store, self.paths, claimants, own_mounts)
        self.changes = Changes(self.manager, self.storages, self.unfinished)

    def _with_own_path(self, path: str) -> File | None:
        file = self._read(path)
        if file is not None and path == "storage.cfg":
            return msgspec.structs.replace(file, data=file.data + f"\tpath {self.root}\n".encode())
        return file

    def _run(
        self, command: Sequence[str], deadline_s: float, stdin: str = "",
        environment: Mapping[str, str] | None = None,
    ) -> str:  # fmt: skip
        if command[0] == "stat":  # the probe before each operation: a process is costly under emulation
            space = os.statvfs(command[-1])
            return f"{space.f_frsize} {space.f_blocks} {space.f_bfree} {space.f_bavail}"
        pid = Path("/tmp/clients", self.name).read_text().strip()
        enter = ("nsenter", "--net", "--uts", "--mount", "--target", pid)
        return programs.run((*enter, *command), deadline_s, stdin, environment)

    async def publish(self) -> None:
        record = features.own_advertised(kvorum.__version__)
        await self.store.publish(features.NODE_RECORD_KEY, msgspec.msgpack.encode(record._asdict()))
        await self.store.write(features.version_file_path(self.name), features.render_version_file(record))
        guests = statistics.encode_records(self.manager.records())
        await self.store.publish(statistics.KEY, guests)

    async def start(self, vmid: int) -> None:
        await self.manager.start(vmid, paused=True, log_line=LOG.line)
        await self.publish()

    async def stop(self, vmid: int) -> None:
        await self.manager.stop(vmid)
        await self.publish()

    async def write(self, vmid: int, value: int) -> None:
        """Write to the first sector of the guest's two disks, and check the server."""
        monitor = self.manager.require_qemu(vmid).monitor
        for key in ("scsi0", "scsi1"):
            for command in (f"write -P {value} 0 4k", "flush"):
                line = f'qemu-io -d {key} "{command}"'
                await monitor.execute("human-monitor-command", {"command-line": line})
            file = ON_SERVER / self.volume(vmid, key).name
            # Without locks, because the server's own kernel sees those of its NFS clients.
            image = f"driver={file.suffix[1:]},file.filename={file},file.locking=off"
            read = f"read -q -P {value} 0 4k"
            subprocess.run(["qemu-io", "-r", "--image-opts", image, "-c", read], check=True)

    async def backed_up_byte(self, vmid: int) -> int:
        async with self.points.take(vmid, "backup", LOG) as point:
            with await asyncio.to_thread(point.disks["scsi1"].open) as disk:
                return (await asyncio.to_thread(disk.read, 0, 512))[0]

    def volume(self, vmid: int, key: str) -> VolumeId:
        volume = self.manager.registry.config(vmid).disks[key].volume
        assert volume is not None
        return volume


class Cluster:
    def __init__(self, facts: Any) -> None:
        self.store, self._dead = MemoryStore("n1"), set[str]()
        self._set_membership()
        self.nodes = {name: Client(name, self.store, facts) for name in NAMES}

    def _set_membership(self) -> None:
        members = tuple(
            Member(name=name, nodeid=number, address="127.0.0.1", online=name not in self._dead)
            for number, name in enumerate(NAMES, 1)
        )
        self.store.set_membership(Membership(cluster="c", members=members, quorate=True, version=1))

    async def kill(self, node: Client) -> None:
        """Pull a node's cable and freeze its guests. Had they ended, they would try to unlock for ever."""
        subprocess.run(["ip", "link", "set", node.name, "down"], check=True)
        pids = [pid for each in node.manager.all_qemus() for pid in (each.record.pid, each.record.tpm_pid)]
        await node.manager.detach()
        for pid in filter(None, pids):
            os.kill(pid, signal.SIGSTOP)
        self._dead.add(node.name)
        self._set_membership()

    async def take_over(self, vmid: int, source: Client, target: Client) -> None:
        """Write what the HA manager writes after it has fenced ``source``."""
        file = self.store.read(config_path(source.name, vmid))
        assert file is not None
        decision = Takeover(f"vm:{vmid}", source.name, target.name, Lock.NONE)
        verdict = Verdict(source.manager.registry.config(vmid))
        await self.store.transact([*takeover.operations(file, decision, verdict), takeover.permit(decision)])

    async def move_by_hand(self, vmid: int, source: Client, target: Client) -> None:
        await self.store.transact([Rename(config_path(source.name, vmid), config_path(target.name, vmid))])

    async def migrate(self, vmid: int, source: Client, target: Client) -> None:
        peers = guests_world.DirectPeers(self.nodes)
        copies = source.services.get(Copies)
        services = Services(source.manager, source.storages, peers, source.unfinished, copies)
        await Migration(services, MigrationOptions(vmid=vmid, target=target.name, online=True), LOG).run()
        await until_gone(source.manager, vmid)
        await source.publish()
        await target.publish()

    async def create(self, node: Client, vmid: int, **settings: str) -> None:
        await self.store.write(
            config_path(node.name, vmid), "memory: 32\nvga: none\nscsihw: virtio-scsi-pci\n"
        )
        await node.changes.make(vmid, ConfigChange(settings), who=ROOT)


async def refused(work: Awaitable[object], *parts: str) -> None:
    try:
        await work
    except KvorumError as error:
        assert all(part in str(error) for part in parts), str(error)
    else:
        raise AssertionError(f"nothing was refused with {parts}")


def passed(step: str) -> None:
    print(step, flush=True)


async def second_writers_are_refused(cluster: Cluster, other: Client) -> None:
    """Check that ``other`` can neither start a second guest on a disk of VM 100, nor change that disk."""
    owner = next(node for node in cluster.nodes.values() if node.manager.running(100))
    volume, path = owner.volume(100, "scsi1"), config_path(other.name, 200)
    await cluster.store.write(path, f"memory: 32\nvga: none\nscsi0: {volume}\n")
    holder = f"VM 100 uses it on node '{owner.name}'"
    await refused(other.start(200), "is locked", holder)
    await refused(other.manager.break_disk_locks(200, LOG.line), "can't be broken", holder)
    await refused(Snapshots.of(other.storages.of(volume)).snapshot(volume, "foreign"), "lock")
    await other.manager.registry.remove(200, ROOT)


async def before_the_failure(cluster: Cluster, n1: Client, n2: Client) -> None:
    disks = {"scsi0": "nas:0.004,format=qcow2", "scsi1": "nas:0.004,format=qcow2,cache=writeback"}
    tpm = {} if IS_SMB else {"tpmstate0": "nas:1,version=v2.0"}
    await cluster.create(n1, 100, **disks, **tpm, bios="ovmf", efidisk0="nas:1", ide2="nas:cloudinit")
    await cluster.create(n1, 101, **disks)
    await cluster.create(n1, 102, **disks | {"scsi0": "nas:0.004,format=raw"})  # raw has no snapshots
    for vmid in (100, 101, 102):
        await n1.start(vmid)
    await n1.write(101, 7)

    volume = n1.volume(100, "scsi1")
    assert str(volume) in [
        each.volid for each in await asyncio.to_thread(n2.storages.get("nas").list_blocking)
    ]
    await inspect(n2.storages.of(volume).path(volume), "qcow2")
    (n2.root / "images" / n1.volume(100, "scsi0").name).read_bytes()
    await n1.write(100, 1)
    await n1.snapshots.take(100, "first", who=ROOT, log=LOG)  # this writes the header of the qcow2 disk
    await n1.snapshots.delete(
        100, "first", ANYTHING, who=ROOT, log=LOG
    )  # later, this would wait for n1's NFS 4 lease
    passed("another node reads, and the guest still writes")

    await second_writers_are_refused(cluster, n2)
    passed("a second writer is refused")

    await Recalls(n2.store, n2.storages).recall_due()
    await asyncio.to_thread(n1.storages.get("nas").list_blocking)  # must not fetch new delegations


async def the_failover(cluster: Cluster, n1: Client, n2: Client) -> None:
    await cluster.kill(n1)
    await cluster.take_over(100, n1, n2)
    await n2.start(100)
    assert "was still locked by the fenced node 'n1'" in LOG.text
    await n2.write(100, 2)
    passed("the guest starts after fencing")


async def a_stopped_guest_is_recovered(cluster: Cluster, n1: Client, n2: Client) -> None:
    await cluster.take_over(101, n1, n2)
    await n2.manager.stale_locks.settle()
    assert await n2.backed_up_byte(101) == 7
    await n2.snapshots.take(101, "stopped", who=ROOT, log=LOG)
    await n2.changes.grow(101, "scsi1", "+1M", who=ROOT)
    await n2.clones.make(CloneOptions(vmid=101, newid=111), who=ROOT, log=LOG)
    await n2.snapshots.roll_back(101, "stopped", ANYTHING, who=ROOT, log=LOG)
    await n2.snapshots.delete(101, "stopped", ANYTHING, who=ROOT, log=LOG)
    if not IS_SMB:
        await refused(n2.templates.make(101, who=ROOT, log=LOG), "another node still has a lock")
    await n2.start(101)
    await n2.write(101, 8)
    await n2.stop(101)
    passed("a guest that was recovered as stopped is backed up, changed and started")


async def a_guest_is_moved_by_hand(cluster: Cluster, n1: Client, n2: Client) -> None:
    await cluster.move_by_hand(102, n1, n2)
    await refused(n2.start(102), "probably by node 'n1', which is offline", "qm start 102 --break-locks 1")
    await n2.manager.break_disk_locks(102, LOG.line)
    await n2.start(102)
    await n2.write(102, 9)
    await n2.stop(102)
    passed("a guest that was moved by hand starts only with a confirmation")


async def the_guest_is_protected_again(cluster: Cluster, n2: Client, n3: Client) -> None:
    await n2.manager.detach()  # the daemon restarts, and the lock must outlast it
    assert await is_held(n3, n2.volume(100, "scsi1"))
    guest = await n2.manager.starter.attach(n2.manager.registry.vm_config(100))
    assert guest is not None
    n2.manager.adopt(guest)
    await second_writers_are_refused(cluster, n3)
    passed("the guest is protected again")


async def life_goes_on(n2: Client, n3: Client) -> None:
    await n2.stop(100)
    await n2.start(100)
    await n2.snapshots.take(100, "second", who=ROOT, log=LOG)
    await n2.changes.grow(100, "scsi1", "+1M", who=ROOT)
    assert await n2.backed_up_byte(100) == 2
    await n2.changes.make(100, ConfigChange({"scsi2": "nas:0.004"}), who=ROOT)
    plugged = n2.volume(100, "scsi2")
    assert await is_held(n3, plugged)
    await n2.changes.make(100, ConfigChange({}, delete=frozenset({"scsi2"})), who=ROOT)
    assert not await is_held(n3, plugged)
    passed("the guest is restarted, backed up and changed")


async def a_migration_and_a_second_failure(cluster: Cluster, n2: Client, n3: Client) -> None:
    await cluster.migrate(100, n2, n3)
    await n3.manager.resume(100)  # QEMU takes over the disks only now
    await n3.manager.suspend(100)
    await n3.write(100, 3)
    await second_writers_are_refused(cluster, n2)
    passed("the guest migrates")

    await Recalls(n2.store, n2.storages).recall_due()
    await cluster.kill(n3)
    await cluster.take_over(100, n3, n2)
    await n2.start(100)
    await n2.write(100, 4)
    passed("the guest survives a second failure")


async def disks_move(n2: Client) -> None:
    await n2.snapshots.delete(100, "second", ANYTHING, who=ROOT, log=LOG)
    mover = Mover(n2.manager, n2.storages, n2.unfinished)
    for key in ("scsi0", "efidisk0"):
        old = n2.volume(100, key)
        format = "qcow2" if old.name.endswith(".raw") else "raw"
        # An SMB server removes no file that a dead node has open.
        move = DiskMoveOptions(vmid=100, key=key, storage="nas", format=format, delete=not IS_SMB)
        await mover.move(move, LOG)
        assert await is_held(n2, n2.volume(100, key))
        assert IS_SMB or not list((ON_SERVER / "100").glob(f".{Path(old.name).name}*")), LOG.text
    assert (ON_SERVER / n2.volume(100, "scsi0").name).read_bytes()[:4096] == bytes([4]) * 4096
    await n2.write(100, 5)
    passed("disks move onto the NAS, and are locked there")

    old = n2.volume(100, "scsi0")
    await mover.move(DiskMoveOptions(vmid=100, key="scsi0", storage="local", delete=True), LOG)
    assert not (ON_SERVER / old.name).exists(), LOG.text
    passed("a disk moves away and is removed")


async def is_held(node: Client, volume: VolumeId) -> bool:
    kind = GuestDisks.of(node.storages.of(volume))
    await kind.activate()
    lock = image_locks.inspect(image_locks.Image(kind.path(volume), await kind.lock_path(volume)))
    return lock is not None and lock.is_held


async def main() -> None:
    cluster = Cluster(await guests_world.qemu_facts())
    n1, n2, n3 = cluster.nodes.values()
    await cluster.store.write("storage.cfg", f"dir: local\n\tpath /run/local\n\tcontent images\n\n{STORAGE}")
    for node in (n1, n2, n3):
        await node.publish()
    await before_the_failure(cluster, n1, n2)
    await the_failover(cluster, n1, n2)
    await the_guest_is_protected_again(cluster, n2, n3)
    await a_guest_is_moved_by_hand(cluster, n1, n2)
    await a_stopped_guest_is_recovered(cluster, n1, n2)
    await life_goes_on(n2, n3)
    await a_migration_and_a_second_failure(cluster, n2, n3)
    await disks_move(n2)
    os._exit(0)  # the dead nodes' processes can't be ended


if __name__ == "__main__":
    asyncio.run(main())
