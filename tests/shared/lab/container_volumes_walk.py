"""Tests containers' volumes with the kernel's NBD driver. Runs inside a virtual machine with its own kernel.

The arguments name the checks. Prints ``done``, or exits at the first failed one.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import os
import signal
import subprocess
import sys
import time
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from typing import IO

from memory_store import MemoryStore

from kvorum.core.paths import Paths
from kvorum.core.recovery import DaemonLog
from kvorum.guests.container import inside
from kvorum.guests.container.volumes import ContainerVolumes, devices, ext4, freezing, problems, service
from kvorum.guests.container.volumes.attachment import Attachment
from kvorum.guests.container.volumes.views import Export, Views
from kvorum.guests.model.container_config import ContainerConfig
from kvorum.guests.operations.point_in_time import running
from kvorum.guests.qemu import host_resources
from kvorum.guests.qemu.process import Identity
from kvorum.guests.qemu.tracking.tracker import Tracker
from kvorum.storage import Storages
from kvorum.storage.kind import ignore_reservation

MIB, CT = 1 << 20, 100
STORE = MemoryStore("n1")
STORAGES = Storages(STORE, Paths.system(), ())
FOLDER = Paths.system().container_volumes
ROOT = FOLDER / f"{CT}/rootfs"
DATA = os.urandom(256 << 10)
_PF_MEMALLOC_NOIO = 0x80000


class OwnUser(host_resources.PlainHostResources):
    """Gives QEMU the guest's uid. The machine has no systemd."""

    def identity(self, vmid: int) -> Identity:
        return Identity(host_resources.guest_uid(vmid), host_resources.guest_uid(vmid))


def sh(script: str) -> str:
    return subprocess.run(["sh", "-euc", script], check=True, stdout=subprocess.PIPE, text=True).stdout


@contextlib.asynccontextmanager
async def daemon() -> AsyncIterator[ContainerVolumes]:
    volumes = ContainerVolumes(
        STORAGES,
        OwnUser(),
        FOLDER,
        lambda: "qemu-system-x86_64",
        Tracker(STORAGES, FOLDER.with_name("changes")),
    )
    async with volumes.running():
        yield volumes


async def started(volumes: ContainerVolumes, storage: str, format: str) -> ContainerConfig:
    """Create a volume on a new storage, and attach it. ``storage`` is its section in storage.cfg."""
    await STORE.write("storage.cfg", f"{storage}\n\tcontent rootdir\n")
    volume = await volumes.create(CT, "s1", 32 * MIB, ignore_reservation, format)
    config = ContainerConfig.parse(CT, f"rootfs: {volume}\nunprivileged: 1\n")
    await volumes.attach(config, print)
    return config


def attachment_of(volumes: ContainerVolumes) -> Attachment:
    return volumes.attachments()[CT]


def write(name: str, *, sync: bool) -> None:
    """Write past the page cache, so that the server has acknowledged the data."""
    flags = "conv=fsync" if sync else ""
    Path("/tmp/data").write_bytes(DATA)
    sh(f"dd status=none if=/tmp/data of={ROOT / name} bs=256k oflag=direct {flags}")


def check_files(*names: str) -> None:
    sh("sync; echo 3 > /proc/sys/vm/drop_caches")
    assert all((ROOT / name).read_bytes() == DATA for name in names)


def check_nothing_is_left() -> None:
    assert not list(FOLDER.iterdir()) and str(FOLDER) not in Path("/proc/mounts").read_text()
    assert not list(Path("/sys/block").glob("nbd*/backend")) and not STORAGES.volumes.opened.all()
    assert "ct-volumes" not in sh("cat /proc/[0-9]*/comm 2>/dev/null || true")
    assert "vm-100" not in sh("losetup --list")


async def until(condition: Callable[[], object]) -> None:
    async with asyncio.timeout(120):
        while not condition():
            await asyncio.sleep(0.05)


async def grow(volumes: ContainerVolumes) -> None:
    attachment = attachment_of(volumes)
    await attachment.grow("rootfs", 32 * MIB, 64 * MIB)
    await ext4.grow(attachment.entries["rootfs"].device, is_mounted=True)
    assert (volumes.usage(CT, "rootfs") or (0, 0))[1] > 48 * MIB
    await asyncio.to_thread(write, "grown", sync=True)


async def raw() -> None:
    """A raw volume outlives the daemon and a killed QEMU, and grows. A forced stop ends a hang."""
    async with daemon() as volumes:
        await started(volumes, "dir: s1\n\tpath /var/lib/vz", "raw")
        pid = attachment_of(volumes).record.server[0]
        flags = int(Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[6])
        assert flags & _PF_MEMALLOC_NOIO and Path(f"/proc/{pid}/oom_score_adj").read_text() == "-1000\n"
        assert Path(f"/proc/{pid}").stat().st_uid == host_resources.guest_uid(CT)
        assert not host_resources.SystemHostResources(None).qemu_pids()  # type: ignore[arg-type]
        write("before", sync=False)
    os.kill(pid, signal.SIGKILL)
    os.waitpid(pid, 0)
    writing = asyncio.create_task(asyncio.to_thread(write, "between", sync=True))
    async with daemon() as volumes:
        assert (await volumes.find(CT))["rootfs"].served
        await volumes.finisher.finish(None)
        await writing
        await grow(volumes)
        check_files("before", "between", "grown")

        os.kill(attachment_of(volumes).record.server[0], signal.SIGSTOP)
        (ROOT / "unwritten").write_bytes(DATA * 16)
        syncing = await asyncio.create_subprocess_exec(
            "sync", "-f", ROOT / "unwritten", stderr=subprocess.PIPE
        )
        await until(lambda: devices.activity(attachment_of(volumes).entries["rootfs"].device)[1])
        problems.HANG_S = 0.0
        assert [each.code for each in await problems.VolumeProblems(volumes, lambda vmid: "").find()] == [
            "container-volume-hangs"
        ]
        service.FORCED_PATIENCE_S = 0.5
        await volumes.release(CT, force=True)
        assert await syncing.wait() != 0
        check_nothing_is_left()


async def qcow2() -> None:
    """qcow2 outlives a QEMU that ends in order. After a crash, nothing is acknowledged any more."""
    async with daemon() as volumes:
        config = await started(volumes, "dir: s1\n\tpath /var/lib/vz", "qcow2")
        write("before", sync=False)
        server = attachment_of(volumes).server
        assert server is not None
        server.process.signal(signal.SIGTERM)
        await server.process.ended.wait()
        await asyncio.to_thread(write, "after", sync=True)
        check_files("before", "after")

        with (ROOT / "late").open("wb", buffering=0) as late:
            late.write(DATA)
            os.kill(attachment_of(volumes).record.server[0], signal.SIGKILL)
            assert "has lost its volumes" in await volumes.until_lost(CT)
            try:
                os.fsync(late.fileno())
                raise AssertionError("fsync has succeeded without a server")
            except OSError as error:
                assert error.errno in (errno.EIO, errno.EROFS), error
        assert [each.code for each in await problems.VolumeProblems(volumes, lambda vmid: "").find()] == [
            "container-volumes-lost"
        ]
        await volumes.release(CT)
        check_nothing_is_left()
        await volumes.attach(config, print)
        check_files("before", "after")
        await volumes.release(CT)


async def held(storage: str = "dir: s1\n\tpath /var/lib/vz", format: str = "qcow2") -> None:
    """A release writes out a file system that another mount namespace has, and ends all writing."""
    async with daemon() as volumes:
        config = await started(volumes, storage, format)
        command = ["unshare", "--mount", "sh", "-ec", f"mount --bind {ROOT} /srv; echo; exec cat"]
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as holder:
            assert holder.stdout is not None and holder.stdout.readline()
            (ROOT / "last").write_bytes(DATA)
            assert await volumes.release(CT) == ""
            assert sh(f"touch /proc/{holder.pid}/root/srv/late || echo refused") == "refused\n"
        await volumes.attach(config, print)
        check_files("last")
        assert await volumes.release(CT) == ""
        check_nothing_is_left()


async def points() -> None:
    """A point in time has what was in the page cache, and nothing later. Its view leaves no device."""
    for format in ("raw", "qcow2"):
        async with daemon() as volumes:
            config, scratch = (
                await started(volumes, "dir: s1\n\tpath /var/lib/vz", format),
                Path("/tmp/scratch"),
            )
            host, files = await attachment_of(volumes).host(), dict[IO[bytes], Path]()
            assert host is not None
            (ROOT / "note").write_bytes(DATA)
            switch = await running.prepare_served(
                host, running.BACKUP, ["rootfs"], {"rootfs": scratch}, files, "t.1"
            )
            async with freezing.frozen(attachment_of(volumes), DaemonLog(), attachment_of(volumes).entries):
                await switch()
            await running.export(host, running.BACKUP, {"rootfs": "point"}, {})
            await asyncio.to_thread(sh, f"echo later >{ROOT}/note; sync")
            (copy := Path(f"/tmp/copy-{format}")).mkdir()
            views = Views(Path("/tmp/views"), scratch)
            async with host.entrance() as at, views.mounted(config, {"rootfs": Export(at, "point")}) as view:
                await inside.copy(view.tree, inside.Tree(inside.Volume(copy)), DaemonLog())
            assert (copy / "note").read_bytes() == DATA
            await running.end(host, [running.BACKUP], host.files)
            await asyncio.to_thread(write, "after", sync=True)
            check_files("after")
            await volumes.release(CT)
            await until(lambda: not list(Path("/sys/block").glob("nbd*/backend")))
            check_nothing_is_left()


async def local(storage: str) -> None:
    """A raw volume grows, and its file system's error is found and repaired."""
    await held(storage, "raw")
    async with daemon() as volumes:
        config = await started(volumes, storage, "raw")
        await grow(volumes)
        await volumes.release(CT)
        check_nothing_is_left()
        await volumes.attach(config, print)
        check_files("grown")
        device = Path(attachment_of(volumes).entries["rootfs"].device).name
        Path(f"/sys/fs/ext4/{device}/trigger_fs_error").write_text("test")
        await until(lambda: devices.error_count(device))
        assert await codes(volumes) == ["container-volume-errors"]
        await volumes.release(CT)
        await volumes.attach(config, print)
        assert not await codes(volumes)
        await volumes.release(CT)


async def codes(volumes: ContainerVolumes) -> list[str]:
    return [each.code for each in await problems.VolumeProblems(volumes, lambda vmid: "").find()]


async def runs_full(storage: str, format: str, fill: str, free: str, *, kills_relay: bool = False) -> None:
    """A write waits for room, and is not lost. A stop ends the wait, and keeps what was flushed before."""
    Path("/tmp/much").write_bytes(os.urandom(8 * MIB))

    async def waiting(name: str) -> asyncio.Task[str]:
        volumes.wait_when_full(CT)
        await asyncio.to_thread(sh, fill)
        copy = f"dd status=none if=/tmp/much of={ROOT / name} bs=1M conv=fsync"
        writing = asyncio.create_task(asyncio.to_thread(sh, copy))
        await until(lambda: attachment_of(volumes).waiting or writing.done())
        assert await codes(volumes) == ["container-storage-full"]
        return writing

    async with daemon() as volumes:
        config = await started(volumes, storage, format)
        writing, attachment = await waiting("held"), attachment_of(volumes)
        if kills_relay:
            os.kill(first := attachment.record.relay[0], signal.SIGKILL)
            await until(lambda: attachment.record.relay[0] != first and attachment.waiting)
        assert not writing.done()
        await asyncio.to_thread(sh, free)
        await asyncio.wait_for(writing, 120)
        assert not await codes(volumes)

        writing = await waiting("given-up")
        assert await volumes.release(CT, force=True)
        assert (await asyncio.gather(writing, return_exceptions=True))[0] != ""
        await until(lambda: not list(Path("/sys/block").glob("nbd*/backend")))
        check_nothing_is_left()
        await asyncio.to_thread(sh, free)
        await volumes.attach(config, print)
        sh(f"cmp /tmp/much {ROOT}/held")
        assert not await codes(volumes) and await volumes.release(CT) == ""


def filling(file: str) -> str:
    return f"! dd status=none if=/dev/urandom of={file} bs=256k conv=fsync"


async def full() -> None:
    sh("mkdir /mnt/s; mkfs.ext4 -q -m0 /tmp/s 40M; mount -o loop /tmp/s /mnt/s")
    await runs_full("dir: s1\n\tpath /mnt/s", "qcow2", filling("/mnt/s/f"), "rm /mnt/s/f", kills_relay=True)


async def btrfs() -> None:
    sh("modprobe btrfs; mkdir /mnt/b; truncate -s 256M /tmp/b; mkfs.btrfs -q /tmp/b; mount /tmp/b /mnt/b")
    await local(storage := "btrfs: s1\n\tpath /mnt/b")
    await runs_full(storage, "raw", filling("/mnt/b/f"), "rm /mnt/b/f; sync -f /mnt/b")


async def thin() -> None:
    """The pool's own wait for space is cut from 60 s to 3."""
    sh("""modprobe dm_thin_pool; echo 3 >/sys/module/dm_thin_pool/parameters/no_space_timeout
        truncate -s 160M /tmp/pv; vgcreate ct $(losetup --find --show /tmp/pv)
        lvcreate -y --type thin-pool -L 128M --poolmetadatasize 2M --poolmetadataspare n -n data ct""")
    await local(storage := "lvmthin: s1\n\tvgname ct\n\tthinpool data")
    fill = "lvcreate -V 128M -n f --thinpool ct/data; ! dd if=/dev/zero of=/dev/ct/f bs=1M oflag=direct"
    await runs_full(storage, "raw", fill, "lvremove -y ct/f")


async def zfs() -> None:
    sh("modprobe zfs; truncate -s 256M /tmp/z; zpool create ct /tmp/z")
    await local(storage := "zfspool: s1\n\tpool ct\n\tsparse 1")
    fill = "zfs create -o reservation=$(($(zfs get -Hpo value available ct) - 2000000)) ct/f"
    await runs_full(storage, "raw", fill, "zfs destroy ct/f")


async def unprobed() -> None:
    """udev looks into no container's volume."""
    for storage in ("btrfs: s1\n\tpath /mnt/b", "dir: s1\n\tpath /var/lib/vz"):
        async with daemon() as volumes:
            await started(volumes, storage, "raw")
            device = attachment_of(volumes).entries["rootfs"].device
            found = sh(f"udevadm trigger --settle {device}; udevadm info --query=property {device}")
            assert "UDISKS_IGNORE=1" in found and "ID_FS_TYPE" not in found, found
            await volumes.release(CT)


sh("modprobe loop")
for name in sys.argv[1:]:
    began = time.monotonic()
    asyncio.run(globals()[name]())
    print(f"{name}: {time.monotonic() - began:.0f} s", flush=True)
print("done")
