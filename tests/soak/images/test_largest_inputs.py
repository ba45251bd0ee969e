"""Gives inputs of the largest size to the readers of foreign data."""

from __future__ import annotations

import contextlib
import hashlib
import struct
import tarfile
from collections.abc import Callable
from pathlib import Path

import bounded
import pytest
from bounded import MIB
from sample_appliance import OVF
from unit.storage.test_foreign_bytes import (
    VMDK,
    VMX,
    Reader,
    as_file,
    read_agent,
    read_disc,
    read_ova,
    read_sparse,
    read_vmdk,
    read_vmx,
    sparse_header,
    tar_header,
)

from kvorum.backup.archive import header
from kvorum.backup.restore.plan import CONFIG, NodeResources, plan_of
from kvorum.core import connection_errors
from kvorum.core.errors import KvorumError
from kvorum.guests.vm.cloudinit import disc
from kvorum.guests.vm.machine import agent, uefi_variables
from kvorum.monitoring.metrics import otlp
from kvorum.storage.images import qcow2, qcow2_snapshots
from kvorum.storage.imports import ovf, ovf_xml
from kvorum.storage.imports.vmware import vmdk, vmx
from kvorum.storage.kinds.restic.repository import Repository

SETTINGS = (
    b"#a\nboot: order=scsi0\ncpu: host,flags=+aes\n"
    + b"net0: virtio,bridge=vmbr0\nscsi0: a:vm-1-disk-0,size=1G\n"
)
VMA = header.render(
    header.Header(bytes(16), 0, {CONFIG: SETTINGS}, (header.Device(1, "drive-scsi0", 1 << 48),))
)


def read_qcow2(data: bytes) -> None:
    with as_file(data) as path, path.open("rb") as file:
        qcow2.header(file)
        qcow2_snapshots.table(path)


def read_vma_header(data: bytes) -> None:
    """Makes the sizes and the checksum right first."""
    head = bytearray(data)
    struct.pack_into(
        ">16sIII", head, 32, bytes(16), header.FIXED_BYTES, len(head) - header.FIXED_BYTES, len(head)
    )
    head[32:48] = hashlib.md5(head).digest()
    header.parse(bytes(head))


def read_settings(data: bytes) -> None:
    resources = NodeResources(lambda name: True, lambda name: True)
    plan_of(100, {CONFIG: data.decode(errors="replace")}, {"drive-scsi0": 1 << 30}, resources)


def read_variables(data: bytes) -> None:
    with contextlib.suppress(ValueError):
        uefi_variables.moved(data, data)


def read_refusal(data: bytes) -> None:
    text = data.decode(errors="replace")
    connection_errors.excerpt(text, ["a secret"])
    connection_errors.describe(ValueError(text))
    Repository(storage="a", address="/a", password="", folder="").error(text)
    otlp.JSON.rejected(data)
    otlp.PROTOBUF.rejected(data)


SAMPLES: dict[str, tuple[Reader, Callable[[], bytes], int]] = {
    "VMX": (read_vmx, lambda: VMX, vmx.MAX_BYTES),
    "VMDK": (read_vmdk, lambda: VMDK, vmdk.MAX_DESCRIPTOR_BYTES),
    "sparse": (read_sparse, lambda: sparse_header(1) + b"\1\0\0\0", 4 * MIB),
    "OVF": (ovf.parse, lambda: OVF, ovf_xml.MAX_BYTES),
    "OVA": (read_ova, lambda: tar_header(tarfile.REGTYPE, len(OVF)) + OVF, 4 * MIB),
    "qcow2": (read_qcow2, lambda: struct.pack(">4sIQII36xIQ", qcow2.MAGIC, 3, 0, 0, 16, 65536, 72), 4 * MIB),
    "VMA": (read_vma_header, lambda: VMA, header.MAX_BLOBS_BYTES),
    "settings in a backup": (read_settings, lambda: SETTINGS, header.MAX_BLOB_BYTES),
    "cloud-init": (
        read_disc,
        lambda: disc.disc("cidata", {"/user-data": "a"})[: 40 << 11],
        disc.VOLUME_BYTES,
    ),
    "EFI": (
        read_variables,
        lambda: Path("/usr/share/OVMF/OVMF_VARS_4M.ms.fd").read_bytes()[:4096],
        528 << 10,
    ),
    "agent": (read_agent, lambda: b'{"return": [{"name": "eth0", "prefix": 24}]}', agent._ANSWER_BYTES),
    "a server's refusal": (read_refusal, lambda: b'{"error": "no \'x\' at https://a:b@c/d?e"}\n', 16 << 10),
}


@pytest.mark.timeout(900)
@pytest.mark.parametrize("name", SAMPLES)
def test_long_runs_are_read_or_refused_within_bounds(name: str) -> None:
    read, sample, size = SAMPLES[name]
    bounded.check(read, bounded.stretched(sample(), size), refusals=(KvorumError,))
