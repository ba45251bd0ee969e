"""Tests the sandbox around qemu-img, and the error messages for its failures."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path

import pytest
from driven_clock import hurry

from kvorum.core import sandbox_launcher
from kvorum.storage.errors import StorageError
from kvorum.storage.host import silence
from kvorum.storage.images import inspection, operations
from kvorum.storage.model import Source

IN_TWO_PIECES = """#!/bin/sh
printf 'qemu-img: ' >&2
echo '(50.00/100%)'
sleep 0.3
echo 'error while writing at byte 0: No space left on device' >&2
exit 1
"""


async def test_a_failure_is_reported_completely_however_many_writes_it_takes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    tool = tmp_path / "qemu-img"
    tool.write_text(IN_TWO_PIECES)
    tool.chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:/usr/bin:/bin")
    with pytest.raises(StorageError, match="No space left on device"):
        await operations.convert(tmp_path / "source", "raw", ("-O", "raw", str(tmp_path / "target")))


async def test_a_copy_ends_when_the_file_system_of_its_target_does_not_answer(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    hanging_program = tmp_path / "qemu-img"
    hanging_program.write_text("#!/bin/sh\nexec sleep 60\n")
    hanging_program.chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    hurry(1000)
    monkeypatch.setattr(silence, "UNRESPONSIVE_TIMEOUT_S", 0.05)
    monkeypatch.setattr(silence, "_answers", lambda path: path.name != "target.qcow2")
    source, target = tmp_path / "source.raw", tmp_path / "target.qcow2"
    source.write_bytes(bytes(512))
    with pytest.raises(StorageError, match=r"target.qcow2' does not answer; check whether its server is on"):
        await operations.convert(source, "raw", ("-O", "qcow2", str(target)))


@pytest.mark.skipif(os.geteuid() != 0, reason="only root has privileges to drop")
async def test_whatever_reads_a_guests_image_runs_as_nobody(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tool := tmp_path / "qemu-img").write_text('#!/bin/sh\necho "user $(id -u)" >&2; exit 1\n')
    tool.chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)
    (disk := tmp_path / "disk.qcow2").touch()
    for operation in (
        lambda: inspection.inspect(disk, "qcow2"),
        lambda: operations.grow(disk, "qcow2", 1 << 20),
        lambda: operations.overlay(tmp_path / "clone", disk.name, "qcow2"),
        lambda: operations.hole_bytes(Source(disk, "qcow2")),
        lambda: operations.make_snapshot(disk, "one"),
        lambda: operations.convert(disk, "qcow2", ("-O", "raw", str(tmp_path / "copy"))),
        lambda: operations.convert(disk, "qcow2", ("-n", "-O", "raw", "rbd:pool/disk:id=admin:conf=/none")),
        lambda: operations.convert(disk, "qcow2", ("-n", "--target-image-opts", "driver=nbd")),
    ):
        with pytest.raises(StorageError, match="user 65534"):
            await operation()


@pytest.mark.skipif(os.geteuid() != 0, reason="only root gets a sandbox")
@pytest.mark.parametrize("name", ["900/base-900-disk-0.raw", "901/vm-901-disk-0.raw"])
async def test_a_copy_follows_a_guests_image_only_to_a_template(tmp_path: Path, name: str) -> None:
    below, disk, copy = tmp_path / name, tmp_path / "100/vm-100-disk-0.qcow2", tmp_path / "copy"
    below.parent.mkdir()
    disk.parent.mkdir()
    below.write_bytes(data := b"data" * 1024)
    subprocess.run(["qemu-img", "create", "-qf", "qcow2", "-F", "raw", "-b", f"../{name}", disk], check=True)
    copying = operations.convert(disk, "qcow2", ("-O", "raw", str(copy)))
    if "base" in name:
        await copying
        assert copy.read_bytes() == data
    else:
        with pytest.raises(StorageError, match="No such file"):
            await copying


@pytest.mark.parametrize("step", ["", "_is_local", "detached", "attach"])
async def test_a_disk_that_vanishes_while_its_sandbox_is_set_up_does_not_exist(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, step: str
) -> None:
    disk = tmp_path / "disk.qcow2"
    if step:
        subprocess.run(["qemu-img", "create", "-qf", "qcow2", disk, "1M"], check=True)
        launcher = Path(sandbox_launcher.__file__).read_text()
        removing = f"""folder, original = os.open({str(tmp_path)!r}, os.O_PATH), {step}
def {step}(*arguments, **options):
    if {str(disk)!r} in arguments:
        os.unlink("disk.qcow2", dir_fd=folder)
    return original(*arguments, **options)
if __name__ =="""
        (tmp_path / "launcher.py").write_text(launcher.replace("if __name__ ==", removing))
        monkeypatch.setattr(sandbox_launcher, "__file__", str(tmp_path / "launcher.py"))
        if not sandbox_launcher.may_confine():
            pytest.skip("only root can set up a sandbox")
    with pytest.raises(StorageError, match=r"disk\.qcow2' does not exist"):
        await inspection.inspect(disk, "qcow2")


async def test_a_disk_that_is_too_large_gets_a_remedy(tmp_path: Path) -> None:
    with pytest.raises(StorageError, match="too large for its format or its storage; choose another size"):
        await operations.create(tmp_path / "disk.qcow2", "qcow2", 4 << 50)
