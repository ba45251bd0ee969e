"""Checks the scripts of the lab's guest with BusyBox."""

import shutil
import stat
import subprocess
from pathlib import Path

import pytest

from kvorum.devtools.lab.guest import initramfs


@pytest.mark.skipif(shutil.which("busybox") is None, reason="busybox is not installed")
def test_the_archive_is_one_that_others_read(tmp_path: Path) -> None:
    content = initramfs.archive(
        {"a/b/run": initramfs.file(b"odd", executable=True), "l": initramfs.link("a/b/run")}
    )
    done = subprocess.run(
        ["busybox", "cpio", "-idm"], input=content, cwd=tmp_path, capture_output=True, timeout=30, check=True
    )
    assert b"TRAILER" not in done.stderr
    assert (tmp_path / "l").read_bytes() == b"odd"
    assert stat.S_IMODE((tmp_path / "a/b/run").stat().st_mode) == 0o755
