"""Tests that the readers of guests' data, imported files and servers' answers need linear time and memory.

``WORST`` has the inputs on which a simple reader would not. ``make soak`` adds seeded ones for each reader.
"""

from __future__ import annotations

import contextlib
import io
import struct
import tarfile
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path

import bounded
import pytest
import zstandard
from bounded import MIB, filled
from sample_vmware import descriptor, drive, vmx_text

from kvorum.backup.archive import compression, extents, header
from kvorum.backup.archive.reader import ArchiveReader
from kvorum.core.errors import KvorumError
from kvorum.guests.container.inside import backups
from kvorum.guests.vm.cloudinit import disc
from kvorum.guests.vm.machine import agent
from kvorum.storage.images import qcow2
from kvorum.storage.imports import ova, ovf
from kvorum.storage.imports.vmware import plan, sparse, vmdk, vmx

Reader = Callable[[bytes], object]
VMX = vmx_text(drive("scsi0:0", "disk.vmdk")).encode()
VMDK = descriptor('RW 1 VMFS "flat"').encode()
ACCENTS = "\u0301\u0316".encode()
"""Unicode's normalization sorts these two."""


def read_vmx(data: bytes) -> None:
    machine = vmx.parse(data, "a.vmx")
    plan.plan(plan.SourceVm(machine, {each.slot: "encrypted" for each in machine.drives}))


class OneDescriptor:
    """A folder in which the file ``flat`` has data, and every other file is the same descriptor."""

    def __init__(self, data: bytes) -> None:
        self.guessed, self._data, self._reads = list[str](), data, 0

    def head(self, path: str, length: int) -> vmdk.Head:
        self._reads += 1
        assert self._reads <= vmdk.MAX_EXTENTS + vmdk.MAX_LAYERS
        data = bytes(512) if path == "flat" else self._data
        return vmdk.Head(data[:length], len(data), "")

    def resolve(self, named_in: str, name: str) -> str:
        return ova.match_file_name(name, ["flat"])


def read_vmdk(data: bytes) -> None:
    files = OneDescriptor(data)
    vmdk.needs_other_files(files.head("a.vmdk", vmdk.MAX_DESCRIPTOR_BYTES))
    vmdk.read(files, "a.vmdk")


def sparse_header(tables: int) -> bytes:
    return struct.pack("<4sIIQQ16xI8xQ", b"KDMV", 1, 0, tables * 512, 1, 512, 5).ljust(5 * 512, b"\0")


def read_sparse(data: bytes) -> None:
    extent = vmdk.Extent(len(data) // 8 * 512, "SPARSE", "a.vmdk", 0, len(data))
    for _ in sparse.SparseFile(extent, lambda at, length, _: data[at : at + length]).pieces(range(len(data))):
        pass


@contextlib.contextmanager
def as_file(data: bytes, size: int = 0) -> Iterator[Path]:
    with tempfile.NamedTemporaryFile() as file:
        file.write(data)
        file.truncate(max(size, len(data)))
        yield Path(file.name)


def tar_header(type: bytes, size: int) -> bytes:
    member = tarfile.TarInfo("x.ovf")
    member.type, member.size = type, size
    return member.tobuf(tarfile.GNU_FORMAT)


def read_ova(data: bytes) -> None:
    with as_file(data, 2 << 30) as path:
        ova.read(path)


def read_vma(data: bytes) -> None:
    with compression.unpacked(io.BufferedReader(io.BytesIO(data))) as stream:
        for _ in ArchiveReader(stream).extents():
            pass


def scattered_vma() -> bytes:
    devices = (header.Device(1, "a", 1 << 48), header.Device(2, "b", 1 << 48))
    writer = extents.ExtentWriter(bytes(16))
    parts = (writer.add(device, page << 15, None) for device in (1, 2) for page in range(1 << 17))
    return header.render(header.Header(bytes(16), 0, {}, devices)) + b"".join(filter(None, parts))


def zstd_bomb() -> bytes:
    """A frame of 64 GiB that claims to be empty."""
    block = (128 << 10 << 3 | 2).to_bytes(3, "little") + b"\0"
    return filled(2 * MIB, block, zstandard.FRAME_HEADER + b"\x80\x58" + bytes(4), b"\1\0\0")


def read_disc(data: bytes) -> None:
    disc.read_disc(data, ["/user-data"])


def disc_with_a_loop() -> bytes:
    image = bytearray(disc.disc("cidata", {"/folder/a": ""}))
    root = bytes(image[16 * 2048 + 158 :][:8])
    record = image.index(b"FOLDER", int.from_bytes(root[:4], "little") * 2048) - 33
    image[record + 2 : record + 10] = root
    return bytes(image)


def read_agent(data: bytes) -> None:
    agent._result("guest-info", data)


WORST: dict[str, tuple[Reader, Callable[[], bytes]]] = {
    "VMX: blanks before a quote": (read_vmx, lambda: filled(MIB, b" ", b"annotation =", b'x"')),
    "VMX: Punycode": (read_vmx, lambda: filled(MIB, b"9", b'.encoding = "punycode"\n-')),
    "VMX: accents": (read_vmx, lambda: filled(MIB, ACCENTS, VMX + b'displayName = "', b'"')),
    "VMDK: empty lines": (read_vmdk, lambda: filled(vmdk.MAX_DESCRIPTOR_BYTES, b"\n", VMDK)),
    "VMDK: extents": (read_vmdk, lambda: filled(vmdk.MAX_DESCRIPTOR_BYTES, b'RW 1 VMFS "flat"\n', VMDK)),
    "sparse: one table for all": (read_sparse, lambda: filled(8 * MIB, b"\1\0\0\0", sparse_header(MIB))),
    "OVF: text in pieces": (ovf.parse, lambda: filled(4 * MIB, b"x" * 90 + b"<a/>", b"<a>\xf0\x9f\x98\x80")),
    "OVF: elements": (ovf.parse, lambda: filled(4 * MIB, b"<a/>", b"<a>" * 60)),
    "OVF: a long namespace": (
        ovf.parse,
        lambda: filled(2 * MIB, b"x", b'<a xmlns="', b'">') + b"<a/>" * 49000,
    ),
    "OVA: a long name": (read_ova, lambda: tar_header(tarfile.GNUTYPE_LONGNAME, 1 << 30)),
    "OVA: a long extended header": (read_ova, lambda: tar_header(tarfile.XHDTYPE, MIB) + b"1" * MIB),
    "OVA: a chain of headers": (read_ova, lambda: tar_header(tarfile.GNUTYPE_LONGNAME, 0) * 3000),
    "pct.conf: a long name": (backups.texts_in, lambda: tar_header(tarfile.GNUTYPE_LONGNAME, 1 << 30)),
    "pct.conf: a long header": (backups.texts_in, lambda: tar_header(tarfile.XHDTYPE, 1 << 19) + b"1" * MIB),
    "pct.conf: a chain": (backups.texts_in, lambda: tar_header(tarfile.GNUTYPE_LONGNAME, 0) * 1500),
    "VMA: scattered clusters": (read_vma, scattered_vma),
    "VMA: a frame that lies": (read_vma, zstd_bomb),
    "cloud-init: a loop of folders": (read_disc, disc_with_a_loop),
    "agent: objects": (read_agent, lambda: filled(32 * MIB, b"{},", b'{"return":[', b"{}]}")),
    "agent: nesting": (read_agent, lambda: b"[" * 100_000),
}


@pytest.mark.parametrize("name", WORST)
def test_the_worst_input_is_read_or_refused_within_bounds(name: str) -> None:
    read, make = WORST[name]
    bounded.run(read, make(), refusals=(KvorumError,), seconds=10)


def test_a_vm_with_thousands_of_disks_is_refused_before_they_are_read() -> None:
    slots = [f"scsi{bus}:{unit}" for bus in range(20) for unit in range(100)]
    text = vmx_text({key: value for slot in slots for key, value in drive(slot, "a.vmdk").items()})
    with pytest.raises(KvorumError, match="more than 64 disks"):
        vmx.parse(text.encode(), "a.vmx")


@pytest.mark.parametrize("version", [2, 3])
def test_a_file_that_ends_within_the_header_is_no_qcow2_image(version: int) -> None:
    data = (qcow2.MAGIC + version.to_bytes(4, "big")).ljust(104, b"\0")
    assert [size for size in range(105) if qcow2.header(io.BytesIO(data[:size]))] == [104]
