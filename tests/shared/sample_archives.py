"""Writes small backup archives in the format of Proxmox VE."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

from kvorum.backup.archive import header
from kvorum.backup.archive.compression import writer_of
from kvorum.backup.archive.extents import CLUSTER_BYTES, ExtentWriter
from kvorum.backup.archive.header import Device, Header


def write_archive(
    path: Path, config: str, disks: Mapping[str, bytes], firewall: str = "", compress: str = "zst"
) -> Path:
    """Writes an archive with a configuration and ``disks``, which maps device names to contents."""
    path.parent.mkdir(parents=True, exist_ok=True)
    texts = {"qemu-server.conf": config, "qemu-server.fw": firewall}
    configs = {name: text.encode() for name, text in texts.items() if text}
    devices = tuple(Device(number, name, len(data)) for number, (name, data) in enumerate(disks.items(), 1))
    extents = ExtentWriter(bytes(16))
    with path.open("wb") as file, writer_of(compress, file) as packed:
        packed.write(header.render(Header(bytes(16), 1_773_435_604, configs, devices)))
        for device in devices:
            data = disks[device.name]
            for at in range(0, len(data), CLUSTER_BYTES):
                if extent := extents.add(device.number, at // CLUSTER_BYTES, data[at : at + CLUSTER_BYTES]):
                    packed.write(extent)
        if extent := extents.finish():
            packed.write(extent)
    return path
