"""Creates the test guest's disk, which has a boot partition and a partition for the guest's test writes.

    sector 0            boot code and partition table
    1 MiB .. 33 MiB     partition 1, FAT16: ldlinux.sys, vmlinuz, initrd, syslinux.cfg, startup.nsh
    33 MiB .. 41 MiB    partition 2, no file system: a ring buffer of numbers (see ``ring``)

The tools (mtools, syslinux) write into a normal file, so this needs no mount and no loop device.
"""

from __future__ import annotations

import struct
from dataclasses import dataclass
from pathlib import Path

from kvorum.devtools.lab.guest.ring import OWN_RING_OFFSET_BYTES, RING_BYTES
from kvorum.devtools.lab.guest.tools import Tools

MIB = 1 << 20
SECTOR = 512
BOOT_OFFSET_BYTES = MIB
VIRTUAL_BYTES = 256 * MIB


@dataclass(frozen=True, slots=True)
class Partition:
    """A row of the partition table; ``kind`` is its type byte."""

    start_bytes: int
    size_bytes: int
    kind: int
    bootable: bool = False


PARTITIONS = (
    Partition(BOOT_OFFSET_BYTES, OWN_RING_OFFSET_BYTES - BOOT_OFFSET_BYTES, 0x0E, bootable=True),
    Partition(OWN_RING_OFFSET_BYTES, RING_BYTES, 0xDA),
)


def boot_record(code: bytes, partitions: tuple[Partition, ...]) -> bytes:
    """Returns the master boot record: the boot code, a disk signature and the partition table.

    The table locates the partitions only by sector number (LBA).
    """
    assert len(code) <= 440 and len(partitions) <= 4
    rows = b"".join(
        struct.pack(
            "<B3sB3sII",
            0x80 if p.bootable else 0,
            b"\xfe\xff\xff",
            p.kind,
            b"\xfe\xff\xff",
            p.start_bytes // SECTOR,
            p.size_bytes // SECTOR,
        )
        for p in partitions
    )
    record = code.ljust(440, b"\0") + struct.pack("<IH", 0x4B564F52, 0) + rows.ljust(64, b"\0") + b"\x55\xaa"
    assert len(record) == SECTOR
    return record


def uefi_script(syslinux_cfg: str) -> str:
    """Returns startup.nsh, a script for the UEFI shell.

    The script boots the kernel with the same initrd and arguments as ``syslinux_cfg``.
    """
    settings = dict(
        line.split(None, 1) for line in syslinux_cfg.splitlines() if len(line.split(None, 1)) == 2
    )
    return f"fs0:\r\n{settings['LINUX']} initrd={settings['INITRD']} {settings['APPEND']}\r\n"


def make(raw: Path, root: Path, tools: Tools, files: dict[str, Path]) -> None:
    """Write the guest's disk to the file ``raw``.

    ``root`` is the directory with the unpacked Debian packages, and ``tools`` runs their programs. ``files``
    maps each name in the FAT partition to the file to copy there. Raises ``FetchFailed`` if a program fails.
    """
    code = (root / "usr/lib/syslinux/mbr/mbr.bin").read_bytes()
    with raw.open("wb") as out:
        out.truncate(VIRTUAL_BYTES)
        out.write(boot_record(code, PARTITIONS))
    drive = f"{raw}@@{BOOT_OFFSET_BYTES}"
    sectors = str(PARTITIONS[0].size_bytes // SECTOR)
    hidden = str(BOOT_OFFSET_BYTES // SECTOR)
    geometry = ("-T", sectors, "-h", "64", "-s", "32", "-H", hidden, "-c", "4", "-N", "4b564f52")
    tools.run("mformat", "-i", drive, *geometry, "::")
    for name, source in files.items():
        tools.run("mcopy", "-i", drive, str(source), f"::{name}")
    tools.run("syslinux", "--install", "--offset", str(BOOT_OFFSET_BYTES), str(raw))
