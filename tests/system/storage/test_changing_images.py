"""Tests that a snapshot can be listed and copied while QEMU takes and deletes others in the same image."""

from __future__ import annotations

import itertools
import json
import os
import shlex
import subprocess
import threading
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace

import pytest
from skips import needs_qemu

from kvorum.storage import StorageError
from kvorum.storage.errors import NotADiskImage
from kvorum.storage.images import inspection, operations

pytestmark = needs_qemu

DATA = b"\1" * 65536


@pytest.fixture
def image(tmp_path: Path) -> Path:
    path = tmp_path / "a.qcow2"
    (tmp_path / "data").write_bytes(DATA)
    subprocess.run(["qemu-img", "convert", "-O", "qcow2", tmp_path / "data", path], check=True)
    subprocess.run(["qemu-img", "snapshot", "-c", "held", path], check=True)
    return path


@pytest.fixture
def changing(image: Path) -> Iterator[Path]:
    """Replaces one snapshot with the next, as replication does, but hundreds of times a second."""
    node = f"driver=qcow2,node-name=d,file.driver=file,file.filename={image}"
    argv = ["qemu-storage-daemon", "--blockdev", node, "--chardev", "stdio,id=c", "--monitor", "c"]
    done = threading.Event()
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0) as qemu:

        def call(command: str, **arguments: object) -> None:
            qemu.stdin.write(json.dumps({"execute": command, "arguments": arguments}).encode())
            qemu.stdout.readline()

        def replace_snapshots() -> None:
            for number in itertools.takewhile(lambda _: not done.wait(0.003), itertools.count()):
                action = {
                    "type": "blockdev-snapshot-internal-sync",
                    "data": {"device": "d", "name": f"s{number}"},
                }
                call("transaction", actions=[action])
                call("blockdev-snapshot-delete-internal-sync", device="d", name=f"s{number - 1}")

        qemu.stdout.readline()
        call("qmp_capabilities")
        (thread := threading.Thread(target=replace_snapshots)).start()
        yield image
        done.set()
        thread.join()
        qemu.kill()


async def test_a_snapshot_is_listed_and_copied_while_others_come_and_go(changing: Path) -> None:
    copy = changing.with_name("copy")
    for _ in range(25):
        assert "held" in [each.name for each in (await inspection.inspect(changing, "qcow2")).snapshots]
        await operations.convert(changing, "qcow2", ["-O", "raw", str(copy)], snapshot="held")
        assert copy.read_bytes() == DATA


async def test_a_lasting_fault_is_still_reported(image: Path) -> None:
    with pytest.raises(StorageError, match="no readable snapshot 'other'"):
        await operations.convert(
            image, "qcow2", ["-O", "raw", str(image.with_name("copy"))], snapshot="other"
        )
    await inspection.inspect(image, "qcow2")
    image.write_bytes(image.read_bytes()[:4] + bytes(1000))
    with pytest.raises(NotADiskImage):
        await inspection.inspect(image, "qcow2")


async def test_an_unchanged_image_is_inspected_once(image: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    first = await inspection.inspect(image, "qcow2")
    monkeypatch.setattr(inspection.qemu_img, "run", None)
    assert await inspection.inspect(image, "qcow2") == first


@pytest.mark.parametrize(
    "change",
    [
        "qemu-img snapshot -c new",
        "qemu-img snapshot -d held",
        "qemu-img rebase -u -F raw -b other",
        "qemu-img amend -o lazy_refcounts=on",
        "qemu-io -c 'truncate 8M'",
        "qemu-io -c 'write 0 64k'",
    ],
)
async def test_each_change_is_seen_also_if_the_files_times_stand_still(
    image: Path, change: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    def without_times(descriptor: int) -> SimpleNamespace:
        facts = os.fstat(descriptor)
        kept = {name: getattr(facts, name) for name in ("st_dev", "st_ino", "st_size", "st_blocks")}
        return SimpleNamespace(**kept, st_mtime_ns=0, st_ctime_ns=0)

    monkeypatch.setattr("kvorum.storage.images.changing.os", SimpleNamespace(fstat=without_times))
    before = await inspection.inspect(image, "qcow2")
    subprocess.run([*shlex.split(change), image], check=True)
    assert await inspection.inspect(image, "qcow2") != before
