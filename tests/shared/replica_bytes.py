"""Writes to the disk scsi0 of a running VM, and reads the bytes of its restore points."""

from __future__ import annotations

import subprocess
from pathlib import Path

from three_nodes import ThreeNodes

from kvorum.core.ids import VolumeId
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.replication.records.freshness import Freshness
from kvorum.replication.records.freshness_reader import FreshnessReader
from kvorum.replication.records.replica import Point, Replica
from kvorum.replication.transfer.target import Receiver
from kvorum.storage import Storages

MIB = 1 << 20


def pattern(*bytes_: int, size_mib: int = 8) -> bytes:
    """Returns a disk that begins with one MiB of each of these bytes."""
    return b"".join(bytes([byte]) * MIB for byte in bytes_).ljust(size_mib * MIB, b"\0")


async def start(cluster: ThreeNodes, storage: str = "local", size_mib: int = 8) -> None:
    """Create and start VM 100 on n1."""
    options = ",format=qcow2" if storage == "local" else ""
    await cluster.create(100, scsi0=f"{storage}:{size_mib / 1024}{options}")
    await cluster.run("POST", "/nodes/n1/qemu/100/status/start")


async def write(
    cluster: ThreeNodes, byte: int, at_mib: float, length_mib: float = 1, vmid: int = 100
) -> None:
    """Fill a range of the disk, as the guest would."""
    monitor = cluster["n1"].service(GuestManager).require_running(vmid).monitor
    for command in (f"write -P {byte} {at_mib}M {length_mib}M", "flush"):
        line = {"command-line": f'qemu-io -d scsi0 "{command}"'}
        assert not (await monitor.execute("human-monitor-command", line)).strip()


def record(cluster: ThreeNodes, job: str = "100-0") -> Replica:
    """Returns the record of a replica on n2."""
    replica = cluster["n2"].service(Receiver).replicas.read(job)
    assert replica is not None
    return replica


def state(cluster: ThreeNodes) -> Freshness:
    """Returns what n3 knows about the replica on n2."""
    found = FreshnessReader(cluster["n3"].store).on_node("100-0", "n2")
    assert found is not None
    return found


async def image(cluster: ThreeNodes) -> Path:
    """Wait until n2 has closed the replica's volume, and return its file."""
    async with cluster["n2"].service(Receiver).exclusive("100-0"):
        volume = VolumeId.parse(record(cluster).volumes["scsi0"][0])
    if volume.storage == "thin":
        return cluster.image("n2", volume)
    return cluster["n2"].service(Storages).of(volume).path(volume)


async def content(cluster: ThreeNodes, point: Point | None = None, job: str = "100-0") -> bytes:
    """Returns the disk in a restore point on n2, by default in the newest."""
    node, raw = cluster["n2"], cluster.root / "content.raw"
    async with node.service(Receiver).exclusive(job):
        point = point or record(cluster, job).points[-1]
        volume = VolumeId.parse(point.disks["scsi0"])
        async with node.service(Storages).volumes.reading(volume, "a test", point.snapshot) as source:
            inner = ["-l", source.snapshot] if source.snapshot else []
            command = ["qemu-img", "convert", "-f", source.format, *inner, "-O", "raw", source.path, raw]
            subprocess.run(command, check=True)
    return raw.read_bytes()
