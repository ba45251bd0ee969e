"""Tests the error messages for failures of qemu-img."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from kvorum.storage.errors import StorageError
from kvorum.storage.host import silence
from kvorum.storage.images import operations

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
    monkeypatch.setattr(silence, "CHECK_EVERY_S", 0.01)
    monkeypatch.setattr(silence, "UNRESPONSIVE_TIMEOUT_S", 0.05)
    monkeypatch.setattr(silence, "_answers", lambda path: path.name != "target.qcow2")
    source, target = tmp_path / "source.raw", tmp_path / "target.qcow2"
    source.write_bytes(bytes(512))
    with pytest.raises(StorageError, match=r"target.qcow2' does not answer; check whether its server is on"):
        await operations.convert(source, "raw", ("-O", "qcow2", str(target)))
