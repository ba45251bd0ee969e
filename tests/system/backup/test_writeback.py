"""Tests that new disks are flushed to their storage while data still arrives."""

from __future__ import annotations

import asyncio
import os
import subprocess
from pathlib import Path

import pytest
from images_world import image_io
from sample_archives import write_archive
from skips import needs_qemu

from kvorum.backup.worker import archives, writeback
from kvorum.backup.worker.jobs import Disk, Extract, RawDisk
from kvorum.storage import Source
from kvorum.storage.blocks import storage_daemon
from kvorum.storage.blocks.nbd import NbdError

MIB = 1 << 20
DATA = b"\1" * (8 * MIB)


@needs_qemu
async def test_restored_disks_of_both_kinds_are_written_early(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    archive = write_archive(tmp_path / "a.vma.zst", "", {"drive-scsi0": DATA, "drive-scsi1": DATA})
    raw, qcow2 = tmp_path / "raw", tmp_path / "qcow2"
    for path in (raw, qcow2):
        subprocess.run(["qemu-img", "create", "-q", "-f", path.name, str(path), "8M"], check=True)
    started: set[str] = set()
    monkeypatch.setattr(writeback, "STEP_BYTES", 2 * MIB)
    monkeypatch.setattr(
        os, "posix_fadvise", lambda file, *_: started.add(str(Path(f"/proc/self/fd/{file}").readlink()))
    )
    socket_path = tmp_path / "nbd"
    with storage_daemon.listening(socket_path) as server:
        node = storage_daemon.node(Source(qcow2, "qcow2"), read_only=False)
        async with storage_daemon.serving(server, {"d": node}):
            disks = [
                RawDisk(device="drive-scsi0", path=str(raw)),
                Disk(device="drive-scsi1", socket=str(socket_path), export="d", image=str(qcow2)),
            ]
            job = Extract(archive=str(archive), disks=disks)
            await asyncio.to_thread(archives.extract, job, job.archive, lambda progress: None)
    assert started == {str(raw), str(qcow2)}
    for path, format in ((raw, "raw"), (qcow2, "qcow2")):
        image_io(path, format, "read -P 1 0 8M")


def test_a_disk_that_is_gone_is_named(tmp_path: Path) -> None:
    archive = write_archive(tmp_path / "a.vma.zst", "", {"drive-scsi0": DATA})
    job = Extract(archive=str(archive), disks=[RawDisk(device="drive-scsi0", path=str(tmp_path / "gone"))])
    with pytest.raises(NbdError, match="gone' can't be written: No such file"):
        archives.extract(job, job.archive, lambda progress: None)
